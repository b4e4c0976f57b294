"""Keeping the fork server informed of a lease, which it then enforces even for a frozen node."""

import time
from collections.abc import Callable
from math import inf

from otpy._runtime._ending.origins import outwards
from otpy._runtime._ending.term import may_work
from otpy._runtime.process_state import Process
from otpy._system import clocks

CHECKS = 10  # checks for a renewal within the remaining time of a lease
SHORTEST_CHECK = 0.02  # seconds between two checks whether a lease has been renewed


class LeaseWatch:
    """Follows the lease under which ``proc`` works, or the first to expire if there are several.

    The *margin* is the time before the expiry in which a command may stop in order. It is 0 without
    ``uses_margin``. ``expire_at`` passes the expiry and the margin on to the fork server.
    """

    def __init__(
        self, proc: Process, uses_margin: bool, expire_at: Callable[[float, float], None]
    ) -> None:
        self.proc = proc
        self._uses_margin = uses_margin
        self._expire_at = expire_at
        self._end: float | None = None  # the expiry that the fork server has, by ``clock.boottime``
        self._margin = 0.0

    def follow(self) -> float:
        """Pass a renewal on; return the seconds until the next check."""
        end, margin = inf, 0.0
        for term in outwards(self.proc.term):
            term.has_isolated_task = True
            end, margin = min((end, margin), (term.lease_end(), term.lease_margin()))
        if end == -inf and self._end is not None:
            end = self._end  # the lease was given back, and its remaining time is for cleanup
        now = clocks.monotonic()  # read first, so that a pause here makes the kill earlier
        left = end - self.proc.node.clock.boottime()
        if end != self._end:
            self._end = end
            self._margin = margin if self._uses_margin else 0.0
            self._expire_at(now + left, self._margin)
        return max(SHORTEST_CHECK, (left - self._margin) / CHECKS)

    def await_loss(self) -> bool:
        """Wait for the rest of the margin; return False if the lease was renewed after all."""
        until = clocks.monotonic() + self._margin
        while may_work(self.proc) and clocks.monotonic() < until:
            time.sleep(SHORTEST_CHECK)
        return not may_work(self.proc)
