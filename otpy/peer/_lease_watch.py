"""Keeping the fork server informed of a lease, which it then enforces even for a frozen node."""

import time
from collections.abc import Callable
from math import inf

from otpy._runtime._ending.origins import outwards
from otpy._runtime._ending.term import may_work
from otpy._runtime.process_state import Process
from otpy._system import clocks

CHECKS = 10  # checks for a renewal in the time that is left of a lease
SHORTEST_CHECK = 0.02  # seconds between two checks whether a lease has been renewed


class LeaseWatch:
    """The lease under which ``proc`` works. Of several, the one counts that expires first.

    ``tell`` gets the arguments of ``Forked.expire_at``. Without ``uses_margin``, the margin is 0.
    """

    def __init__(
        self, proc: Process, uses_margin: bool, tell: Callable[[float, float], None]
    ) -> None:
        self.proc = proc
        self._uses_margin = uses_margin
        self._tell = tell
        self._end: float | None = None  # as the fork server knows it, by the clock of leases
        self._margin = 0.0

    def follow(self) -> float:
        """Pass a renewal on; return the seconds until the next check."""
        end, margin = inf, 0.0
        for term in outwards(self.proc.term):
            term.has_isolated_task = True
            end, margin = min((end, margin), (term.lease_end(), term.lease_margin()))
        if end == -inf and self._end is not None:
            end = self._end  # it is given up, and the rest of its time is for the clean-up
        now = clocks.monotonic()  # read first, so that a pause here makes the kill earlier
        left = end - self.proc.node.clock.boottime()
        if end != self._end:
            self._end = end
            self._margin = margin if self._uses_margin else 0.0
            self._tell(now + left, self._margin)
        return max(SHORTEST_CHECK, (left - self._margin) / CHECKS)

    def await_loss(self) -> bool:
        """Wait for the rest of the margin; return False if the lease was renewed after all."""
        until = clocks.monotonic() + self._margin
        while may_work(self.proc) and clocks.monotonic() < until:
            time.sleep(SHORTEST_CHECK)
        return not may_work(self.proc)
