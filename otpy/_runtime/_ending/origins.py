"""The terms for which the calling code works, even if it is not a member of them.

The table in ``term.py`` says which code that is. This one says where its terms are recorded:

| the code | finds the term through |
|---|---|
| the holder, or a member | ``Process.term`` |
| their asyncio tasks, ``asyncio.to_thread`` and ``process.blocking`` | the variable ``ORIGIN`` |
| a process that such code links, or that the holder links too late | ``Process.started_in`` |
| a tick under a ``Global`` name | ``Process.tick_term``, or ``ORIGIN`` if it is async |
| the OS process of isolated code | its parent, which answers ``with_terms`` |
| a job of an executor, or a thread, in a program with a fence | the variable ``LOAN`` |
"""

import threading
from collections.abc import Callable, Iterator
from contextvars import Context, ContextVar, copy_context
from typing import TYPE_CHECKING, Any, NamedTuple

from otpy._runtime._current import (
    TASK_PROCESS,
    THREAD,
    THREADS_INHERIT,
    current_or_none,
    is_plain_thread,
)
from otpy._runtime.process_state import Process
from otpy._system.forks import register_at_fork

if TYPE_CHECKING:
    from otpy._runtime._ending.term import Term


class Origin(NamedTuple):
    """The process from which a context was copied, and the term that it held at that time.

    A ``Leader`` outlives its terms, but an asyncio task of one term must not act for the next.
    """

    proc: Process
    held: "Term | None" = None


Loan = Callable[[], list["Term"]]  # returns the terms for which a job or a thread works at present


class _Job(threading.local):
    loan: Loan | None = None


ORIGIN: ContextVar[Origin | None] = ContextVar("otpy_origin", default=None)
# What a former leader works for, while it handles something other than a request. An asyncio task
# or a helper thread keeps the value of the callback that has started it.
AFTER_TERM: ContextVar["Term | None"] = ContextVar("otpy_after_term", default=None)
JOB = _Job()  # the loan of the executor's job that this thread runs
# The loan of a thread, or of a job that hands work to another thread together with its context.
LOAN: ContextVar[Loan | None] = ContextVar("otpy_loan", default=None)


def _forked() -> None:
    ORIGIN.set(None)
    LOAN.set(None)
    JOB.loan = None


register_at_fork(after_in_child=_forked)


def outwards(term: "Term | None") -> Iterator["Term"]:
    while term is not None:
        yield term
        term = term.outer


def with_terms[T](function: Callable[..., T], *args: Any) -> T:
    """Return ``function(terms, *args)`` for the terms of the calling code.

    An isolated child replaces this function by a request to its parent. So call it as an attribute
    of this module, with a top-level function whose arguments and result can be copied.
    """
    return function(current_terms(), *args)


def current_terms() -> list["Term"]:
    """Return the terms for which the calling code works, the innermost first."""
    if JOB.loan is not None:
        return JOB.loan()
    # The fence asks before each statement, so a web request gets its answer without further calls.
    is_plain = THREAD.proc is None and TASK_PROCESS.get() is None and ORIGIN.get() is None
    if not is_plain and (origin := current_origin()) is not None:
        return terms_of(*origin)
    loan = LOAN.get()
    return [] if loan is None else loan()


def terms_of(proc: Process, held: "Term | None" = None) -> list["Term"]:
    """Return the terms for which a process works, or worked while it held the term ``held``."""
    innermost = held or proc.term
    if held is None and innermost is not None and innermost.is_left_by(proc):
        innermost = innermost.outer
    terms = [*outwards(innermost)]
    for term in proc.started_in:
        terms.append(term if proc.server is None else term.latest)
    if (former := AFTER_TERM.get()) is not None and former.holder is proc:
        terms.insert(0, former)
    return terms


def pass_on_terms(linked: Process) -> None:
    """Let a newly linked process inherit the terms that matter to the fence from its starter."""
    known = [*outwards(linked.term), *linked.started_in]
    fenced = (term for term in current_terms() if term.is_elected or term.fence is not None)
    linked.started_in += tuple(term for term in fenced if term not in known)


def context_for_helper() -> Context:
    """Return a copy of the context, for code that works for the caller on another thread."""
    context = copy_context()
    context.run(ORIGIN.set, current_origin())
    return context


def current_origin() -> Origin | None:
    origin = ORIGIN.get()
    for proc in (current_or_none(), THREAD.proc):
        # Skip a process that has neither a function nor a server loop. Such a process only provides
        # a pid to code that may be working for another process.
        if proc is not None and (proc.fn is not None or proc.server is not None):
            is_own = origin is not None and origin.proc is proc and proc is not THREAD.proc
            return origin if is_own else Origin(proc, proc.tick_term)
    return None if THREADS_INHERIT and is_plain_thread() else origin
