"""The time after a ``Leader``'s term, in which its timers and messages must not write."""

from otpy._runtime._ending.term import Term
from otpy.election._elector import ElectedTerm
from otpy.election._fence.mark import Mark, ReadOnly
from otpy.terms.errors import LeaseLost
from otpy.terms.texts import shown


class FormerTerm(Term):
    """The term of a former leader's code, except while it serves a call or a cast.

    It has no members. Linked processes and jobs of executors inherit it as they inherit a term.
    """

    __slots__ = ("fence", "led")

    def __init__(self, led: ElectedTerm) -> None:
        super().__init__(led.holder, led.name)
        self.outer, self.led = None, led
        self.fence = led.fence
        if isinstance(led.fence, Mark):
            self.fence = ReadOnly(led.fence.name, led.fence.place)

    @property
    def applies(self) -> bool:
        """False once the process has been elected again."""
        return self.holder.term is self.led

    def refusal(self) -> LeaseLost:
        """Return the error for a write."""
        return LeaseLost(
            f"{self.holder.pid!r} no longer leads {shown(self.name)}, so the fence refuses its "
            "write. A timer or a chain of handle_continue outlives its term. Do the leader's work "
            "in handle_tick, or in a linked task that elected starts"
        )
