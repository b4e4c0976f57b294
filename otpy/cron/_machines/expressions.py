"""Cron expressions: when a job runs next, also around changes of the clock.

Two rules decide what a change of the clock does:

- An expression with a fixed time of day runs once on every matching day. A time that the clock
  skips runs at the first instant after the gap. A time that comes twice runs the first time.
- An expression whose minute or hour begins with ``*`` follows elapsed time. What falls into the gap
  does not run, and the repeated hour runs again.

Instants are ``datetime`` values in UTC.
"""

import difflib
import re
from bisect import bisect_left, bisect_right
from calendar import monthrange
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, time, timedelta, tzinfo
from functools import lru_cache, partial
from itertools import pairwise
from typing import Literal

from otpy._system.dates import combined, date, datetime

Days = Literal["either", "both"]

SECOND = timedelta(seconds=1)
DAY = timedelta(days=1)
MONTHS = ("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC")
WEEKDAYS = ("SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT")
NICKNAMES = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
REBOOT = "@reboot"
ALL_CALENDARS = range(2000, 2028)  # has each year's length with each first weekday
LAST_YEAR = 9998
LONGEST_EXPRESSION = 1000  # characters of an expression
MAX_GAPS = 100  # changes of the clock in a row that skip all matches, after which none is expected
ZONE = 'a time zone goes into the option "zone"'
SIX_FIELDS = "six fields begin with seconds"


class BadExpression(ValueError):
    """An expression that is not valid; the text names the field, the part and what is allowed."""


@dataclass(frozen=True, slots=True)
class Field:
    name: str
    least: int
    most: int
    names: tuple[str, ...] = ()  # the names of the values, beginning with ``least``

    @property
    def allowed(self) -> str:
        named = f" or {self.names[0]} to {self.names[-1]}" if self.names else ""
        return f"{self.least} to {self.most}{named}"


SECONDS = Field("second", 0, 59)
MINUTES = Field("minute", 0, 59)
HOURS = Field("hour", 0, 23)
MONTH_DAYS = Field("day of month", 1, 31)
MONTH = Field("month", 1, 12, MONTHS)
WEEK_DAYS = Field("day of week", 0, 7, WEEKDAYS)
FIELDS = (SECONDS, MINUTES, HOURS, MONTH_DAYS, MONTH, WEEK_DAYS)
PERIODS = dict(zip(FIELDS, ("minute", "hour", "day", "month", "year", "week"), strict=True))


@dataclass(frozen=True, slots=True)
class MonthDays:
    days: frozenset[int]
    last: bool = False  # L
    last_weekday: bool = False  # LW

    def match(self, day: date) -> bool:
        if day.day in self.days:
            return True
        if not (self.last or self.last_weekday):
            return False
        last = monthrange(day.year, day.month)[1]
        if self.last and day.day == last:
            return True
        final = date(day.year, day.month, last)
        return self.last_weekday and day == final - DAY * max(0, final.weekday() - 4)


