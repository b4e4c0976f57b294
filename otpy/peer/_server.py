"""An isolated server in its parent: a GenServer's loop, whose callbacks run in a child OS process.

The server is an ordinary process with a thread, so its mailbox, links, names and ``sys`` need
nothing special. Its callback object is a *stand-in*: an instance of the user's class that no
``__init__`` has seen, and whose callbacks ask the child (``_callbacks.py``).
"""

from collections.abc import Callable
from functools import wraps
from math import inf
from types import MethodType
from typing import Any, NoReturn

import msgspec

from otpy._behaviours._callback_module import CodeChangeRefused
from otpy._behaviours._internal_server import own_server, refuse
from otpy._behaviours._server_loop import ForwardingLoop
from otpy._behaviours._singleton.handover import decline
from otpy._behaviours.isolation import shutdown_of
from otpy._behaviours.results import UNSET, NoReply, Ok, Reply, Stop
from otpy._distribution.codec import DecodeError
from otpy._runtime._current import current, may_wait
from otpy._runtime.delivery import answer_call
from otpy._runtime.limits import limit_of
from otpy._runtime.logger import logger
from otpy._runtime.mailbox import Sealed
from otpy._runtime.marks import handles_message
from otpy._runtime.offload import blocking
from otpy._runtime.process_state import Call, Cast, From, Process, System, Timed
from otpy._runtime.reports import MAX_TEXT, called
from otpy._runtime.threads import ThreadProcess
from otpy.gen_server import GenServer
from otpy.peer import _callbacks as results
from otpy.peer._program import PATIENCE, Program, StartLimit
from otpy.peer._wire import NOTHING, Packed, Text, or_text, pack
from otpy.terms.errors import NotSendable, ProcessExit, StartError
from otpy.terms.messages import Down, Exit
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import type_of

LOG = logger("otpy.gen_server")
IN_CHILD = Text("<in its OS process>")  # the state, as the loop has it
IMMUTABLE = frozenset((bool, int, float, bytes, type(None), Pid))


def seal(item: Any) -> Any:
    """Pack an item on its sender's thread, so that the sender's later changes have no effect."""
    kind = type_of(item)
    if issubclass(kind, (Call, Cast)):
        if type_of(item.request) not in IMMUTABLE and type_of(item.request) is not Sealed:
            item.request = Sealed(item.request, pack(item.request))
        return item
    if kind in IMMUTABLE:
        return item
    try:
        copy = pack(item).open  # a slow ``__setstate__`` must not hold a scheduler
        return blocking(copy) if current().kind == "green" and may_wait() else copy()
    except DecodeError as error:
        raise NotSendable("message", str(error)) from None


