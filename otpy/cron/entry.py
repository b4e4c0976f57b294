"""A crontab: what runs, when, and what happens if it cannot. All of it is checked at the start."""

import sys
import zoneinfo
from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass, replace
from datetime import UTC, tzinfo
from difflib import get_close_matches
from pathlib import Path
from typing import Any, TypedDict, get_args

from otpy.cron.callables import Call, check_job
from otpy.machines.cron import YEAR, CatchUp, Overlap, Policy, Promise, Terms
from otpy.machines.crontab import REBOOT, BadExpression, Days, Expression, parse
from otpy.runtime.marks import may_use_files
from otpy.terms.errors import BadArgument
from otpy.terms.names import module_of_program
from otpy.terms.texts import shown, unredacted
from otpy.terms.values import is_list, is_mapping, is_seconds, is_tuple, is_whole

LONGEST_NAME = 200  # characters
LEAST_GRACE = 1.0  # seconds; a slot on time is late by some milliseconds
SEPARATOR = " | "  # between the parts of a schedule in the ledger
Backoff = float | Callable[[int], float]


class EntryOptions(TypedDict, total=False):
    """The options of an entry, which are the fields of ``Entry``."""

    name: str
    zone: str
    days: Days
    promise: Promise
    catch_up: CatchUp
    grace: float
    max_lateness: float
    max_runs: int
    overlap: Overlap
    jitter: float
    max_attempts: int
    backoff: Backoff
    timeout: float | None
    queue: str


@dataclass(frozen=True)
class Entry:
    """A line of a crontab.

    - ``name``: its identity in the ledger; by default that of the job.
    - ``zone``: the time zone of the expression, such as "Europe/Berlin".
    - ``days``: "both" if both day fields must match, as in Oban and Quantum.
    - ``promise``: "at_most_once" or "at_least_once", if the node dies while the job runs.
    - ``catch_up``: which slots run that were missed because no node ran: "skip" for none, "once"
      for the latest, "all" for the latest ``max_runs``, one after the other. A slot is missed if
      it is late by ``grace`` seconds, and never runs if it is late by ``max_lateness`` seconds.
    - ``overlap``: what happens to a slot while an earlier run still goes on, on any node: "skip" to
      leave it out, "queue" to let one wait, "allow" to run both, "replace" to end the earlier one.
    - ``jitter``: the seconds over which the runs of many entries are spread.
    - ``max_attempts`` and ``backoff``: how often a job that fails is tried, and the seconds between
      two attempts, or a function of the attempt's number.
    - ``timeout``: the seconds after which the job is killed, and has failed.
    - ``queue``: jobs of one queue share a limit on how many run at once on a node.
    """

    expression: str
    job: Any
    _: KW_ONLY
    name: str = ""
    zone: str = "UTC"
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

    @property
    def policy(self) -> Policy:
        """The options for slots that were missed."""
        return Policy(self.catch_up, self.grace, self.max_lateness, self.max_runs)

    @property
    def terms(self) -> Terms:
        """The options that decide about slots in the ledger."""
        return Terms(self.promise, self.overlap, self.queue, self.max_attempts)

    @property
    def schedule(self) -> str:
        """The expression with what changes its meaning, as the ledger has it."""
        return SEPARATOR.join((self.expression, self.zone, self.days))

    def pause_after(self, attempt: int) -> float:
        """Return the seconds between an attempt that failed and the next one."""
        return self.backoff(attempt) if callable(self.backoff) else self.backoff


@dataclass(frozen=True, slots=True)
class Planned:
    """An entry that has been read. ``expression`` is None for ``@reboot``."""

    entry: Entry
    expression: Expression | None
    zone: tzinfo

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
        except (BadExpression, BadArgument) as error:
            raise BadArgument(f"entry {entry.name!r}: {error}") from None
        if entry.name in found:
            raise BadArgument(f'two entries have the name {entry.name!r}; add {{"name": ...}}')
        found[entry.name] = planned
    return found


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
        for option in given:
            if option not in _CHECKS:
                near = get_close_matches(str(option), _CHECKS, 1)
                raise BadArgument(
                    f"entry {shown(one[0])}: unknown option {shown(option)}; expected "
                    f"{near[0] if near else ', '.join(_CHECKS)}"
                )
        entry = Entry(expression=one[0], job=one[1], **given)
    expression: object = entry.expression
    if not isinstance(expression, str):
        raise BadArgument(f"entry {shown(expression)}; expected a str such as '*/5 * * * *'")
    for option, value in given.items():
        is_good, expected = _CHECKS[option]
        if not is_good(value):
            raise BadArgument(
                f"entry {shown(entry.expression)}: {option}={shown(value)}; expected {expected}"
            )
    try:
        check_job(entry.job)
    except BadArgument as error:
        raise BadArgument(f"entry {shown(entry.name or entry.expression)}: {error}") from None
    return entry if entry.name else replace(entry, name=job_name(entry.job))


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
}


def job_name(job: object) -> str:
    """Return the name of an entry without ``name``. Raises ``BadArgument`` if there is none."""
    if isinstance(job, Call):
        return f"call {unredacted(job.server)} {unredacted(job.request)}".replace("@", " at ")[:199]
    name = getattr(job, "__qualname__", None)
    if name is None or "<lambda>" in name:
        raise BadArgument(f'job {shown(job)} has no name of its own; add {{"name": ...}}')
    return f"{_module_name(job)}:{name}"


def _module_name(job: Any) -> str:
    """Return the name by which other programs, such as ``otpy cron``, import a job's module."""
    if job.__module__ != "__main__":
        return str(job.__module__)
    file = getattr(sys.modules["__main__"], "__file__", None)
    return module_of_program() or (Path(file).stem if file else "__main__")


def plan_entry(entry: Entry) -> Planned:
    """Read the expression and the zone. Raises ``BadArgument`` and ``BadExpression``."""
    if entry.expression.strip().lower() == REBOOT:
        return Planned(entry, None, UTC)
    return Planned(entry, parse(entry.expression, entry.days), read_zone(entry.zone))


@may_use_files  # zone data is like code
def read_zone(zone: object) -> tzinfo:
    """Return a time zone by its name. Raises ``BadArgument`` with the nearest names."""
    if zone == "UTC":
        return UTC
    if isinstance(zone, str):
        try:
            return zoneinfo.ZoneInfo(zone)
        except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):  # OSError: it is a folder
            pass
    known = zoneinfo.available_timezones()
    if not known:
        raise BadArgument(
            f"zone={shown(zone)}: this machine has no time zones; install the package tzdata"
        )
    near = get_close_matches(str(zone), known, 3, 0.4)
    raise BadArgument(
        f"zone={shown(zone)}; expected an IANA name such as {', '.join(near) or 'Europe/Berlin'}"
    )


__all__ = ["Call", "Entry", "EntryOptions", "Planned", "plan_entry", "read_crontab", "read_zone"]
