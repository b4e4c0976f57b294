"""The loop that ``elected`` begins, which ends with its term although the ``Leader`` lives on.

While a callback of that loop runs, ``TERM_LOOP`` is its term. Whatever the leader sends to itself
meanwhile, at once or by a timer, enters the mailbox as a ``Timed`` with that term. The leader
handles such an item as the loop's next step, or drops it if the term is over.
"""

from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

from otpy._runtime._mistakes import warn_once
from otpy._runtime.logger import logger
from otpy._runtime.process_state import Process, Timed
from otpy._runtime.reports import class_of
from otpy.terms.plain import class_name
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy._runtime._ending.term import Term

LOG = logger("otpy.election")
# An asyncio task keeps the value of the callback that has created it.
TERM_LOOP: ContextVar["Term | None"] = ContextVar("otpy_term_loop", default=None)
WARNING = (
    "The term of {leader} in {name} is over, so otpy has dropped a timer or message of the loop "
    "that elected began. That is as intended if each call of elected begins the loop again. If the "
    "loop should also run on a follower, begin it in init"
)


def loop_term(proc: Process) -> "Term | None":
    """Return the term if the calling code is a step of the loop that ``proc`` began in it."""
    term = TERM_LOOP.get()
    return term if term is not None and term.holder is proc else None


def as_step(item: Any, term: "Term | None") -> Any:
    """Return a mailbox item as a step of a term's loop, or unchanged if there is no term."""
    if term is None:
        return item
    return Timed(item.message, item.trace, term) if type(item) is Timed else Timed(item, None, term)


def term_of_step(item: Any) -> "Term | None":
    return item.term if type(item) is Timed else None


def from_step(step: Timed) -> Any:
    """Return the item that was passed to ``as_step``."""
    return step.message if step.trace is None else Timed(step.message, step.trace)


def report_drop(term: "Term") -> None:
    leader = class_name(class_of(term.holder))
    text = WARNING.format(leader=leader, name=shown(term.name))
    warn_once(term.holder.node, "loop_ended_with_term", text, LOG, subject=leader)
