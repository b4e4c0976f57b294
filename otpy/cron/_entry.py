"""A crontab: what runs, when, and what happens if it cannot. All of it is checked at the start."""

import re
import sys
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, InitVar, dataclass, replace
from datetime import UTC, timedelta, tzinfo
from difflib import get_close_matches
from pathlib import Path
from types import MethodType
from typing import TYPE_CHECKING, Any, ClassVar, TypedDict, Unpack, get_args
from zoneinfo import ZoneInfo

from otpy._distribution.codec.naming import find, former_names
from otpy._runtime._current import THREAD
from otpy._runtime.arguments import store_seconds
from otpy._runtime.framework import JOINED
from otpy._runtime.logger import logger
from otpy._stores.address import unquoted
from otpy._system.dates import datetime
from otpy.cron._callables import Call, check_job
from otpy.cron._isolated_jobs import check_isolated
from otpy.cron._machines.expressions import (
    LAST_YEAR,
    REBOOT,
    BadExpression,
    Days,
    Expression,
    classic_spelling,
)
from otpy.cron._machines.intervals import Times, interval_expression, read_times
from otpy.cron._machines.slots import YEAR, CatchUp, Overlap, Policy, Promise, Terms
from otpy.cron._zones import doubt_about_zone, read_zone
from otpy.terms.errors import BadArgument
from otpy.terms.names import module_of_program
from otpy.terms.released_names import stable_module
from otpy.terms.secrets import trimmed
from otpy.terms.texts import shown, unredacted
from otpy.terms.values import (
    ByName,
    Seconds,
    in_seconds,
    is_list,
    is_mapping,
    is_seconds,
    is_tuple,
    is_whole,
    plain_number,
)

LOG = logger("otpy.cron")
PRESENT_RULES = datetime(2040, 1, 1, tzinfo=UTC)  # by then each zone repeats its latest rules
WORDS = ("days", "promise", "catch_up", "overlap")  # the options whose values are fixed words
LONGEST_NAME = 200  # characters
LEAST_GRACE = 1.0  # seconds; a slot on time is late by some milliseconds
SEPARATOR = " | "  # the text between the parts of a schedule in the ledger
# The zone of an entry that names none. It equals "UTC", but ``is`` tells the two apart.
NO_ZONE = "utc".upper()
Backoff = Seconds | Callable[[int], Seconds]


class RunOptions(TypedDict, total=False):
    zone: str
    days: Days
    promise: Promise
    catch_up: CatchUp
    grace: Seconds
    max_lateness: Seconds
    max_runs: int
    overlap: Overlap
    jitter: Seconds
    max_attempts: int
    backoff: ByName[Backoff]
    timeout: Seconds | None
    queue: str
    isolated: bool
    max_memory: int | None


class EntryOptions(RunOptions, total=False):
    name: str


