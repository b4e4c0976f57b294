"""The OS process of a cluster's node, which runs the node and answers questions of the test.

The test's end of the channel is not a node, so no partition cuts it off. Frames have the format of
``_channel``. The questions are ``("call", module, file, function, green, arguments)``, the same
with "request" for a drill's client, ``("refuse", names)`` and ``("save_coverage",)``. ``("stop",)``
has no answer but the end of the process.
"""

import io
import logging
import os
import socket
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from otpy import erpc, gen_server, process, supervisor
from otpy._behaviours._requests import PendingResponse, RequestIds
from otpy._cluster.options import NodeOptions
from otpy._cluster.start import start_with
from otpy._distribution.codec import DecodeError, decode, encode, function_of
from otpy._distribution.cookie import secret_key
from otpy._distribution.mesh import Mesh
from otpy._runtime._current import current
from otpy._runtime._default import offer_default_node
from otpy._runtime._test_program import mark_test_program
from otpy._runtime.node import Node
from otpy._system.networks import leave_network
from otpy.global_._server import SERVER
from otpy.peer._loading import load
from otpy.terms.awaitables import is_coroutine_function
from otpy.terms.defaults import SWITCH_INTERVAL
from otpy.terms.errors import CallExit, NotSendable, ProcessExit
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.reasons import SHUTDOWN, Crash
from otpy.testing._assertions import eventually
from otpy.testing._channel import Channel
from otpy.testing._node_options import unpacked

FORMAT = "%(asctime)s.%(msecs)03d [%(levelname)s] %(name)s: %(message)s"
REFUSAL_TIMEOUT = 5.0  # seconds for the sessions with refused nodes to end
LOG = logging.getLogger("otpy.testing")


def prepare(plan: dict[str, Any]) -> None:
    """Derive the cookie's key in the fork server, once for all nodes, because it takes long."""
    secret_key(plan["cookie"])


def main(fds: Sequence[int], plan: dict[str, Any]) -> None:
    """Run the node of ``plan`` until the test says stop, or closes its end of the channel."""
    channel = Channel(socket.socket(fileno=fds[0]))
    _settle(plan)
    try:
        _run(channel, plan)
    finally:
        save_coverage()


def _measurement() -> Any:
    # Check the class, because the user's application may have a module of this name, too.
    kind: Any = getattr(sys.modules.get("coverage"), "Coverage", None)
    return kind.current() if hasattr(kind, "switch_context") else None


def save_coverage() -> None:
    """Write what coverage.py has counted so far, if it runs. It goes on counting.

    coverage.py itself writes when Python exits, but a node is killed, or ends with ``os._exit``.
    """
    if (measurement := _measurement()) is not None:
        try:
            measurement.save()
        except Exception:  # the node must end as it would without coverage.py
            LOG.exception("coverage.py could not write the data of this node")


def _run(channel: Channel, plan: dict[str, Any]) -> None:
    if plan["unshare"]:
        leave_network()
        channel.send(0, "apart")
        channel.receive()  # the test has set up the network
    try:
        for module, file in plan["modules"]:
            load(module, file)
        options = NodeOptions(refused=plan["refused"], is_service=True, **unpacked(plan["options"]))
        node = start_with(plan["name"], options)
    except BaseException as error:
        channel.send(0, "failed", encode(Crash.of(error)))
        raise
    offer_default_node(node)
    try:
        with node.attached():
            channel.send(0, "runs", _measurement() is not None)
            _serve(node, channel, plan["refused"])
    finally:
        node.stop(plan["shutdown"])


