"""Moves the rows of a host's default file into the ledger in the cluster's database.

| the file                                     | the ledger of this host's programs               |
|----------------------------------------------|--------------------------------------------------|
| is used by a node that would not follow it   | the file, so that no slot runs in both           |
| is used by no such node                      | the database; the file is sealed, and then copied|
| is sealed                                    | the database; any program continues the copy     |

A sealed file has the format ``MOVED``, which every release refuses, so its rows never change again.
Each step of the copy commits its progress with its rows. So a row arrives once, however many
programs copy it, and wherever one of them crashes. These are the rows of ``otpy_cron_number``:

| in the   | name               | value                                                        |
|----------|--------------------|--------------------------------------------------------------|
| file     | "follows HOLDER"   | 1: this node follows the rows to the database                |
| file     | "move"             | a random id of the move; 0 once all rows have arrived        |
| database | "move ID PART"     | the last ``rowid`` of that part that has arrived             |
| database | "cluster"          | a digest of the name of the cluster whose ledger this is     |
"""

import hashlib
import secrets
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace

from otpy._runtime.logger import logger
from otpy._system import clocks
from otpy.cron._database import Database, LedgerMoved, Transaction, insert_all, read_number
from otpy.cron._default_ledger import DefaultDatabase
from otpy.cron._definition import Definition
from otpy.cron._ledger import EntryRow, Ledger, Turn
from otpy.cron._stored import COUNTER, StoredRow, StoredTable
from otpy.cron._tables import ADDED_TABLES, DEFINITIONS, MOVED, SECONDS, TABLES, Row
from otpy.terms.errors import StoreRefused

LOG = logger("otpy.cron")
FOLLOWS, MOVE, CLUSTER = "follows ", "move", "cluster"
STEP_TIME = 1.0  # seconds for which the copy of the history may keep ``Cron`` from other work
STILL_NEEDED = "cron keeps its ledger in %s until the nodes that need this file are gone"
OTHER_CLUSTER = (
    "the ledger of cron in the database of OTPY_CLUSTER belongs to a cluster with another "
    "OTPY_CLUSTER_NAME. If this is a separate application, give Cron a database of its own in the "
    'option "ledger". To share the ledger, give it this database\'s URL there'
)


class Move:
    """Moves this host's ``file``, if any, into ``target``. The methods raise ``StoreError``."""

    def __init__(self, file: DefaultDatabase | None, target: Database, cluster: str) -> None:
        self.file, self.target, self.cluster = file, target, cluster
        self.is_copying = False  # whether a part of the history has yet to arrive
        self._is_checked = False
        self._parts = [*PARTS]  # the parts that are not yet copied completely

    def check(self) -> None:
        """Raise ``StoreRefused`` if the database cannot become this host's ledger."""
        if self.file is not None:
            with suppress(LedgerMoved):
                self.file.open()
                with self.file.reading() as made:
                    _check_own_tables(made, self.file)
        self.target.open()
        digest = int.from_bytes(hashlib.sha256(self.cluster.encode()).digest()[:7])
        with Ledger(self.target).turn() as turn:
            owner = read_number(turn.made, CLUSTER)
            if owner is None:
                turn.set_number(CLUSTER, digest)
        if owner not in (None, digest):
            raise StoreRefused(OTHER_CLUSTER)
        self._is_checked = True

    def present(self) -> Database:
        """Return the ledger that this host's nodes use, or have used last, and change nothing."""
        file = self.file
        if file is None or not file.exists():
            return self.target
        with file.reading() as made:
            if read_number(made, MOVE) is not None:
                return self.target
            is_used = bool(Turn(Ledger(file), made).living_holders())
        return file if is_used or not self.target.exists() else self.target

    def advance(self, holder: str = "") -> Database:
        """Continue the move, and return the ledger to use now. A node passes its ``holder``."""
        if not self._is_checked:
            self.check()
        file = self.file
        if file is None:
            return self.target
        self._is_checked = False  # if this fails, the file may have been deleted
        number = self._seal(file, holder)
        self._is_checked = True
        if number is None:
            return file
        until = clocks.monotonic() + STEP_TIME
        while number and self._parts:
            self.is_copying = self._parts == [HISTORY]
            if self.is_copying and clocks.monotonic() > until:
                return self.target
            self._copy_step(file, number)
        if number:
            with file.transaction() as made:
                Turn(Ledger(file), made).set_number(MOVE, 0)
            LOG.info("cron has moved the rows of %s to the cluster's database", file.path)
        file.close()
        self.file, self.is_copying = None, False
        return self.target

    def _seal(self, file: DefaultDatabase, holder: str) -> int | None:
        """Return the id of the move, or None if the file must stay in use."""
        with file.transaction() as made:
            if (number := read_number(made, MOVE)) is not None:
                return number
            turn = Turn(Ledger(file), made)
            known = {name for (name,) in made.rows("SELECT name FROM otpy_cron_number")}
            if any(FOLLOWS + one not in known for one in turn.living_holders()):
                if holder and FOLLOWS + holder not in known:
                    turn.set_number(FOLLOWS + holder, 1)
                    LOG.info(STILL_NEEDED, file.path)
                return None
            _check_own_tables(made, file)
            turn.set_number(MOVE, number := secrets.randbits(62) + 1)
            turn.set_number("format", MOVED)
        return number

    def _copy_step(self, file: DefaultDatabase, number: int) -> None:
        part = self._parts[0]
        columns, rest, most, merge = PARTS[part]
        name = f"{MOVE} {number} {part}"
        query = f"SELECT rowid, {columns} FROM {rest} AND rowid > ? ORDER BY rowid LIMIT ?"
        with Ledger(self.target).turn() as turn, file.reading() as made:
            rows = made.rows(query, read_number(turn.made, name) or 0, most)
            if rows:
                merge(turn, [row[1:] for row in rows])
                turn.set_number(name, rows[-1][0])
                turn.count("requests")  # makes the other nodes read the waiting slots
        if len(rows) < most:
            del self._parts[0]

    def close(self) -> None:
        self.target.close()
        if self.file is not None:
            self.file.close()