@dataclass(frozen=True)
class Entry:
    """A line of a crontab: a schedule, a job and their options.

    Each planned run of an entry is a *slot*. In a crontab, you can also write an entry as a tuple,
    such as ``("0 3 * * *", report, {"max_attempts": 5})``.

    - ``expression``: a cron expression, a ``timedelta`` for an interval, or a ``datetime`` for one
      run. You can write ``every=timedelta(...)`` in its place.
    - ``name``: identifies the entry in the ledger; by default the job's "module:function". The name
      must not contain "@" or "!".
    - ``zone``: the time zone of the expression, such as "Europe/Berlin"; UTC by default. In a
      Django project you must give it if ``TIME_ZONE`` would change the times.
    - ``days``: "both" if the day of the month and the day of the week must both match, as in Oban
      and Quantum.
    - ``promise``: what happens if the node dies while the job runs. With "at_most_once", the slot
      is recorded as interrupted. With "at_least_once", another node runs the job again, whatever
      ``max_attempts`` says. otpy gives up on a slot that has been interrupted about 20 times.
    - ``grace``: the seconds by which a slot may be late before it counts as missed.
    - ``catch_up``: which missed slots run after an outage: "skip" for none, "once" for the latest,
      or "all" for the latest ``max_runs``, one after the other. With "once", no missed slot runs if
      a newer slot is still within its ``grace``.
    - ``max_lateness``: a slot that is late by this many seconds never runs, unless it is a retry or
      a backfill.
    - ``overlap``: what happens to a slot while an earlier run is still going, on any node: "skip"
      leaves the slot out, "queue" lets it wait, "allow" runs both, and "replace" ends the earlier
      run. Except with "allow", at most one further slot is queued while a job runs or catches up.
    - ``jitter``: delays each slot by a pseudo-random time of up to this many seconds. The delay is
      the same on every node.
    - ``max_attempts``: how often a job that fails is tried in all.
    - ``backoff``: the seconds between two attempts, or a function that computes them from the
      attempt's number.
    - ``timeout``: the seconds after which the job is killed, and the attempt has failed.
    - ``queue``: jobs of the same queue share a limit on how many run at once on a node. See the
      option ``queues`` of ``Cron``.
    - ``isolated``: runs the job in an OS process of its own, so that ``timeout`` can stop even
      blocking code. Such a job cannot use ``slot.transaction()``.
    - ``max_memory``: the bytes of resident memory that an isolated job may use.

    **Jobs.** A job is a function, a coroutine function, a ``cron.Call``, or a class with
    ``start_link``, which is called with the slot; the slot then ends with that process. A job
    succeeds if it returns or calls ``sys.exit(0)``, and an awaitable or future that it returns is
    awaited first. It fails if it raises, exits with another code, returns a generator or is killed.

    **Expressions** have five fields (minute, hour, day of month, month, day of week), or six that
    begin with seconds.

    - Days may be ``L`` (the last of the month), ``LW`` (the last weekday), ``5L`` (the last
      Friday), ``MON#2`` (the second Monday), or ``?`` for any. Both 0 and 7 are Sunday. If both day
      fields are restricted, either one is enough, as in crontab(5).
    - ``@daily`` and similar names work. ``@every 90m`` is an interval, which runs at each multiple
      of its length since 1970 and ignores daylight saving time.
    - A zone may follow, as in ``0 9 * * * Europe/Berlin``, or precede as ``CRON_TZ=`` or ``TZ=``.
    - A time of day that daylight saving time skips runs at the end of the gap. An expression whose
      minute or hour begins with ``*`` follows elapsed time.

    **Skipped slots** are recorded in the ledger with the reason, and emit the event
    ``cron_skipped``. After a long outage, only the latest 100 are recorded. A slot counts as
    running while it waits for its next attempt, and while the code of its killed job still runs. So
    with ``overlap="skip"``, the slots that come during a long ``backoff`` are skipped.
    """

    expression: Any = None
    job: Any = None
    _: KW_ONLY
    every: InitVar[Seconds | None] = None
    name: str = ""
    zone: str = NO_ZONE
    days: Days = "either"
    promise: Promise = "at_most_once"
    catch_up: CatchUp = "once"
    grace: float = 60.0
    max_lateness: float = YEAR
    max_runs: int = 10
    overlap: Overlap = "skip"
    jitter: float = 0.0
    max_attempts: int = 1
    backoff: Backoff = 15.0
    timeout: float | None = None
    queue: str = "default"
    isolated: bool = False
    max_memory: int | None = None
    __released_fields__: ClassVar[int] = 16  # the fields that an encoding by position has

    if TYPE_CHECKING:

        def __init__(
            self,
            expression: Any = ...,
            job: Any = ...,
            *,
            every: Seconds | None = ...,
            **options: Unpack[EntryOptions],
        ) -> None: ...

    def __post_init__(self, every: Seconds | None) -> None:
        store_seconds(self, "grace", "max_lateness", "jitter", "backoff", "timeout")
        if self.isolated is not False or self.max_memory is not None:
            check_isolated(self.job, self.isolated, self.max_memory)
        given = self.expression
        if every is not None and given is not None:
            raise BadArgument(
                "Entry got an expression and every=; expected Entry(job=..., every=...)"
            )
        if every is not None or isinstance(given, (timedelta, datetime)):
            try:
                object.__setattr__(self, "expression", schedule_text(given, every))
            except BadExpression as error:
                raise BadArgument(f"entry {shown(self.name or self.job)}: {error}") from None

    @property
    def policy(self) -> Policy:
        return Policy(self.catch_up, self.grace, self.max_lateness, self.max_runs)

    @property
    def terms(self) -> Terms:
        latest = max(self.max_lateness, LEAST_GRACE) + self.jitter
        grace = self.grace + self.jitter if self.catch_up != "all" else None
        return Terms(self.promise, self.overlap, self.queue, self.max_attempts, latest, grace)

    @property
    def schedule(self) -> str:
        """The expression with what changes its meaning, as the ledger has it."""
        return SEPARATOR.join((classic_spelling(self.expression), self.zone, self.days))

    def pause_after(self, attempt: int) -> float:
        return in_seconds(self.backoff(attempt) if callable(self.backoff) else self.backoff)


