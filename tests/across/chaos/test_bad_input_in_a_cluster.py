"""A node is given what goes wrong in real programs; it stays a member, and its cluster goes on.

Each row of ``MISHAPS`` happens on node b, or to it. Nodes a and c call each other all the time,
hold a cluster-wide name and a lease, and note whatever they miss.
"""

import asyncio
import logging
import os
import secrets
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NoReturn

import pytest

from otpy import (
    At,
    CallExit,
    ChildSpec,
    Down,
    From,
    GenServer,
    Global,
    NodeDown,
    NoReply,
    Ok,
    Pid,
    Reply,
    StartError,
    Timeout,
    aio,
    dynamic_supervisor,
    gen_server,
    global_,
    node,
    process,
    self_pid,
    supervisor,
)
from otpy import sys as otp_sys
from otpy._runtime._current import current
from otpy.testing import Cluster, assert_receive, eventually
from tests.helpers import programs
from tests.helpers.forking import NODE
from tests.helpers.programs import PYTHON

A, B, C = NODES = [f"{short}@127.0.0.1" for short in "abc"]
TICK = 6.0  # seconds, the net_ticktime of the cluster
LEASE = 6.0  # seconds
SMALL = 6.0  # seconds that a small call may take, and the restart of a child
LOG = 1_000_000  # bytes that node b may log
PAUSE = 0.02  # seconds between two small calls
LONG = 60.0  # seconds that a large mishap may take
WAIT = 10.0  # seconds that any other may take
LEADER, LEASED = Global("leader"), Global("leased", quorum=NODES)


# Nodes a and c.


class Caller(GenServer[list[str]]):
    """Calls the worker of another node again and again, and notes what it misses."""

    @classmethod
    def start_link(cls, other: str, /) -> Pid:
        return gen_server.start_link(cls, other, name=cls)

    def init(self, arg: str, /) -> Ok[list[str]]:
        self.other = arg
        node.monitor_nodes(True)
        return Ok([], timeout=PAUSE)

    def handle_call(self, request: Any, from_: From, state: list[str], /) -> Reply[list[str]]:
        return Reply(state, timeout=PAUSE)

    def handle_info(self, message: Any, state: list[str], /) -> NoReply[list[str]]:
        match message:
            case NodeDown(name, reason) if name in NODES:
                state.append(f"{name} is down: {reason}")
            case Timeout():
                asked = gen_server.send_request(At(Worker, self.other), "small")
                answer = gen_server.receive_response(asked, SMALL)
                if answer != ("reply", len("small")):
                    state.append(f"{self.other} gave {answer} to a small call")
            case _:
                pass
        return NoReply(state, timeout=PAUSE)


class Leader(GenServer[Any]):
    """Holds a cluster-wide name."""

    @classmethod
    def start_link(cls, name: Global, /) -> Pid:
        return gen_server.start_link(cls, name, name=name)

    def init(self, arg: Global, /) -> Ok[Any]:
        return Ok(global_.lease(arg.name) if arg.quorum else None)

    def handle_call(self, request: Any, from_: From, state: Any, /) -> Reply[Any]:
        return Reply((self_pid(), state and (state.token, state.valid())))


def leaders() -> list[Any]:
    """The holders of both names, as soon as there are some, and the lease."""
    eventually(lambda: None not in map(gen_server.whereis, (LEADER, LEASED)), LONG)
    return [gen_server.call(name, "who", SMALL) for name in (LEADER, LEASED)]


def missed() -> list[str]:
    """What the caller of this node has missed."""
    found: list[str] = gen_server.call(Caller, "missed", 2 * SMALL)
    return found


# Node b.


class Worker(GenServer[Any]):
    """Does what it is asked: a request is a function of its state, or a value to give back."""

    @classmethod
    def start_link(cls, arg: Any, /) -> Pid:
        return gen_server.start_link(cls, arg, name=cls)

    def init(self, arg: Any, /) -> Ok[Any]:
        return Ok(arg)

    def handle_call(self, request: Any, from_: From, state: Any, /) -> Reply[Any]:
        return Reply(request(state) if callable(request) else len(request))


