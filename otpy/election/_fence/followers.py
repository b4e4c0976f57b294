"""The warning for a ``Leader`` that goes on writing after its term, where nothing is fenced."""

from contextvars import ContextVar

from otpy.election._elector import ElectedTerm
from otpy.election._fence.statements import is_write
from otpy.election._reports import LOG
from otpy.runtime._ending.origins import current_origin
from otpy.runtime._mistakes import warn_once
from otpy.terms.texts import shown

# The last term of a former leader, while that process handles something other than a request. An
# asyncio task or a helper thread keeps the value of the callback that has started it.
LAST_TERM: ContextVar[ElectedTerm | None] = ContextVar("otpy_last_term", default=None)


def warn_of_write(statement: object) -> None:
    """Warn if a statement is a write, and the calling code belongs to a former leader."""
    term = LAST_TERM.get()
    if term is None:
        return
    if term.holder.term is not term:
        return  # the process has been elected again since this asyncio task or thread began
    origin = current_origin()
    if origin is None or origin.proc is not term.holder:
        return  # another process has inherited the context
    if not is_write(statement):
        return
    pid = repr(term.holder.pid)
    text = (
        f"{pid} no longer leads {shown(term.name)}, but goes on writing to the database. "
        "election.fence does not cover a follower, so these writes commit beside those of the next "
        "leader. A timer or a chain of handle_continue outlives its term. If this is the leader's "
        "work, do it in handle_tick, or in a linked task that elected starts"
    )
    warn_once(term.holder.node, "writing_follower", text, LOG, subject=pid)
