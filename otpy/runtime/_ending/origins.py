"""The terms for which the calling code works, even if it is not a member of them.

A term ends its members, but more code than that does a leader's work:

| the code | finds the term through |
|---|---|
| the holder, or a member | ``Process.term`` |
| their asyncio tasks, ``asyncio.to_thread`` and ``process.blocking`` | the variable ``ORIGIN`` |
| a process that such code links, or that the holder links too late | ``Process.started_in`` |
| the OS process of isolated code | its parent, which answers ``with_terms`` |
"""

from collections.abc import Callable, Iterator
from contextvars import Context, ContextVar, copy_context
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from otpy._system.forks import register_at_fork
from otpy.runtime._current import THREAD, THREADS_INHERIT, current_or_none, is_plain_thread
from otpy.runtime.process_state import Process

if TYPE_CHECKING:
    from otpy.runtime._ending.term import Term

T = TypeVar("T")


class Origin(NamedTuple):
    """The process from which a context was copied, and the term that it held at that time.

    A ``Leader`` outlives its terms, but an asyncio task of one term must not act for the next.
    """

    proc: Process
    held: "Term | None" = None


ORIGIN: ContextVar[Origin | None] = ContextVar("otpy_origin", default=None)
register_at_fork(after_in_child=lambda: ORIGIN.set(None))


def outwards(term: "Term | None") -> Iterator["Term"]:
    """Yield a term and the terms that enclose it, the innermost first."""
    while term is not None:
        yield term
        term = term.outer


def with_terms(function: Callable[..., T], *args: Any) -> T:
    """Return ``function(terms, *args)`` for the terms of the calling code.

    An isolated child replaces this function by a request to its parent. So call it as an attribute
    of this module, with a top-level function whose arguments and result can be copied.
    """
    return function(current_terms(), *args)


def current_terms() -> list["Term"]:
    """Return the terms for which the calling code works, the innermost first."""
    origin = current_origin()
    return [] if origin is None else terms_of(*origin)


def terms_of(proc: Process, held: "Term | None" = None) -> list["Term"]:
    """Return the terms for which a process works, or worked while it held the term ``held``."""
    innermost = held or proc.term
    if held is None and innermost is not None and innermost.is_left_by(proc):
        innermost = innermost.outer
    return [*outwards(innermost), *proc.started_in]


def pass_on_terms(linked: Process) -> None:
    """Let a newly linked process inherit the election terms for which the calling code works."""
    joined = list(outwards(linked.term))
    elected = (term for term in current_terms() if term.is_elected)
    linked.started_in = tuple(term for term in elected if term not in joined)


def context_for_helper() -> Context:
    """Return a copy of the context, for code that works for the caller on another thread."""
    context = copy_context()
    context.run(ORIGIN.set, current_origin())
    return context


def current_origin() -> Origin | None:
    """Return the process for which the calling code works, or None if there is none."""
    origin = ORIGIN.get()
    for proc in (current_or_none(), THREAD.proc):
        # Skip a process that has neither a function nor a server loop. Such a process only provides
        # a pid to code that may be working for another process.
        if proc is not None and (proc.fn is not None or proc.server is not None):
            is_own = origin is not None and origin.proc is proc and proc is not THREAD.proc
            return origin if is_own else Origin(proc)
    return None if THREADS_INHERIT and is_plain_thread() else origin