class Other(Worker):
    """Another one, under a name of its own."""


def restart(cls: type[Worker]) -> float:
    """Kill the child of that name; the seconds until its supervisor has started it again."""
    old = gen_server.whereis(cls)
    assert isinstance(old, Pid)
    began = time.monotonic()
    process.exit(old, "kill")
    eventually(lambda: gen_server.whereis(cls) not in (None, old), WAIT)
    return time.monotonic() - began


def crash(work: Callable[[Any], Any], state: Any = None, timeout: float = WAIT) -> None:
    """Have a server end by an exception; its caller hears of it."""
    pid = gen_server.start(Worker, state)
    with pytest.raises(CallExit) as ended:
        gen_server.call(pid, work, timeout)
    assert not isinstance(ended.value, TimeoutError)


def fail(_: Any = None) -> NoReturn:
    """Raise an exception."""
    raise LookupError("no such thing")


# What happens there.


class Raising(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        raise OSError("no space left on device")


def a_log_handler_raises() -> None:
    logging.getLogger().addHandler(Raising())
    crash(fail)


def a_log_filter_raises() -> None:
    def no_request(record: logging.LogRecord) -> bool:
        raise LookupError("outside of a request")

    for handler in logging.getLogger().handlers:
        handler.addFilter(no_request)
    crash(fail)


class Mute(Exception):
    def __str__(self) -> str:
        raise AttributeError("no message yet")

    __repr__ = __str__


def an_exception_has_no_text() -> None:
    def raise_it(_: Any) -> None:
        raise Mute

    crash(raise_it)


class Row:
    """As of a database whose session is closed."""

    def __repr__(self) -> str:
        raise LookupError("the row is not bound to a session")


def a_child_has_an_argument_that_cannot_be_printed() -> None:
    process.flag(trap_exit=True)
    tree = supervisor.start_link([(Other, Row())], strategy="one_for_one")
    assert restart(Other) < SMALL
    supervisor.stop(tree)


def wait_for_a_database(_: Any) -> Pid:
    """A start function that takes its time."""
    time.sleep(3)
    return gen_server.start_link(Worker, None)


def a_start_function_is_slow() -> None:
    began = threading.Event()

    def start() -> None:
        began.set()
        children = [{"id": "slow", "start": (wait_for_a_database, (None,))}]
        supervisor.start_link(children, strategy="one_for_one")
        process.sleep(float("inf"))

    process.spawn(start)
    assert began.wait(WAIT)


def a_start_function_raises() -> None:
    process.flag(trap_exit=True)
    children = [{"id": "bad", "start": (fail, (None,))}]
    with pytest.raises(StartError):
        supervisor.start_link(children, strategy="one_for_one")
    tree = dynamic_supervisor.start_link()
    with pytest.raises(StartError):
        dynamic_supervisor.start_child(tree, children[0])
    dynamic_supervisor.stop(tree)


def a_server_with_a_large_state_crashes() -> None:
    crash(fail, {number: f"value {number}" for number in range(3_000_000)}, LONG)


def a_server_with_a_deep_state_crashes() -> None:
    state: list[Any] = []
    for _ in range(100_000):
        state = [state]
    crash(fail, state)


def a_callback_exits_the_program() -> None:
    crash(lambda _: sys.exit("usage: worker"))


class Array:
    """As one of numpy's: a comparison gives an array, which is neither true nor false."""

    def __eq__(self, other: object) -> Any:
        return Array()

    __hash__ = None  # type: ignore[assignment]

    def __bool__(self) -> bool:
        raise ValueError("the truth value of an array is ambiguous")


def an_array_is_in_the_mailbox() -> None:
    process.send(self_pid(), Array())
    process.send(self_pid(), "wanted")
    assert assert_receive("wanted") == "wanted"


def a_telemetry_handler_raises() -> None:
    here = current().node
    heard: list[Any] = []

    def handler(_: str, data: dict[str, Any]) -> None:
        heard.append(data)
        raise Mute

    here.events.attach("bad", "send_unreachable", handler)
    process.send(At("nobody", "nowhere@127.0.0.1"), "lost")
    eventually(lambda: heard, WAIT)


def a_supervisor_of_named_children_is_killed() -> None:
    process.flag(trap_exit=True)
    inner = {"id": "inner", "start": (start_inner, ()), "type": "supervisor"}
    tree = supervisor.start_link([inner], strategy="one_for_one")
    old, first = supervisor.which_children(tree)[0].pid, gen_server.whereis(Other)
    process.exit(old, "kill")
    eventually(lambda: gen_server.whereis(Other) not in (None, first), SMALL)
    assert restart(Other) < SMALL
    supervisor.stop(tree)


def start_inner() -> Pid:
    """Start a supervisor of a child with a name."""
    return supervisor.start_link([(Other, None)], strategy="one_for_one")


def a_process_is_far_behind() -> None:
    for number in range(100_000):
        process.send(self_pid(), number)
    for _ in range(5):
        process.send(self_pid(), "wanted")
        process.receive(str)


def there_are_no_more_threads() -> None:
    def refuse(*_: Any, **__: Any) -> NoReturn:
        raise RuntimeError("can't start new thread")

    with pytest.MonkeyPatch.context() as scarce:
        scarce.setattr(threading, "_start_joinable_thread", refuse)
        with pytest.raises(Exception, match="can't start new thread"):
            gen_server.start(Other, None, name=Other)
    gen_server.stop(gen_server.start(Other, None, name=Other))


def coroutines_are_killed_as_they_start() -> None:
    steps: list[None] = []

    async def body() -> None:
        while True:
            steps.append(None)
            await asyncio.sleep(0)

    for _ in range(20):
        process.exit(process.spawn(body), "kill")


class Waiting(Worker):
    """Does not get ready."""

    async def init(self, arg: Any, /) -> Ok[Any]:  # type: ignore[override]
        await asyncio.Event().wait()
        return Ok(arg)


def starts_are_cancelled() -> None:
    async def cancel(steps: int) -> None:
        start = asyncio.ensure_future(aio.start(Waiting, None, name=Other))
        for _ in range(steps):
            await asyncio.sleep(0)
        start.cancel()
        await asyncio.wait([start])

    for steps in range(20):
        process.spawn_monitor(cancel, steps)
        assert process.receive(Down, timeout=WAIT).reason == "normal"
        gen_server.stop(gen_server.start(Other, None, name=Other))


def a_start_function_exits() -> None:
    def leave() -> NoReturn:
        raise SystemExit("no configuration")

    tree = supervisor.start_link([(Other, None)], strategy="one_for_one")
    with pytest.raises(StartError, match="no configuration"):
        supervisor.start_child(tree, ChildSpec("x", (leave, ())))
    assert gen_server.call(Other, "four", SMALL) == 4
    supervisor.stop(tree)


def a_large_request_times_out() -> None:
    pid = gen_server.start(Worker, None)
    otp_sys.suspend(pid)  # or it might answer before the caller looks
    with pytest.raises(CallExit) as late:
        gen_server.call(pid, [lambda: None] * 3_000_000, 0.0)
    otp_sys.resume(pid)
    logging.getLogger().error("%s", late.value)


# What happens to it.


def send_rows() -> Any:
    """Send node b a message of many small values; its answer, or why there is none."""
    rows = [{"id": 7, "name": "x"}] * 500_000
    try:
        return gen_server.call(At(Worker, B), rows, LONG)
    except CallExit as error:
        return error.reason  # its text may hold all rows


def a_message_has_half_a_million_rows(c: Cluster) -> None:
    assert c.call("a", send_rows, timeout=LONG) == 500_000


@dataclass(frozen=True)
class Key:
    """Compares itself with others by asking a server that does not answer."""

    number: int

    def __hash__(self) -> int:
        return 1

    def __eq__(self, other: object) -> bool:
        if ASKS.is_set():
            threading.Event().wait(LONG)
        return isinstance(other, Key) and self.number == other.number


ASKS = threading.Event()  # set on node b


def send_keys() -> None:
    """Have node b read a set whose members compare themselves."""
    gen_server.cast(At(Other, B), {Key(1), Key(2)})


def ask() -> None:
    """Let comparisons on this node ask."""
    ASKS.set()


def a_comparison_never_ends(c: Cluster) -> None:
    c.call("b", ask)
    c.call("a", send_keys)


def exit_with_a_bad_text() -> None:
    """Exit with a set that holds a str which is not valid Unicode."""
    process.receive(str)
    process.exit({"\ud800"})


def monitored_end() -> Any:
    """Monitor such a process of node b; the reason of its end."""
    pid, ref = node.spawn_monitor(B, exit_with_a_bad_text)
    process.send(pid, "end")
    return type(process.receive(Down, where=lambda it: it.ref == ref, timeout=SMALL)).__name__


def an_exit_reason_cannot_be_sent(c: Cluster) -> None:
    assert c.call("a", monitored_end) == "Down"


def port() -> int:
    """The port of this node's mesh."""
    router: Any = current().node.router
    return int(router.port)


def a_web_client_comes_to_its_port(c: Cluster) -> None:
    address = ("127.0.0.1", c.call("b", port))
    for _ in range(20):
        with socket.create_connection(address, WAIT) as client:
            client.sendall(b"GET / HTTP/1.1\r\nHost: b\r\n\r\n" * 100)


STRANGER = """
import sys
from otpy import Static, node, start_node
cookie, address = sys.argv[1:]
with start_node("d@127.0.0.1", cookie=cookie, discovery=[Static([address])]) as d, d.attached():
    print(node.ping("b@127.0.0.1"))
"""


def program(text: str, *args: str) -> str:
    """What a Python program prints."""
    return programs.run([PYTHON, "-c", text, *args], preload=NODE, timeout=LONG).stdout


def a_node_has_another_cookie(c: Cluster) -> None:
    address = f"{B}:{c.call('b', port)}"
    assert program(STRANGER, secrets.token_hex(16), address) == "pang\n"


class Config(GenServer[From | None]):
    """Sends its caller a SIGHUP, and answers when that one has asked for the new settings."""

    def init(self, arg: Any, /) -> Ok[From | None]:
        return Ok(None)

    def handle_call(self, request: Any, from_: From, state: From | None, /) -> Any:
        if state is None:
            os.kill(request, signal.SIGHUP)
            return NoReply(from_)
        gen_server.reply(state, "answer")
        return Reply("settings", None)


def start_config() -> None:
    """Start the server that sends signals."""
    gen_server.start(Config, None, name="config")


RELOADS = """
import os, signal, sys
from otpy import At, gen_server, start_node
cookie, directory = sys.argv[1:]
config = At("config", "b@127.0.0.1")
signal.signal(signal.SIGHUP, lambda *_: print(gen_server.call(config, "settings")))
with start_node("d@127.0.0.1", cookie=cookie, directory=directory) as d, d.attached():
    print(gen_server.call(config, os.getpid()))
"""


def a_signal_handler_of_a_caller_makes_a_call(c: Cluster) -> None:
    c.call("b", start_config)
    assert program(RELOADS, c.cookie, str(c.directory)) == "settings\nanswer\n"


SESSIONS = """
import sys
from otpy import At, gen_server, global_, node, process, start_node
cookie, directory = sys.argv[1:]
b = "b@127.0.0.1"

def start():
    for _ in range(10):
        node.spawn_link(b, process.receive, str, green=True)

with start_node("d@127.0.0.1", cookie=cookie, directory=directory) as d, d.attached():
    process.flag(trap_exit=True)
    for number in range(20):
        holder = process.spawn(process.receive, str, green=True)
        assert global_.register_name(number, holder)
        process.spawn(start)
        node.disconnect(b)
        process.exit(holder, "kill")
        while not node.connect(b):
            pass
    print(gen_server.call(At("of sessions", b), "four"))
"""


def of_sessions() -> int:
    """How many processes the node has; the first call starts the one that is called."""
    if gen_server.whereis("of sessions") is None:
        gen_server.start(Worker, None, name="of sessions")
    return len(process.list_())


def free_names() -> bool:
    """Whether nobody holds one of the names that the other node registered."""
    return all(global_.whereis_name(number) is None for number in range(20))


def sessions_with_it_end(c: Cluster) -> None:
    before = c.call("b", of_sessions)
    assert program(SESSIONS, c.cookie, str(c.directory)) == "4\n"
    eventually(lambda: c.call("b", of_sessions) <= before, WAIT)
    eventually(lambda: all(c.call(one, free_names) for one in "abc"), WAIT)


ON_B: list[Callable[[], None]] = [
    a_log_handler_raises,
    a_log_filter_raises,
    an_exception_has_no_text,
    a_child_has_an_argument_that_cannot_be_printed,
    a_start_function_is_slow,
    a_start_function_raises,
    a_server_with_a_large_state_crashes,
    a_server_with_a_deep_state_crashes,
    a_callback_exits_the_program,
    an_array_is_in_the_mailbox,
    a_telemetry_handler_raises,
    a_supervisor_of_named_children_is_killed,
    a_process_is_far_behind,
    there_are_no_more_threads,
    coroutines_are_killed_as_they_start,
    a_large_request_times_out,
    starts_are_cancelled,
    a_start_function_exits,
]
TO_B: list[Callable[[Cluster], None]] = [
    a_message_has_half_a_million_rows,
    a_comparison_never_ends,
    an_exit_reason_cannot_be_sent,
    a_web_client_comes_to_its_port,
    a_node_has_another_cookie,
    a_signal_handler_of_a_caller_makes_a_call,
    sessions_with_it_end,
]


def on_b(work: Callable[[], None]) -> Callable[[Cluster], None]:
    """Have node b do the work."""

    def happens(c: Cluster) -> None:
        c.call("b", work, timeout=LONG)

    return happens


MISHAPS = [
    *(pytest.param(on_b(work), id=work.__name__, marks=pytest.mark.long) for work in ON_B),
    *(pytest.param(work, id=work.__name__) for work in TO_B),
]


@pytest.mark.parametrize("mishap", MISHAPS)
def test_a_node_and_its_cluster_go_on_when(
    cluster: Callable[..., Cluster], mishap: Callable[[Cluster], None]
) -> None:
    c = cluster(3, net_ticktime=TICK, lease_time=LEASE)
    c.start_all([(Worker, None)])
    c.start("a", [(Leader, LEADER)])
    c.start("c", [(Leader, LEASED)])
    log = c.folder / f"{B}.log"
    before = c.call("a", leaders, timeout=LONG)  # the lease comes late
    c.start("a", [(Caller, C)])
    c.start("c", [(Caller, A)])
    mishap(c)
    assert c.call("b", restart, Worker, timeout=2 * WAIT) < SMALL
    assert c.call("a", gen_server.call, At(Worker, B), "four", SMALL) == 4
    assert [c.call("a", leaders), c.call("c", leaders)] == [before] * 2
    assert [c.call("a", missed), c.call("c", missed)] == [[], []]
    assert log.stat().st_size < LOG
    assert c.call("a", node.list_) == [B, C]
    assert c.call("c", node.list_) == [A, B]
