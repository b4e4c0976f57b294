"""What processes do as a session with another node ends, and what is left of it in the next one.

A green process that holds its scheduler hears of the end only when it lets go. Until then it takes
the session for one that is up, and all that it sends is lost with that session.
"""

import dis
import sys
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any

import pytest

from otpy import (
    CallExit,
    ChildSpec,
    Down,
    Exit,
    GenServer,
    Global,
    Node,
    Ok,
    Pid,
    Reply,
    SpawnReply,
    gen_server,
    global_,
    node,
    process,
    self_pid,
    supervisor,
)
from otpy import sys as otpy_sys
from otpy.testing import eventually
from tests.helpers.nodes import Cluster

pytestmark = pytest.mark.usefixtures("both_ways")

A, B = "a@127.0.0.1", "b@127.0.0.1"


class Leader(GenServer[list[Any]]):
    """Keeps what it was sent, and says so."""

    def init(self, arg: Any) -> Ok[list[Any]]:
        return Ok([])

    def handle_call(self, request: Any, from_: Any, state: list[Any]) -> Any:
        if request != "got":
            state.append(request)
        return Reply(list(state))

    def handle_cast(self, request: Any, state: list[Any]) -> None:
        state.append(request)

    def handle_info(self, message: Any, state: list[Any]) -> None:
        state.append(message)


def for_ever() -> None:
    process.sleep(float("inf"))


def connect() -> None:
    eventually(lambda: node.connect(B))


def end_a_session() -> None:
    node.disconnect(B)
    connect()


def late(a: Node, server: Pid, work: Callable[[], Any]) -> Any:
    """Do ``work`` on ``a`` in a process that has yet to hear that a session has ended."""
    busy, go = threading.Event(), threading.Event()
    with a.attached() as me:

        def body() -> None:
            process.monitor(server)
            busy.set()
            go.wait(30)  # nothing reaches a green process before it gives way
            result = work()
            process.receive(Down)
            process.send(me, ("did", result))
            for_ever()  # its end would put right what is wrong

        process.spawn(body, green=True)
        assert busy.wait(30)
        end_a_session()
        go.set()
        _, result = process.receive(tuple, timeout=10)
        return result


@pytest.fixture
def pair(cluster: Cluster) -> tuple[Node, Node]:
    nodes = cluster.start("ab").nodes
    return nodes["a"], nodes["b"]


@pytest.fixture
def server(pair: tuple[Node, Node]) -> Pid:
    with pair[1].attached():
        return gen_server.start(Leader, None)


def links_of(b: Node, server: Pid) -> dict[str, Any] | None:
    """The server has handled all that had come before."""
    with b.attached():
        assert gen_server.call(server, "got") is not None
        return process.info(server, "links", "monitored_by")


def test_a_link_that_was_reported_broken_is_not_there_on_the_other_node(
    pair: tuple[Node, Node], server: Pid
) -> None:
    def link() -> Any:
        process.flag(trap_exit=True)
        process.link(server)
        return process.receive(Exit)

    assert late(pair[0], server, link) == Exit(server, "noconnection")
    with pair[0].attached():
        assert gen_server.call(server, "got") == []
    assert links_of(pair[1], server) == {"links": [], "monitored_by": []}


def test_a_monitor_set_late_fires_and_is_not_there_on_the_other_node(
    pair: tuple[Node, Node], server: Pid
) -> None:
    def monitor() -> bool:
        ref = process.monitor(server)
        downs = [process.receive(Down) for _ in range(2)]
        process.send(self_pid(), Down(ref, server, None))  # what ``late`` waits for
        return Down(ref, server, "noconnection") in downs

    assert late(pair[0], server, monitor)
    with pair[0].attached():
        assert gen_server.call(server, "got") == []
    assert links_of(pair[1], server) == {"links": [], "monitored_by": []}


def test_a_call_that_failed_is_not_handled_in_the_next_session(
    pair: tuple[Node, Node], server: Pid
) -> None:
    def call() -> Any:
        with pytest.raises(CallExit) as failed:
            gen_server.call(server, "late")
        return failed.value.reason

    assert late(pair[0], server, call) == ("nodedown", B)
    with pair[0].attached():
        assert gen_server.call(server, "got") == []


