"""A server's exception as the ``__cause__`` of its callers' errors, on the same node.

An exit reason never holds the exception, because supervisors and monitors keep reasons, and the
traceback would keep the server's state alive. So it goes to the waiting callers beside the reason.
"""

from typing import Any

from otpy.runtime._current import current
from otpy.runtime.process_state import Call, Process


def pass_on_cause(proc: Process, reason: Any, error: BaseException) -> None:
    """Give the error that is about to end a process to the callers that wait for it."""
    with proc.owned:
        waiting, callers = list(proc.mailbox), [proc.handling, *(proc.deferred or {}).values()]
    for from_ in callers + [item.from_ for item in waiting if isinstance(item, Call)]:
        caller = None if from_ is None else proc.node.procs.get(from_.pid)
        if from_ is not None and caller is not None and caller.call_tag == from_.tag:
            caller.cause = (reason, error)


def taken_cause(reason: Any) -> BaseException | None:
    """Return the exception behind the reason with which the current process's call has failed."""
    me = current()
    if me.cause is None:
        return None
    (of, error), me.cause = me.cause, None
    return error if of is reason else None