def _settle(plan: dict[str, Any]) -> None:
    """Adopt the test's working directory, environment and path, but log to a file of its own."""
    log = os.open(plan["log"], os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    for fd in (1, 2):
        os.dup2(log, fd)
    os.close(log)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(line_buffering=True)  # so no output of a killed node is lost
    os.chdir(plan["folder"])
    os.environb.clear()
    os.environb.update(plan["environment"])
    mark_test_program()
    sys.path[:] = plan["path"]
    sys.argv[:] = [plan["name"]]
    sys.setswitchinterval(SWITCH_INTERVAL)
    logging.basicConfig(level=logging.INFO, format=FORMAT, datefmt="%H:%M:%S", force=True)


def _serve(node: Node, channel: Channel, refused: list[str]) -> None:
    answering = process.spawn_link(answer, channel)
    while True:
        try:
            number, what, *arguments = channel.receive()
        except EOFError:
            return
        if what in ("call", "request"):
            process.send(answering, (number, what, *arguments))
        elif what == "refuse":
            # Done here, not in a process, so that questions take effect in order.
            refuse(node, refused, arguments[0])
            refused = arguments[0]
            channel.send(number, "ok", encode(None))
        elif what == "save_coverage":
            save_coverage()
            channel.send(number, "ok", encode(None))
        else:
            return


def answer(channel: Channel) -> None:
    """Run the functions that the test calls, each in a process of its own, and send the outcomes.

    This is the body of a process.
    """
    me = current()
    asked = PendingResponse("answer", RequestIds(), erpc.KINDS, delete=True)
    while True:
        message: Any = process.receive()
        if asked.is_answer(message):
            request, number = asked.of(message)
            send_outcome(channel, number, *erpc._outcome(request, message))
            continue
        number, what, module, file, text, green, args = message
        try:
            load(module, file)
            fn, args = function_of(text), decode(args)
            if what == "request":
                fn, args = (_request_async if is_coroutine_function(fn) else _request), (fn, *args)
            request = erpc._ask("call", me, me.node.name, fn, args, green)
        except DecodeError as error:
            send_outcome(channel, number, "error", ("undef", str(error)))
        except Exception as error:  # noqa: BLE001 - an import may raise anything; the test gets it
            send_outcome(channel, number, "error", Crash.of(error))
        else:
            assert asked.reqids is not None
            asked.reqids.add(request, number)


def _request(fn: Any, number: int) -> Any:
    """Make the request of a drill's client. A ``CallExit``'s own reason would lack its class."""
    try:
        return fn(number)
    except CallExit as error:
        raise ProcessExit(Crash.of(error)) from None


async def _request_async(fn: Any, number: int) -> Any:
    try:
        return await fn(number)
    except CallExit as error:
        raise ProcessExit(Crash.of(error)) from None


def send_outcome(channel: Channel, number: int, how: str, value: Any) -> None:
    try:
        data = encode(value, "value" if how == "ok" else "reason")
    except NotSendable as error:
        how, data = "error", encode(("not_sendable", str(error)))
    channel.send(number, how, data)


def refuse(node: Node, before: list[str], now: list[str]) -> None:
    """Refuse the nodes ``now`` instead of ``before``, and return when none of them is connected."""
    mesh = node.router
    assert isinstance(mesh, Mesh)
    for name in now:
        mesh.cut(name)
    for name in before:
        if name not in now:
            mesh.heal(name)
    eventually(lambda: not any(name in mesh.nodes("all") for name in now), REFUSAL_TIMEOUT)


# Functions that the test's ``Cluster`` calls.


def see(present: list[str], absent: list[str], timeout: float) -> list[str]:
    """Return the connected nodes as soon as they are as expected, or ``timeout`` has passed."""
    mesh = current().node.router
    assert isinstance(mesh, Mesh)

    def right() -> bool:
        nodes = mesh.nodes("all")
        here = all(name in nodes for name in present)
        return here and not any(name in nodes for name in absent)

    with suppress(AssertionError):
        eventually(right, timeout)
        # Wait until the nodes have exchanged their names. ``global_.sync`` awaits paused ones too.
        for name in [*present, mesh.node.name] if timeout > 0 else ():
            with suppress(CallExit):  # it has ended, and the caller will notice that it is missing
                gen_server.call(At(SERVER, name), ("sync",), timeout)
    return mesh.nodes("all")


def start_tree(children: Any, flags: dict[str, Any]) -> Pid:
    """Start a supervisor that lives until the node stops, and then stops gracefully."""
    node = current().node
    pid = supervisor.start_link(children, **flags)
    process.unlink(pid)

    def stop(_reason: Any, seconds: float) -> None:
        try:
            supervisor.stop(pid, SHUTDOWN, seconds)
        except CallExit as error:
            if error.reason != "noproc":  # the supervisor has ended already
                raise

    node.before_stop(stop)
    return pid
