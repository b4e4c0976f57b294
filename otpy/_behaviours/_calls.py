"""The steps of a call that ``gen_server``, ``aio`` and ``sys`` share."""

from typing import Any, cast

from otpy._behaviours._call_cycles import cycle_hint
from otpy._behaviours._causes import taken_cause
from otpy._behaviours._singleton.handover import note_timeout
from otpy._behaviours._slow_calls import timeout_hint
from otpy._runtime._current import current_for_blocking
from otpy._runtime._ending.deadline import note_stop_request
from otpy._runtime._ending.starters import note_missing_server
from otpy._runtime._mistakes import name_hint
from otpy._runtime._replies import REPLY_TIMED_OUT, exchange, forget_call, give_up
from otpy._runtime._watch.debugger import postponed
from otpy._runtime.arguments import check_timeout
from otpy._runtime.names import where
from otpy._runtime.process_state import Process
from otpy.process import Dest
from otpy.terms.errors import CallExit, CallTimeout, NotHandled, maybe_handled, with_request
from otpy.terms.handover import Failure, Unhandled
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.reasons import NOPROC, is_word, same_reason


class Expiry:
    """The two steps of a call's timeout: the one before the caller gives up, and the one after."""

    def __init__(self, dest: Pid | At) -> None:
        self._dest = dest
        self._cycle = ""

    def postpone(self, me: Process, timeout: float | None) -> float | None:
        """Return a later deadline for a local call if a debugger has paused the program."""
        if me.node.is_here(self._dest) and (later := postponed(me, timeout)) is not None:
            return later
        self._cycle = cycle_hint(me, self._dest, timeout)  # giving up would break the cycle
        return None

    def error(
        self, me: Process, tag: int, server: Any, request: Any, timeout: float | None
    ) -> CallTimeout:
        note_timeout(me, self._dest, server, request, timeout)
        error = CallTimeout("timeout", ("gen_server", "call", (server, request, timeout)))
        error._hint = self._cycle or timeout_hint(me, self._dest, tag)
        return error


def time_out(
    me: Process, dest: Pid | At, tag: int, server: Any, request: Any, timeout: float | None
) -> float | None:
    """Raise ``CallTimeout`` for a call that is past its deadline, unless the reply has just come.

    While a debugger has paused the program, return a later deadline for a local call instead.
    """
    expiry = Expiry(dest)
    if (later := expiry.postpone(me, timeout)) is not None:
        return later
    give_up(me, dest, tag)
    if me.reply is None:
        raise expiry.error(me, tag, server, request, timeout)
    return None


def interrupted(me: Process, dest: Pid | At, tag: int) -> None:
    """Cancel a call after an exception has ended the wait for its answer.

    This is not part of ``call``, because the closure would make every call slower.
    """
    forget_call(me, lambda: give_up(me, dest, tag))


def call_exit(reason: Any, server: Any, request: Any, timeout: float | None) -> Exception:
    """Return the error for a call that failed with ``reason``, or whose reply is a ``Failure``."""
    if type(reason) is Failure:
        reason = reason.error
        if isinstance(reason, NotHandled):  # the method's own call failed, so the method has run
            return maybe_handled(reason)
        if isinstance(reason, Exception):
            return reason
    called = ("gen_server", "call", (server, request, timeout))
    if type(reason) is not Unhandled:
        failed = CallExit(reason, called)
        failed.__cause__ = taken_cause(reason)
        return failed
    error = NotHandled(reason.reason, called)
    error.final = reason.final
    return error


def unsent(reason: str, server: Any, request: Any, timeout: float | None, wait: int) -> CallExit:
    why = Unhandled(reason, final=reason != NOPROC) if wait else reason
    error = cast("CallExit", call_exit(why, server, request, timeout))
    if reason == "calling_self":
        error._hint = ": a process cannot wait for its own reply, so call the method directly"
    return error


def resolve(
    me: Process, server: Any, request: Any, timeout: float | None, wait: int = 0
) -> Pid | At:
    """Return the destination of a call. Raises ``CallExit("noproc", ...)`` if the name is free."""
    if isinstance(server, At):
        if not me.node.is_here(server):
            return server
        found = me.node.names.whereis(server.name)
    else:
        found = where(me, server)
    if found is not None:
        return found
    error = unsent(NOPROC, server, request, timeout, wait)
    error._hint = name_hint(me.node, server)
    note_missing_server(me)
    if me.node.owner is not None and (outage := me.node.owner.outage):
        error.add_note(outage)
    try:
        raise error
    finally:
        del error  # its traceback has this frame


def system(
    server: Dest, kind: str, request: Any, timeout: float | None, called: tuple[str, str, Any]
) -> Any:
    """Send a request of the ``sys`` protocol, otherwise like ``call``. Errors show ``called``."""
    me = current_for_blocking(f"{called[0]}.{called[1]}")
    if timeout is not None:  # a stop usually has none, and is a hot path
        check_timeout(timeout)
    try:
        pid = resolve(me, server, request, timeout) if type(server) is not Pid else server
    except CallExit as nobody:
        raise with_request(nobody, called) from None
    if pid == me.pid:
        raise CallExit("calling_self", called)
    is_stop = kind == "terminate"  # its answer is the exit reason of the process
    if is_stop and isinstance(pid, Pid):
        note_stop_request(me.node.procs.get(pid), timeout)
    _, ok, value = exchange(me, pid, kind, request, timeout)
    if value is REPLY_TIMED_OUT:
        raise CallTimeout("timeout", called)
    if ok or (is_stop and same_reason(value, request) and not is_word(request, NOPROC)):
        return value
    raise CallExit(value, called)
