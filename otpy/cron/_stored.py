"""The rows of stored entries, which programs add and remove at run time.

The tables of format 1 cannot change, so a stored entry is a row of ``otpy_cron_entry``:

| column   | content                                                                  |
|----------|--------------------------------------------------------------------------|
| name     | "@stored NAME"; its slots have the plain name                            |
| given    | JSON: the ``Definition``                                                 |
| schedule | the name of its job                                                      |
| last     | the last slot that was dealt with                                        |
| change   | its *position*, negated, because rows above 0 are entries of crontabs    |

A position is a *range* and a second. Each job has a range, in which the second says when the entry
is due. So the index on ``change`` finds the due entries of one job without reading any others.
Entries that are paused, have ended or were removed are in three further ranges, by the time at
which that happened.

The counter "stored" counts the changes that programs have made. Nodes only move entries to later
times, so what a node knows of the first due time stays safe until the counter changes, or the
ledger loses changes. For that case a node also reads the time again when it renews its claims.
"""

import hashlib
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import UTC
from itertools import pairwise
from typing import Any

from otpy._system.dates import datetime
from otpy.cron._claims import Due, slot_id
from otpy.cron._database import (
    NO_LIMIT,
    insert_all,
    instant,
    micros,
    select_all,
    select_each,
    span,
    update_all,
)
from otpy.cron._definition import Definition
from otpy.cron._entry import Planned
from otpy.cron._ledger import Turn
from otpy.cron._machines.intervals import Interval, is_once, read_times
from otpy.cron._machines.slots import REMOVED_REASON, own_key, split_key
from otpy.cron._tables import (
    DEFINITIONS,
    ENDED,
    FIRST_JOB,
    PAUSED,
    RANGES,
    REMOVED,
    REPLACED,
    REQUESTED,
    SECONDS,
    STORED,
)

COUNTER = "stored"
MICROS = 1_000_000
MAX_ORPHANS = 10  # jobs without a node that one transaction looks for
COLUMNS = "name, schedule, given, last, paused, change"
SELECT = f"SELECT {COLUMNS} FROM otpy_cron_entry"
OPEN = "state IN ('new', 'waiting', 'claimed')"
OPEN_SLOTS = f"""SELECT name, slot, at, attempt, kept, COALESCE(started, until) FROM otpy_cron_slot
WHERE {OPEN} AND name IN ({{}})"""
POSTPONE = "UPDATE otpy_cron_slot SET state = 'waiting', until = ?"
UNTIL_RESUMED = micros(datetime(9000, 1, 1, tzinfo=UTC))  # the time of a paused single run
BY_KEY = "name = ? AND slot = ?"
BETWEEN = "change BETWEEN ? AND ?"


@dataclass(frozen=True, slots=True)
class StoredRow:
    """A stored entry as the ledger has it. ``text`` is its definition."""

    name: str
    job: str
    text: str
    last: datetime
    paused: bool = False
    position: int = 0

    @classmethod
    def of(cls, row: Sequence[Any]) -> "StoredRow":
        name, job, text, last, paused, change = row
        return cls(name.removeprefix(STORED), job, text, instant(last), bool(paused), -change)

    @property
    def is_active(self) -> bool:
        """True if the entry will have further slots."""
        return self.position // SECONDS >= FIRST_JOB

    @property
    def is_removed(self) -> bool:
        """True if the row only remains for the sake of the entry's runs."""
        return self.position // SECONDS == REMOVED

    @property
    def due(self) -> datetime | None:
        """When a node has to look at the entry next."""
        return instant(self.position % SECONDS * MICROS) if self.is_active else None

    def due_at(self, at: datetime | None, now: datetime) -> "StoredRow":
        """Return the row at the position for its next slot, or for none."""
        if at is None or self.paused:
            return replace(self, position=_position(ENDED if at is None else PAUSED, micros(now)))
        return replace(self, position=_position(_range_of(self.job), micros(at) + MICROS - 1))


def _range_of(job: str) -> int:
    """Return the range of a job's entries. Two jobs may share one."""
    number = int.from_bytes(hashlib.sha256(job.encode()).digest()[:8])
    return FIRST_JOB + number % (RANGES - FIRST_JOB)