def test_messages_and_casts_before_a_down_do_not_arrive_after_it(
    pair: tuple[Node, Node], server: Pid
) -> None:
    def send() -> None:
        process.send(server, "late")
        gen_server.cast(server, "late")
        process.send(server, "late" * 100_000)  # goes in pieces

    late(pair[0], server, send)
    with pair[0].attached():
        gen_server.cast(server, "in time")
        assert gen_server.call(server, "got") == ["in time"]


@pytest.mark.parametrize("link", [True, False])
def test_a_process_that_could_not_be_started_does_not_run(
    pair: tuple[Node, Node], server: Pid, link: bool
) -> None:
    def spawn() -> Any:
        process.spawn_request(for_ever, node=B, link=link, green=True)
        reply = process.receive(SpawnReply)
        return reply.ok, reply.what

    before = set(pair[1].procs)
    assert late(pair[0], server, spawn) == (False, "noconnection")
    with pair[0].attached():
        assert gen_server.call(server, "got") == []
    assert set(pair[1].procs) == before


# A session that ends in the midst of ``process.monitor``.


def monitor_and(interrupt: Callable[[], None], after: int, target: Pid) -> bool:
    """Monitor ``target`` and interrupt that after so many calls; whether there were as many."""
    calls, last = 0, dict[FrameType, int]()

    def trace(frame: FrameType, event: str, _: Any) -> Any:
        nonlocal calls
        if "otpy" not in frame.f_globals.get("__name__", ""):
            return None
        frame.f_trace_opcodes = True
        if event == "opcode":
            before = last.get(frame)
            last[frame] = frame.f_lasti
            if before is not None and dis.opname[frame.f_code.co_code[before]] == "CALL":
                calls += 1
                if calls == after:
                    interrupt()
        return trace

    sys.settrace(trace)
    try:
        process.monitor(target)
    finally:
        sys.settrace(None)
    return calls >= after


@pytest.mark.parametrize("both_ways", ["zeromq"], indirect=True)  # it is slow, and sends little
def test_a_monitor_set_as_the_session_ends_hears_of_an_end(
    pair: tuple[Node, Node], server: Pid
) -> None:
    """Wherever another thread may come in. The process has had nothing to do with the node yet."""
    a = pair[0]

    def end() -> None:
        with a.attached():
            node.disconnect(B)

    def interrupt() -> None:
        thread = threading.Thread(target=end)
        thread.start()
        thread.join(0.1)  # no longer: it may need a lock that is held here

    after = 0
    for after in range(1, 200):
        with a.attached():
            more = monitor_and(interrupt, after, server)
            connect()
            node.disconnect(B)
            assert process.receive(Down, timeout=5).reason == "noconnection", f"call {after}"
            connect()
        if not more:
            break
    assert 5 < after < 199


# Names.


def lead() -> Pid:
    return gen_server.start_link(Leader, None, name=Global("leader"))


def test_a_standby_keeps_the_name_of_a_holder_that_ended_between_two_sessions(
    pair: tuple[Node, Node],
) -> None:
    """The holder's name server is busy meanwhile, and reads late of sessions and of the death."""
    a, b = pair
    with a.attached():
        holder = gen_server.start(Leader, None, name=Global("leader"))
    with b.attached():
        top = supervisor.start_link([ChildSpec("leader", (lead, ()))], strategy="one_for_one")
        standby = supervisor.which_children(top)[0]
        assert standby.standby == holder
        with a.attached():
            otpy_sys.suspend("global_name_server")
            end_a_session()
            node.disconnect(B)
            process.exit(holder, "kill")
            otpy_sys.resume("global_name_server")
            connect()
            global_.sync()
            assert global_.whereis_name("leader") == standby.pid
        global_.sync()
        assert global_.whereis_name("leader") == standby.pid
        assert supervisor.which_children(top)[0].standby is None
