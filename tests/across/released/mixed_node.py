"""A node as an OS process, on whichever version of otpy Python finds, asked by lines of JSON.

A line in is ``[function, *arguments]``, with a function of this module or ``"module:function"``,
such as one of ``mixed_shop``; a line out is
``[true, value]`` or ``[false, traceback]``. The functions run in one process of the node, which
traps exits. They use only names that the latest release has. The program ends with its stdin.

Both versions import it as ``mixed_node``, so that they can name its functions and classes to each
other.
"""

import json
import sys
import time
import traceback
from pkgutil import resolve_name
from typing import Any

import msgspec

import otpy
from otpy import (
    At,
    Down,
    Exit,
    GenServer,
    Global,
    NameFree,
    Node,
    NoReply,
    Ok,
    Pid,
    RemoteError,
    Reply,
    erpc,
    gen_server,
    global_,
    node,
    pg,
    process,
    self_pid,
    start_node,
    supervisor,
)
from otpy._distribution import zeromq
from otpy.terms.signals import CastSignal
from otpy.testing import eventually

ANSWER_TIMEOUT = 30.0  # seconds
SUPERVISOR = "the leader's supervisor"
RUNNING: list[Node] = []  # the node of this program
GAPS: list[float] = []  # seconds for which a name had no holder


def main() -> None:
    """Start the node that the arguments name, and answer until stdin ends."""
    name, options = sys.argv[1:]
    with start_node(name, **json.loads(options)) as here, here.attached():
        RUNNING.append(here)
        process.flag(trap_exit=True)
        answer(True, otpy.__file__)
        for line in sys.stdin:
            function, *args = json.loads(line)
            try:
                value = (resolve_name(function) if ":" in function else globals()[function])(*args)
            except Exception:  # noqa: BLE001 - the test is told
                answer(False, traceback.format_exc())
            else:
                answer(True, value)


def router() -> Any:
    """The mesh of this node."""
    return RUNNING[0].router


def answer(good: bool, value: Any) -> None:
    """Write one line."""
    print(json.dumps([good, value]), flush=True)


# Nodes.


def sees(names: list[str]) -> None:
    """Wait until this node is connected to exactly these, itself left out."""
    others = sorted({*names} - {node.self_()})
    eventually(lambda: sorted(node.list_()) == others, ANSWER_TIMEOUT)


def ping(name: str) -> str:
    """Ping a node."""
    return node.ping(name)


def reconnect(name: str) -> bool:
    """End the session with a node, and begin another."""
    node.disconnect(name)
    return eventually(lambda: node.connect(name), ANSWER_TIMEOUT)


def cut(names: list[str]) -> None:
    """Refuse these nodes, and wait until none of them is connected."""
    for name in names:
        router().cut(name)
    eventually(lambda: not {*names} & {*node.list_()}, ANSWER_TIMEOUT)


def heal(names: list[str]) -> None:
    """Accept these nodes again."""
    for name in names:
        router().heal(name)


# A server, and what reaches it.


class Echo(GenServer[list[Any]]):
    """Answers with the request, and keeps what it is sent without one."""

    def init(self, arg: Any, /) -> Ok[list[Any]]:
        return Ok([])

    def handle_call(self, request: Any, from_: Any, state: list[Any], /) -> Reply[list[Any]]:
        match request:
            case "pid":
                return Reply(self_pid())
            case "heard":
                return Reply(state)
            case _:
                return Reply(request)

    def handle_cast(self, request: Any, state: list[Any], /) -> NoReply[list[Any]]:
        return NoReply([*state, ["cast", request]])

    def handle_info(self, message: Any, state: list[Any], /) -> NoReply[list[Any]]:
        return NoReply([*state, ["message", message]])


def start_echo(name: str) -> None:
    """Start the server under a local name."""
    gen_server.start(Echo, None, name=name)


def call(name: str, to: str, request: Any) -> Any:
    """Call the server of a node."""
    return gen_server.call(At(name, to), request, ANSWER_TIMEOUT)


def call_method(name: str, to: str) -> str:
    """Send it the request of a decorated method, which it lacks; why the call fails."""

    class Echo(GenServer):
        @gen_server.request
        def echo(self, state): ...

    gen_server.cast(At(name, to), Echo.echo())
    try:
        return call(name, to, Echo.echo())
    except otpy.CallExit as error:
        return error.reason[0]


def call_large(name: str, to: str) -> bool:
    """Call it with what travels in many pieces: many small values, and long bytes beside them."""
    request = [list(range(200_000)), b"x" * 3_000_000, {"text": "y" * 300_000}, b"z" * 100_000]
    return bool(gen_server.call(At(name, to), request, ANSWER_TIMEOUT) == request)


def cast_and_send(name: str, to: str) -> Any:
    """Send the server a cast and a message; what it has heard then."""
    gen_server.cast(At(name, to), 1)
    process.send(At(name, to), 2)
    return gen_server.call(At(name, to), "heard", ANSWER_TIMEOUT)


def end_watched(name: str, to: str) -> list[Any]:
    """Link to the server, monitor it and end it; the reasons that both give."""
    pid: Pid = gen_server.call(At(name, to), "pid", ANSWER_TIMEOUT)
    process.link(pid)
    process.monitor(pid)
    process.exit(pid, ("boom", 7))
    down = process.receive(Down, where=lambda it: it.pid == pid, timeout=ANSWER_TIMEOUT)
    told = process.receive(Exit, where=lambda it: it.pid == pid, timeout=ANSWER_TIMEOUT)
    return [down.reason, told.reason]


def watch(name: str, to: str) -> None:
    """Monitor the server; ``lost`` waits for its end."""
    process.monitor(gen_server.call(At(name, to), "pid", ANSWER_TIMEOUT))


