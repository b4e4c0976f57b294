"""Tracks the failed starts of a key that has moved to this node, or whose node was lost.

Such a key is started again and again, because its ``init`` may only be waiting for the end of an
outage. These rules apply until its first start here, unless it has a hand-off to lose:

1. Callers wait until the starts have kept failing for ``CALLERS_PATIENCE``.
2. From then on each caller triggers an immediate start, and gets the error if that start fails,
   just as for a key that was not running. The error of the previous start is not used, because it
   may be out of date.
3. The retries end when the key has had no request for its ``idle_timeout``, because a running key
   would have stopped by then. That does not hold for a key that a timer kept running.
"""

from dataclasses import dataclass
from typing import Any

CALLERS_PATIENCE = 5.0  # seconds of failing starts after which callers get the error


@dataclass(slots=True)
class FailedStarts:
    since: float
    used_at: float  # when a request last waited for the key
    reason: Any = None  # why the latest start failed
    fails_callers: bool = False  # True if waiting callers are now failed with ``reason``
    is_hurried: bool = False  # True once a caller has cut the current pause short

    def failed(self, now: float, reason: Any) -> None:
        self.reason = reason
        self.fails_callers = now >= self.since + CALLERS_PATIENCE
        self.is_hurried = False

    def requested(self, now: float) -> bool:
        """Note that a request waits; return whether the pause before the next start must end."""
        self.used_at = now
        if self.is_hurried or now < self.since + CALLERS_PATIENCE:
            return False
        self.is_hurried = True
        return True

    def is_idle(self, now: float, idle_timeout: float | None) -> bool:
        return idle_timeout is not None and now >= self.used_at + idle_timeout
