"""The process that controls a peer, and the functions that it has the peer run."""

import importlib
from collections.abc import Callable
from typing import Any

from otpy import gen_server, process
from otpy._behaviours._internal_server import InternalServer, as_request
from otpy._behaviours.results import NoReply, Ok, Reply, Stop
from otpy._distribution.codec import DecodeError, encode
from otpy._runtime._current import current
from otpy._runtime._default import default_node, set_default_node
from otpy._runtime.process_state import From
from otpy._runtime.reports import reason_of
from otpy._runtime.threads import ThreadProcess
from otpy.peer._program import LOG, Program
from otpy.peer._wire import Packed, pack
from otpy.terms.awaitables import is_coroutine
from otpy.terms.errors import NotSendable, ProcessExit, StartError
from otpy.terms.reasons import Crash

STOP_MARGIN = 0.5  # seconds beyond ``shutdown`` after which a peer is killed


class Controller(InternalServer[None], green=False):
    """Owns the peer's OS process. Each call has a process of its own, here and there."""

    title = "Peer"
    log = LOG
    _otpy_ends_in_order = True

    def init(self, arg: Any, /) -> Any:
        name, modules, options, max_memory, self.shutdown = arg
        me = current()
        assert isinstance(me, ThreadProcess)
        try:
            boot = pack((_boot, (name, modules, options), {}), "options")
            self.program = Program(me, max_memory, forwards=False)
        except NotSendable as error:
            return Stop(("not_sendable", str(error)))
        except StartError as error:
            return Stop(error.reason)
        try:
            _run(self.program, boot)
        except BaseException:
            self.program.close()
            raise
        return Ok(None)

    def handle_call(self, request: Any, from_: From, state: None, /) -> Any:
        match as_request(request):
            case ("os_pid", _):
                return Reply(self.program.os_pid)
            case ("call", Packed() as packed):
                process.spawn(_call, self.program, packed, from_)
                return NoReply()
            case _:
                return super().handle_call(request, from_, state)

    def handle_cast(self, request: Any, state: None, /) -> Any:
        match as_request(request):
            case ("cast", Packed() as packed):
                process.spawn(_cast, self.program, packed)
            case ("send", Packed() as packed):
                _cast(self.program, packed)
            case _:
                super().handle_cast(request, state)

    def terminate(self, reason: Any, state: None, /) -> None:
        me = current()
        node, program = me.node, self.program
        when = node.clock.now() + self.shutdown + STOP_MARGIN
        node.timers.arm(when, node.new_ref(), me.pid, action=program.kill)
        try:
            _run(program, pack((_stop, (self.shutdown,), {})))
        except ProcessExit:
            if not me.alive:
                raise
        program.close()


def request(fn: Callable[..., Any], args: tuple[Any, ...], here: bool = True) -> Packed:
    """Pack a call for a peer of this node, or else of another. Raises ``NotSendable``."""
    write = pack if here else encode
    try:
        written = write((_as_process, (fn, args), {}))
    except NotSendable:
        write(fn, "function")
        write(args, "args")
        raise
    return Packed(written) if isinstance(written, bytes) else written


def _run(program: Program, packed: Packed) -> Any:
    return program.ask("function", (current().pid, True, False), packed)


def _outcome(program: Program, packed: Packed) -> tuple[bool, Any]:
    try:
        if isinstance(packed.data, bytes):  # another node has sent it
            packed = pack(packed.open())
        outcome: tuple[bool, Any] = _run(program, packed)
    except NotSendable as error:
        return False, ("not_sendable", str(error))
    except DecodeError as error:
        return False, ("undef", str(error))
    return outcome


def _call(program: Program, packed: Packed, from_: From) -> None:
    gen_server.reply(from_, _outcome(program, packed))


def _cast(program: Program, packed: Packed) -> None:
    ok, why = _outcome(program, packed)
    if not ok:
        trace = f"\n{why.traceback_text.rstrip()}" if isinstance(why, Crash) else ""
        LOG.error("a cast to the peer in OS process %d failed: %s%s", program.os_pid, why, trace)


# In the peer.


def _boot(name: str | None, modules: list[str], options: dict[str, Any]) -> None:
    for module in modules:
        importlib.import_module(module)
    if name is not None:
        from otpy._cluster.start import start_node

        set_default_node(start_node(name, **options))


def _stop(seconds: float) -> None:
    default_node().stop(seconds)


def _as_process(fn: Callable[..., Any], args: tuple[Any, ...]) -> tuple[bool, Any]:
    with default_node().attached():
        try:
            result = fn(*args)
            return True, process.await_coroutine(result) if is_coroutine(result) else result
        except BaseException as error:  # noqa: BLE001 - the caller gets it
            reason = reason_of(error)
            return False, reason if isinstance(reason, Crash) else ("exception", reason)