@dataclass(frozen=True, slots=True)
class Planned:
    """An entry that has been read. ``expression`` is None for ``@reboot``.

    ``arguments`` are the ``args`` and ``kwargs`` of a stored entry.
    """

    entry: Entry
    expression: Times | None
    zone: tzinfo
    arguments: tuple[Sequence[Any], Mapping[str, Any]] | None = None

    def next_after(self, after: datetime) -> datetime | None:
        return None if self.expression is None else self.expression.next_after(after, self.zone)

    def slots_after(self, after: datetime) -> Iterator[datetime]:
        while (following := self.next_after(after)) is not None:
            yield following
            after = following

    def has_times_of(self, other: "Planned") -> bool:
        """Return whether two entries have the same slots, however their schedules are spelled."""
        one, two = self.expression, other.expression
        if one is None or two is None:
            return one is two
        is_same_zone = self.zone == other.zone or not isinstance(one, Expression)
        return one.times == two.times and is_same_zone

    def at(self, schedule: str) -> "Planned":
        """Return the entry with another schedule. Raises ``BadArgument`` and ``BadExpression``."""
        expression, zone, days = schedule.split(SEPARATOR)
        both: Days = "both" if days == "both" else "either"
        return plan_entry(replace(self.entry, expression=expression, zone=zone, days=both))


def read_crontab(crontab: object) -> dict[str, Planned]:
    """Read the entries, by name. Raises ``BadArgument`` that names the entry and what is wrong."""
    if not (is_list(crontab) or is_tuple(crontab)):
        raise BadArgument(
            f"crontab={shown(crontab)}; expected a list of (expression, job) or "
            "(expression, job, options)"
        )
    found: dict[str, Planned] = {}
    for one in crontab:
        entry = _entry(one)
        try:
            planned = plan_entry(entry)
            if entry.zone is NO_ZONE:
                check_unnamed_zone(entry.expression, planned)
        except (BadExpression, BadArgument) as error:
            raise BadArgument(f"entry {entry.name!r}: {error}") from None
        if entry.name in found:
            raise BadArgument(f'two entries have the name {entry.name!r}; add {{"name": ...}}')
        found[entry.name] = planned
    return found


def read_jobs(jobs: object) -> dict[str, Entry]:
    """Read the jobs that stored entries may name, by name. Raises ``BadArgument``."""
    given: list[tuple[Any, Mapping[str, Any]]]
    if is_mapping(jobs):
        named = [(name, *_declaration(one)) for name, one in jobs.items()]
        given = [(job, {**options, "name": name}) for name, job, options in named]
    elif is_list(jobs) or is_tuple(jobs):
        given = [*map(_declaration, jobs)]
    else:
        raise BadArgument(
            f"jobs={shown(jobs)}; expected a list of functions or (function, options)"
        )
    found: dict[str, Entry] = {}
    for job, options in given:
        try:
            check_job(job, has_arguments=True)
            if misplaced := {"zone", "days"} & options.keys():
                raise BadArgument(f"{min(misplaced)} belongs to a schedule; give it to cron.add")
            entry = Entry(REBOOT, job, **checked_options(options))
            name = entry.name or declared_name(job, 'add {"name": ...}')
        except BadArgument as error:
            raise BadArgument(f"jobs: {error}") from None
        if found.setdefault(name, entry) is not entry:
            raise BadArgument(f'two jobs have the name {name!r}; add {{"name": ...}}')
    # ``cron.add`` knows a function only by its own names.
    unique = [one for one in found.values() if _has_unique_name(one.job)]
    own = [(name, one) for one in unique for name in _names(one.job)]
    counts = Counter(name for name, _ in own)
    return {name: one for name, one in own if counts[name] == 1} | found