@dataclass(frozen=True, slots=True)
class WeekDays:
    """The days of a week that match the fifth field; Sunday is 0."""

    days: frozenset[int]
    last: frozenset[int] = frozenset()  # 5L: the last Friday of the month
    counted: frozenset[tuple[int, int]] = frozenset()  # MON#2: the second Monday

    def match(self, day: date) -> bool:
        weekday = day.isoweekday() % 7
        if weekday in self.days or (weekday, (day.day + 6) // 7) in self.counted:
            return True
        return weekday in self.last and day.day + 7 > monthrange(day.year, day.month)[1]


EVERY_MONTH_DAY = MonthDays(frozenset(range(1, 32)))
EVERY_WEEK_DAY = WeekDays(frozenset(range(7)))


@dataclass(frozen=True, slots=True)
class Expression:
    """A cron expression that has been read. ``parse`` makes it."""

    text: str
    seconds: tuple[int, ...]
    minutes: tuple[int, ...]
    hours: tuple[int, ...]
    month_days: MonthDays
    months: frozenset[int]
    week_days: WeekDays
    both_days: bool  # whether both day fields must match
    elapsed: bool  # whether it follows elapsed time, instead of the time of day
    doubts: tuple[str, ...] = ()  # where its author has probably meant something else

    @property
    def times(self) -> tuple[object, ...]:
        """A value that is equal for two spellings of the same expression."""
        days = self.month_days, self.months, self.week_days, self.both_days
        return self.seconds, self.minutes, self.hours, *days, self.elapsed

    # The next run.

    def next_after(self, after: datetime, zone: tzinfo = UTC) -> datetime | None:
        """Return the first instant later than ``after`` at which the job runs, or None.

        ``after`` needs a time zone.
        """
        find = self._next_elapsed if self.elapsed else self._next_fixed
        try:
            return find(after.astimezone(UTC).replace(microsecond=0), zone)
        except OverflowError:
            return None

    def last_until(self, until: datetime, since: datetime, zone: tzinfo = UTC) -> datetime | None:
        """Return the last run after ``since`` and not after ``until``, in bounded time."""
        first = self.next_after(since, zone)
        if first is None or first > until:
            return None
        low, high = 0, int((until - since).total_seconds()) + 1  # a run follows low, none high
        while high - low > 1:
            middle = (low + high) // 2
            found = self.next_after(since + SECOND * middle, zone)
            low, high = (middle, high) if found is not None and found <= until else (low, middle)
        return self.next_after(since + SECOND * low, zone)

    def _next_fixed(self, after: datetime, zone: tzinfo) -> datetime | None:
        # A time in a gap that covers midnight moves to the next day, so the search begins earlier.
        day = after.astimezone(zone).date() - DAY
        runs = range(len(self.hours) * len(self.minutes) * len(self.seconds))
        while (found := self._day_from(day)) is not None:
            time_of = partial(self._time_of_run, found, zone)
            if (number := bisect_right(runs, after, key=time_of)) in runs:
                return time_of(number)
            day = found + DAY
        return None

    def _time_of_run(self, day: date, zone: tzinfo, number: int) -> datetime:
        number, second = divmod(number, len(self.seconds))
        hour, minute = divmod(number, len(self.minutes))
        at = time(self.hours[hour], self.minutes[minute], self.seconds[second])
        return _shown_first(combined(day, at), zone)

    def _next_elapsed(self, after: datetime, zone: tzinfo) -> datetime | None:
        wall = _wall(after, zone)
        found = self._wall_from(wall + SECOND)
        back = _set_back(after, zone)
        if back is not None and (found is None or _shown_first(found, zone) >= back):
            # Nothing is left until the clock is set back, and then it shows earlier times again.
            found = self._wall_from(_wall(back, zone))
        for _ in range(MAX_GAPS):
            if found is None:
                break
            for fold in (0, 1):
                instant = found.replace(tzinfo=zone, fold=fold).astimezone(UTC)
                if instant > after and _wall(instant, zone) == found:
                    return instant
            # The clock skips this time, or has shown it already.
            gap_end = _wall(_shown_first(found, zone), zone)
            found = self._wall_from(max(gap_end, found + SECOND))
        return None

    def _wall_from(self, wall: datetime) -> datetime | None:
        """Return the first matching time on a clock that is never changed, from ``wall`` on."""
        day, clock = wall.date(), wall.time()
        while (found := self._day_from(day)) is not None:
            at = self._time_from(clock) if found == wall.date() else self._time_from(time())
            if at is not None:
                return combined(found, at)
            day = found + DAY
        return None

    def _time_from(self, clock: time) -> time | None:
        """Return the first matching time of a day, from ``clock`` on."""
        for hour in self.hours[bisect_left(self.hours, clock.hour) :]:
            if hour > clock.hour:
                return time(hour, self.minutes[0], self.seconds[0])
            for minute in self.minutes[bisect_left(self.minutes, clock.minute) :]:
                if minute > clock.minute:
                    return time(hour, minute, self.seconds[0])
                second = bisect_left(self.seconds, clock.second)
                if second < len(self.seconds):
                    return time(hour, minute, self.seconds[second])
        return None

    def _day_from(self, day: date) -> date | None:
        year, month, first = day.year, day.month, day.day
        while year <= LAST_YEAR:
            if month in self.months:
                days = self.days(year, month)
                place = bisect_left(days, first)
                if place < len(days):
                    return date(year, month, days[place])
            year, month, first = year + month // 12, month % 12 + 1, 1
        return None

    def differs_from_utc(self, zone: tzinfo, year: int) -> bool:
        """Return whether the runs in a zone are others than in UTC, by the rules of a leap year."""
        days = {
            month: [date(year, month, day) for day in self.days(year, month)]
            for month in self.months
        }
        noons = (datetime(year, day.month, day.day, 12) for one in days.values() for day in one)
        offsets = {offset // timedelta(minutes=1) for at in noons if (offset := zone.utcoffset(at))}
        is_daily = sum(map(len, days.values())) == 366
        minutes = {60 * hour + minute for hour in self.hours for minute in self.minutes}
        return any(
            not is_daily or minutes != {(minute + offset) % (24 * 60) for minute in minutes}
            for offset in offsets
        )

    def days(self, year: int, month: int) -> tuple[int, ...]:
        return _matching_days(self.month_days, self.week_days, self.both_days, year, month)

    def explain(self) -> str:
        if len(self.hours) * len(self.minutes) * len(self.seconds) <= 6:
            times = [
                f"{hour:02}:{minute:02}" + (f":{second:02}" if self.seconds != (0,) else "")
                for hour in self.hours
                for minute in self.minutes
                for second in self.seconds
            ]
            text = f"at {_listed(times)}"
        else:
            text = f"{_values(self.minutes, MINUTES)} of {_values(self.hours, HOURS)}"
            if self.seconds != (0,):
                text = f"{_values(self.seconds, SECONDS)} of {text}"
        days = _explained_days(self)
        if len(self.months) < 12:
            days += f" in {_listed([_MONTHS[month - 1] for month in sorted(self.months)])}"
        return f"{text}, {days}"


@lru_cache(maxsize=1000)  # most entries of a crontab share their day fields
def _matching_days(
    month_days: MonthDays, week_days: WeekDays, both: bool, year: int, month: int
) -> tuple[int, ...]:
    days = [date(year, month, day + 1) for day in range(monthrange(year, month)[1])]
    match = all if both else any
    return tuple(day.day for day in days if match((month_days.match(day), week_days.match(day))))


# Time zones.


def _wall(instant: datetime, zone: tzinfo) -> datetime:
    """Return what a clock in that zone shows."""
    return instant.astimezone(zone).replace(tzinfo=None, fold=0)


def _shown_first(wall: datetime, zone: tzinfo) -> datetime:
    """Return when the clock first shows ``wall``, or the end of the gap in which it never does."""
    instant = wall.replace(tzinfo=zone, fold=0).astimezone(UTC)
    if _wall(instant, zone) == wall:
        return instant
    # In a gap ``fold=0`` counts with the offset before it, so ``instant`` is after the change.
    return _change(wall.replace(tzinfo=zone, fold=1).astimezone(UTC), instant, zone)


def _set_back(instant: datetime, zone: tzinfo) -> datetime | None:
    """Return when the clock is set back, if it will then show the time of ``instant`` again."""
    again = _wall(instant, zone).replace(tzinfo=zone, fold=1).astimezone(UTC)
    return _change(instant, again, zone) if again > instant else None


def _change(low: datetime, high: datetime, zone: tzinfo) -> datetime:
    """Return the first instant after ``low`` with the offset that holds at ``high``."""
    offset = high.astimezone(zone).utcoffset()
    while high - low > SECOND:
        middle = (low + (high - low) / 2).replace(microsecond=0)
        if middle.astimezone(zone).utcoffset() == offset:
            high = middle
        else:
            low = middle
    return high


# Reading an expression.


def parse(text: str, days: Days = "either") -> Expression:
    """Read an expression or a nickname such as ``@daily``. Raises ``BadExpression``."""
    parts = _parts(text)
    try:
        return _read(text, parts, days)
    except BadExpression as error:
        cause = _cause_in_six_fields(text.split(), days)
        raise BadExpression(f"{error}; {cause}" if cause else str(error)) from None


def classic_spelling(text: str) -> str:
    """Return an expression without ``?`` and without ranges that end on Sunday as day 0.

    The ledger stores this spelling, and nodes of all versions compare it with their own.
    """
    parts = text.split()
    if len(parts) not in (5, 6):
        return text
    classic = _classic(parts)
    return text if classic == parts else " ".join(classic)


def _classic(parts: list[str]) -> list[str]:
    *times, month_day, month, week_day = parts
    week_day = re.sub(r"(?i)(?<![^,])(?!(?:SUN|0+)-)(\w+)-(?:SUN|0+)(?![^,/])", r"\1-7", week_day)
    month_day, week_day = ("*" if one == "?" else one for one in (month_day, week_day))
    return [*times, month_day, month, week_day]


def _read(text: str, parts: list[str], days: Days) -> Expression:
    given = [_Reader(field, part) for field, part in zip(FIELDS, parts, strict=True)]
    seconds, minutes, hours, month_day, month, week_day = given
    stars = parts[3].startswith("*") or parts[5].startswith("*")
    read = Expression(
        text=text,
        seconds=tuple(sorted(seconds.values())),
        minutes=tuple(sorted(minutes.values())),
        hours=tuple(sorted(hours.values())),
        month_days=month_day.month_days(),
        months=frozenset(month.values()),
        week_days=week_day.week_days(),
        both_days=stars or days == "both",
        elapsed=parts[1].startswith("*") or parts[2].startswith("*"),
        doubts=(*(doubt for one in given for doubt in one.doubts), *_other_dialects(text.split())),
    )
    if not any(read.days(year, month) for year in ALL_CALENDARS for month in read.months):
        raise BadExpression(f"{text!r}: there is no such day in any year")
    return read


def _parts(text: str) -> list[str]:
    if len(text) > LONGEST_EXPRESSION:
        raise BadExpression(f"{text[:30]!r}... is longer than {LONGEST_EXPRESSION} characters")
    if text.lstrip().startswith("@"):
        name = text.strip().lower()
        if name not in NICKNAMES:
            raise BadExpression(
                f"{text!r}: expected {_nearest(name, [*NICKNAMES, REBOOT])}, or five fields"
            )
        return ["0", *NICKNAMES[name].split()]
    parts = text.split()
    if re.search(r",\s+\S|\S\s+,", text):
        raise BadExpression(f"{text!r} has a blank beside a comma, which ends the field; remove it")
    if len(parts) not in (5, 6):
        raise BadExpression(
            f"{text!r} has {len(parts)} fields; expected 5 (minute, hour, day of month, month, day "
            "of week), or 6 that begin with seconds"
            + (f", without a year, a command or a comment; {ZONE}" if len(parts) > 6 else "")
        )
    return _classic(parts if len(parts) == 6 else ["0", *parts])


def _cause_in_six_fields(parts: list[str], days: Days) -> str | None:
    """Return the likely mistake in six fields of which the first five are an expression."""
    if len(parts) != 6:
        return None
    try:
        _read("", _classic(["0", *parts[:5]]), days)
    except BadExpression:
        return None
    return f"{SIX_FIELDS}, and do not end with seconds, a year or a command; {ZONE}"


def _other_dialects(parts: list[str]) -> Iterator[str]:
    """Yield the doubts about six fields to which other tools give another meaning."""
    if len(parts) != 6:
        return
    second, _, hour, month_day, _, week_day = parts
    like_seconds = week_day == "0" or week_day.startswith("*/")
    is_number = week_day[0].isdigit()
    if month_day == "?" and is_number:
        yield (
            f"day of week {week_day!r} counts from 0 for Sunday, while Quartz counts from 1; write "
            "the names of the days"
        )
    elif hour == "*" and (like_seconds or (second == "*" and is_number)):
        yield (
            f"{SIX_FIELDS}, so {week_day!r} is the day of week, while croniter reads it as "
            "seconds; put seconds first, or write the names of the days"
        )


def _nearest(name: str, known: Sequence[str]) -> str:
    found = difflib.get_close_matches(name, known, 1, 0.3)
    return found[0] if found else ", ".join(known)


@dataclass(slots=True)
class _Reader:
    field: Field
    text: str
    doubts: tuple[str, ...] = ()

    def wrong(self, part: str, why: str) -> BadExpression:
        shown = f"{part!r} in {self.text!r}" if part != self.text else repr(part)
        return BadExpression(f"{self.field.name} {shown}: {why}")

    def values(self, special: Callable[[str], bool] = lambda part: False) -> set[int]:
        """Return the values of the field, without those parts that ``special`` accepts."""
        found: set[int] = set()
        for part in self.text.split(","):
            if not special(part.upper()):
                found.update(self._range(part))
        return found

    def _range(self, part: str) -> range:
        span, slash, step = part.partition("/")
        every = self._step(part, step) if slash else 1
        if span == "*":
            begin, end = self.field.least, 6 if self.field is WEEK_DAYS else self.field.most
        else:
            first, dash, last = span.partition("-")
            begin = self._value(part, first)
            end = self._value(part, last) if dash else self.field.most if slash else begin
            if end < begin:
                forwards = self._forwards(first, last)
                raise self.wrong(part, f"the range runs backwards; write {forwards}")
        values = range(begin, end + 1, every)
        if slash:
            self._check_step(part, values)
        return values

    def _check_step(self, part: str, values: range) -> None:
        """Doubt a step that is meant as an interval, such as ``*/90`` or ``*/45`` for minutes."""
        field = self.field
        size = 7 if field is WEEK_DAYS else field.most - field.least + 1
        if values.step > size or (size / 2 < values.step < size and part.startswith("*")):
            self.doubts += (
                f"{field.name} {part!r} means only {_listed([str(one) for one in values])}: a step "
                f"begins anew with each {PERIODS[field]}, and is no interval of {values.step}",
            )

    def _forwards(self, first: str, last: str) -> str:
        highest = self.field.names[-1] if self.field.names else str(self.field.most)
        lowest = self.field.names[0] if self.field.names else str(self.field.least)
        before = first if first.upper() == highest else f"{first}-{highest}"
        after = last if last.upper() == lowest else f"{lowest}-{last}"
        return f"{before},{after}"

    def _step(self, part: str, text: str) -> int:
        if not (text.isascii() and text.isdigit()) or int(text) == 0:
            raise self.wrong(part, f"the step is {text!r}; expected a number of at least 1")
        return int(text)

    def _value(self, part: str, text: str) -> int:
        field, name = self.field, text.upper()
        if name in field.names:
            return field.least + field.names.index(name)
        if field.names and name.isalpha():
            nearest = _nearest(name, field.names)
            if name[:3] in (*MONTHS, *WEEKDAYS) and name[:3] not in field.names:
                nearest = field.allowed  # it is in the wrong field, not misspelt
            raise self.wrong(
                part, f"{text!r} is not the name of a {field.name}; expected {nearest}"
            )
        if text == "?":
            raise self.wrong(part, "'?' stands only for a whole day of month or day of week")
        if not (text.isascii() and text.isdigit()):
            raise self.wrong(part, f"{text!r} is not a number; expected {field.allowed}")
        value = int(text)
        if not field.least <= value <= field.most:
            raise self.wrong(part, f"{text} is out of range; expected {field.allowed}")
        return value

    def month_days(self) -> MonthDays:
        if self.text == "*":
            return EVERY_MONTH_DAY
        parts = {part.upper() for part in self.text.split(",")}
        days = self.values(lambda part: part in ("L", "LW"))
        return MonthDays(frozenset(days), "L" in parts, "LW" in parts)

    def week_days(self) -> WeekDays:
        if self.text == "*":
            return EVERY_WEEK_DAY
        last: set[int] = set()
        counted: set[tuple[int, int]] = set()

        def special(part: str) -> bool:
            name, hash_, count = part.partition("#")
            if hash_:
                if count not in ("1", "2", "3", "4", "5"):
                    raise self.wrong(part, f"{count!r} after #; expected 1 to 5")
                counted.add((self._value(part, name) % 7, int(count)))
                return True
            if len(part) > 1 and part.endswith("L"):
                last.add(self._value(part, part[:-1]) % 7)
                return True
            return False

        days = frozenset(day % 7 for day in self.values(special))
        return WeekDays(days, frozenset(last), frozenset(counted))


# Words.

_WORDS = ("Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday")
_MONTHS = (
    "January", "February", "March", "April", "May", "June", "July", "August", "September",
    "October", "November", "December",
)  # fmt: skip
_ORDER = ("", "first", "second", "third", "fourth", "fifth")


def _listed(words: Sequence[str]) -> str:
    return words[0] if len(words) == 1 else f"{', '.join(words[:-1])} and {words[-1]}"


def _values(values: Sequence[int], field: Field) -> str:
    unit = field.name
    if len(values) == field.most - field.least + 1:
        return f"every {unit}"
    step = values[1] - values[0] if len(values) > 2 else 0
    if step > 1 and all(b - a == step for a, b in pairwise(values)):
        return f"every {step} {unit}s from {values[0]} to {values[-1]}"
    if len(values) > 2 and values[-1] - values[0] == len(values) - 1:
        return f"{unit}s {values[0]} to {values[-1]}"
    return f"{unit}{'s' * (len(values) > 1)} {_listed([str(value) for value in values])}"


def _explained_days(of: Expression) -> str:
    month, week = of.month_days, of.week_days
    parts: list[str] = []
    if len(month.days) < 31 or month.last or month.last_weekday:
        words = [f"day {day}" for day in sorted(month.days)]
        words += ["the last day"] * month.last + ["the last weekday"] * month.last_weekday
        parts.append(f"{_listed(words)} of the month")
    if len(week.days) < 7 or week.last or week.counted:
        names = [_WORDS[day] for day in sorted(week.days, key=lambda day: (day + 6) % 7)]
        names += [f"the last {_WORDS[day]}" for day in sorted(week.last)]
        names += [f"the {_ORDER[count]} {_WORDS[day]}" for day, count in sorted(week.counted)]
        parts.append(_listed(names))
    if not parts:
        return "every day"
    return f"on {(' that is also ' if of.both_days else ' or ').join(parts)}"
