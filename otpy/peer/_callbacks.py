"""The callbacks and the state of an isolated server, in its child OS process.

The server's loop runs in the parent (``_server.py``). It gets each result without the state and the
argument of ``continue_``, which stay here.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from otpy._behaviours._callback_module import instance_of
from otpy._behaviours._methods import MethodCall, call_method, cast_method
from otpy._behaviours.results import IGNORE, UNSET, NoReply, Ok, Reply, Stop
from otpy._distribution.codec import DecodeError
from otpy.peer import _output
from otpy.peer._conversation import Conversation, Handler, Result
from otpy.peer._wire import NOTHING, Packed, or_text, pack
from otpy.terms.awaitables import is_awaitable
from otpy.terms.errors import NotSendable, ProcessExit
from otpy.terms.pid import Pid
from otpy.terms.signals import From
from otpy.terms.values import in_seconds, is_seconds, type_of

if TYPE_CHECKING:
    from otpy.peer._child import Child

MAX_REPORTED_BYTES = 1 << 20  # bytes of a state in a report; a larger one becomes a string
MAX_SHOWN_BYTES = 4_096  # the same for the argument of ``continue_``
OK, REPLY, NO_REPLY, STOP, STOP_AND_REPLY, OTHER, UNREADABLE = range(7)  # the kinds of results


class Callbacks:
    def __init__(self, child: "Child") -> None:
        self.child = child
        self.module: Any = None
        self.state: Any = None
        self.continue_: Any = UNSET
        self.then = NOTHING
        self.is_async = False
        self.checks_read_only = False
        served: list[Handler] = [
            self.init,
            self.call,
            self.message,
            self.tick,
            self.handle_continue,
        ]
        served += [self.terminate, self.get_state, self.set_state]
        served += [self.format_status, self.change_code, self.hand_off, self.get_then]
        self.handlers = {one.__name__: one for one in served}

    def _run(self, callback: Callable[..., Any], *args: Any) -> Any:
        try:
            if self.is_async:  # all callbacks of such a class run on the event loop
                return self.child.run(_on_loop, callback, args)
            return self.child.run(callback, *args)
        finally:
            _output.flush()

    def init(
        self,
        talk: Conversation,
        value: Packed,
        pid: list[Any],
        is_async: bool,
        checks_read_only: bool,
    ) -> Result:
        talk.pid, self.is_async = Pid(*pid[1:]), is_async
        talk.has_server = True
        self.checks_read_only = checks_read_only
        try:
            kind, arg = self.child.open(talk, value)
        except DecodeError as error:
            raise ProcessExit(("not_importable", str(error))) from None
        self.module = instance_of(kind)
        result = self._run(self.module.init, arg)
        if isinstance(result, Stop):
            return (STOP,), _reason(result.reason)
        if isinstance(result, Ok):
            self.module._otpy_check_first_state(result)
        return self._result(result, (Ok,))

    def call(self, talk: Conversation, value: Packed, caller: list[Any], tag: str) -> Result:
        try:
            request = self.child.open(talk, value)
        except DecodeError as error:
            return (UNREADABLE,), pack(str(error))
        assert talk.pid is not None
        from_ = From(Pid(*caller[1:]), int(tag, 16), talk.pid)
        is_method = type(request) is MethodCall
        callback = partial(call_method, self) if is_method else self.module.handle_call
        return self._result(self._run(callback, request, from_, self.state), (Reply, NoReply, Stop))

    def message(self, talk: Conversation, value: Packed, callback: str) -> Result:
        try:
            message = self.child.open(talk, value)
        except DecodeError as error:
            return (UNREADABLE,), pack(str(error))
        if type(message) is MethodCall and callback == "handle_cast":
            return self._next(self._run(cast_method, self, message, self.state))
        return self._next(self._run(getattr(self.module, callback), message, self.state))

    def tick(self, _talk: Conversation, _value: Packed) -> Result:
        return self._next(self._run(self.module.handle_tick, self.state))

    def handle_continue(self, _talk: Conversation, _value: Packed) -> Result:
        arg, self.continue_ = self.continue_, UNSET
        return self._next(self._run(self.module.handle_continue, arg, self.state))

    def _next(self, result: Any) -> Result:
        replies = issubclass(type_of(result), Stop) and result.reply is not UNSET
        return self._result(result, () if replies else (NoReply, Stop))

    def _result(self, result: Any, allowed: tuple[type, ...]) -> Result:
        """Keep the state of a valid result. The loop in the parent judges any other."""
        timeout = in_seconds(
            getattr(result, "timeout", None) if isinstance(result, allowed) else None
        )
        if not isinstance(result, allowed) or not (timeout is None or is_seconds(timeout)):
            plain = result is None or result is IGNORE
            return (OTHER,), pack(result if plain else or_text(result, MAX_REPORTED_BYTES))
        valid: Any = result
        if valid.state is not UNSET:
            self.state = valid.state
        if isinstance(result, Stop):
            if valid.reply is UNSET:
                return (STOP,), _reason(valid.reason)
            return self._with_reply(STOP_AND_REPLY, None, _reason(valid.reason), valid.reply)
        self.continue_ = valid.continue_
        kind = REPLY if isinstance(result, Reply) else OK if isinstance(result, Ok) else NO_REPLY
        then = None if valid.continue_ is UNSET else pack(or_text(valid.continue_, MAX_SHOWN_BYTES))
        timeout = None if timeout is None else float(timeout)
        return self._with_reply(kind, timeout, then, valid.reply if kind == REPLY else None)

    def _with_reply(self, kind: int, timeout: Any, then: Packed | None, reply: Any) -> Result:
        """Keep ``then``, an exit reason or the argument of ``continue_``, apart from the reply."""
        self.then = then or NOTHING
        try:
            return (kind, timeout, then is not None, None), pack(reply, "value")
        except NotSendable as error:
            return (kind, timeout, then is not None, str(error)), NOTHING

    def get_then(self, _talk: Conversation, _value: Packed) -> Result:
        """Return the exit reason or the argument of ``continue_`` of the latest result."""
        return (), self.then

    def terminate(self, talk: Conversation, value: Packed) -> Result:
        self._run(self.module.terminate, self.child.open(talk, value), self.state)
        return (), NOTHING

    def get_state(self, _talk: Conversation, _value: Packed) -> Result:
        return (), pack(self.state, "state")

    def set_state(self, talk: Conversation, value: Packed) -> Result:
        self.state = self.child.open(talk, value)
        return (), NOTHING

    def format_status(self, talk: Conversation, value: Packed, why: str) -> Result:
        status = self.child.open(talk, value)
        if not self.module._otpy_hides_state:
            status["state"] = self.state
        shown = {**status, **self.module.format_status(why, dict(status))}
        changed = [key for key in status if key == "state" or shown[key] is not status[key]]
        return (), pack({key: or_text(shown[key], MAX_REPORTED_BYTES) for key in changed})

    def hand_off(self, _talk: Conversation, _value: Packed) -> Result:
        """Return what a child of a horde hands over to its successor."""
        return (), pack(self.child.run(self.module.hand_off, self.state), "hand-off")

    def change_code(self, talk: Conversation, value: Packed) -> Result:
        kind, old_vsn, extra = self.child.open(talk, value)
        self.module, self.state = self.module._otpy_changed_to(kind, old_vsn, self.state, extra)
        return (), NOTHING


async def _on_loop(callback: Callable[..., Any], args: tuple[Any, ...]) -> Any:
    result = callback(*args)
    while is_awaitable(result):
        result = await result
    return result


def _reason(reason: Any) -> Packed:
    try:
        return pack(reason, "reason")
    except NotSendable as error:
        return pack(("not_sendable", str(error)))
