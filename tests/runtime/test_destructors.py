"""Destructors of users' objects that otpy drops: slow ones, and ones that use otpy themselves."""

import threading

import pytest

from otpy import Node, gen_server, process, registry, self_pid
from otpy._runtime.disposal import Disposal
from otpy.testing import eventually
from tests.helpers.free_threads import needs_prompt_destructors
from tests.runtime.echo import Echo

pytestmark = needs_prompt_destructors


class Held:
    """An object whose destructor takes until the test lets it go on."""

    def __init__(self, begun, go_on):
        self.begun, self.go_on = begun, go_on

    def __del__(self):
        self.begun.append(threading.current_thread().name)
        self.go_on.wait(30)


@pytest.fixture
def held():
    begun, go_on = [], threading.Event()
    yield begun, go_on
    go_on.set()


def drop_timer_message(node, value):
    process.send_after("nobody", value(), 0.0)


def drop_mailbox(node, value):
    victim = process.spawn(process.sleep, float("inf"))
    process.send(victim, value())
    process.exit(victim, "kill")


def drop_armed_timer(node, value):
    victim = process.spawn(process.sleep, float("inf"))
    process.send_after(victim, value(), 60)
    process.exit(victim, "kill")


def drop_registry_value(node, value):
    registry.start_link(keys="unique", name="Values")

    def own():
        registry.register("Values", "key", value())
        process.receive(timeout=60)

    owner = process.spawn(own)
    assert eventually(lambda: registry.lookup("Values", "key"))
    process.exit(owner, "kill")


DROPS = [drop_timer_message, drop_mailbox, drop_armed_timer, drop_registry_value]


@pytest.mark.parametrize("drop", DROPS)
def test_a_slow_destructor_holds_up_nobody_else(node, drop, held):
    begun, _ = held
    drop(node, lambda: Held(*held))
    assert eventually(lambda: begun)
    assert begun[0].startswith("otpy-free"), f"freed on {begun[0]}"
    process.send_after(self_pid(), "tick", 0.0)
    assert process.receive(str, timeout=10) == "tick"
    echo = gen_server.start_link(Echo, 0)
    assert gen_server.call(echo, "hello") == "hello"


@pytest.mark.parametrize("drop", DROPS)
def test_a_destructor_may_use_otpy(node, drop):
    me, ref = self_pid(), process.send_after(self_pid(), "late", 60)
    freed = []

    class Uses:
        def __del__(self):
            process.cancel_timer(ref)
            process.send_after(me, "from the destructor", 0.0)
            freed.append(process.spawn(process.sleep, 0))

    drop(node, Uses)
    assert process.receive(str, timeout=30) == "from the destructor"
    assert eventually(lambda: freed)
    assert process.read_timer(ref) is None


def test_a_destructor_that_never_returns_does_not_keep_others(node, held):
    begun, _ = held
    freed = threading.Event()

    class Quick:
        def __del__(self):
            freed.set()

    process.send_after("nobody", [Quick(), Held(*held)], 0.0)
    process.send_after("nobody", Held(*held), 0.0)
    assert eventually(lambda: begun)

    def drop_another():
        process.send_after("nobody", Quick(), 0.0)
        return freed.is_set()

    assert eventually(drop_another)


def test_objects_are_freed_while_a_destructor_hangs_for_ever(held):
    disposal = Disposal("freeing@127.0.0.1", False)
    disposal.hold_limit = 0.01
    begun, go_on = held
    freed = []

    class Hangs:
        def __del__(self):
            begun.append(True)
            go_on.wait(600)

    class Quick:
        def __del__(self):
            freed.append(threading.current_thread())

    disposal.free(Hangs())
    assert eventually(lambda: begun)
    for _ in range(3):  # each time the thread that took over has ended in between
        freed.clear()
        assert eventually(lambda: disposal.free(Quick()) or freed)
        assert eventually(lambda: not freed[-1].is_alive())


def test_a_slow_start_of_the_thread_leaves_no_destructor_to_the_caller(monkeypatch):
    disposal = Disposal("freeing@127.0.0.1", False)
    freed_on = []

    class Dropped:
        def __del__(self):
            freed_on.append(threading.current_thread())

    def start_slowly(thread, start=threading.Thread.start):
        """Return only when the thread has nothing left to do, as on a busy machine."""
        start(thread)
        thread.join(30)

    monkeypatch.setattr(threading.Thread, "start", start_slowly)
    disposal.free(Dropped())
    assert [thread.name for thread in freed_on] == ["otpy-free-freeing@127.0.0.1"]


def test_the_thread_that_frees_ends_with_its_node():
    node = Node("freeing@127.0.0.1")
    node.disposal.idle_timeout = 3600.0
    node.start()
    freed = threading.Event()

    class Dropped:
        def __del__(self):
            freed.set()

    node.disposal.free(Dropped())
    assert freed.wait(30)
    node.stop()
    for thread in threading.enumerate():
        if thread.name == "otpy-free-freeing@127.0.0.1":
            thread.join(30)
            assert not thread.is_alive()
