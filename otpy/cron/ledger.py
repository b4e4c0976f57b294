"""The ledger of cron: which slots have been dealt with, by whom, and how that ended.

The tables are the same in SQLite and PostgreSQL. Times are microseconds since the epoch, by the
clock of the database where it has one. The transactions of all nodes run one after the other, and
each change of a slot compares its state and attempt, so of two nodes only one gets it.

| state       | meaning                                                                |
|-------------|------------------------------------------------------------------------|
| waiting     | it runs as soon as possible, but not before ``until``                  |
| claimed     | a node runs it, and is taken for dead if it does not renew ``until``   |
| done        | it has ended well                                                      |
| failed      | all its attempts failed                                                |
| skipped     | it was left out; ``reason`` says why                                   |
| interrupted | it was ended, or its node died, and nobody knows how far it came       |

``machines/cron.py`` decides about the slots that are waiting or claimed.
"""

from abc import ABC, abstractmethod
from collections.abc import Generator, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, ClassVar, Literal, Protocol

from otpy.machines.cron import OpenSlot, Status, Terms, Verdict, decide

State = Literal["waiting", "claimed", "done", "failed", "skipped", "interrupted"]
FORMAT = 1  # of the tables
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
MICROSECOND = timedelta(microseconds=1)
LATEST_FIRST = "COALESCE(started, finished, at, 0) DESC, COALESCE(at, 0) DESC, slot DESC"
SCHEMA = (
    """CREATE TABLE IF NOT EXISTS otpy_cron_entry (
        name TEXT PRIMARY KEY, given TEXT NOT NULL, schedule TEXT NOT NULL,
        last BIGINT NOT NULL, paused INTEGER NOT NULL, change BIGINT NOT NULL)""",
    "CREATE INDEX IF NOT EXISTS otpy_cron_changed ON otpy_cron_entry (change)",
    """CREATE TABLE IF NOT EXISTS otpy_cron_slot (
        name TEXT NOT NULL, slot TEXT NOT NULL, at BIGINT, state TEXT NOT NULL,
        attempt INTEGER NOT NULL, kept INTEGER NOT NULL, holder TEXT, until BIGINT,
        started BIGINT, finished BIGINT, reason TEXT, PRIMARY KEY (name, slot))""",
    "CREATE INDEX IF NOT EXISTS otpy_cron_open ON otpy_cron_slot (state)",
    "CREATE INDEX IF NOT EXISTS otpy_cron_old ON otpy_cron_slot (finished)",
    "CREATE INDEX IF NOT EXISTS otpy_cron_last ON otpy_cron_slot (name, finished)",
    """CREATE TABLE IF NOT EXISTS otpy_cron_node (
        holder TEXT PRIMARY KEY, alive_until BIGINT NOT NULL, start BIGINT)""",
    "CREATE TABLE IF NOT EXISTS otpy_cron_number (name TEXT PRIMARY KEY, value BIGINT NOT NULL)",
)


def micros(instant: datetime) -> int:
    """Return an instant as the ledger stores it."""
    return (instant - EPOCH) // MICROSECOND


def instant(number: int) -> datetime:
    """Return the instant that the ledger stores as ``number``."""
    return EPOCH + MICROSECOND * number


def slot_id(at: datetime) -> str:
    """Return the id of a planned slot, which is its instant in UTC."""
    return at.astimezone(UTC).isoformat(timespec="seconds").removesuffix("+00:00") + "Z"


class Transaction(Protocol):
    """A transaction of the database. Placeholders are ``?``."""

    def rows(self, sql: str, *values: Any) -> list[tuple[Any, ...]]:
        """Return the rows of a query."""
        ...

    def change(self, sql: str, *values: Any) -> int:
        """Make a change, and return the number of rows."""
        ...

    def each(self, sql: str, values: Sequence[tuple[Any, ...]]) -> None:
        """Make a change for each tuple of values."""
        ...

    @property
    def connection(self) -> Any:
        """The connection of the driver, for users' own statements."""
        ...


class Database(ABC):
    """A database that can hold a ledger. Its methods raise ``StoreError``."""

    needs_node: ClassVar[bool] = False  # whether only the nodes of a cluster can use it
    request_timeout = 5.0  # seconds for a request to a store that may be out of reach

    @abstractmethod
    def open(self) -> None:
        """Connect, and create the tables if they are missing.

        Raises ``StoreRefused`` if that cannot succeed later either.
        """

    @abstractmethod
    def exists(self) -> bool:
        """Return whether the ledger has been created."""

    @abstractmethod
    def transaction(self, exclusive: bool = True) -> AbstractContextManager[Transaction]:
        """Return a transaction; two exclusive ones never run at the same time."""

    @abstractmethod
    def now(self) -> datetime:
        """Return the time by which slots are due."""

    @abstractmethod
    def again(self) -> "Database":
        """Return the same database with a connection of its own, for another thread."""

    @abstractmethod
    def close(self) -> None:
        """Close the connection."""


