"""Terms that code lends to a job of an executor, or to a thread that it starts.

Neither is a member of a term, so a loan only tells the fence for whom the code works. The table in
``term.py`` says how long each loan lasts. Code that otpy has cut short has not returned, so its
threads keep the terms for good.

A thread has its loan in its context. So if the thread turns out to be a library's worker, a job
that brings its own context does not see the loan.
"""

import threading
from collections.abc import Callable
from functools import partial
from types import MethodType
from typing import TYPE_CHECKING, Any

from otpy._runtime._current import running_task
from otpy._runtime._ending.origins import JOB, LOAN, ORIGIN, Loan, Origin, current_origin, outwards
from otpy._runtime._ending.phases import runs_code
from otpy._runtime._ending.term_loops import loop_term
from otpy._runtime._watch.stalls import Timing, timing_of
from otpy._runtime.process_state import Process, behaviour_of
from otpy.terms.errors import LeaseLost
from otpy.terms.reasons import NORMAL, Crash, is_word

if TYPE_CHECKING:
    from otpy._runtime._ending.term import Term


def run_in_terms[T](
    terms: list["Term"], function: Callable[..., T], /, *args: Any, **named: Any
) -> T:
    """Call a function that works for these terms, whichever thread and context it has."""
    has_returned = is_cut_short = False
    earlier, JOB.loan = JOB.loan, partial(_while, lambda: is_cut_short or not has_returned, terms)
    token = LOAN.set(JOB.loan)
    try:
        return function(*args, **named)
    except LeaseLost:
        is_cut_short = True
        raise
    finally:
        has_returned, JOB.loan = True, earlier
        LOAN.reset(token)


def lend_to_thread(thread: threading.Thread, terms: list["Term"]) -> None:
    """Let a thread that is about to start work for the terms of the calling code."""
    origin, run = current_origin(), thread.run
    for_good = origin and _loan_for_good(origin.proc, terms)
    loan = for_good or _loan_until_return(origin, terms)

    def run_with_loan(_: threading.Thread) -> None:
        vars(thread).pop("run", None)
        # An origin that the thread has inherited would tie it to the present term.
        with LOAN.set(loan), ORIGIN.set(None if for_good else ORIGIN.get()):
            run()

    vars(thread)["run"] = MethodType(run_with_loan, thread)  # Sentry wraps it as a method


def _loan_for_good(proc: Process, terms: list["Term"]) -> Loan | None:
    """Return the loan for a thread of ``elected`` or of an elected child's ``init``, or None."""
    if (term := loop_term(proc)) is not None and not term.has_begun:
        # A ``Leader`` may resume its thread in its next term, but an elected child is replaced.
        return terms.copy if behaviour_of(proc).is_internal else partial(_latest_terms, proc)
    return terms.copy if _is_in_init_of_elected_child(proc) else None


def _loan_until_return(origin: Origin | None, terms: list["Term"]) -> Loan | None:
    if JOB.loan is not None or origin is None:
        return JOB.loan or LOAN.get()
    proc, task = origin.proc, running_task()
    if task is not None and task is not getattr(proc, "task", None):  # it outlives callbacks
        return partial(_while, lambda: task.cancelled() or not task.done(), terms)
    callback = None if proc.server is None else timing_of(proc)
    return partial(_while, partial(_still_runs, proc, callback), terms)


def _while(lasts: Callable[[], bool], terms: list["Term"]) -> list["Term"]:
    return terms if lasts() else []


def _latest_terms(leader: Process) -> list["Term"]:
    return [*outwards(leader.term), *leader.started_in]


def _is_in_init_of_elected_child(proc: Process) -> bool:
    """Return whether a server runs ``init``, as part of ``elected`` or of an elected tree."""
    loop = behaviour_of(proc)
    if not (loop.is_in_init and loop.parent):
        return False
    is_child = behaviour_of(proc.node.procs.get(loop.parent)).supervises
    return any(one.is_leadership and (is_child or not one.has_begun) for one in outwards(proc.term))


def _still_runs(proc: Process, callback: Timing | None) -> bool:
    """Return whether a process has yet to return from its function, or from this callback."""
    if not (callback is None or callback.is_last or (proc.is_busy and proc.timing is callback)):
        return False
    if proc.alive or runs_code(proc):
        return True
    if isinstance(proc.reason, Crash):  # an error of its own counts as a return
        return proc.reason.type.endswith(("LeaseLost", "SlotLost"))
    return not is_word(proc.reason, NORMAL)