def lost() -> Any:
    """Wait for the end of what is monitored; its reason."""
    return process.receive(Down, timeout=ANSWER_TIMEOUT).reason


def trace() -> None:
    """Let all further requests belong to a trace. Only the current version can."""
    from opentelemetry.context import attach
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.trace import set_span_in_context, set_tracer_provider

    from otpy import tracing

    provider = TracerProvider()
    set_tracer_provider(provider)
    tracing.start()
    attach(set_span_in_context(provider.get_tracer("tests").start_span("all requests")))


# Functions on other nodes.


def home() -> str:
    """Where this node has otpy from."""
    return otpy.__file__


def fail() -> None:
    """Raise an exception."""
    raise LookupError("no such thing")


def run_there(to: str) -> list[str]:
    """Run a function on a node, and another one that raises; the value and the error's type."""
    try:
        erpc.call(to, fail, timeout=ANSWER_TIMEOUT)
    except RemoteError as error:
        return [erpc.call(to, home, timeout=ANSWER_TIMEOUT), error.reason.type]
    raise AssertionError("nothing was raised")


# Groups.


def join(group: str) -> None:
    """Join a group."""
    pg.start()
    pg.join(group, self_pid())


def leave(group: str) -> None:
    """Leave a group."""
    pg.leave(group, self_pid())


def members(group: str, nodes: list[str]) -> None:
    """Wait until the group has exactly one member on each of these nodes."""
    eventually(lambda: sorted(pid.node for pid in pg.get_members(group)) == nodes, ANSWER_TIMEOUT)


# Cluster-wide names.


class Leader(GenServer[Any]):
    """Holds a cluster-wide name, with a quorum by a lease."""

    @classmethod
    def start_link(cls, arg: tuple[str, list[str] | None], /) -> Pid:
        name, quorum = arg
        return gen_server.start_link(cls, arg, name=Global(name, quorum=quorum))

    def init(self, arg: tuple[str, list[str] | None], /) -> Ok[Any]:
        name, quorum = arg
        return Ok(None if quorum is None else global_.lease(name).token)

    def handle_call(self, request: Any, from_: Any, state: Any, /) -> Reply[Any]:
        return Reply(state)


def lead(name: str, quorum: list[str] | None = None) -> None:
    """Start a supervised child that leads, or stands by."""
    supervisor.start_link([(Leader, (name, quorum))], strategy="one_for_one", name=SUPERVISOR)


def leads() -> bool:
    """Tell whether this node has a child that leads."""
    if process.whereis(SUPERVISOR) is None:
        return False
    (child,) = supervisor.which_children(SUPERVISOR)
    return child.standby is None and isinstance(child.pid, Pid)


def holder(name: str) -> str | None:
    """The node of the process that has the name."""
    pid = global_.whereis_name(name)
    return None if pid is None else pid.node


def token(name: str) -> Any:
    """The token of the leader's lease."""
    return gen_server.call(Global(name), "token", ANSWER_TIMEOUT)


def hold_lease(name: str, quorum: list[str]) -> int:
    """Hold a name by a lease and give it back; return the token."""
    eventually(lambda: global_.register_name(name, self_pid(), quorum=quorum), ANSWER_TIMEOUT)
    lease = global_.lease(name)
    global_.unregister_name(name)
    return lease.token


def note_gaps(name: str) -> None:
    """From now on note for how long the name has no holder, each time."""

    def watching() -> None:
        while True:
            global_.monitor_name(name)
            process.receive(NameFree)
            free = time.monotonic()
            eventually(lambda: global_.whereis_name(name) is not None, ANSWER_TIMEOUT)
            GAPS.append(time.monotonic() - free)

    process.spawn(watching)


def gaps() -> list[float]:
    """The gaps so far, in seconds."""
    return GAPS


# What a later version may send.


def send_odd(kind: str, name: str, to: str) -> list[Any]:
    """Send a node what this version does not; if the session lives on, and what its server heard.

    A cast of 5 is changed so that it has an unknown tag ("signal"), one field more ("field"), or
    a value of an unknown tag ("value"); a "frame" is of an unknown kind.
    """
    cast = CastSignal(self_pid(), At(name, to), 5)
    fields = msgspec.msgpack.decode(msgspec.msgpack.encode(cast))[:-1]  # without its trace
    match kind:
        case "signal":
            fields[0] = 99
        case "field":
            fields += [None, "a later field"]
        case "value":
            fields[-1] = [99, "a later value"]
        case _:
            pass
    data = b"Za later frame" if kind == "frame" else b"D" + msgspec.msgpack.encode([fields])
    ref = process.monitor(gen_server.call(At(name, to), "pid", ANSWER_TIMEOUT))
    router().connected[to].link.control(data)
    if kind == "signal":
        process.receive(Down, where=lambda it: it.ref == ref, timeout=ANSWER_TIMEOUT)
        eventually(lambda: node.connect(to), ANSWER_TIMEOUT)
    heard = gen_server.call(At(name, to), "heard", ANSWER_TIMEOUT)
    return [process.demonitor(ref, flush=True, info=True), heard]


def greet_with_more() -> None:
    """From now on say more in the frames with which nodes meet than any version knows."""
    control, answer = zeromq.ZeroLink.control, zeromq.Wire.answer

    def longer(frame: bytes) -> bytes:
        if frame[:1] not in (b"H", b"A"):
            return frame
        fields = msgspec.msgpack.decode(frame[1:])
        # The current version reads one more field of a hello than the release sends.
        fields += ["9.0.0", "a later field"]
        return frame[:1] + msgspec.msgpack.encode(fields)

    zeromq.ZeroLink.control = lambda link, frame: control(link, longer(frame))
    zeromq.Wire.answer = lambda wire, rid, frame: answer(wire, rid, longer(frame))