def _declaration(one: Any) -> tuple[Any, Mapping[str, Any]]:
    if not is_tuple(one):
        return one, {}
    if len(one) != 2 or not is_mapping(one[1]):
        raise BadArgument(f"jobs: {shown(one)}; expected a function or (function, options)")
    return one[0], one[1]


def _entry(one: Any) -> Entry:
    if isinstance(one, Entry):
        given: Any = {name: getattr(one, name) for name in _CHECKS}
        entry = one
    else:
        if not (is_tuple(one) and len(one) in (2, 3)):
            raise BadArgument(
                f"entry {shown(one)}; expected (expression, job) or (expression, job, options)"
            )
        given = one[2] if len(one) == 3 else {}
        if not is_mapping(given):
            raise BadArgument(f"entry {shown(one)}: options {shown(given)}; expected a dict")
        if "every" in given:
            raise BadArgument(f"entry {shown(one)}: an interval comes first: (timedelta(...), job)")
        entry = Entry(one[0], one[1])
    if not isinstance(entry.expression, str):
        raise BadArgument(
            f"entry {shown(entry.expression)}; expected a str such as '*/5 * * * *', or a timedelta"
        )
    try:
        options = checked_options(given)
    except BadArgument as error:
        raise BadArgument(f"entry {shown(entry.expression)}: {error}") from None
    try:
        check_job(entry.job)
    except BadArgument as error:
        name = options.get("name") or entry.expression
        raise BadArgument(f"entry {shown(name)}: {error}") from None
    options["name"] = options.get("name") or job_name(entry.job)
    if isinstance(one, Entry):
        return replace(entry, **options)
    return Entry(entry.expression, entry.job, **options)  # quicker, for large crontabs


def checked_options(given: Mapping[str, Any], known: Collection[str] = ()) -> dict[str, Any]:
    """Return options in the form that ``Entry`` declares. Raises ``BadArgument``.

    ``known`` are the options that may be given; by default all.
    """
    known = known or _CHECKS
    found: dict[str, Any] = {}
    for option, value in given.items():
        if option not in known:
            near = get_close_matches(str(option), known, 1)
            expected = ", ".join(near or known)
            raise BadArgument(f"unknown option {shown(option)}; expected {expected}")
        is_good, expected = _CHECKS[option]
        found[option] = _plain(option, value)
        if not is_good(found[option]):
            raise BadArgument(f"{option}={shown(value)}; expected {expected}")
    return found


def _plain(option: str, value: object) -> Any:
    """Return an option's value in the form that ``Entry`` declares, if it was given in another."""
    if option in WORDS and isinstance(value, str):
        return trimmed(value).lower()
    if option == "zone" and (value is UTC or isinstance(value, ZoneInfo)):
        return str(value)
    return in_seconds(value)


def schedule_text(expression: Any, every: Any = None, at: Any = None) -> str:
    """Return a schedule as an expression. Raises ``BadArgument`` and ``BadExpression``."""
    if (expression is None) == (every is None and at is None):
        raise BadArgument("expected either a cron expression, or every= or at=")
    if isinstance(expression, str):
        return _with_zone_first(expression)
    if isinstance(expression, timedelta):
        return interval_expression(expression, None)
    if isinstance(expression, datetime):
        return interval_expression(None, _checked_date(expression))
    if expression is not None:
        raise BadArgument(f"expression={shown(expression)}; expected a str such as '0 9 * * *'")
    every = plain_number(every)
    if is_seconds(every) and every < timedelta.max.total_seconds():
        every = timedelta(seconds=every)
    if not (every is None or isinstance(every, timedelta)):
        raise BadArgument(f"every={shown(every)}; expected a timedelta, or seconds")
    if not (at is None or isinstance(at, datetime)):
        raise BadArgument(f"at={shown(at)}; expected a datetime with a time zone")
    return interval_expression(every, at and _checked_date(at))


def _checked_date(at: datetime) -> datetime:
    """Return a date, unless it cannot be meant. Raises ``BadExpression`` and ``NotSimulated``."""
    if at.utcoffset() is None:
        return at  # ``interval_expression`` refuses it
    if THREAD.sched is not None and THREAD.sched.simulated:
        THREAD.sched.check_date("the date of a cron entry", at.timestamp())
    elif at.year <= 1970:  # as from a delay that was taken for a timestamp
        raise BadExpression(f"the time {at.isoformat()}; expected one from 1971 to {LAST_YEAR}")
    return at


