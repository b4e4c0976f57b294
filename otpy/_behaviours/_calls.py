"""The steps of a call that ``gen_server``, ``aio`` and ``sys`` share, and its errors."""

from math import inf
from typing import Any, cast

from otpy._behaviours._call_cycles import cycle_hint
from otpy._behaviours._causes import taken_cause
from otpy._behaviours._singleton.handover import note_timeout
from otpy._runtime._current import current_for_blocking
from otpy._runtime._ending.deadline import note_stop_request
from otpy._runtime._ending.starters import note_missing_server
from otpy._runtime._mistakes import name_hint
from otpy._runtime._replies import REPLY_TIMED_OUT, exchange, forget_call, give_up
from otpy._runtime._watch.debugger import postponed
from otpy._runtime._watch.frames import frames_now, user_places
from otpy._runtime._watch.interrupt import callback_of
from otpy._runtime.arguments import check_timeout
from otpy._runtime.mailbox import queue_length
from otpy._runtime.names import where
from otpy._runtime.process_state import Process
from otpy._runtime.reports import class_of
from otpy.process import Dest
from otpy.terms.errors import CallExit, CallTimeout, NotHandled, maybe_handled, with_request
from otpy.terms.handover import Failure, Unhandled
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name
from otpy.terms.reasons import NOPROC, is_word, same_reason

# The minimum number of seconds between two reads of a server's stack. Reading a stack gets slower
# as the number of threads grows.
STACK_INTERVAL = 0.1
ADVICE = "If it needs longer, pass a larger timeout= to the call"


class StackReads:
    """The time at which the node last read a server's stack for a timeout hint.

    The reads are rate-limited, because thousands of calls may time out together.
    """

    latest = -inf


def _timeout_hint(me: Process, dest: Pid | At, tag: int) -> str:
    """Return the hint to append to the error message when a call to ``dest`` has timed out."""
    node = me.node
    if not node.is_here(dest):
        return f": the server on {dest.node} has not replied; otpy inspect shows why. {ADVICE}"
    server = node.procs.get(dest) if isinstance(dest, Pid) else None
    if server is None or server.server is None:
        return f": the process has not replied. {ADVICE}"
    # Only a horde's server that saves its state has the attribute ``save_failure``.
    if failure := getattr(server.server, "save_failure", None):
        return f": the server waits for a save, which keeps failing: {failure}"
    waiting = queue_length(server)
    mailbox = f", and its mailbox has {waiting} message{'s' * (waiting > 1)}" if waiting else ""
    return f": the server {_activity(server, me.pid, tag)}{mailbox}. {ADVICE}"


def _activity(server: Process, caller: Pid, tag: int) -> str:
    if server.held:
        return "holds its messages back, as while it is suspended or waits for a save"
    if not server.is_busy:
        return "is idle, but has put off its reply" if not server.mailbox else "has had no turn"
    from_ = server.handling
    is_own = from_ is not None and (from_.pid, from_.tag) == (caller, tag)
    request = "this request" if is_own else "an earlier message"
    return f"is still busy with {request}{_place(server)}"


def _place(server: Process) -> str:
    """Return the callback and the line that a server runs, if they are known."""
    reads, now = server.node.own(StackReads), server.node.clock.now()
    if now - reads.latest < STACK_INTERVAL:
        return ""
    reads.latest = now
    frames, kind = frames_now(server), class_of(server)
    callback = callback_of(frames, kind if isinstance(kind, type) else None, None)
    if callback is None:
        return ""
    line = "".join(f" ({place})" for place in user_places(frames)[-1:])
    return f" in {class_name(kind)}.{callback}{line}"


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
        """Emit ``call_timed_out``; return the error for the caller."""
        note_timeout(me, self._dest, server, request, timeout)
        error = CallTimeout("timeout", ("gen_server", "call", (server, request, timeout)))
        error._hint = self._cycle or _timeout_hint(me, self._dest, tag)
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
