"""The ledger of cron: which slots have been dealt with, by whom, and how that ended.

Times are microseconds since the epoch, by the clock of the database where it has one. The
transactions of all nodes run one after the other, so of two nodes only one gets a slot.

``SlotRow`` explains the states of a slot. The table has one more, "new", for a due slot about which
no node has decided yet, and which is shown as "waiting". A waiting slot does not run before
``until``. The node of a claimed slot is taken for dead if it does not renew ``until``.

Two rules hold for every database:

- Silence counts only while the ledger works. A node takes no other one for dead until its own
  transactions have succeeded for a while, without a failure or a gap. Reads are no such proof,
  because the others need the lock to speak.
- A transaction that failed may have been committed. The next one puts back the slots that it
  claimed, because their jobs never began, and looks up whether its other decisions were stored.
"""

import threading
from collections.abc import Collection, Generator, Iterable, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import Any, NoReturn

from otpy._system.dates import datetime
from otpy.cron._claims import Claim, Closed, Due, End, State, Verdicts, full_id
from otpy.cron._database import (
    EPOCH,
    NO_LIMIT,
    Database,
    Transaction,
    check_format,
    insert_all,
    instant,
    micros,
    select_all,
    select_each,
    span,
    update_all,
)
from otpy.cron._machines.backlog import Backlog
from otpy.cron._machines.slots import DIED, Room, Terms
from otpy.cron._open_slots import Settlement
from otpy.cron._survey import Load, Survey
from otpy.cron._tables import REQUESTED, STORED, Row
from otpy.terms.errors import StoreError
from otpy.terms.pid import Pid

RECONNECT_TIME = 8.0  # seconds in which a healthy node finds a ledger that is back
LEAST_GAP = 0.5  # seconds by which a transaction must be overdue to count as a gap
MAX_STEP = 900  # entries or slots that one transaction deals with
LATEST_FIRST = "COALESCE(started, finished, at, 0) DESC, COALESCE(at, 0) DESC, slot DESC"
# Rows of ``otpy_cron_number``.
COUNTERS = ("change", "format", "id", "nodes", "requests", "start", "stored")
READ_COUNTERS = (
    f"SELECT name, value FROM otpy_cron_number WHERE name IN ({', '.join('?' * len(COUNTERS))})"
)
ENTRIES = "SELECT name, schedule, last, paused, given FROM otpy_cron_entry"
SLOTS = (
    "SELECT name, slot, at, state, attempt, holder, until, started, finished, reason "
    "FROM otpy_cron_slot"
)
FINISH = "UPDATE otpy_cron_slot SET state = ?, finished = ?, until = ?, reason = ?"
OPEN_SLOTS_SHOWN = 3  # open slots of an entry
# The row of an attempt of this node, also if another node has wrongly taken this one for dead.
STILL_MINE = (
    f"(state = 'claimed' OR (state = 'interrupted' AND reason = '{DIED}')) "
    "AND holder = ? AND attempt = ? AND slot = ? AND name IN ({})"
)


@dataclass(frozen=True, slots=True)
class EntryRow:
    """An entry as the ledger knows it. Slots count that are later than ``last``.

    ``given`` is the schedule that a crontab gave it, which ``reschedule`` does not change. It is
    empty for an entry that a deploy has removed.
    """

    name: str
    schedule: str
    last: datetime
    paused: bool
    given: str

    @classmethod
    def of(cls, row: Row) -> "EntryRow":
        name, schedule, last, paused, given = row
        return cls(name, schedule, instant(last), bool(paused), given)


@dataclass(frozen=True, slots=True)
class SlotRow:
    """The ledger's record of one slot, as ``cron.runs`` and ``cron.last_run`` return it.

    ``name`` is the name of the entry, and ``at`` is the planned time. ``state`` is one of these:

    - "waiting": the slot has yet to begin its first or next attempt.
    - "claimed": a node, which ``holder`` identifies, is running the job.
    - "done": the job has succeeded.
    - "failed": all attempts have failed.
    - "skipped": the slot was left out.
    - "interrupted": the job was killed or its node died, so nobody knows how far the job got.

    In the last three states, ``reason`` tells you why.
    """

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