def check_name(what: str, name: object) -> None:
    if not (name and _is_name(name)):
        raise BadArgument(f"{what}={shown(name)}; expected {_CHECKS['name'][1]}")


def _is_name(value: object) -> bool:
    if not isinstance(value, str) or {*value} & {"@", "!"}:
        return False
    return len(value) < LONGEST_NAME and value.isprintable()


def _at_least_1(value: object) -> bool:
    return is_whole(value, 1)


def _at_most_a_year(value: object) -> bool:
    return is_seconds(value) and value <= YEAR


_SECONDS = (_at_most_a_year, "seconds, at most a year")


def _one_of(words: tuple[str, ...]) -> tuple[Callable[[Any], bool], str]:
    return lambda value: value in words, " or ".join(map(repr, words))


# For each option the check of its value, and what an error says is expected.
_CHECKS: Mapping[str, tuple[Callable[[Any], bool], str]] = {
    "name": (_is_name, f"a printable str without @ and !, shorter than {LONGEST_NAME}"),
    "zone": (lambda value: isinstance(value, str), "an IANA name such as Europe/Berlin"),
    "days": _one_of(get_args(Days)),
    "promise": _one_of(get_args(Promise)),
    "catch_up": _one_of(get_args(CatchUp)),
    "grace": (
        lambda value: _at_most_a_year(value) and value >= LEAST_GRACE,
        f"seconds, at least {LEAST_GRACE:g} and at most a year",
    ),
    "max_lateness": _SECONDS,
    "max_runs": (_at_least_1, "an int of at least 1"),
    "overlap": _one_of(get_args(Overlap)),
    "jitter": _SECONDS,
    "max_attempts": (_at_least_1, "an int of at least 1"),
    "backoff": (
        lambda value: callable(value) or _at_most_a_year(value),
        "seconds, at most a year, or a function of the attempt's number",
    ),
    "timeout": (lambda value: value is None or is_seconds(value), "seconds, or None"),
    "queue": (lambda value: isinstance(value, str) and value != "", "a str"),
    "isolated": (lambda value: isinstance(value, bool), "True or False"),
    "max_memory": (lambda value: value is None or _at_least_1(value), "bytes, or None"),
}


def _has_own_name(job: object) -> bool:
    return "<lambda>" not in getattr(job, "__qualname__", "<lambda>")


def _has_unique_name(job: object) -> bool:
    """Return False also for the method of an object, whose name is the same for all objects."""
    is_of_object = isinstance(job, MethodType) and not isinstance(job.__self__, type)
    return _has_own_name(job) and not is_of_object


def declared_name(job: object, remedy: str) -> str:
    """Return the name by which stored entries know a job. Raises ``BadArgument``."""
    if not _has_unique_name(job):
        raise BadArgument(f"job {shown(job)} has no name of its own; {remedy}")
    return job_name(job)


def job_name(job: Any) -> str:
    """Return the name of an entry without ``name``. Raises ``BadArgument`` if there is none."""
    if isinstance(job, Call):
        return f"call {unredacted(job.server)} {unredacted(job.request)}".replace("@", " at ")[:199]
    if not _has_own_name(job):
        raise BadArgument(f'job {shown(job)} has no name of its own; add {{"name": ...}}')
    return _names(job)[-1]  # the oldest, which nodes of every release know


def could_have_had(entry: Entry, old: str) -> bool:
    """Return whether an entry is named after its function, and ``old`` names no other function."""
    job, (module, _, qualname) = entry.job, old.partition(":")
    if not (qualname and _has_own_name(job) and entry.name == job_name(job)):
        return False
    present = find(job.__module__ if module == _module_name(job) else module, qualname)
    return present is None or present == job


def _names(job: Any) -> list[str]:
    """Return the name of a function or class, and those that ``formerly`` gives, oldest last."""
    owner, _, method = job.__qualname__.rpartition(".")
    of_class = former_names(find(job.__module__, owner)) if owner else ()
    former = former_names(job) or [f"{name}.{method}" for name in of_class]
    return [*dict.fromkeys([f"{_module_name(job)}:{job.__qualname__}", *former])]