def _check_own_tables(made: Transaction, file: DefaultDatabase) -> None:
    names = made.rows("SELECT name FROM sqlite_master WHERE type = 'table'")
    own = {name for (name,) in names if not name.startswith("sqlite_")} - {*TABLES, *ADDED_TABLES}
    if own:
        raise StoreRefused(
            f"cron cannot move its ledger to the database of OTPY_CLUSTER, because {file.path} has "
            f"your table {min(own)!r}. Move your tables yourself and drop them there, or keep the "
            f'file with the option {{"ledger": "{file.url}"}}'
        )


# Merging a file's rows with the rows that other hosts have copied or written already.


def _merge_numbers(turn: Turn, rows: Sequence[Row]) -> None:
    """Keep the higher numbers. A start of the cluster with an old number would skip ``@reboot``."""
    for name, value in rows:
        turn.set_number(name, max(value, read_number(turn.made, name) or 0))


def _merge_crontabs(turn: Turn, rows: Sequence[Row]) -> None:
    insert_all(turn.made, "INSERT INTO otpy_cron_entry VALUES {} ON CONFLICT DO NOTHING", rows)
    turn.count("nodes")


def _merge_entries(turn: Turn, rows: Sequence[Row]) -> None:
    """Keep the later of two last slots, a pause, and a schedule that was changed by hand."""
    present = turn.named_entries([row[0] for row in rows])
    merged: list[EntryRow] = []
    for old in map(EntryRow.of, rows):
        new = present.get(old.name, old)
        is_unchanged = new.schedule == new.given == old.given
        schedule = old.schedule if is_unchanged else new.schedule
        merged.append(replace(new, schedule=schedule, last=max(old.last, new.last)))
        if old.paused and not new.paused:
            LOG.warning("the cron entry %r was paused on this host, and now is on all", old.name)
            turn.pause(old.name, True)
    turn.put_entries(merged)


def _merge_stored(turn: Turn, rows: Sequence[Row]) -> None:
    """Of two entries with one name keep the later one, as ``cron.add`` would have."""
    table, arriving = StoredTable(turn), [*map(StoredRow.of, rows)]
    present = table.get(row.name for row in arriving)
    pairs = [sorted([present.get(row.name, row), row], key=_age) for row in arriving]
    table.put([later for _, later in pairs])
    for earlier, later in pairs:
        if earlier.paused and not later.is_removed:
            table.pause(later, True)
        if not earlier.is_removed and _work(earlier) != _work(later):
            text = "two hosts had different stored entries with the name %r; the later one holds"
            LOG.warning(text, later.name)


def _definition(row: StoredRow) -> Definition:
    try:
        return Definition.read(row.text)
    except ValueError:  # the nodes report such a row when it is due
        return Definition(row.text)


def _age(row: StoredRow) -> tuple[int, float]:
    """Return when an entry was added or removed, and how far it has run."""
    changed = row.position % SECONDS if row.is_removed else _definition(row).added
    return changed, row.last.timestamp()


def _work(row: StoredRow) -> tuple[str, Definition]:
    return row.job, replace(_definition(row), added=0)


def _merge_definitions(turn: Turn, rows: Sequence[Row]) -> None:
    insert_all(turn.made, f"INSERT INTO {DEFINITIONS} VALUES {{}} ON CONFLICT DO NOTHING", rows)
    turn.count(COUNTER)


def _merge_slots(turn: Turn, rows: Sequence[Row]) -> None:
    """Of two rows for one slot keep the ledger's, unless only the file's job has begun."""
    sets = ", ".join(f"{one} = excluded.{one}" for one in SLOT_COLUMNS.split(", ")[3:])
    insert_all(
        turn.made,
        f"INSERT INTO otpy_cron_slot ({SLOT_COLUMNS}) VALUES {{}} ON CONFLICT (name, slot) DO "
        f"UPDATE SET {sets} WHERE otpy_cron_slot.attempt = 0 AND excluded.attempt > 0",
        [(*row, reason and turn.made.storable(reason.replace("\0", ""))) for *row, reason in rows],
    )


SLOT_COLUMNS = "name, slot, at, state, attempt, kept, holder, until, started, finished, reason"
HISTORY = "history"
# The parts in their order: columns, table and condition, rows in one step, and their merge.
PARTS: dict[str, tuple[str, str, int, Callable[[Turn, Sequence[Row]], None]]] = {
    "numbers": (
        "name, value",
        "otpy_cron_number WHERE (name = 'start' OR name LIKE 'crontab %')",
        100,
        _merge_numbers,
    ),
    "crontabs": ("*", "otpy_cron_entry WHERE change = 0", 10, _merge_crontabs),
    "entries": (
        "name, schedule, last, paused, given",
        "otpy_cron_entry WHERE change + 0 > 0",
        500,
        _merge_entries,
    ),
    "stored": (
        "name, schedule, given, last, paused, change",
        "otpy_cron_entry WHERE change + 0 < 0",
        200,
        _merge_stored,
    ),
    "definitions": ("*", f"{DEFINITIONS} WHERE TRUE", 200, _merge_definitions),
    "open": (SLOT_COLUMNS, "otpy_cron_slot WHERE finished IS NULL", 1000, _merge_slots),
    HISTORY: (SLOT_COLUMNS, "otpy_cron_slot WHERE +finished IS NOT NULL", 1000, _merge_slots),
}
