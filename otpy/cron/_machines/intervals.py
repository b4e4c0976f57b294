"""Schedules without a calendar: a fixed interval, and one run at a given time.

| text                                       | runs                                          |
|--------------------------------------------|-----------------------------------------------|
| ``@every 1h30m``                           | at each multiple of the interval since 1970   |
| ``@every 1h30m from 2026-01-05T08:00:00Z`` | at that time, and after each interval         |
| ``@at 2026-01-05T08:00:00Z``               | once                                          |

An interval is elapsed time, so neither a zone nor a change of the clock affects it. A slot is
identified by its second, so intervals and times are whole seconds.
"""

import re
from dataclasses import dataclass
from datetime import UTC, timedelta, tzinfo

from otpy._system.dates import datetime
from otpy.cron._machines.expressions import (
    LAST_YEAR,
    SECOND,
    BadExpression,
    Days,
    Expression,
    parse,
)

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
EARLIEST = datetime(1970, 1, 2, tzinfo=UTC)  # before the start of a simulation's clock
LATEST = datetime(LAST_YEAR, 1, 1, tzinfo=UTC)
LONGEST = timedelta(days=36_500)
UNITS = {"d": ("day", 86_400), "h": ("hour", 3600), "m": ("minute", 60), "s": ("second", 1)}
DURATION = re.compile(r"(?:[0-9]{1,12}[dhms])+")


@dataclass(frozen=True, slots=True)
class Interval:
    """Runs at ``start`` and after each ``step``; without a step only once."""

    start: datetime
    step: timedelta | None

    @property
    def times(self) -> tuple[object, ...]:
        """A value that is equal for two spellings of the same schedule."""
        return self.start, self.step

    def next_after(self, after: datetime, zone: tzinfo = UTC) -> datetime | None:
        if after < self.start:
            return self.start
        if self.step is None:
            return None
        following = self.start + ((after - self.start) // self.step + 1) * self.step
        return following if following <= LATEST else None

    def last_until(self, until: datetime, since: datetime, zone: tzinfo = UTC) -> datetime | None:
        last = self.start
        if self.step is not None and until > last:
            last += (until - last) // self.step * self.step
        return last if since < last <= until else None

    def explain(self) -> str:
        if self.step is None:
            return f"once at {_time_text(self.start)}"
        parts = [f"{n} {UNITS[unit][0]}{'s' * (n > 1)}" for n, unit in _parts(self.step)]
        start = "" if self.start == EPOCH else f" from {_time_text(self.start)}"
        return f"every {' '.join(parts)}{start}"


Times = Expression | Interval


def is_once(times: Times | None) -> bool:
    return isinstance(times, Interval) and times.step is None


def read_times(text: str, days: Days = "either") -> Times:
    """Read a cron expression, ``@every`` or ``@at``. Raises ``BadExpression``."""
    if not text.lstrip().startswith("@"):
        return parse(text, days)
    match text.lower().split():
        case ["@every", duration]:
            return Interval(EPOCH, _read_step(duration))
        case ["@every", duration, "from", start]:
            return Interval(_read_time(start), _read_step(duration))
        case ["@at", start]:
            return Interval(_read_time(start), None)
        case ["@every" | "@at", *_]:
            raise BadExpression(
                f"{text[:100]!r}: expected a text such as '@every 1h30m' or '@at 2026-01-31T09:00Z'"
            )
        case _:
            return parse(text, days)


def interval_expression(every: timedelta | None, at: datetime | None) -> str:
    """Return the text of an interval, a time, or both. Raises ``BadExpression``."""
    if every is None:
        assert at is not None
        return f"@at {_time_text(_checked_time(at))}"
    duration = "".join(f"{count}{unit}" for count, unit in _parts(_checked_step(every)))
    return f"@every {duration}" + ("" if at is None else f" from {_time_text(_checked_time(at))}")


def _parts(step: timedelta) -> list[tuple[int, str]]:
    left = step // SECOND
    parts: list[tuple[int, str]] = []
    for unit, (_, seconds) in UNITS.items():
        count, left = divmod(left, seconds)
        if count:
            parts.append((count, unit))
    return parts


def _read_step(text: str) -> timedelta:
    if DURATION.fullmatch(text) is None:
        raise BadExpression(f"the interval {text[:100]!r}; expected one such as 90s, 1h30m or 2d")
    seconds = sum(int(count) * UNITS[unit][1] for count, unit in re.findall(r"(\d+)(\D)", text))
    return _checked_step(SECOND * min(seconds, LONGEST // SECOND + 1))


def _checked_step(step: timedelta) -> timedelta:
    if step.microseconds or not SECOND <= step <= LONGEST:
        raise BadExpression(
            f"the interval is {step.total_seconds():g} s; expected whole seconds, from one second "
            "to 100 years"
        )
    return step


def _read_time(text: str) -> datetime:
    try:
        at = datetime.fromisoformat(text.upper())
    except ValueError:
        raise BadExpression(
            f"the time {text[:100]!r}; expected one such as 2026-01-31T09:00Z"
        ) from None
    return _checked_time(at)


def _checked_time(at: datetime) -> datetime:
    if at.utcoffset() is None:
        raise BadExpression(
            f"the time {at.isoformat()} has no time zone, so nodes could disagree about it; "
            "give it one, as datetime.now(UTC) does"
        )
    if not EARLIEST <= at <= LATEST:
        raise BadExpression(f"the time {at.isoformat()}; expected one from 1970 to {LAST_YEAR}")
    return EPOCH - (EPOCH - at) // SECOND * SECOND


def _time_text(at: datetime) -> str:
    return f"{at:%Y-%m-%dT%H:%M:%S}Z"
