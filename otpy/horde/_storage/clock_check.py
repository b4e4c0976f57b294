"""Warns if the clock of a node differs from that of its horde's database."""

from collections import deque
from math import inf
from typing import NamedTuple

from otpy._runtime._test_program import is_test_program
from otpy._runtime.logger import logger
from otpy._system import clocks
from otpy._system.frozen_time import frozen_now
from otpy._system.thread_locks import RLock

LOG = logger("otpy.horde")
TOLERANCE = 5.0  # seconds by which the clocks may differ
# The most warnings in any ``WARNING_PERIOD``, which matters if a clock keeps jumping.
MAX_WARNINGS = 5
WARNING_PERIOD = 3600.0  # seconds
WARNING = (
    "the clock of this node is about %s seconds %s that of the database of the horde %s, so alarms "
    "and delayed tasks can run early or late. Synchronize the clocks of both hosts, for example "
    "with NTP"
)


class Offset(NamedTuple):
    """The bounds of the seconds by which the node's clock is ahead of the database's.

    The database reads its clock at an unknown moment of a round trip. So a slow or paused round
    trip moves the bounds apart, but the true offset stays between them.
    """

    least: float
    most: float

    def distance(self, other: "Offset") -> float:
        """Return the seconds by which two offsets certainly differ."""
        return max(0.0, self.least - other.most, other.least - self.most)


NO_OFFSET = Offset(0.0, 0.0)


class ClockCheck:
    def __init__(self, horde: str) -> None:
        self._horde = horde
        self._lock = RLock()
        self._reported = NO_OFFSET
        self._warned_at = deque([-inf] * MAX_WARNINGS, maxlen=MAX_WARNINGS)

    def note(self, asked_at: float, database_time: float, answered_at: float) -> None:
        if is_test_program() or frozen_now() is not None:
            return
        # If the node's clock was set back during the query, the answer seems to come first.
        offset = Offset(*sorted((asked_at - database_time, answered_at - database_time)))
        if self._is_news(offset):
            seconds = f"{offset.distance(NO_OFFSET):,.0f}"
            LOG.warning(WARNING, seconds, "ahead of" if offset.least > 0 else "behind", self._horde)

    def _is_news(self, offset: Offset) -> bool:
        now = clocks.monotonic()
        with self._lock:
            # Only half the tolerance counts as corrected, so that an offset near the limit is not
            # reported again and again.
            if max(-offset.least, offset.most) < TOLERANCE / 2:
                self._reported = NO_OFFSET
            if min(offset.distance(NO_OFFSET), offset.distance(self._reported)) <= TOLERANCE:
                return False
            if now - self._warned_at[0] < WARNING_PERIOD:
                return False
            self._reported = offset
            self._warned_at.append(now)
        return True
