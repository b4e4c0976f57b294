"""A process that ends at any line of its start, or of an answer, leaves nobody waiting.

It leaves no name behind either. Each case is run once for each line of otpy's code that the
process, or whoever starts or asks it, comes to.
"""

import asyncio
import itertools
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

import pytest

from otpy import (
    CallExit,
    GenServer,
    GenStatem,
    Node,
    NoReply,
    Ok,
    Reply,
    StartError,
    Stop,
    agent,
    erpc,
    gen_server,
    gen_statem,
    process,
    sys,
)
from otpy.testing import eventually
from tests.runtime.second_party import SecondParty, kill_all_but

WAIT = 30.0  # seconds after which a caller was not answered


class Server(GenServer[Any]):
    def init(self, arg):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        if request == "later":
            gen_server.cast(process.self_pid(), from_)
            return NoReply()
        if request == "inside":
            gen_server.reply(from_, request)
            return NoReply()
        if request == "last":
            return Stop("normal", state, reply="last")
        return Reply(request, state, timeout=9.0) if request == "idle" else Reply(request)

    def handle_cast(self, request, state):
        gen_server.reply(request, "later")


class AsyncServer(Server):
    async def init(self, arg):
        return Ok(arg)

    async def handle_call(self, request, from_, state):
        await asyncio.sleep(0)
        return super().handle_call(request, from_, state)


class PooledServer(Server):
    _otpy_kind = "pooled"  # as that of a supervisor


class Machine(GenStatem[Any, Any]):
    callback_mode = "handle_event_function"

    def init(self, arg):
        return gen_statem.Ok("state", arg)

    def handle_event(self, event, content, state, data):
        return gen_statem.KeepStateAndData([gen_statem.Reply(event.from_, content)])


def asks(module: type[GenServer[Any]], request: str) -> Callable[[], Any]:
    return lambda: gen_server.call(
        gen_server.start(module, 0, name="x", timeout=WAIT), request, timeout=WAIT
    )


def asks_machine() -> Any:
    return gen_statem.call(gen_statem.start(Machine, 0, name="x", timeout=WAIT), "now", WAIT)


def asks_agent() -> Any:
    return agent.get(agent.start(lambda: "now", name="x", timeout=WAIT), str, timeout=WAIT)


def asks_sys() -> Any:
    return sys.get_state(gen_server.start(Server, "now", name="x", timeout=WAIT), timeout=WAIT)


def killed_at_each_line(
    node: Node,
    ask: Callable[[], Any],
    watched: Callable[[SecondParty], AbstractContextManager[None]],
) -> Iterator[tuple[Any, str]]:
    """What ``ask`` led to, and where the processes it had started were killed."""
    for nth in itertools.count():
        known = set(node.procs)
        second = SecondParty(nth, lambda known=known: kill_all_but(node, known))  # type: ignore[misc]
        with watched(second):
            try:
                outcome = ask()
            except (CallExit, StartError) as error:
                outcome = error.reason
        over = not second.where
        kill_all_but(node, known)
        eventually(lambda: process.whereis("x") is None)
        if over:
            assert nth > 20, "no line was watched"
            return
        yield outcome, second.where


@pytest.mark.parametrize("request_", ["now", "later", "inside", "last", "idle"])
def test_a_server_answers_or_its_end_does(node, request_):
    ask = asks(Server, request_)
    for outcome, where in killed_at_each_line(node, ask, SecondParty.in_new_threads):
        assert outcome in (request_, "killed", "noproc"), where


@pytest.mark.parametrize("ask", [asks_machine, asks_agent, asks_sys])
def test_so_does_every_behaviour(node, ask):
    for outcome, where in killed_at_each_line(node, ask, SecondParty.in_new_threads):
        assert outcome in ("now", "killed", "noproc"), where


@pytest.mark.parametrize("request_", ["now", "later"])
def test_so_does_an_async_server(node, request_):
    ask = asks(AsyncServer, request_)
    for outcome, where in killed_at_each_line(node, ask, lambda second: second.on_loop(node)):
        assert outcome in (request_, "killed", "noproc"), where


@pytest.mark.parametrize("request_", ["now", "later"])
def test_so_does_a_server_on_threads_of_the_pool(node, request_):
    ask = asks(PooledServer, request_)
    for outcome, where in killed_at_each_line(node, ask, lambda second: second.in_pool(node)):
        assert outcome in (request_, "killed", "noproc"), where


@pytest.mark.parametrize("start", [gen_server.start, gen_server.start_link])
def test_a_process_killed_while_its_starter_makes_it_leaves_no_name(node, start):
    process.flag(trap_exit=True)

    def ask() -> str:
        start(Server, 0, name="x", timeout=WAIT)
        return "started"

    for outcome, where in killed_at_each_line(node, ask, SecondParty.here):
        assert outcome in ("started", "killed"), where
        assert process.whereis("x") is None, where


class Brief(Server, green=True):
    def handle_cast(self, request, state):
        return Stop("normal", state)


def reason_of_start(name: str) -> Any:
    """Why a server does not start under a name; None if it does."""
    try:
        gen_server.start(Brief, 0, name=name, timeout=WAIT)
    except StartError as error:
        return error.reason
    return None


def test_a_start_under_a_name_that_gets_free_meanwhile_is_answered(node):
    before = set(node.procs)
    for nth in itertools.count():
        holder = gen_server.start(Brief, 0, name="x")

        def end(holder: Any = holder) -> None:
            with node.attached():
                gen_server.stop(holder)

        second = SecondParty(nth, end)
        with second.here():
            reason = reason_of_start("x")
        assert reason in (None, ("already_started", holder)), second.where
        kill_all_but(node, before)
        eventually(lambda: process.whereis("x") is None)
        if not second.where:
            assert nth > 20, "no line was watched"
            return


REQUESTS = {
    "gen_server": (
        lambda node: gen_server.send_request(gen_server.start(Server, 0), "now"),
        lambda request: gen_server.receive_response(request, WAIT)[1],
    ),
    "erpc": (
        lambda node: erpc.send_request(node.name, str, "now"),
        lambda request: erpc.receive_response(request, WAIT),
    ),
}


@pytest.mark.otpy_leaves_processes
@pytest.mark.parametrize("kind", REQUESTS)
def test_an_answer_that_comes_in_that_instant_is_found(node, kind):
    """Whoever answers stops at each line, and the asker looks for the answer then."""
    send, receive = REQUESTS[kind]
    known = set(node.procs)
    mailbox = node.procs[process.self_pid()].mailbox
    for nth in itertools.count():
        looked = threading.Event()
        second = SecondParty(nth, partial(looked.wait, 1.0))
        with second.in_new_threads():
            request = send(node)
            while not (second.where or mailbox):
                time.sleep(0)  # not ``eventually``: the other thread does not stop for long
            assert receive(request) == "now", second.where
            looked.set()
        kill_all_but(node, known)
        if not second.where:
            assert nth > 20, "no line was watched"
            return
