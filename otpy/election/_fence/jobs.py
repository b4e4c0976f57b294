"""How a job for a pool of threads or OS processes takes the fence along."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any

from otpy._runtime._ending import origins
from otpy._runtime._ending.loans import run_in_terms
from otpy._runtime._ending.term import Term
from otpy.election._fence import leases
from otpy.election._fence.mark import Mark, ReadOnly
from otpy.election._reports import LOG
from otpy.terms.errors import LeaseLost
from otpy.terms.texts import shown


def for_thread(job: Callable[..., Any], terms: list[Term]) -> Callable[..., Any]:
    """Return a job that works for these terms on any thread."""
    return partial(_run, terms, job)


def for_os_process(job: Callable[..., Any]) -> Callable[..., Any]:
    """Return a job that works for the caller's terms in another OS process, or else ``job``."""
    marks = origins.with_terms(leases.marks_of)
    return partial(_run_copied, marks, job) if marks else job


def for_callback(callback: Callable[[Any], Any], terms: list[Term]) -> Callable[[Any], None]:
    """Return a callback for a job's result that works for these terms."""

    def call(result: Any) -> None:
        with suppress(LeaseLost):  # it is logged, and would end the thread that serves a ``Pool``
            _run(terms, callback, result)

    return call


def _run(terms: list[Term], job: Callable[..., Any], /, *args: Any, **named: Any) -> Any:
    try:
        return run_in_terms(terms, job, *args, **named)
    except LeaseLost as error:  # perhaps nobody asks for the job's result
        LOG.warning("the fence has refused a job of an executor: %s", error)
        raise


def _run_copied(marks: leases.Marks, job: Callable[..., Any], /, *args: Any, **named: Any) -> Any:
    import_module("otpy.election._fence.hooks").install()
    return _run([CopiedTerm(mark) for mark in marks], job, *args, **named)


class CopiedTerm(leases.Claim):
    """A term in an OS process without a node, where only the database can check it."""

    __slots__ = ()
    has_node = False

    def __init__(self, mark: Mark | ReadOnly) -> None:  # pyright: ignore[reportMissingSuperCall]
        self.fence, self.name, self.is_over = mark, mark.name, False

    def is_confirmed(self) -> bool:
        return False

    def lost(self, consequence: str) -> LeaseLost:
        return LeaseLost(
            f"the term of {shown(self.name)} is over, or the role of this job in another "
            f"OS process may not read {self.fence.place.table}, {consequence}"
        )
