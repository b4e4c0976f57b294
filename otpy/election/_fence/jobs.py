"""How a job for a pool of threads or OS processes takes the fence along."""

from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import Any

from otpy.election._fence import leases
from otpy.election._fence.mark import Mark, ReadOnly
from otpy.election._reports import LOG
from otpy.runtime._ending.loans import run_in_terms
from otpy.runtime._ending.term import Term
from otpy.terms.errors import LeaseLost
from otpy.terms.texts import shown


def fenced_job(job: Callable[..., Any], terms: list[Term], is_copied: bool) -> Callable[..., Any]:
    """Return a job that works for these terms. ``is_copied`` says that its pool pickles it."""
    if is_copied:
        return partial(_run_copied, leases.marks_of(terms), job)
    return partial(_run, terms, job)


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
            f"the term of {shown(self.name)} is over, or the role of this job in a pool of "
            f"processes may not read {self.fence.place.table}, {consequence}"
        )
