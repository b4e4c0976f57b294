"""An alarm for more than ``limit`` events within ``seconds``. It rings once in that time."""

from collections import deque

import msgspec


class TooOften(msgspec.Struct):
    """The number of events within a time, including the one that raised the alarm."""

    count: int
    seconds: float

    @property
    def rate(self) -> float:
        """The events per second; infinite if all occurred at the same instant."""
        return self.count / self.seconds if self.seconds > 0 else float("inf")


class RateAlarm(msgspec.Struct):
    """Counts recent events; it keeps the times of at most ``limit + 1``."""

    limit: int
    seconds: float
    recent: deque[float] = msgspec.field(default_factory=deque[float])
    silent_until: float = float("-inf")

    def record(self, now: float) -> TooOften | None:
        recent = self.recent
        recent.append(now)
        while recent[0] <= now - self.seconds or len(recent) > self.limit + 1:
            recent.popleft()
        if len(recent) <= self.limit or now < self.silent_until:
            return None
        self.silent_until = now + self.seconds
        return TooOften(len(recent), now - recent[0])