@dataclass(frozen=True, slots=True)
class EntryRow:
    """An entry as the ledger knows it. Slots count that are later than ``last``."""

    name: str
    schedule: str
    last: datetime
    paused: bool


@dataclass(frozen=True, slots=True)
class Due:
    """A slot that is due. If it is left out, ``reason`` says why."""

    name: str
    slot: str
    at: datetime | None
    kept: bool = False
    reason: str | None = None


@dataclass(frozen=True, slots=True)
class Claim:
    """A slot that this node runs. Each attempt is a claim of its own."""

    name: str
    slot: str
    at: datetime | None
    attempt: int

    @property
    def id(self) -> str:
        """The id of the slot, by which other systems can recognize its effect."""
        return full_id(self.name, self.slot, self.at is not None)


@dataclass(frozen=True, slots=True)
class End:
    """The end of an attempt. If the slot is "waiting" again, it is so until ``until``."""

    claim: Claim
    state: State
    reason: str | None = None
    until: datetime | None = None


@dataclass(slots=True)
class Verdicts:
    """The decisions about the open slots.

    ``others`` are those that do not run: the id, the name, the new state and the reason. ``lost``
    are the claims of this node that another one has taken, or that must end, each with the reason.
    ``next_delayed`` is when the next delayed slot may run. ``others_open`` says whether there were
    open slots besides those that this node runs.
    """

    run: list[Claim]
    others: list[tuple[str, str, State, str]]
    lost: list[tuple[Claim, str]]
    next_delayed: datetime | None
    others_open: bool


@dataclass(frozen=True, slots=True)
class SlotRow:
    """A row of the ledger, for people."""

    name: str
    slot: str
    at: datetime | None
    state: State
    attempt: int
    holder: str | None
    claimed_until: datetime | None
    started: datetime | None
    finished: datetime | None
    reason: str | None

    @property
    def id(self) -> str:
        """The id that the job gets as ``slot.id``."""
        return full_id(self.name, self.slot, self.at is not None)


def full_id(name: str, slot: str, planned: bool) -> str:
    """Return the id of a slot in the whole ledger."""
    return f"{name}{'@' if planned else '!'}{slot}"


class Ledger:
    """The ledger, as one node uses it."""

    def __init__(self, database: Database, holder: str = "", claim_time: float = 0.0) -> None:
        self.database = database
        self.holder = holder
        self.claim_time = timedelta(seconds=claim_time)
        self.start: int | None = None  # the number of the cluster's start, once it is known
        self.seen: dict[str, int] | None = None  # until when others said to live, when this began

    @contextmanager
    def turn(self) -> Generator["Turn", None, None]:
        """Begin a transaction."""
        start = self.start
        try:
            with self.database.transaction() as made:
                yield Turn(self, made)
        except BaseException:
            self.start = start
            raise

    def rows(self, name: str | None = None, most: int = 100) -> list[SlotRow]:
        """Return the latest rows, of one entry or of all."""
        with self.turn() as turn:
            return turn.slots(name, most)


