"""Terms that code lends to a job of an executor, or to a thread that it starts.

Neither is a member of a term, and a thread may serve other code later on. So a loan is limited: a
job has the terms until it returns, and a thread until the code that started it has returned.
Code that otpy has cut short has not returned, so its threads keep the terms for good.
"""

import threading
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from otpy._runtime._current import running_task
from otpy._runtime._ending.origins import JOB, JOB_LOAN, LOAN, Loan, current_loan, current_origin
from otpy._runtime._ending.phases import runs_code
from otpy._runtime._watch.stalls import Timing, timing_of
from otpy._runtime.process_state import Process
from otpy.terms.errors import LeaseLost
from otpy.terms.reasons import NORMAL, Crash, is_word

if TYPE_CHECKING:
    from otpy._runtime._ending.term import Term


def run_in_terms[T](
    terms: list["Term"], function: Callable[..., T], /, *args: Any, **named: Any
) -> T:
    """Call a function that works for these terms, whichever thread and context it has."""
    has_returned = is_cut_short = False
    earlier, JOB.loan = JOB.loan, Loan(terms, lambda: is_cut_short or not has_returned)
    token = JOB_LOAN.set(JOB.loan)
    try:
        return function(*args, **named)
    except LeaseLost:
        is_cut_short = True
        raise
    finally:
        has_returned, JOB.loan = True, earlier
        JOB_LOAN.reset(token)


def lend_to_thread(thread: threading.Thread, terms: list["Term"]) -> None:
    """Let a thread that is about to start work for the terms of the calling code."""
    origin, task = current_origin(), running_task()
    lasts: Callable[[], bool]
    if (loan := current_loan(origin)) is not None:
        lasts = loan.lasts
    elif origin is None:
        return
    elif task is not None and task is not getattr(origin.proc, "task", None):
        lasts = lambda: task.cancelled() or not task.done()  # noqa: E731 - it outlives callbacks
    else:
        proc = origin.proc
        lasts = partial(_still_runs, proc, None if proc.server is None else timing_of(proc))
    setattr(thread, LOAN, Loan(terms, lasts))


def _still_runs(proc: Process, callback: Timing | None) -> bool:
    """Return whether a process has yet to return from its function, or from this callback."""
    if not (callback is None or callback.is_last or (proc.is_busy and proc.timing is callback)):
        return False
    if proc.alive or runs_code(proc):
        return True
    if isinstance(proc.reason, Crash):  # an error of its own counts as a return
        return proc.reason.type.endswith(("LeaseLost", "SlotLost"))
    return not is_word(proc.reason, NORMAL)