class IsolatedLoop(ForwardingLoop):
    """The loop of an isolated server. Raises ``StartError`` for what cannot reach the child."""

    __slots__ = ("changing", "item", "program", "sealed", "start_timeout", "workers")

    def __init__(
        self,
        kind: Any,
        arg: Any,
        parent: Pid | None,
        starter: From | None,
        name: Any,
        timeout: float | None,
    ) -> None:
        own: float | None = kind._otpy_isolation.start_timeout
        self.start_timeout = None if own is None else max(own, timeout or 0)
        self.program: Program | None = None
        self.item: Any = None  # the item that is being handled
        self.sealed: Sealed | None = None
        self.changing = False
        supervisor = own_server(current())
        self.workers = None if supervisor is None else supervisor._otpy_pool_size
        try:
            pack(kind, "class")
        except NotSendable:
            why = (
                f"the isolated class {kind.__qualname__} cannot be imported in another OS process; "
                "define it at the top level of a module"
            )
            raise StartError(("not_importable", why)) from None
        try:
            packed = pack((kind, arg), "arg")
        except NotSendable as error:
            why = f"the argument cannot be sent: {str(error).replace('arg[1]', 'arg', 1)}"
            raise StartError(("not_sendable", why)) from None
        super().__init__(self._stand_in(kind), packed, parent, starter, name)
        self.is_async = False  # the child has the event loop
        self.state = IN_CHILD

    def _stand_in(self, kind: Any) -> Any:
        made: Any = object.__new__(kind)
        own: dict[str, Callable[..., Any]] = {
            "init": self._init,
            "handle_call": self._handle_call,
            "handle_cast": self._handle_cast,
            "handle_info": self._handle_info,
            "handle_continue": self._handle_continue,
            "handle_tick": self._handle_tick,
            "terminate": self._terminate,
            "format_status": self._format_status,
            "_otpy_changed_to": self._changed_to,
            "_otpy_succeeded_by": self._succeeded_by,
        }
        if hasattr(kind, "hand_off"):
            own["hand_off"] = self._hand_off
        for name, function in own.items():
            vars(made)[name] = _as_method(function, getattr(kind, name), made)
        return made

    def attach(self, proc: Process) -> None:
        super().attach(proc)
        seal_mailbox(proc)

    # The callbacks of the stand-in.

    def _init(self, packed: Packed) -> Any:
        proc, kind = self.proc, self.module.__class__
        assert isinstance(proc, ThreadProcess)
        limit = None
        if (seconds := self.start_timeout) is not None:
            text = (
                f"the imports and init of {kind.__qualname__} took longer than {seconds:g} s; if "
                "they need more time, raise the class option start_timeout="
            )
            limit = StartLimit(seconds, text)
        try:
            program = Program(proc, kind._otpy_isolation.max_memory, True, limit, self.workers)
        except StartError as error:
            raise ProcessExit(error.reason) from None
        self.program, program.shutdown = program, shutdown_of(kind) or program.shutdown
        program.doing, program.take_back = self._doing, self._take_back
        settings = proc.pid, kind._otpy_is_async, self.checks_read_only
        result = self._result("init", settings, packed)
        program.started()
        return result

    def _handle_call(self, request: Any, from_: From, _state: Any) -> Any:
        # The tag is sent as text, because a call from a BEAM node has one of more than 64 bits.
        return self._pass_on("call", (from_.pid, hex(from_.tag)), request)

    def _handle_cast(self, request: Any, _state: Any) -> Any:
        return self._pass_on("message", ("handle_cast",), request)

    def _handle_info(self, message: Any, _state: Any) -> Any:
        try:
            packed = pack(message)
        except NotSendable as error:  # the message is a timer's, or has another's exit reason
            if type_of(message) not in (Exit, Down):
                return self._unread(str(error))
            packed = pack(msgspec.structs.replace(message, reason=("not_sendable", str(error))))
        return self._result("message", ("handle_info",), packed)

    def _handle_continue(self, _arg: Any, _state: Any) -> Any:
        return self._result("handle_continue")

    def _handle_tick(self, _state: Any) -> Any:
        return self._result("tick")

    def _terminate(self, reason: Any, _state: Any) -> None:
        self._request("terminate", (), pack(or_text(reason)))

    def _format_status(self, why: str, status: dict[str, Any]) -> dict[str, Any]:
        if self.program is None or not self.program.runs or self.starter is not None:
            return {"state": None}  # ``init`` has not returned one
        sendable = {key: or_text(value) for key, value in status.items()}
        changed: dict[str, Any] = self._request("format_status", (why,), pack(sendable))
        return changed

    def _hand_off(self, _state: Any) -> Any:
        """Call the class's ``hand_off``. A horde does that while the server is suspended."""
        assert self.program is not None
        return self.program.ask("hand_off", (), NOTHING)

    def _succeeded_by(self, kind: Any) -> Any:
        if getattr(kind, "_otpy_isolation", None) is None or not issubclass(kind, GenServer):
            raise CodeChangeRefused(("bad_module", f"{shown(kind)} is not an isolated GenServer"))
        if self.standby is not None:
            self.arg = pack((kind, self.arg.open()[1]))
        return self._stand_in(kind)

    def _changed_to(self, kind: Any, old_vsn: Any, _state: Any, extra: Any) -> Any:
        self._request("change_code", (), pack((kind, old_vsn, extra)))
        return self._stand_in(kind), IN_CHILD

    def _pass_on(self, what: str, fields: tuple[Any, ...], request: Any) -> Any:
        """Let the child handle a call or a cast. Not every sender has packed it."""
        sealed, self.sealed = self.sealed, None
        if sealed is not None and sealed.value is request:
            return self._result(what, fields, sealed.packed)
        try:
            packed = pack(request)
        except NotSendable as error:
            return self._unread(str(error))
        return self._result(what, fields, packed)

    def _request(self, what: str, fields: tuple[Any, ...] = (), value: Packed = NOTHING) -> Any:
        assert self.program is not None
        return self.program.request(what, fields, value).value.open()

    def _result(self, what: str, fields: tuple[Any, ...] = (), packed: Packed = NOTHING) -> Any:
        """Run a callback in the child, and return its result without the state."""
        assert self.program is not None
        frame = self.program.request(what, fields, packed)
        kind = frame.head[1]
        if kind == results.OTHER:
            return frame.value.open()
        if kind == results.STOP:
            return Stop(frame.value.open())
        if kind == results.UNREADABLE:
            return self._unread(frame.value.open())
        timeout, has_then, why = frame.head[2:]
        then = self._request("get_then") if has_then else UNSET
        try:
            reply = frame.value.open()
        except DecodeError as error:
            reply, why = None, f"the reply cannot be read: {error}"
        if why is not None:
            refuse(self.item.from_, ("not_sendable", why))
        if kind == results.STOP_AND_REPLY:
            return Stop(then, reply=reply if why is None else UNSET)
        if kind == results.REPLY and why is None:
            return Reply(reply, UNSET, timeout, then)
        return (Ok if kind == results.OK else NoReply)(IN_CHILD, timeout, then)

    def _unread(self, why: str) -> NoReply[Any]:
        """Refuse an item that the child cannot get. It is not the server's mistake."""
        if isinstance(self.item, Call):
            decline(self.proc, self.item.from_, ("not_sendable", why))
        else:
            LOG.error("%s has dropped a message: %s", called(self.proc), why)
        return NoReply(timeout=self.idle_timeout)

    # The loop.

    @handles_message
    def handle(self, item: Any) -> Any:
        kind = type_of(item)
        if kind is System:
            return self._system(item)
        if issubclass(kind, (Call, Cast)) and type_of(item.request) is Sealed:
            sealed: Sealed = item.request
            if self.suspended or self.standby is not None:
                return super().handle(item)  # it is kept for later, or refused
            self.sealed, item.request = sealed, sealed.value
        self.item = item
        try:
            return super().handle(item)
        finally:
            self.item = self.sealed = None

    def _system(self, item: System) -> None:
        self.changing = item.kind == "change_code"
        try:
            super().handle(item)
        except (NotSendable, DecodeError) as error:  # the state, for ``sys.get_state``
            answer_call(self.proc, item.from_, False, ("not_sendable", str(error)))

    def get_state(self) -> Any:
        if self.program is None:
            return None  # it is a standby
        if self.changing or current() is not self.proc:
            return IN_CHILD  # the callback that is to get it has it already
        return self._request("get_state")

    def replace_state(self, state: Any) -> None:
        if state is not IN_CHILD and self.program is not None:
            self._request("set_state", (), pack(state, "state"))
        super().replace_state(IN_CHILD)

    def shown(self) -> dict[str, Any]:
        return {"state": IN_CHILD}  # ``format_status`` puts the real one there

    def _doing(self) -> str | None:
        item = self.item
        if item is None:
            return None
        kind = type_of(item)
        message = item.request if issubclass(kind, (Call, Cast)) else item
        message = item.message if kind is Timed else message
        own = self.module.__class__
        if own._otpy_hides_state or own.format_status is not vars(GenServer)["format_status"]:
            return f"Last message: a {type_of(message).__name__}"  # it may hide the content
        return f"Last message: {shown(message, MAX_TEXT)}"

    def _take_back(self) -> None:
        """Return a call to the mailbox that the child has not seen, so its caller learns that."""
        proc, item = self.proc, self.item
        with proc.owned:
            if proc.alive and isinstance(item, Call) and proc.handling is item.from_:
                proc.release_call()
                proc.put_first([item])

    # The end. The OS process has gone before anybody learns of it.

    def _close(self) -> None:
        if self.program is not None:
            self.program.close(PATIENCE if isinstance(self.item, Call) else inf)

    def _init_failed(self, error: BaseException) -> NoReturn:
        self._close()
        super()._init_failed(error)

    def quit(self, reason: Any, start_error: Any) -> NoReturn:
        self._close()
        super().quit(reason, start_error)

    def _exit(
        self, reason: Any, item: Any, then: Callable[[], None] | None, error: BaseException | None
    ) -> NoReturn:
        try:
            super()._exit(reason, item, then, error)
        finally:
            self._close()


def _as_method(function: Callable[..., Any], like: Any, instance: Any) -> MethodType:
    """Return a method of ``instance`` that calls ``function``, annotated as ``like``."""

    @wraps(like)
    def method(_: Any, *args: Any) -> Any:
        return function(*args)

    return MethodType(method, instance)


def seal_mailbox(proc: Process) -> None:
    """Have the senders of this node pack what they send to a process."""
    limit_of(proc).seal = seal