class NeedsLock(Exception):
    """A turn without the lock has found something to write."""


class ReadOnly(Transaction):
    def __init__(self, made: Transaction) -> None:
        self._made = made

    def rows(self, sql: str, *values: Any) -> list[Row]:
        return self._made.rows(sql, *values)

    def change(self, sql: str, *values: Any) -> NoReturn:
        raise NeedsLock


class Ledger:
    def __init__(self, database: Database, holder: str = "", claim_time: float = 0.0) -> None:
        self.database = database
        self.holder = holder
        self.claim_time = claim_time
        self.trusts_at = 0  # from when on the silence of another node counts
        self.survey: Survey | None = None  # None if the backlog must be read anew
        self.closed: list[Closed] = []  # by transactions that are committed; the caller empties it
        # The connections of jobs inside ``slot.transaction()``, each with the job's process.
        self.job_transactions: dict[Database, tuple[Claim, Pid | None]] = {}
        self.renewing = threading.Lock()  # held from a renewal until the end of its transaction
        self._last_turn: int | None = None
        self._has_failed = False
        self._unsure_claims: set[Claim] = set()
        self._unsure_closed: dict[int, list[Closed]] = {}  # by the time of their transaction

    @property
    def backlog(self) -> Backlog:
        """The entries that are known to have waiting slots."""
        return Backlog({}) if self.survey is None else self.survey.backlog

    @contextmanager
    def turn(self) -> Generator["Turn"]:
        turn = None
        try:
            with ExitStack() as held, self.database.turn() as made:
                turn = Turn(self, made, held, _read_counters(made))
                self._note_contact(turn.now)
                recovered = self._recover(turn) if self.must_recover else []
                yield turn
                turn.is_complete = True
        except BaseException as error:
            self._has_failed |= isinstance(error, StoreError)
            self.survey = None
            if turn is not None and turn.is_complete:
                self._unsure_claims.update(turn.claimed)
                if turn.closed:
                    self._unsure_closed[turn.now] = turn.closed
            raise
        self._last_turn, self._has_failed = turn.now, False
        self._unsure_claims.clear()
        self._unsure_closed.clear()
        self.closed += [*recovered, *turn.closed]

    @contextmanager
    def read_only_turn(self) -> Generator["Turn"]:
        """Begin a turn without the lock. Its first write leaves the block, and it stays incomplete.

        Other nodes may commit between two of its queries.
        """
        with self._noting_failure(), self.database.reading() as made, suppress(NeedsLock):
            turn = Turn(self, ReadOnly(made), counters=_read_counters(made))
            yield turn
            turn.is_complete = True

    @contextmanager
    def write_only_turn(self, only_whole_rows: bool) -> Generator["Turn"]:
        """Begin a turn that reads nothing, so that it holds the lock as briefly as possible."""
        begin = self.database.overwriting if only_whole_rows else self.database.turn
        with self._noting_failure(), ExitStack() as held, begin() as made:
            yield Turn(self, made, held)
        now = micros(self.database.now())
        self._note_contact(now)
        self._last_turn, self._has_failed = now, False

    def idle_counters(self, seconds: float) -> dict[str, int] | None:
        """Return the counters, or None if an open slot may need a decision within ``seconds``."""
        with self._noting_failure():
            soon = micros(self.database.now()) + span(seconds)
            rows = self.database.read(
                f"SELECT name, value FROM otpy_cron_number WHERE name IN {COUNTERS} UNION ALL "
                "SELECT * FROM (SELECT state, attempt FROM otpy_cron_slot WHERE state IN "
                f"('new', 'waiting', 'claimed') AND COALESCE(until, 0) <= {soon} LIMIT 1) AS part"
            )
        return dict(rows) if all(name in COUNTERS for name, _ in rows) else None

    @contextmanager
    def _noting_failure(self) -> Generator[None]:
        try:
            yield
        except StoreError:
            self._has_failed = True
            raise

    def _note_contact(self, now: int) -> None:
        """Give the other nodes time to speak if the ledger may just have been out of reach."""
        usual = self.claim_time / 3 + max(self.claim_time / 6, LEAST_GAP)
        gap = None if self._last_turn is None else now - self._last_turn
        if self._has_failed:
            self.trusts_at = now + span(max(self.claim_time, RECONNECT_TIME))
        elif gap is None or not -span(LEAST_GAP) <= gap <= span(usual):
            earlier = self.trusts_at + min(gap or 0, 0)  # the clock may have been set back
            self.trusts_at = max(earlier, now + span(min(self.claim_time, RECONNECT_TIME)))

    def _recover(self, turn: "Turn") -> list[Closed]:
        """Undo the claims of failed transactions; return the slots that they did close."""
        turn.need(lambda past: past.slots((one.name, one.slot) for one in self._unsure_claims))
        update_all(
            turn.made,
            "UPDATE otpy_cron_slot SET state = 'waiting', attempt = attempt - 1, until = ?, "
            f"started = NULL, finished = NULL, reason = NULL WHERE {STILL_MINE}",
            [
                (turn.now, self.holder, one.attempt, one.slot, one.name)
                for one in self._unsure_claims
            ],
        )
        turn.need(lambda past: past.finished([(at, at) for at in self._unsure_closed], 1))
        stored = "SELECT 1 FROM otpy_cron_slot WHERE finished = ? LIMIT 1"
        return [
            one
            for at, closed in self._unsure_closed.items()
            if turn.made.rows(stored, at)
            for one in closed
        ]

    def put_back_if_lapsed(self, turn: "Turn") -> bool:
        """Return whether the claims of a committed transaction are too old to start their jobs.

        That happens if the host freezes during the commit. Other nodes may have the slots by now.
        The next transaction puts back those that they have not taken.
        """
        if not turn.claimed:
            return False
        age = micros(self.database.now()) - turn.now
        if age < span(max(self.claim_time, self.database.request_timeout)):
            return False
        self._unsure_claims.update(turn.claimed)
        self.survey = None
        return True

    def put_back(self, claim: Claim, key: str) -> None:
        """Have the next transaction undo a claim whose job has not begun."""
        self._unsure_claims.add(claim)
        now = micros(self.database.now())
        self.backlog.put(key, now, now)

    def abandon_job_transactions(self) -> None:
        """Roll back the transactions that jobs still have open when their ``Cron`` has ended."""
        for database in list(self.job_transactions):
            database.enforce_limit(is_abandoned=True)

    @property
    def is_unsure(self) -> bool:
        """True if a failed transaction may have claimed slots for this node."""
        return bool(self._unsure_claims)

    @property
    def must_recover(self) -> bool:
        """True if the next turn has to find out what a failed one has stored."""
        return bool(self._unsure_claims or self._unsure_closed)

    def rows(self, name: str | None = None, most: int = 100) -> list[SlotRow]:
        with self.database.reading() as made:
            return Turn(self, made).slots(name, most)