class Turn:
    """The statements of one transaction."""

    def __init__(self, ledger: Ledger, made: Transaction) -> None:
        self.ledger = ledger
        self.made = made
        self.now = micros(ledger.database.now())
        self.until = self.now + ledger.claim_time // MICROSECOND

    def _next(self, name: str) -> int:
        self.made.change(
            "INSERT INTO otpy_cron_number (name, value) VALUES (?, 1) "
            "ON CONFLICT (name) DO UPDATE SET value = otpy_cron_number.value + 1",
            name,
        )
        return self.number(name)

    def number(self, name: str) -> int:
        """Return how often something has happened: "change" of an entry, "start" of the cluster."""
        found = self.made.rows("SELECT value FROM otpy_cron_number WHERE name = ?", name)
        return int(found[0][0]) if found else 0

    # Entries.

    def enter(self, schedules: Mapping[str, str]) -> None:
        """Record the entries of a crontab.

        A new entry has no past. A schedule that differs from the last one that a crontab gave
        counts from now on, on every node.
        """
        known = dict(self.made.rows("SELECT name, given FROM otpy_cron_entry"))
        changed = [name for name, given in schedules.items() if known.get(name) != given]
        if changed:
            change = self._next("change")
            self.made.each(
                "INSERT INTO otpy_cron_entry (name, given, schedule, last, paused, change) "
                "VALUES (?, ?, ?, ?, 0, ?) ON CONFLICT (name) DO UPDATE SET given = "
                "excluded.given, schedule = excluded.schedule, last = excluded.last, "
                "change = excluded.change",
                [(name, schedules[name], schedules[name], self.now, change) for name in changed],
            )

    def entries(self, after: int = 0) -> list[EntryRow]:
        """Return the entries that have changed after the change with that number."""
        rows = self.made.rows(
            "SELECT name, schedule, last, paused FROM otpy_cron_entry WHERE change > ?", after
        )
        return [
            EntryRow(name, schedule, instant(last), bool(paused))
            for name, schedule, last, paused in rows
        ]

    def pause(self, name: str, paused: bool) -> None:
        """Pause an entry on all nodes, or let it go on from now."""
        self.made.change(
            "UPDATE otpy_cron_entry SET paused = ?, last = ?, change = ? WHERE name = ?",
            int(paused),
            self.now,
            self._next("change"),
            name,
        )

    def reschedule(self, name: str, schedule: str) -> None:
        """Change the schedule of an entry on all nodes, from now on."""
        self.made.change(
            "UPDATE otpy_cron_entry SET schedule = ?, last = ?, change = ? WHERE name = ?",
            schedule,
            self.now,
            self._next("change"),
            name,
        )

    # Slots.

    def add(self, due: Sequence[Due]) -> int:
        """Record slots that are due, in their order; return the number of this change."""
        self.made.each(
            "INSERT INTO otpy_cron_slot (name, slot, at, state, attempt, kept, holder, finished, "
            "reason) VALUES (?, ?, ?, ?, 0, ?, ?, ?, ?) ON CONFLICT (name, slot) DO NOTHING",
            [
                (
                    one.name,
                    one.slot,
                    None if one.at is None else micros(one.at),
                    "new" if one.reason is None else "skipped",
                    int(one.kept),
                    self.ledger.holder,
                    None if one.reason is None else self.now,
                    one.reason,
                )
                for one in due
            ],
        )
        change = self._next("change")
        last = {one.name: micros(one.at) for one in due if one.at is not None}
        self.made.each(
            "UPDATE otpy_cron_entry SET last = ?, change = ? WHERE name = ?",
            [(at, change, name) for name, at in last.items()],
        )
        return change

    def request(self, due: Iterable[Due]) -> int:
        """Ask the nodes that know an entry to run these slots soon; return how many are new.

        A slot that was skipped runs after all. One that has run, or may have, does not run again.
        """
        return sum(
            self.made.change(
                "INSERT INTO otpy_cron_slot (name, slot, at, state, attempt, kept, until) "
                "VALUES (?, ?, ?, 'waiting', 0, 1, ?) ON CONFLICT (name, slot) DO UPDATE SET "
                "state = 'waiting', kept = 1, until = excluded.until, finished = NULL, "
                "reason = NULL WHERE otpy_cron_slot.state = 'skipped'",
                one.name,
                one.slot,
                None if one.at is None else micros(one.at),
                self.now,
            )
            for one in due
        )

    def finish(self, end: End) -> bool:
        """Record the end of an attempt; return False if another node has the slot by now."""
        claim, open_ = end.claim, end.state == "waiting"
        return bool(
            self.made.change(
                "UPDATE otpy_cron_slot SET state = ?, finished = ?, until = ?, reason = ? "
                "WHERE name = ? AND slot = ? AND state = 'claimed' AND attempt = ?",
                end.state,
                None if open_ else self.now,
                None if end.until is None else micros(end.until),
                end.reason,
                claim.name,
                claim.slot,
                claim.attempt,
            )
        )

    def renew(self, claims: Iterable[Claim]) -> None:
        """Keep the slots that this node runs."""
        self.made.each(
            "UPDATE otpy_cron_slot SET until = ? WHERE name = ? AND slot = ? AND "
            "state = 'claimed' AND attempt = ?",
            [(self.until, claim.name, claim.slot, claim.attempt) for claim in claims],
        )

    def settle(
        self, claims: Iterable[Claim], terms: Mapping[str, Terms], room: Mapping[str, int]
    ) -> Verdicts:
        """Decide about all open slots of the entries in ``terms``, and claim those that run here.

        ``claims`` are the slots that this node runs.
        """
        rows = self.made.rows(
            "SELECT name, slot, at, state, attempt, kept, until, holder, reason "
            "FROM otpy_cron_slot WHERE state IN ('new', 'waiting', 'claimed')"
        )
        claims = list(claims)
        if not (rows or claims):
            return Verdicts([], [], [], None, False)
        rows.sort(key=lambda row: (row[2] or 0, row[1]))
        slots = [
            OpenSlot(row[0], row[1], self._status(row[3], row[6]), row[4], bool(row[5]))
            for row in rows
        ]
        found = Verdicts([], [], self._lost(claims, rows), self._next_delayed(rows, terms), False)
        times = {(row[0], row[1]): row[2] for row in rows}
        for decision in decide(slots, terms, room):
            one, reason = decision.slot, decision.reason
            at = times[one.name, one.slot]
            old = "claimed" if one.status in ("running", "lapsed") else one.status
            if decision.verdict == "run":
                if self._claim(one, old):
                    when = None if at is None else instant(at)
                    found.run.append(Claim(one.name, one.slot, when, one.attempt + 1))
            elif decision.verdict == "replace":
                self._mark_replaced(one, reason)
            elif self._put(one, old, STATES[decision.verdict], reason) and reason is not None:
                id_ = full_id(one.name, one.slot, at is not None)
                found.others.append((id_, one.name, STATES[decision.verdict], reason))
        found.others_open = len(rows) > len(claims) + len(found.run)
        return found

    def _status(self, state: str, until: int | None) -> Status:
        if state == "new":
            return "new"
        if state == "waiting":
            return "delayed" if until is not None and until > self.now else "waiting"
        return "running" if until is not None and until > self.now else "lapsed"

    def _lost(
        self, claims: Iterable[Claim], rows: list[tuple[Any, ...]]
    ) -> list[tuple[Claim, str]]:
        mine = {
            (row[0], row[1], row[4]): row[8]
            for row in rows
            if row[3] == "claimed" and row[7] == self.ledger.holder
        }
        lost: list[tuple[Claim, str]] = []
        for claim in claims:
            key = (claim.name, claim.slot, claim.attempt)
            if key not in mine:
                if not self._is_done(claim):
                    lost.append((claim, "another node has taken it for dead"))
            elif mine[key] is not None:
                lost.append((claim, mine[key]))
        return lost

    def _is_done(self, claim: Claim) -> bool:
        """Return whether the job has recorded its end itself, in ``slot.transaction()``."""
        return bool(
            self.made.rows(
                "SELECT 1 FROM otpy_cron_slot WHERE name = ? AND slot = ? AND state = 'done' AND "
                "attempt = ?",
                claim.name,
                claim.slot,
                claim.attempt,
            )
        )

    def _next_delayed(
        self, rows: list[tuple[Any, ...]], terms: Mapping[str, Terms]
    ) -> datetime | None:
        later = [
            row[6]
            for row in rows
            if row[3] == "waiting" and row[0] in terms and (row[6] or 0) > self.now
        ]
        return instant(min(later)) if later else None

    def _claim(self, one: OpenSlot, old: str) -> bool:
        return bool(
            self.made.change(
                "UPDATE otpy_cron_slot SET state = 'claimed', attempt = ?, holder = ?, until = ?, "
                "started = ?, finished = NULL, reason = NULL "
                "WHERE name = ? AND slot = ? AND state = ? AND attempt = ?",
                one.attempt + 1,
                self.ledger.holder,
                self.until,
                self.now,
                one.name,
                one.slot,
                "waiting" if old == "delayed" else old,
                one.attempt,
            )
        )

    def _put(self, one: OpenSlot, old: str, state: State, reason: str | None) -> bool:
        return bool(
            self.made.change(
                "UPDATE otpy_cron_slot SET state = ?, finished = ?, until = ?, reason = ? "
                "WHERE name = ? AND slot = ? AND state = ? AND attempt = ?",
                state,
                None if state == "waiting" else self.now,
                self.now if state == "waiting" else None,
                reason,
                one.name,
                one.slot,
                "waiting" if old == "delayed" else old,
                one.attempt,
            )
        )

    def _mark_replaced(self, one: OpenSlot, reason: str | None) -> None:
        self.made.change(
            "UPDATE otpy_cron_slot SET reason = ? WHERE name = ? AND slot = ? AND "
            "state = 'claimed'",
            reason,
            one.name,
            one.slot,
        )

    def slots(self, name: str | None = None, most: int = 100) -> list[SlotRow]:
        """Return the latest rows, of one entry or of all."""
        of, values = ("WHERE name = ?", [name]) if name is not None else ("", [])
        return self._slots(f"{of} ORDER BY {LATEST_FIRST} LIMIT ?", *values, most)

    def last_slots(self) -> list[SlotRow]:
        """Return the latest row of each entry."""
        rows = self._slots(
            "JOIN (SELECT name AS entry, MAX(finished) AS latest FROM otpy_cron_slot GROUP BY "
            "name) ended ON name = ended.entry AND (finished = ended.latest OR finished IS NULL) "
            f"ORDER BY {LATEST_FIRST}"
        )
        return list({row.name: row for row in reversed(rows)}.values())

    def successes(self, since: datetime) -> dict[str, datetime]:
        """Return when each entry has last succeeded, of those that have after ``since``."""
        rows = self.made.rows(
            "SELECT name, MAX(CASE WHEN state = 'done' THEN finished END) FROM otpy_cron_slot "
            "WHERE finished > ? AND finished <= ? GROUP BY name",
            micros(since),
            self.now,
        )
        return {name: instant(finished) for name, finished in rows if finished is not None}

    def waiting_entries(self, seconds: float) -> list[str]:
        """Return the entries with a slot that could have begun ``seconds`` ago."""
        before = self.now - timedelta(seconds=seconds) // MICROSECOND
        waiting = "SELECT DISTINCT name FROM otpy_cron_slot WHERE state = 'waiting' AND until < ?"
        return [name for (name,) in self.made.rows(waiting, before)]

    def _slots(self, which: str, *values: Any) -> list[SlotRow]:
        found = self.made.rows(
            "SELECT name, slot, at, state, attempt, holder, until, started, finished, reason "
            f"FROM otpy_cron_slot {which}",
            *values,
        )
        return [
            SlotRow(
                name=row[0],
                slot=row[1],
                at=_time(row[2]),
                state=row[3],
                attempt=row[4],
                holder=row[5],
                claimed_until=_time(row[6]),
                started=_time(row[7]),
                finished=_time(row[8]),
                reason=row[9],
            )
            for row in found
        ]

    def prune(self, keep: float) -> int:
        """Remove rows that ended ``keep`` seconds ago or earlier, but never an entry's last one.

        Slots that are open for so long belong to an entry that no crontab has any more.
        """
        before = self.now - timedelta(seconds=keep) // MICROSECOND
        self.made.change(
            "UPDATE otpy_cron_slot SET state = 'interrupted', finished = ?, reason = "
            "'no node has this entry' WHERE state IN ('waiting', 'claimed') AND until < ?",
            self.now,
            before,
        )
        return self.made.change(
            "DELETE FROM otpy_cron_slot WHERE finished < ? AND finished < (SELECT "
            "MAX(other.finished) FROM otpy_cron_slot other WHERE other.name = otpy_cron_slot.name)",
            before,
        )

    # The nodes.

    def live(self) -> int | None:
        """Mark this node as alive; return the number of the cluster's start, once it is known.

        A cluster starts with the first node that runs while no other one does. The nodes of the
        ledger may all have died just before this one began. So it waits until one of them gives a
        sign of life, or the time of all is over.
        """
        ledger, made = self.ledger, self.made
        made.change("DELETE FROM otpy_cron_node WHERE alive_until <= ?", self.now)
        if ledger.start is None:
            others = made.rows(
                "SELECT holder, alive_until, start FROM otpy_cron_node WHERE holder <> ? AND "
                "start IS NOT NULL",
                ledger.holder,
            )
            if ledger.seen is None:
                ledger.seen = {holder: until for holder, until, _ in others}
            alive = [start for holder, until, start in others if ledger.seen.get(holder) != until]
            if alive:
                ledger.start = max(alive)
            elif not others:
                ledger.start = self._next("start")
        made.change(
            "INSERT INTO otpy_cron_node (holder, alive_until, start) VALUES (?, ?, ?) "
            "ON CONFLICT (holder) DO UPDATE SET alive_until = excluded.alive_until, "
            "start = excluded.start",
            ledger.holder,
            self.until,
            ledger.start,
        )
        return ledger.start

    def leave(self) -> None:
        """Say that this node stops."""
        self.made.change("DELETE FROM otpy_cron_node WHERE holder = ?", self.ledger.holder)

    def nodes(self) -> list[str]:
        """Return the nodes that live."""
        rows = self.made.rows("SELECT holder FROM otpy_cron_node WHERE alive_until > ?", self.now)
        return sorted(row[0].partition("/")[0] for row in rows)


STATES: Mapping[Verdict, State] = {
    "wait": "waiting",
    "skip": "skipped",
    "interrupt": "interrupted",
    "fail": "failed",
}


def _time(number: int | None) -> datetime | None:
    return None if number is None else instant(number)
