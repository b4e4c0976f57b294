"""Advance the open slots of the ledger: read some of them, decide, and write.

The work is bounded, however many slots wait. It covers the slots that are new or claimed, and the
waiting ones of only these entries: those with a new or lapsed slot, those whose job has just
ended, and the first ones of the backlog. The number of round trips does not grow with the slots.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Any

from otpy.cron._claims import Claim, Closed, State, Verdicts, full_id
from otpy.cron._database import instant, micros, select_all, select_each, span, update_all
from otpy.cron._fence import sweep
from otpy.cron._machines import slots as machine
from otpy.cron._machines.slots import MAX_ROWS, Decision, OpenSlot, Status, Verdict, decide
from otpy.cron._survey import LONG, Survey
from otpy.cron._tables import ALONE, KEPT, REPLACED, REQUESTED

if TYPE_CHECKING:
    from otpy.cron._ledger import Turn

MAX_LAPSED = 20  # claims that one transaction takes over; each costs a round trip
SWEEP_INTERVAL = 0.2  # seconds between two attempts to end the transactions of a lapsed claim
LONG_LINE = 100  # ready entries of a queue beyond which an entry that is due again goes first
COLUMNS = "name, slot, at, state, attempt, kept, until, holder, reason, started"
SLOTS = f"SELECT {COLUMNS} FROM otpy_cron_slot"
WAITING = f"{SLOTS} WHERE state = 'waiting'"
STATES: Mapping[Verdict, State] = {
    "wait": "waiting",
    "skip": "skipped",
    "interrupt": "interrupted",
    "fail": "failed",
}
WAITS = ("waiting", "delayed")
CLAIM = "state = 'claimed', attempt = ?, holder = ?, until = ?, started = ?, reason = NULL"
PUT = "state = ?, finished = ?, until = ?, reason = ?"


@dataclass(slots=True)
class _Row:
    name: str
    slot: str
    at: int | None
    state: str
    attempt: int
    kept: int
    until: int | None
    holder: str | None
    reason: str | None
    started: int | None

    @property
    def key(self) -> str:
        return machine.own_key(self.name, self.slot) if self.kept == REPLACED else self.name

    @property
    def claim(self) -> Claim:
        at = None if self.at is None else instant(self.at)
        return Claim(self.name, self.slot, at, self.attempt)


class Settlement:
    """The decision of one transaction. It starts at most about ``step`` slots of the backlog."""

    def __init__(self, turn: "Turn", survey: Survey, room: machine.Room, step: int) -> None:
        self.turn = turn
        self.survey = survey
        self.made = turn.made
        self.now = turn.now
        self.holder = turn.ledger.holder
        self.backlog = survey.backlog
        self.terms = survey.backlog.terms
        self.room = dict(room)
        self.step = step
        self.verdicts = Verdicts([], [], None, False)
        self.again: list[int] = []  # times at which there is more to decide

    def settle(self, claims: Collection[Claim], ended: Iterable[str]) -> Verdicts:
        """Decide, and claim the slots that run here. ``claims`` are those that run here already."""
        rows = [_Row(*row) for row in self.made.rows(f"{SLOTS} WHERE state IN ('new', 'claimed')")]
        rows = self._check_claims(claims, rows)
        self.survey.load(self.turn, (row.key for row in rows), False)
        rows = self._relevant(rows)
        statuses = self._judge([row for row in rows if row.state == "claimed"], claims)
        running = {name for (name, _), status in statuses.items() if status != "lapsed"}
        new = {row.key: row.at or 0 for row in rows if row.state == "new"}
        lapsed = [row.key for row in rows if statuses.get((row.name, row.slot)) == "lapsed"]
        self.backlog.next_ready(self.now)
        first = islice(self.backlog.first(self.room, running), self.step)
        names = [*dict.fromkeys([*new, *lapsed, *first, *filter(self.terms.__contains__, ended)])]
        self.survey.load(self.turn, names, True)
        names = [name for name in names if name in self.terms]
        rows = self._relevant(rows) + self._waiting(names, new)
        rows.sort(key=lambda row: (self._rank(row, new), row.at or 0, row.slot))
        by_key = {(row.name, row.slot): row for row in rows}
        slots = [self._open_slot(row, statuses.get(key)) for key, row in by_key.items()]
        self._write(decide(slots, self.terms, self.room), by_key)
        if failed := [one for one in slots if one.is_undefined and one.status in WAITS]:
            self._revive(failed)
        self._update_backlog(names, rows)
        running.update(claim.name for claim in self.verdicts.run)
        can_start = next(self.backlog.first(self.room, running), None) is not None
        if can_start or not self.survey.is_complete:
            self.again.append(self.now)
        if (ready_at := self.backlog.next_ready(self.now)) is not None:
            self.again.append(ready_at)
        self.verdicts.next_delayed = instant(min(self.again)) if self.again else None
        self.verdicts.others_open = bool(self.backlog) or any(
            row.state == "new" or (row.state == "claimed" and row.holder != self.holder)
            for row in rows
        )
        return self.verdicts

    def _relevant(self, rows: list[_Row]) -> list[_Row]:
        """Return the slots that this node can run, and the claimed ones of the same entries."""
        known = [row for row in rows if row.key in self.terms]
        others = [row for row in rows if row.state == "claimed" and row.key not in self.terms]
        names = {machine.split_key(key)[0] for key in (self.terms if others else ())}
        return known + [row for row in others if row.name in names or row.name in self.backlog]

    # The claims of this node.

    def _check_claims(self, claims: Collection[Claim], rows: list[_Row]) -> list[_Row]:
        """Find the claims that are lost, and restore those that the ledger has forgotten."""
        mine = {
            (row.name, row.slot, row.attempt): row
            for row in rows
            if row.state == "claimed" and row.holder == self.holder
        }
        missing: list[Claim] = []
        for claim in claims:
            row = mine.get((claim.name, claim.slot, claim.attempt))
            if row is None:
                missing.append(claim)
            elif row.reason is not None:
                self.verdicts.lost.append((claim, row.reason))
        if not missing:
            return rows
        keys = [(claim.name, claim.slot) for claim in missing]
        self.turn.need(lambda past: past.slots(keys))
        found = select_each(self.made, f"{SLOTS} WHERE name = ? AND slot = ?", keys)
        by_key = {row[:2]: _Row(*row) for row in found}
        for key, claim in zip(keys, missing, strict=True):
            row = by_key.get(key)
            if row is None or row.attempt < claim.attempt:
                rows = [one for one in rows if (one.name, one.slot) != key]
                rows.append(self._restore(claim))
            elif (row.state, row.attempt) != ("done", claim.attempt):  # by slot.transaction()
                self.verdicts.lost.append((claim, machine.LOST_REASON))
        return rows

    def _restore(self, claim: Claim) -> _Row:
        """Write a claim again that was lost with the tables, or in a failover."""
        at, until = None if claim.at is None else micros(claim.at), self.turn.until
        kept = KEPT if at is None else ALONE
        values = (claim.name, claim.slot, at, "claimed", claim.attempt, kept, until, self.holder)
        self.made.write(
            f"INSERT INTO otpy_cron_slot ({COLUMNS}) VALUES (?, ?, ?, ?, ?, ?, ?, ?, "
            "NULL, ?) ON CONFLICT (name, slot) DO UPDATE SET state = 'claimed', finished = NULL, "
            "attempt = excluded.attempt, until = excluded.until, holder = excluded.holder, "
            "reason = NULL",
            *values,
            self.now,
        )
        return _Row(*values, None, self.now)

    # Reading.

    def _judge(self, rows: list[_Row], claims: Collection[Claim]) -> dict[tuple[str, str], Status]:
        """Return the status of each claimed slot."""
        found: dict[tuple[str, str], Status] = {(row.name, row.slot): "running" for row in rows}
        expired = [row for row in rows if (row.until or 0) <= self.now]
        if not expired:
            return found
        # A node does not renew the row of a job that is inside ``slot.transaction()``.
        alive, own = self.turn.living_holders() - {self.holder}, set(claims)
        expired = [
            row
            for row in expired
            if row.holder not in alive and not (row.holder == self.holder and row.claim in own)
        ]
        trusts_at, place = self.turn.ledger.trusts_at, self.turn.ledger.database.place
        for number, row in enumerate(expired):
            is_dead = trusts_at <= self.now and (number < MAX_LAPSED or row.key not in self.terms)
            if not is_dead:
                self.again.append(max(trusts_at, self.now))
            elif place is not None and not sweep(self.made, row.claim, place):
                is_dead = False
                self.again.append(self.now + span(SWEEP_INTERVAL))
            found[row.name, row.slot] = "lapsed" if is_dead else "silent"
        return found

    def _waiting(self, names: list[str], new: Collection[str]) -> list[_Row]:
        """Return the waiting slots of entries; of those that have many only the first ones."""
        keys = [machine.split_key(name) for name in names if name not in self.backlog.long]
        short, own = [name for name, slot in keys if not slot], [key for key in keys if key[1]]
        rows = select_all(self.made, f"{WAITING} AND kept <> {REPLACED} AND name IN ({{}})", short)
        one = f"{WAITING} AND kept = {REPLACED} AND name = ? AND slot = ?"
        rows += select_each(self.made, one, own)
        parts: list[tuple[str, int, int, int]] = []
        for name in filter(self.backlog.long.__contains__, names):
            terms = self.terms[name]
            overlaps, room = terms.overlap == "allow", machine.room_under(terms.limits, self.room)
            most = min(room, self.step) + 1 if overlaps else 2
            may_skip = terms.skips_overdue and name in new
            for kept in (ALONE, KEPT, REQUESTED):
                # A slot that waits for its next attempt keeps new ones out, so it is read too.
                until = self.now if kept or overlaps else 2**62
                parts.append((name, kept, until, MAX_ROWS if may_skip and kept == KEPT else most))
        first = (
            f"{WAITING} AND name = ? AND kept = ? AND COALESCE(until, 0) <= ? "
            "ORDER BY COALESCE(at, 0), slot LIMIT ?"
        )
        return [_Row(*row) for row in rows + select_each(self.made, first, parts)]

    def _rank(self, row: _Row, new: Mapping[str, int]) -> tuple[int, int]:
        """Return the group in which a slot gets room; within a group the earliest goes first.

        Behind a long line a frequent job would miss many slots, so the latest to be due is first.
        """
        if row.kept == REQUESTED and row.at is not None and row.name in self.backlog.long:
            return 2, 0
        terms = self.terms.get(row.key)
        is_long = terms is not None and self.backlog.length(terms.queue) > LONG_LINE
        return (0, -new[row.key]) if is_long and row.key in new else (1, 0)

    def _open_slot(self, row: _Row, status: Status | None) -> OpenSlot:
        if row.state == "new":
            status = "new"
        elif status is None:
            status = "delayed" if (row.until or 0) > self.now else "waiting"
        is_planned = row.kept != REQUESTED and row.holder is not None and not row.attempt
        terms = self.terms.get(row.key) or machine.Terms()
        limit = terms.max_lateness if is_planned else None
        is_late = limit is not None and row.at is not None and row.at + span(limit) < self.now
        # A replaced slot keeps the slots of the new entry out only while it runs.
        kept = status != "running" if row.kept == REPLACED else bool(row.kept)
        one = OpenSlot(row.name, row.slot, status, row.attempt, kept, is_late, key=row.key)
        if terms.has_made is not None:
            one.is_undefined = not terms.has_made(row.at, row.started or row.until, self.now)
        if terms.skips_overdue and row.kept == KEPT and row.holder and row.at is not None:
            one.is_overdue = True
            # A slot that was past its grace when it began to wait is one that ``catch_up`` wants.
            one.is_missed = (row.until or self.now) < row.at + span(terms.grace or 0) <= self.now
        return one

    # Writing.

    def _write(self, decisions: list[Decision], rows: Mapping[tuple[str, str], _Row]) -> None:
        """Carry out decisions in the ledger, and in ``rows``."""
        changes: dict[str, list[tuple[Any, ...]]] = {}
        replaced: list[tuple[Any, ...]] = []
        for decision in decisions:
            row, reason = rows[decision.slot.name, decision.slot.slot], decision.reason
            if decision.verdict == "replace":
                replaced.append((reason, row.slot, row.name))
                continue
            values: tuple[Any, ...]
            if decision.verdict == "run":
                state: State = "claimed"
                sets, values = CLAIM, (row.attempt + 1, self.holder, self.turn.until, self.now)
            else:
                state = STATES[decision.verdict]
                times = (None, self.now) if state == "waiting" else (self.now, None)
                sets, values = PUT, (state, *times, reason)
            if row.state != "claimed":
                changes.setdefault(sets, []).append((*values, row.slot, row.name))
            elif not self._take_over(row, sets, values):
                row.state = "done"
                continue
            dead = row.holder if row.state == "claimed" else None
            row.state, row.until = state, None
            if state == "claimed":
                row.attempt, row.holder = row.attempt + 1, self.holder
                claim = row.claim
                machine.take_room(self.terms[row.key].limits, self.room)
                self.verdicts.run.append(claim)
                self.verdicts.keys[claim] = row.key
                if dead is not None:
                    self.verdicts.taken_over[claim] = dead
            elif reason is not None:
                id_ = full_id(row.name, row.slot, row.at is not None)
                self.turn.closed.append(Closed(id_, row.name, state, reason))
        which = "slot = ? AND name IN ({})"
        for sets, each in changes.items():
            update_all(self.made, f"UPDATE otpy_cron_slot SET {sets} WHERE {which}", each)
        sql = f"UPDATE otpy_cron_slot SET reason = ? WHERE state = 'claimed' AND {which}"
        update_all(self.made, sql, replaced)
        # This comes last, because a turn without the lock ends at its first write.
        for key in self.verdicts.keys.values():
            self.backlog.remove(key)

    def _revive(self, failed: list[OpenSlot]) -> None:
        """Bring back the last slot that was skipped behind each of these failed retries.

        In a ledger of otpy 0.3, the retry was to run the new definition in place of that slot.
        """
        self.turn.need(lambda past: past.latest({one.name for one in failed}, 1))
        behind = [(one.name, f"{one.slot} was waiting") for one in failed if one.key == one.name]
        sql = "SELECT slot, name FROM otpy_cron_slot WHERE name = ? AND reason = ?"
        if found := select_each(self.made, f"{sql} ORDER BY at DESC LIMIT 1", behind):
            sql = "UPDATE otpy_cron_slot SET state = 'new', finished = NULL, reason = NULL"
            update_all(self.made, f"{sql} WHERE slot = ? AND name IN ({{}})", found)
            self.again.append(self.now)

    def _take_over(self, row: _Row, sets: str, values: tuple[Any, ...]) -> bool:
        """Change a claimed row, unless its job commits ``slot.transaction()`` just now."""
        sql = f"UPDATE otpy_cron_slot SET {sets} WHERE name = ? AND slot = ? AND state = 'claimed'"
        return bool(self.made.change(sql, *values, row.name, row.slot))

    def _update_backlog(self, names: list[str], rows: list[_Row]) -> None:
        times: dict[str, list[int]] = {name: [] for name in names}
        for row in rows:
            if row.state == "waiting":
                times[row.key].append(row.until or 0)
        unknown: list[str] = []
        for name, waiting in times.items():
            if name in self.backlog.long and min(waiting, default=self.now + 1) > self.now:
                unknown.append(name)
            elif waiting:
                self.backlog.put(name, min(waiting), self.now)
                if len(waiting) > LONG:
                    self.backlog.long.add(name)
            else:
                self.backlog.remove(name)
        if unknown:
            self.survey.read(self.turn, unknown)