def _position(range_: int, time: int) -> int:
    return range_ * SECONDS + max(1, time // MICROS)


def _bounds(range_: int, until: int = SECONDS * MICROS - 1) -> tuple[int, int]:
    """Return the values for ``BETWEEN`` that select a range up to a time."""
    return -_position(range_, until), -_position(range_, 0)


class StoredTable:
    def __init__(self, turn: Turn) -> None:
        self.turn = turn
        self.made = turn.made
        self.now = instant(turn.now)

    # Reading.

    def get(self, names: Iterable[str]) -> dict[str, StoredRow]:
        """Return those of these entries that have a row, also if they were removed."""
        keys = [STORED + name for name in names]
        self.turn.need(lambda past: past.entries(keys))
        rows = map(StoredRow.of, select_all(self.made, f"{SELECT} WHERE name IN ({{}})", keys))
        return {row.name: row for row in rows}

    def definitions(self, keys: Sequence[str]) -> dict[str, StoredRow]:
        """Return the entry for each key; for a replaced slot as it was, if that is known."""
        parts = {key: split_key(key) for key in keys}
        entries = self.get({name for name, _ in parts.values()})
        found = {key: entries[name] for key, (name, _) in parts.items() if name in entries}
        own = {key: parts[key] for key in found if parts[key][1] and not found[key].is_removed}
        found = {key: row for key, row in found.items() if key not in own}
        if own:
            sql = f"SELECT name, slot, job, definition FROM {DEFINITIONS} WHERE {BY_KEY}"
            for name, slot, job, text in select_each(self.made, sql, [*own.values()]):
                found[own_key(name, slot)] = replace(entries[name], job=job, text=text)
        return found

    def waiting_keys(self, most: int) -> list[str]:
        sql = "SELECT name, slot, kept FROM otpy_cron_slot WHERE state = 'waiting' LIMIT ?"
        rows = self.made.rows(sql, most)
        return [own_key(name, slot) if kept == REPLACED else name for name, slot, kept in rows]

    def first_due(self, jobs: Iterable[str]) -> dict[str, datetime]:
        rows = select_each(
            self.made,
            f"SELECT schedule, change FROM otpy_cron_entry WHERE {BETWEEN} AND schedule = ? "
            "ORDER BY change DESC LIMIT 1",
            [(*_bounds(_range_of(job)), job) for job in jobs],
        )
        return {job: instant(-change % SECONDS * MICROS) for job, change in rows}

    def due(self, jobs: Iterable[str], most: int) -> list[StoredRow]:
        """Return up to ``most`` due entries of each job, the earliest first."""
        rows = select_each(
            self.made,
            f"{SELECT} WHERE {BETWEEN} AND schedule = ? ORDER BY change DESC LIMIT ?",
            [(*_bounds(_range_of(job), self.turn.now), job, most) for job in jobs],
        )
        return [*map(StoredRow.of, rows)]

    def of_other_jobs(self, jobs: Collection[str]) -> list[StoredRow]:
        """Return the first active entry of some jobs that are not among ``jobs``."""
        found: list[StoredRow] = []
        ranges = {FIRST_JOB - 1, RANGES, *map(_range_of, jobs)}
        while len(found) < MAX_ORPHANS:
            known = sorted(ranges)
            gaps = [(_bounds(high - 1)[0], _bounds(low + 1)[1]) for low, high in pairwise(known)]
            first = f"{SELECT} WHERE {BETWEEN} ORDER BY change DESC LIMIT 1"
            rows = [*map(StoredRow.of, select_each(self.made, first, gaps))]
            if not rows:
                break
            found += rows
            ranges.update(row.position // SECONDS for row in rows)
        return found

    def names(self, match: str, after: str, most: int) -> list[str]:
        """Return the first names after ``after`` that contain ``match``, in the ledger's order."""
        self.turn.need(lambda past: past.names(match, after, most))
        fits = f"AND REPLACE(REPLACE(name, '{STORED}', ''), ?, '') <> REPLACE(name, '{STORED}', '')"
        rows = self.made.rows(
            f"SELECT name FROM otpy_cron_entry WHERE name > ? AND change + 0 < 0 AND NOT {BETWEEN} "
            f"{fits if match else ''} ORDER BY name LIMIT ?",
            STORED + after,
            *_bounds(REMOVED),
            *([match] if match else []),
            most,
        )
        return [name.removeprefix(STORED) for (name,) in rows]

    def count(self) -> int:
        sql = f"SELECT COUNT(*) FROM otpy_cron_entry WHERE change < 0 AND NOT {BETWEEN}"
        absent = self.turn.need(lambda past: past.absent_entries()) or 0
        return int(self.made.rows(sql, *_bounds(REMOVED))[0][0]) + absent

    # The changes that programs make. A repetition changes nothing.

    def add(self, entries: Sequence[tuple[str, str, Definition]]) -> None:
        """Store entries, each given as its name, its job and its definition."""
        before = self.get(name for name, _, _ in entries)
        rows: list[StoredRow] = []
        replaced: list[tuple[Any, ...]] = []
        revived: list[tuple[Any, ...]] = []
        for name, job, definition in entries:
            old = before.get(name)
            kept = _if_same_times(old, definition)
            definition = kept or replace(definition, added=self.turn.now // MICROS)
            planned = definition.planned(name)
            last = old.last if old is not None and kept else self._beginning(planned)
            paused = old is not None and old.paused
            row = StoredRow(name, job, definition.text(), last, paused)
            rows.append(row.due_at(first := planned.next_after(last), self.now))
            if old is not None and not kept:
                replaced.append((self.turn.now, name))
                revived += [(slot_id(first), name)] if first is not None else []
        self._skip("its entry got another schedule", replaced, "AND attempt = 0 AND at IS NOT NULL")
        self.turn.need(lambda past: past.slots((name, slot) for slot, name in revived))
        update_all(
            self.made,
            "DELETE FROM otpy_cron_slot WHERE state = 'skipped' AND attempt = 0 AND slot = ? AND "
            "name IN ({})",
            revived,
        )
        pairs = [(before[row.name], row) for row in rows if row.name in before]
        self._keep_slots({a.name: (a, b) for a, b in pairs if (a.job, a.text) != (b.job, b.text)})
        self.put(rows)

    def _keep_slots(self, changed: dict[str, tuple[StoredRow, StoredRow]]) -> None:
        """Let the open slots of entries keep their definitions, given each old and new row."""
        marked: list[tuple[str, str]] = []
        saved: list[tuple[str, str, str, str]] = []
        taken: dict[str, int | None] = {}  # the time of a new single run, if an old slot has it
        for name, slot, at, attempt, kept, since in select_all(self.made, OPEN_SLOTS, [*changed]):
            old, new = changed[name]
            definition, was = Definition.read(new.text), _readable(old)
            is_single = at and definition.planned(name).expression == Interval(instant(at), None)
            is_planned = is_single or (kept != REQUESTED and old.job == new.job)
            if is_planned and not attempt and kept != REPLACED:  # the new entry takes it over
                taken[name] = None
            elif was is None or not was.has_made(was.planned(name), at, since, self.turn.now):
                marked += [(slot, name)] if kept != REPLACED or old.is_removed else []
            else:
                if kept != REPLACED:
                    marked.append((slot, name))
                    saved.append((name, slot, old.job, old.text))
                work = new.job, definition.args, definition.kwargs
                if is_single and work != (old.job, was.args, was.kwargs):
                    taken.setdefault(name, at)
        which = "WHERE slot = ? AND name IN ({})"
        update_all(self.made, f"UPDATE otpy_cron_slot SET kept = {REPLACED} {which}", marked)
        if marked:
            update_all(self.made, f"DELETE FROM {DEFINITIONS} {which}", marked)
            insert_all(self.made, f"INSERT INTO {DEFINITIONS} VALUES {{}}", saved)
        times = [(name, instant(at)) for name, at in taken.items() if at is not None]
        number = self.turn.number(COUNTER)  # tells the slots of one second apart
        due = [Due(name, f"{slot_id(at)}-{number}", at) for name, at in times]
        self.turn.add_slots(due)
        held = [(UNTIL_RESUMED, one.slot, one.name) for one in due if changed[one.name][1].paused]
        update_all(self.made, f"{POSTPONE} {which}", held)

    def _beginning(self, planned: Planned) -> datetime:
        """Return the time after which slots count.

        A single run counts even if it is late. So does the start of an interval within its
        ``grace``, because the caller's "now" has passed when the ledger gets it.
        """
        if not isinstance(planned.expression, Interval):
            return self.now
        given = read_times(planned.entry.expression)  # without a start, this one began in 1970
        start = micros(given.start) if isinstance(given, Interval) else 0
        counts = is_once(given) or self.turn.now - start < span(planned.entry.grace)
        return min(self.now, instant(start - MICROS)) if counts else self.now

    def remove(self, name: str) -> bool:
        """Remove an entry, and leave out its waiting slots; return whether there was one."""
        row = self.get([name]).get(name)
        if row is None or row.is_removed:
            return False
        self._skip(REMOVED_REASON, [(self.turn.now, name)])
        position = _position(REMOVED, self.turn.now)
        self.put([replace(row, text=Definition("@reboot").text(), paused=False, position=position)])
        return True

    def pause(self, row: StoredRow, paused: bool) -> None:
        """Pause an entry, or let it go on from now. A single run is only put off by a pause."""
        if row.paused == paused:
            return
        row = replace(row, paused=paused)
        if paused:  # this must also work for an entry that cannot be read
            self.put([row.due_at(self.now, self.now) if row.is_active else row])
            return
        planned = Definition.read(row.text).planned(row.name)
        held = "WHERE state = 'waiting' AND name = ? AND until = ?"
        self.made.write(f"{POSTPONE} {held}", self.turn.now, row.name, UNTIL_RESUMED)
        last = row.last if is_once(planned.expression) else self.now
        self.put([replace(row, last=last).due_at(planned.next_after(last), self.now)])

    def _skip(self, reason: str, entries: Iterable[tuple[Any, ...]], which: str = "") -> None:
        update_all(
            self.made,
            f"UPDATE otpy_cron_slot SET state = 'skipped', reason = '{reason}', until = NULL, "
            f"finished = ? WHERE state IN ('new', 'waiting') {which} AND name IN ({{}})",
            entries,
        )

    def put(self, rows: Sequence[StoredRow]) -> None:
        self.turn.count(COUNTER)
        insert_all(
            self.made,
            f"INSERT INTO otpy_cron_entry ({COLUMNS}) VALUES {{}} ON CONFLICT (name) DO UPDATE SET "
            "schedule = excluded.schedule, given = excluded.given, last = excluded.last, "
            "paused = excluded.paused, change = excluded.change",
            [
                (STORED + r.name, r.job, r.text, micros(r.last), int(r.paused), -r.position)
                for r in rows
            ],
        )

    # The changes that nodes make.

    def move(self, rows: Iterable[StoredRow]) -> None:
        self.turn.set_last_slots(
            (micros(row.last), -row.position, STORED + row.name) for row in rows
        )

    def set_back(self, jobs: Iterable[str]) -> None:
        """Make the entries due whose last slot is in the future, so that they are planned anew."""
        now = self.turn.now
        for job in jobs:
            self.made.write(
                f"UPDATE otpy_cron_entry SET last = ?, change = ? WHERE {BETWEEN} AND last > ?",
                now,
                -_position(_range_of(job), now),
                *_bounds(_range_of(job)),
                now,
            )

    def prune_definitions(self) -> None:
        self.made.write(
            f"DELETE FROM {DEFINITIONS} WHERE NOT EXISTS (SELECT 1 FROM otpy_cron_slot WHERE "
            f"name = {DEFINITIONS}.name AND slot = {DEFINITIONS}.slot AND {OPEN})"
        )

    def prune(self, keep: float, most: int) -> int:
        """Delete entries that are over, with their last runs, after ``keep`` seconds.

        Return how many it has dealt with, which is at most ``most``.
        """
        self.prune_definitions()
        before = self.turn.now - span(keep) - MICROS
        bounds = [_bounds(one, before) for one in (ENDED, REMOVED)]
        self.turn.need(lambda past: past.entries_between(bounds, most))
        sql = f"SELECT name, change FROM otpy_cron_entry WHERE {BETWEEN} LIMIT ?"
        rows = select_each(self.made, sql, [(*one, most) for one in bounds])[:most]
        ranges = {name.removeprefix(STORED): -change // SECONDS for name, change in rows}
        self.turn.need(lambda past: past.latest(ranges, 1))
        recent = select_all(
            self.made,
            "SELECT DISTINCT name FROM otpy_cron_slot WHERE name IN ({}) AND "
            f"(finished IS NULL OR finished > {before + MICROS})",
            [*ranges],
        )
        update_all(
            self.made,
            "UPDATE otpy_cron_entry SET change = ? WHERE name IN ({})",
            [(-_position(ranges.pop(name), self.turn.now), STORED + name) for (name,) in recent],
        )
        self.turn.need(lambda past: past.latest(ranges, NO_LIMIT))
        delete = "DELETE FROM {} WHERE name IN ({{}})".format
        update_all(self.made, delete("otpy_cron_slot"), [(name,) for name in ranges])
        update_all(self.made, delete("otpy_cron_entry"), [(STORED + name,) for name in ranges])
        return len(rows)


def _readable(row: StoredRow) -> Definition | None:
    """Return the definition of an entry, unless it was removed or cannot be read."""
    try:
        definition = Definition.read(row.text)
        definition.planned(row.name)
    except ValueError:
        return None
    return None if row.is_removed else definition


def _if_same_times(row: StoredRow | None, definition: Definition) -> Definition | None:
    """Return a definition that goes on where a row is, or None if it has other times."""
    if row is None or (old := _readable(row)) is None:
        return None
    new = replace(definition, added=old.added)
    return new if old.planned(row.name).has_times_of(new.planned(row.name)) else None