def _read_counters(made: Transaction) -> dict[str, int]:
    """Wait for the other transactions, and read the counters. Raises ``StoreRefused``."""
    counters: dict[str, int] = dict(made.rows(READ_COUNTERS, *COUNTERS))
    check_format(counters.get("format", 0))
    return counters


class Turn:
    """The statements of one transaction. What enters ``held`` lasts until after the commit."""

    def __init__(
        self,
        ledger: Ledger,
        made: Transaction,
        held: ExitStack | None = None,
        counters: dict[str, int] | None = None,
    ) -> None:
        self.ledger = ledger
        self.made = made
        self.may_write = not isinstance(made, ReadOnly)
        self.held = held or ExitStack()
        self.now = micros(ledger.database.now())
        self.need = ledger.database.need
        self.claimed: list[Claim] = []
        self.closed: list[Closed] = []
        self.is_complete = False  # whether only the commit is missing
        self._ended: list[End] = []
        self._numbers = counters or {}

    @property
    def until(self) -> int:
        """The time until which what this transaction claims or renews is held."""
        return self.now + span(self.ledger.claim_time)

    def number(self, name: str) -> int:
        return self._numbers.get(name, 0)

    def set_number(self, name: str, value: int) -> None:
        self.made.write(
            "INSERT INTO otpy_cron_number (name, value) VALUES (?, ?) "
            "ON CONFLICT (name) DO UPDATE SET value = excluded.value",
            name,
            value,
        )
        self._numbers[name] = value

    def count(self, name: str) -> int:
        self.set_number(name, self.number(name) + 1)
        return self.number(name)

    # Entries.

    def entries(self, after: int = 0) -> list[EntryRow]:
        return [*map(EntryRow.of, self.made.rows(f"{ENTRIES} WHERE change > ?", after))]

    def named_entries(self, names: Sequence[str]) -> dict[str, EntryRow]:
        """Return those of these entries that a crontab has given to the ledger."""
        rows = select_all(self.made, f"{ENTRIES} WHERE change > 0 AND name IN ({{}})", names)
        return {row.name: row for row in map(EntryRow.of, rows)}

    def put_entries(self, rows: Sequence[EntryRow]) -> None:
        if rows:
            change = self.count("change")
            insert_all(
                self.made,
                "INSERT INTO otpy_cron_entry (name, given, schedule, last, paused, change) "
                "VALUES {} ON CONFLICT (name) DO UPDATE SET given = excluded.given, "
                "schedule = excluded.schedule, last = excluded.last, change = excluded.change",
                [
                    (row.name, row.given, row.schedule, micros(row.last), int(row.paused), change)
                    for row in rows
                ],
            )

    def pause(self, name: str, paused: bool) -> None:
        """Pause an entry on all nodes, or let it go on from now. A repetition changes nothing."""
        self.made.write(
            "UPDATE otpy_cron_entry SET paused = ?, last = ?, change = ? "
            "WHERE name = ? AND paused <> ?",
            int(paused),
            self.now,
            self.count("change"),
            name,
            int(paused),
        )

    def reschedule(self, name: str, schedule: str) -> None:
        self.made.write(
            "UPDATE otpy_cron_entry SET schedule = ?, last = ?, change = ? "
            "WHERE name = ? AND schedule <> ?",
            schedule,
            self.now,
            self.count("change"),
            name,
            schedule,
        )

    # Slots.

    def add(self, due: Sequence[Due]) -> None:
        """Record slots that are due, in their order, as the last ones of their entries."""
        self.add_slots(due)
        change = self.count("change")
        last = {one.name: micros(one.at) for one in due if one.at is not None}
        self.set_last_slots((at, change, name) for name, at in last.items())

    def set_last_slots(self, rows: Iterable[tuple[int, int, str]]) -> None:
        sql = "UPDATE otpy_cron_entry SET last = ?, change = ? WHERE name IN ({})"
        update_all(self.made, sql, rows)

    def add_slots(self, due: Sequence[Due]) -> None:
        """Record slots, unless the ledger has them."""
        self.need(lambda past: past.slots((one.name, one.slot) for one in due))
        insert_all(
            self.made,
            "INSERT INTO otpy_cron_slot (name, slot, at, state, attempt, kept, holder, finished, "
            "reason) VALUES {} ON CONFLICT (name, slot) DO NOTHING",
            [
                (
                    one.name,
                    one.slot,
                    None if one.at is None else micros(one.at),
                    "new" if one.reason is None else "skipped",
                    0,
                    int(one.kept),
                    self.ledger.holder,
                    None if one.reason is None else self.now,
                    one.reason,
                )
                for one in due
            ],
        )
        self.closed += [
            Closed(full_id(one.name, one.slot, True), one.name, "skipped", one.reason)
            for one in due
            if one.reason is not None
        ]

    def request(self, due: Sequence[Due]) -> int:
        """Ask the nodes that know an entry to run these slots soon; return how many are new.

        A slot that was skipped runs after all. One that has run, or may have, does not run again.
        """
        self.need(lambda past: past.slots((one.name, one.slot) for one in due))
        new: list[Due] = []
        for name in dict.fromkeys(one.name for one in due):
            slots = {one.slot: one for one in due if one.name == name}
            known = self.made.rows(
                "SELECT slot FROM otpy_cron_slot WHERE name = ? AND slot >= ? AND slot <= ? AND "
                "state <> 'skipped'",
                name,
                min(slots),
                max(slots),
            )
            for (slot,) in known:
                slots.pop(slot, None)
            new += slots.values()
        insert_all(
            self.made,
            "INSERT INTO otpy_cron_slot (name, slot, at, state, attempt, kept, until) VALUES {} "
            "ON CONFLICT (name, slot) DO UPDATE SET state = 'waiting', kept = excluded.kept, "
            "until = excluded.until, finished = NULL, reason = NULL "
            "WHERE otpy_cron_slot.state = 'skipped'",
            [
                (one.name, one.slot, one.at and micros(one.at), "waiting", 0, REQUESTED, self.now)
                for one in new
            ],
        )
        if new:
            self.count("requests")
        return len(new)

    def finish(self, end: End) -> bool:
        """Record the end of an attempt; return False if this node does not have the slot."""
        mine = "state = 'claimed' AND holder = ? AND attempt = ? AND slot = ? AND name = ?"
        return bool(self.made.change(f"{FINISH} WHERE {mine}", *self._ending(end)))

    def finish_all(self, ends: Sequence[End]) -> None:
        """Record the ends of attempts. They replace the verdict that this node has died."""
        if not ends:
            return
        self.need(lambda past: past.slots((end.claim.name, end.claim.slot) for end in ends))
        update_all(self.made, f"{FINISH} WHERE {STILL_MINE}", map(self._ending, ends))
        self._ended += ends

    def _ending(self, end: End) -> tuple[Any, ...]:
        finished = None if end.state == "waiting" else self.now
        until = None if end.until is None else micros(end.until)
        claim, reason = end.claim, end.reason and self.made.storable(end.reason)
        mine = self.ledger.holder, claim.attempt, claim.slot, claim.name
        return end.state, finished, until, reason, *mine

    def is_done(self, claim: Claim) -> bool:
        """Return whether an attempt has committed its end, after waiting for a commit under way."""
        which = "WHERE name = ? AND slot = ? AND attempt = ?"
        values = claim.name, claim.slot, claim.attempt
        self.made.write(f"UPDATE otpy_cron_slot SET state = state {which}", *values)
        return self.made.rows(f"SELECT state FROM otpy_cron_slot {which}", *values) == [("done",)]

    def taken_over(self, claims: Sequence[Claim]) -> list[Claim]:
        if not claims:
            return []
        keys = [(claim.name, claim.slot) for claim in claims]
        self.need(lambda past: past.slots(keys))
        sql = "SELECT name, slot, attempt FROM otpy_cron_slot WHERE name = ? AND slot = ?"
        latest = {(name, slot): number for name, slot, number in select_each(self.made, sql, keys)}
        return [
            claim for claim in claims if latest.get((claim.name, claim.slot), 0) > claim.attempt
        ]

    def renew(self, claims: Collection[Claim]) -> None:
        """Keep the slots that this node runs.

        At repeatable read a job could not commit its transaction after a renewal. The row of such a
        job is left alone; the node's own row vouches for it.
        """
        if claims and self.ledger.database.has_snapshots:
            self.held.enter_context(self.ledger.renewing)
            inside = list(self.ledger.job_transactions.items())
            claims = {*claims} - {claim for database, (claim, _) in inside if database.may_conflict}
        holder = self.ledger.holder
        update_all(
            self.made,
            "UPDATE otpy_cron_slot SET until = ? WHERE state = 'claimed' AND holder = ? AND "
            "attempt = ? AND slot = ? AND name IN ({})",
            [(self.until, holder, claim.attempt, claim.slot, claim.name) for claim in claims],
        )

    def settle(
        self,
        claims: Collection[Claim],
        terms: Mapping[str, Terms],
        room: Room,
        *,
        polls: bool = True,
        step: int = MAX_STEP,
        load: Load = lambda turn, names, again: None,
    ) -> Verdicts:
        """Decide about open slots of the entries in ``terms``, and claim those that run here.

        ``claims`` are the slots that this node runs. Only with ``polls`` does it look for waiting
        slots that others have written.
        """
        survey = self.ledger.survey
        if survey is None or survey.backlog.terms is not terms:
            survey = self.ledger.survey = Survey(terms, load)
        if polls or not survey.is_complete:
            survey.poll(self)
        if self.number("stored"):  # the entry of a slot may have been replaced while it ran
            survey.read(self, [end.claim.name for end in self._ended if end.state == "waiting"])
        ended = [end.claim.name for end in self._ended]
        verdicts = Settlement(self, survey, room, step).settle(claims, ended)
        self.claimed += verdicts.run
        return verdicts

    def slots(self, name: str | None = None, most: int = 100) -> list[SlotRow]:
        self.need(lambda past: past.started(name, most))
        of, values = ("WHERE name = ?", [name]) if name is not None else ("", [])
        return self._slots(f"{of} ORDER BY {LATEST_FIRST} LIMIT ?", *values, most)

    def latest_slots(self, names: Sequence[str], most: int) -> dict[str, list[SlotRow]]:
        """Return a few open slots of each entry, and the last ones that have ended."""
        self.need(lambda past: past.latest(names, most))
        open_ = f"{SLOTS} WHERE name = ? AND finished IS NULL ORDER BY state, attempt DESC LIMIT ?"
        ended = f"{SLOTS} WHERE name = ? AND finished IS NOT NULL ORDER BY finished DESC LIMIT ?"
        rows = select_each(self.made, open_, [(name, OPEN_SLOTS_SHOWN) for name in names])
        rows += select_each(self.made, ended, [(name, most) for name in names])
        found: dict[str, list[SlotRow]] = {}
        for row in sorted(map(_slot_row, rows), key=_recency, reverse=True):
            found.setdefault(row.name, []).append(row)
        return found

    def running_entries(self, most: int) -> list[str]:
        sql = "SELECT name FROM otpy_cron_slot WHERE state = 'claimed' LIMIT ?"
        return [*dict.fromkeys(name for (name,) in self.made.rows(sql, most))]

    def done_since(self, since: datetime) -> list[str]:
        """Return the entries of the last slots that have succeeded after ``since``."""
        self.need(lambda past: past.finished([(micros(since), NO_LIMIT)], MAX_STEP))
        rows = self.made.rows(
            "SELECT name, state FROM otpy_cron_slot WHERE finished > ? ORDER BY finished DESC "
            "LIMIT ?",
            micros(since),
            MAX_STEP,
        )
        return [*dict.fromkeys(name for name, state in rows if state == "done")]

    def failed_lately(self) -> list[str]:
        self.need(lambda past: past.failed(MAX_STEP))
        sql = "SELECT name FROM otpy_cron_slot WHERE state = 'failed' ORDER BY finished DESC"
        return [*dict.fromkeys(name for (name,) in self.made.rows(f"{sql} LIMIT ?", MAX_STEP))]

    def successes(self, since: datetime) -> dict[str, datetime]:
        """Return when each entry has last succeeded, of those that have after ``since``."""
        self.need(lambda past: past.finished([(micros(since), self.now)], NO_LIMIT))
        rows = self.made.rows(
            "SELECT name, MAX(CASE WHEN state = 'done' THEN finished END) FROM otpy_cron_slot "
            "WHERE finished > ? AND finished <= ? GROUP BY name",
            micros(since),
            self.now,
        )
        return {name: instant(finished) for name, finished in rows if finished is not None}

    def failing(self, names: Sequence[str]) -> list[SlotRow]:
        """Return rows that show two failures in a row, of any of these entries.

        Those are the last slot of an entry if it has failed twice, or after another one, and an
        open slot with two attempts behind it. The death of a node counts as a failure.
        """
        if not names:
            return []
        self.need(lambda past: past.latest(names, 2))
        self.need(lambda past: past.entries(STORED + name for name in names))
        failed = f"(state = 'failed' OR (state = 'interrupted' AND reason = '{DIED}'))"
        latest = (
            "FROM otpy_cron_slot other WHERE other.name = entry.name AND finished IS NOT NULL AND "
            f"(state = 'done' OR {failed}) ORDER BY finished DESC LIMIT 1"
        )
        among = f"name IN ({', '.join('?' * len(names))})"
        entries = (
            f"SELECT name FROM otpy_cron_entry WHERE {among} UNION "
            f"SELECT REPLACE(name, '{STORED}', '') FROM otpy_cron_entry WHERE {among}"
        )
        ended = self._slots(
            f"JOIN (SELECT name AS its_name, (SELECT slot {latest}) AS last_slot, "
            f"(SELECT state {latest} OFFSET 1) AS earlier FROM ({entries}) entry"
            ") lately ON name = its_name AND slot = last_slot "
            f"WHERE {failed} AND (attempt > 1 OR earlier <> 'done')",
            *names,
            *(STORED + name for name in names),
        )
        return ended + self._slots(
            "WHERE ((state = 'claimed' AND attempt > 2) OR (state = 'waiting' AND attempt > 1)) "
            f"AND {among}",
            *names,
        )

    def _slots(self, which: str, *values: Any) -> list[SlotRow]:
        return [*map(_slot_row, self.made.rows(f"{SLOTS} {which}", *values))]

    def prune(self, keep: float, most: int = MAX_STEP) -> int:
        """Remove up to ``most`` rows that ended ``keep`` seconds ago; return their number.

        The last row of each entry stays.
        """
        self.need(lambda past: past.prunable(self.now - span(keep), most))
        return self.made.change(
            "DELETE FROM otpy_cron_slot WHERE (name, slot) IN (SELECT name, slot FROM "
            "otpy_cron_slot old WHERE finished < ? AND finished < (SELECT MAX(other.finished) FROM "
            "otpy_cron_slot other WHERE other.name = old.name) ORDER BY finished LIMIT ?)",
            self.now - span(keep),
            most,
        )

    def abandon(
        self, keep: float, known: Collection[str], most: int = MAX_STEP, jobs: Collection[str] = ()
    ) -> int:
        """End up to ``most`` slots that have been open for ``keep`` seconds; return their number.

        The entries in ``known`` are spared, because a node still has them, and so are the stored
        entries of ``jobs``.
        """
        stale = "state IN ('new', 'waiting', 'claimed') AND COALESCE(until, at, 0) < ?"
        before = self.now - span(keep)
        names = self.made.rows(f"SELECT DISTINCT name FROM otpy_cron_slot WHERE {stale}", before)
        unknown = [STORED + name for (name,) in names if name not in known]
        self.need(lambda past: past.entries(unknown))
        sql = "SELECT name, schedule FROM otpy_cron_entry WHERE name IN ({})"
        spared = {key for key, job in select_all(self.made, sql, unknown) if job in jobs}
        gone = [key.removeprefix(STORED) for key in unknown if key not in spared][:MAX_STEP]
        if not gone:
            return 0
        return self.made.change(
            "UPDATE otpy_cron_slot SET state = 'interrupted', finished = ?, reason = "
            "'no node has this entry' WHERE (name, slot) IN (SELECT name, slot FROM otpy_cron_slot "
            f"WHERE {stale} AND name IN ({', '.join('?' * len(gone))}) LIMIT ?)",
            self.now,
            before,
            *gone,
            most,
        )

    # The nodes; ``_roster.py`` writes their rows.

    def nodes(self) -> list[str]:
        return sorted(holder.partition("/")[0] for holder in self.living_holders())

    def living_holders(self) -> set[str]:
        rows = self.made.rows("SELECT holder FROM otpy_cron_node WHERE alive_until > ?", self.now)
        return {holder for (holder,) in rows}


def _slot_row(row: Row) -> SlotRow:
    name, slot, at, state, attempt, holder, until, started, finished, reason = row
    shown: State = "waiting" if state == "new" else state
    times = _time(until), _time(started), _time(finished)
    return SlotRow(name, slot, _time(at), shown, attempt, holder, *times, reason)


def _recency(row: SlotRow) -> tuple[bool, datetime, str]:
    return row.finished is None, row.started or row.finished or EPOCH, row.slot


def _time(number: int | None) -> datetime | None:
    return None if number is None else instant(number)
