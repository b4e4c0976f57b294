"""The hint in a ``CallTimeout``: what the server is doing, and what the caller can do about it."""

from math import inf

from otpy._runtime._watch.frames import frames_now, user_places
from otpy._runtime._watch.interrupt import callback_of
from otpy._runtime.mailbox import queue_length
from otpy._runtime.process_state import Process
from otpy._runtime.reports import class_of
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name

# The minimum number of seconds between two reads of a server's stack. Thousands of calls may time
# out together, and reading a stack gets slower as the number of threads grows.
STACK_INTERVAL = 0.1
ADVICE = "If it needs longer, pass a larger timeout= to the call"


class StackReads:
    """The time at which the node last read a server's stack for a timeout hint."""

    latest = -inf


def timeout_hint(me: Process, dest: Pid | At, tag: int) -> str:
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