def _module_name(job: Any) -> str:
    """Return the name by which other programs, such as ``otpy cron``, import a job's module."""
    if job.__module__ != "__main__":
        return stable_module(str(job.__module__))
    file = getattr(sys.modules["__main__"], "__file__", None)
    return module_of_program() or (Path(file).stem if file else "__main__")


def plan_entry(entry: Entry) -> Planned:
    text, name = read_schedule(entry.expression, entry.zone)
    if text.strip().lower() == REBOOT:
        return Planned(replace(entry, expression=text), None, UTC)
    expression, zone = read_times(text, entry.days), read_zone(name or entry.zone)
    if (text, str(zone)) != (entry.expression, entry.zone):
        entry = replace(entry, expression=text, zone=str(zone))
    return Planned(entry, expression, zone)


def rescheduled(entry: Entry, expression: str, zone: str | None) -> Entry:
    """Return an entry with another expression, and warn of doubts. Raises as ``plan_entry``."""
    text, named = read_schedule(expression, zone or None)
    planned = plan_entry(replace(entry, expression=text, zone=named or entry.zone))
    if named is None and _other_local_zone(plan_entry(entry)) is None:  # UTC was no choice
        check_unnamed_zone(text, planned)
    log_doubts([planned])
    return planned.entry


def check_unnamed_zone(expression: str, planned: Planned) -> None:
    """Raise ``BadArgument`` if an entry without the option ``zone`` may be meant in local time."""
    zone = _other_local_zone(planned)
    if zone is not None and read_schedule(expression, None)[1] is None:
        raise BadArgument(
            f"it has no zone, so it would run in UTC, although TIME_ZONE is {zone}. Give it the "
            f'option "zone": "{zone}" for local time, or "zone": "UTC"'
        )


def _other_local_zone(planned: Planned) -> str | None:
    """Return the framework's time zone, if an entry in UTC would have other times in it."""
    times = planned.expression
    if JOINED.framework is None or planned.zone is not UTC or not isinstance(times, Expression):
        return None
    name = JOINED.framework.time_zone()
    return name if name and times.differs_from_utc(read_zone(name), PRESENT_RULES.year) else None


def read_schedule(expression: str, zone: str | None) -> tuple[str, str | None]:
    """Return an expression and its zone, which a prefix such as ``CRON_TZ=Asia/Tokyo`` may name.

    Raises ``BadArgument`` if that contradicts ``zone``.
    """
    text = unquoted(_with_zone_first(expression))
    found = re.match(r"(?i)(?:CRON_)?TZ\s*=\s*(\S+)\s*", text)
    if found is None:
        # Blanks alone are kept, because the ledger compares the text with what it has stored.
        return expression if text == expression.strip() else text, zone
    named = str(read_zone(unquoted(found[1])))
    if zone is not None and str(read_zone(zone)) not in ("UTC", named):
        raise BadArgument(f"the expression names the zone {named}, but zone={shown(zone)}")
    return text[found.end() :], named


def _with_zone_first(expression: str) -> str:
    """Turn a zone behind an expression into a prefix, which is the form that ledgers store."""
    found = re.fullmatch(r"(?i)([^=|]*[^\s=|])\s+(UTC|[a-z]+/[a-z]\S*)", unquoted(expression))
    return expression if found is None else f"CRON_TZ={found[2]} {found[1]}"


def doubts_about(expression: Times | None, zone: tzinfo) -> list[str]:
    """Return where a valid schedule probably does not do what its author has meant."""
    if not isinstance(expression, Expression):
        return []
    doubts = list(expression.doubts)
    if zone is not UTC:
        if (doubt := doubt_about_zone(str(zone))) is not None:
            doubts.append(doubt)
        if expression.elapsed and expression.next_after(PRESENT_RULES, zone) is None:
            doubts.append(
                f"it never runs, because the clock of {zone} skips all of its times when summer "
                "time begins"
            )
    return doubts


def log_doubts(crontab: Iterable[Planned]) -> None:
    entries: dict[str, list[Entry]] = {}
    for one in crontab:
        for doubt in doubts_about(one.expression, one.zone):
            entries.setdefault(doubt, []).append(one.entry)
    for doubt, (first, *others) in entries.items():
        more = f" and {len(others)} more" if others else ""
        LOG.warning("Cron entry %s (%r)%s: %s", first.name, first.expression, more, doubt)
