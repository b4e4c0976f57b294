"""Recognizes a date that was computed from the real clock, although the simulation has its own.

The simulation cannot replace ``datetime.now`` after ``from datetime import datetime``, and a date
does not say where it comes from. But a date that is nearer to the real time than to the simulated
time can show three signs, of which a date in a test's source rarely has two:

- it has microseconds, like the result of ``datetime.now``;
- it lies within about a month of the real time;
- the simulated clock is more than ten years away from the real one.

A date is never refused if it has the microseconds of a time that the simulated clock has shown,
because adding a delay to that time usually keeps them.
"""

from datetime import UTC

from otpy._system.dates import datetime, utc_time
from otpy._system.frozen_time import frozen_now

DAY, YEAR = 86_400.0, 365 * 86_400.0
AGREEMENT = 600.0  # seconds by which the clocks may differ and still count as showing the same time
RECENT, SOON = 2 * DAY, 32 * DAY  # seconds before and after the real time that count as near to it
DISTANT = 10 * YEAR  # seconds between the clocks
LONGEST_DELAY = 30 * YEAR  # seconds; a later date stands for "never"
WRITTEN = (0, 999_999)  # the microseconds at the start and at the end of a day
ADVICE = (
    "{what}: {date:%Y-%m-%d %H:%M} UTC is near the real time, but the simulation's clock shows "
    "{wall:%Y-%m-%d %H:%M}. After `from datetime import datetime`, datetime.now reads the real "
    "clock. Write `import datetime` and `datetime.datetime.now(datetime.UTC)`, which follows the "
    "simulation. If you do mean this date, first call jump_clock with a datetime shortly before it"
)


class RealDates:
    """What one simulation needs to tell its own dates from those of the real clock."""

    def __init__(self) -> None:
        self._shown = set[int]()  # the microseconds of the times that the user's code has read

    def note(self, seconds: float) -> float:
        """Remember that the simulated clock has shown a time to the user's code, and return it."""
        self._shown.add(_microseconds(seconds))
        return seconds

    def why_refused(self, what: str, date: float, wall: float) -> str | None:
        """Return the advice for a date of the real clock, or None. ``wall``: the simulated time."""
        real = frozen_now() or datetime.now(UTC).timestamp()
        ahead, gap = date - real, abs(wall - real)
        if gap < AGREEMENT or abs(ahead) >= min(abs(date - wall), LONGEST_DELAY):
            return None
        fraction = _microseconds(date)
        has_fraction = fraction not in WRITTEN
        if has_fraction and (fraction in self._shown or fraction == _microseconds(wall)):
            return None
        if sum((has_fraction, -RECENT < ahead < SOON, gap > DISTANT)) < 2:
            return None
        return ADVICE.format(what=what, date=utc_time(date), wall=utc_time(wall))


def _microseconds(seconds: float) -> int:
    return round(seconds % 1 * 1_000_000) % 1_000_000
