"""The state of entries for people: their next run, their last runs and their health."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import Any, Literal

from otpy._system.dates import datetime
from otpy.cron._database import instant
from otpy.cron._definition import Definition
from otpy.cron._entry import Planned
from otpy.cron._ledger import EntryRow, SlotRow, Turn
from otpy.cron._machines.slots import STILL_RUNNING
from otpy.cron._stored import StoredRow
from otpy.cron._timetable import time_of
from otpy.terms.texts import shown

Health = Literal[
    "ok", "new", "running", "paused", "failing", "hanging", "late", "missed", "no job", "unreadable"
]
UNHEALTHY = ("failing", "hanging", "late", "missed", "no job", "unreadable")
SHOWN_RUNS = 20  # runs of an entry
MAX_ARGUMENTS_TEXT = 300  # characters
LATE = timedelta(seconds=60)  # the time after which a slot that no node has dealt with is late


@dataclass(frozen=True, slots=True)
class EntryInfo:
    """The schedule, health and recent runs of an entry, as ``cron.get`` returns them.

    ``job``, ``args`` and ``kwargs`` are set only for an entry from ``cron.add``. ``runs`` lists the
    entry's unfinished slots and the last 20 finished slots, the latest first. ``health`` is "ok",
    "running", "paused" or one of these:

    - "new": the entry has not run yet.
    - "failing": the last attempt failed or was interrupted.
    - "hanging": a run is taking so long that later slots are skipped.
    - "late": a slot was due a minute ago, but no node has started it.
    - "missed": the entry's only run was skipped.
    - "no job": no running node lists the entry's function in its option ``jobs``.
    - "unreadable": the entry's row is damaged, or was written by a later version of otpy.
    """

    name: str
    expression: str
    zone: str
    paused: bool
    health: Health
    next_run: datetime | None = None
    runs: Sequence[SlotRow] = ()
    job: str | None = None
    args: Sequence[Any] = ()
    kwargs: Mapping[str, Any] = field(default_factory=dict[str, Any])


def of_crontab(turn: Turn, crontab: Mapping[str, Planned]) -> list[EntryInfo]:
    rows, runs = turn.named_entries([*crontab]), turn.latest_slots([*crontab], SHOWN_RUNS)
    now = instant(turn.now)
    return [
        described(planned, rows.get(name), runs.get(name, []), now)
        for name, planned in crontab.items()
    ]


def of_stored(turn: Turn, rows: Sequence[StoredRow], jobs: Collection[str]) -> list[EntryInfo]:
    """Describe stored entries. ``jobs`` are those that running nodes have."""
    latest = turn.latest_slots([row.name for row in rows], SHOWN_RUNS)
    found: list[EntryInfo] = []
    for row in rows:
        runs = latest.get(row.name, [])
        try:
            planned = Definition.read(row.text).planned(row.name)
        except ValueError:
            info = EntryInfo(row.name, "", "UTC", row.paused, "unreadable", None, runs, row.job)
            found.append(info)
            continue
        info = described(planned, row, runs, instant(turn.now))
        needs_job = row.is_active or any(run.state == "waiting" for run in runs)
        health = "no job" if needs_job and row.job not in jobs else info.health
        args, kwargs = planned.arguments or ((), {})
        found.append(replace(info, health=health, job=row.job, args=args, kwargs=kwargs))
    return found


def described(
    planned: Planned, row: EntryRow | StoredRow | None, runs: Sequence[SlotRow], now: datetime
) -> EntryInfo:
    entry, paused = planned.entry, row is not None and row.paused
    following = None if paused else planned.next_after(now if row is None else min(row.last, now))
    due = following and time_of(planned, following)
    if isinstance(row, StoredRow):  # a node has added the jitter of the job's declaration
        due = following and row.due
    health = "paused" if paused else _health(runs, due, now)
    if following is not None and following <= now:  # then its catch_up decides what runs
        following = planned.next_after(now) or following
    next_run = following and following.astimezone(planned.zone)
    return EntryInfo(entry.name, entry.expression, entry.zone, paused, health, next_run, runs)


def _health(runs: Sequence[SlotRow], due: datetime | None, now: datetime) -> Health:
    running = [run for run in runs if run.state == "claimed"]
    blockers = {f"{run.slot} {STILL_RUNNING}" for run in running}
    if any(run.reason in blockers for run in runs):
        return "hanging"
    tried = [run for run in runs if run.attempt and (run.state != "claimed" or run.attempt > 1)]
    if tried and tried[0].state != "done":
        return "failing"
    if running:
        return "running"
    ready = [run.claimed_until for run in runs if run.state == "waiting"]
    if any(at is not None and at + LATE < now for at in (due, *ready)):
        return "late"
    if runs and not tried and runs[0].state == "skipped" and runs[0].at and due is None:
        return "missed"
    return "ok" if tried else "new"


def seconds_of(run: SlotRow, now: datetime) -> float | None:
    """Return how long the last attempt of a slot took, or has taken so far."""
    until = now if run.state == "claimed" else run.finished
    if run.started is None or until is None or run.state == "skipped":
        return None
    return max(0.0, (until - run.started).total_seconds())


def arguments_text(info: EntryInfo) -> str:
    """Return the arguments of a stored entry as in a call, shortened and without secrets."""
    named = [
        shown({key: value})[1:-1].replace(f"{key!r}: ", f"{key}=", 1)
        for key, value in info.kwargs.items()
    ]
    return ", ".join([*map(shown, info.args), *named])[:MAX_ARGUMENTS_TEXT]
