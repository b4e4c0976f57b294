"""A Pykka proxy of a GenServer that has request methods."""

import threading
from contextlib import suppress

import pykka
import pytest
from pykka.messages import ProxyCall

from otpy import (
    CallExit,
    GenServer,
    NoReply,
    Ok,
    Reply,
    election,
    gen_server,
    gen_statem,
    pool,
    process,
    pykka_child,
    self_pid,
    supervisor,
)
from otpy.testing import eventually
from tests.pykka_.actors import WAIT, Library, awaited


class Greeter(GenServer):
    def init(self, arg):
        return Ok([])

    @gen_server.request(raises=ValueError)
    def greet(self, greeted, name, *, greeting="Hello"):
        if not name:
            raise ValueError("no name")
        greeted.append(name)
        return f"{greeting}, {name}!"

    @gen_server.request(read_only=True)
    def greeted(self, greeted):
        return list(greeted)

    @gen_server.request
    def crash(self, greeted):
        raise RuntimeError("a crash")


class Green(Greeter, green=True):
    pass


class Async(Greeter):
    @gen_server.request(raises=ValueError)
    async def greet(self, greeted, name, *, greeting="Hello"):
        return super().greet(greeted, name, greeting=greeting)


class Isolated(Greeter, isolated=True):
    pass


def answers(server):
    with suppress(CallExit):
        return gen_server.call(server, Greeter.greeted()) == []


@pytest.fixture(params=["thread", "green", "async", "isolated", "pool", "elected"])
def proxy(request, start_supervised, tmp_path):
    if request.param == "pool":
        start_supervised(pool.child_spec(Greeter, None, size=1, name="greeter"))
        return process.actor_ref("greeter").proxy()
    if request.param == "elected":
        held = election.in_database("greeter", f"sqlite:///{tmp_path / 'db'}")
        candidate = start_supervised(supervisor.child_spec(Greeter, election=held))
        eventually(lambda: answers(candidate))
        return process.actor_ref(candidate).proxy()
    kind = {"thread": Greeter, "green": Green, "async": Async, "isolated": Isolated}[request.param]
    process.register(start_supervised(kind), "greeter")
    return process.actor_ref("greeter").proxy()


def test_a_proxy_calls_and_casts_request_methods(proxy):
    assert proxy.greet("Ann").get(timeout=WAIT) == "Hello, Ann!"
    assert proxy.greet(greeting="Hi", name="Bob").get(timeout=WAIT) == "Hi, Bob!"
    assert proxy.greet.defer("Eve") is None
    assert proxy.greeted().get(timeout=WAIT) == ["Ann", "Bob", "Eve"]


def test_mistakes_and_expected_exceptions_leave_the_server_running(proxy, caplog):
    proxy.greet("Ann")
    expected, wrong = proxy.greet(""), proxy.greet()
    proxy.greet.defer("")
    proxy.greet.defer("Ann", "Bob")
    with pytest.raises(ValueError, match="no name"):
        expected.get(timeout=WAIT)
    with pytest.raises(TypeError, match=r"\.greet\(\): missing a required argument: 'name'"):
        wrong.get(timeout=WAIT)
    for unknown in (proxy.wave, proxy.wave.defer):
        with pytest.raises(AttributeError, match=r"\.wave is not a request"):
            unknown()
    assert proxy.greeted().get(timeout=WAIT) == ["Ann"]
    eventually(lambda: "greet has failed: ValueError" in caplog.text)
    assert "A deferred call is dropped" in caplog.text


def test_any_other_exception_crashes_the_server_and_the_proxy_survives(start_supervised):
    first = start_supervised(type("Named", (Greeter,), {}, name="greeter"))
    proxy = process.actor_ref("greeter").proxy()
    with pytest.raises(CallExit, match=r"a crash.*raises="):
        proxy.crash().get(timeout=WAIT)
    eventually(lambda: process.whereis("greeter") not in (None, first))
    assert proxy.greet("Ann").get(timeout=WAIT) == "Hello, Ann!"


def test_pykka_s_constructor_makes_a_proxy_of_the_request_methods(start_supervised):
    pid = start_supervised(type("Named", (Greeter,), {}, name="greeter"))
    for address in (pid, "greeter"):
        proxy = pykka.ActorProxy(actor_ref=process.actor_ref(address))
        assert proxy.greet("Ann").get(timeout=WAIT) == "Hello, Ann!"
        assert proxy.actor_ref.actor_class.__name__ == "Named"


def test_a_server_stops_through_the_reference_of_its_proxy(node):
    proxy = process.actor_ref(gen_server.start(Greeter, None)).proxy()
    with pytest.raises(AttributeError, match=r"Greeter\.stop is not a request"):
        proxy.stop()
    assert proxy.actor_ref.stop(timeout=WAIT) is True


def test_a_proxy_outlives_the_rewrite_of_its_actor(node):
    class Rewritten(GenServer, name="library"):
        @gen_server.request
        def add(self, books, number):
            return Reply(books + number, books + number)

    tree = supervisor.start_link([pykka_child(Library, name="library")])
    proxy = process.actor_ref("library").proxy()
    supervisor.terminate_child(tree, Library)
    supervisor.start_child(tree, (Rewritten, 10))
    assert proxy.add(2).get(timeout=WAIT) == 12
    supervisor.stop(tree)


def test_a_combined_future_of_a_server_can_be_awaited(start_supervised):
    class Holds(GenServer):
        @gen_server.request
        def hold(self, state, released):
            return released.wait(WAIT)

    proxy, released = process.actor_ref(start_supervised(Holds)).proxy(), threading.Event()
    assert awaited(lambda: proxy.hold(released).map(str), released) == "True"


def test_a_class_with_handle_call_gets_every_call_there(start_supervised, caplog):
    class Own(Greeter):
        def handle_call(self, request, from_, greeted):
            return Reply((request, list(greeted)))

    proxy = process.actor_ref(start_supervised(type("Inherits", (Own,), {}))).proxy()
    proxy.greet.defer("Bob")
    assert proxy.greet("Ann").get(timeout=WAIT) == (ProxyCall(("greet",), ("Ann",), {}), ["Bob"])
    proxy.wave().get(timeout=WAIT)
    assert caplog.text == ""


def test_a_class_with_handle_info_gets_every_defer_there(start_supervised):
    test = self_pid()

    class Own(Greeter):
        def handle_info(self, message, greeted):
            process.send(test, message)
            return NoReply()

    proxy = process.actor_ref(start_supervised(Own)).proxy()
    proxy.greet.defer("Bob")
    assert proxy.greeted().get(timeout=WAIT) == []
    assert process.receive(timeout=0) == ProxyCall(("greet",), ("Bob",), {})


def test_a_state_machine_gets_the_calls_of_a_proxy_as_they_are(start_supervised):
    class Door(gen_statem.GenStatem, callback_mode="state_functions"):
        def init(self, arg):
            return gen_statem.Ok("closed", None)

        def closed(self, event, content, data):
            return gen_statem.KeepState(data, gen_statem.Reply(event.from_, content))

    proxy = process.actor_ref(start_supervised(Door)).proxy()
    assert proxy.knock(2).get(timeout=WAIT) == ProxyCall(("knock",), (2,), {})
