"""Keep the entries of the ledger in line with the crontabs that nodes run.

An entry is *pending* while the ledger lacks it, or has it with another schedule than the one in
force. That follows a start, the coming or going of a node with a newer crontab, and a ledger that
has lost its rows. Transactions work the pending entries off in steps.

| the ledger has the entry  | slots that are due and have no row yet                              |
|---------------------------|---------------------------------------------------------------------|
| not at all                | none: a new entry has no past                                       |
| in another spelling       | run as if nothing had changed                                       |
| with other times          | run if both schedules have them; those of the old one are left out  |
| as removed by a deploy    | are left out                                                        |
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from datetime import timedelta

from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._system.dates import datetime
from otpy.cron._claims import Due
from otpy.cron._database import instant, micros
from otpy.cron._entry import Planned, could_have_had
from otpy.cron._ledger import EntryRow, Turn
from otpy.cron._machines.deploy import is_same_job, renamed, renamed_beside
from otpy.cron._machines.slots import MAX_ROWS, latest, plan_of
from otpy.cron._roster import Roster
from otpy.cron._stored import COUNTER
from otpy.cron._tables import FORMAT
from otpy.cron._timetable import Timetable, left_out, slots_of
from otpy.terms.errors import StoreRefused

LOG = logger("otpy.cron")
DEPLOY_TIME = 900.0  # seconds for which nodes may disagree about a schedule without a warning
MAX_WARNINGS = 10  # about single entries, of one transaction
SECOND = timedelta(seconds=1)


class Deployment:
    """The crontab of one ``Cron`` in the ledger.

    What a transaction has read is taken up at once. After a failure ``forget`` must be called, and
    after a commit ``committed``.
    """

    def __init__(self, name: str, holder: str, timetable: Timetable, jobs: Collection[str]) -> None:
        self.node = current().node
        self.timetable = timetable
        planned = timetable.planned
        self.schedules = {name: one.entry.schedule for name, one in planned.items()}
        self.reboots = [name for name, one in planned.items() if one.expression is None]
        self.roster = Roster(holder, self.schedules, self.reboots, jobs)
        self.has_booted = not self.reboots  # whether the ledger has the slots of ``reboots``
        self.stored: dict[str, EntryRow] = {}
        self.pending: dict[str, None] = {}
        self.has_joined = False
        self.identity: int | None = None  # the id of the ledger
        self.seen = 0  # the number of the last change of an entry that this process knows
        self._seen_stored = 0  # the same for stored entries
        self.disagreement = Problem(self.node, LOG, "cron_schedules_differ", name)
        self._overrides: Mapping[str, str] = {}
        self._start: int | None = None  # as committed
        self._warnings: list[str] = []  # for after the commit
        self._added: tuple[list[Due], int] | None = None  # slots, and the number of that change

    def forget(self) -> None:
        self.roster.version, self.roster.start = -1, self._start
        self._warnings.clear()
        self._added = None

    def committed(self) -> None:
        """Plan the slots after those that the transaction has added, and log what it has found."""
        self._start = self.roster.start
        if self._added is not None:
            (due, change), self._added = self._added, None
            self.has_booted = self.has_booted or any(one.at is None for one in due)
            if not self.pending:
                self.seen = change
            for name, last in {one.name: one.at for one in due if one.at is not None}.items():
                self.timetable.go_on(name, last)
        for text in self._warnings[:MAX_WARNINGS]:
            LOG.warning("%s: %s", self.node.name, text)
        if (more := len(self._warnings) - MAX_WARNINGS) > 0:
            LOG.warning("%s: cron has %d more such warnings", self.node.name, more)
        self._warnings.clear()

    def wanted(self, name: str) -> str:
        return self._overrides.get(name) or self.schedules[name]

    # Joining.

    def join(self, turn: Turn) -> tuple[list[EntryRow], int, int]:
        """Record this node; return the arguments of ``joined``, for after the commit."""
        was_reset = self.identity is not None and not self.is_same_ledger(turn)
        if not turn.number("id"):
            turn.set_number("id", self.node.entropy.getrandbits(62) + 1)
            turn.set_number("format", FORMAT)
        self.roster.join(turn)
        self.roster.live(turn)
        rows = turn.entries() if turn.number("change") else []
        if self.identity is None:
            self._check_new_names(turn, rows)
        elif was_reset or not self.stored.keys() <= {row.name for row in rows}:
            rows = self._restore(turn, rows)
        return rows, turn.number("id"), turn.number("change")

    def joined(self, rows: list[EntryRow], identity: int, seen: int, now: datetime) -> None:
        """Take up all entries of the ledger."""
        self.has_joined, self.identity, self.seen = True, identity, seen
        self._seen_stored = 0
        self.stored.clear()
        self._take(rows, now)
        self._find_pending()

    def is_same_ledger(self, turn: Turn) -> bool:
        """Return False if the ledger has been emptied, replaced or set back since ``join``."""
        is_behind = turn.number("change") < self.seen or turn.number(COUNTER) < self._seen_stored
        return turn.number("id") == self.identity and not is_behind

    def _restore(self, turn: Turn, rows: list[EntryRow]) -> list[EntryRow]:
        """Write which slots have been dealt with, so that they do not run again."""
        self._warnings.append(
            "the ledger of cron has lost rows: it was emptied, deleted or set back. This node "
            "writes its entries and running jobs again. Earlier runs are missing from the history, "
            "stored entries and slots that were waiting may be lost, and an attempt that has ended "
            "may be repeated"
        )
        last, change = self.timetable.last, turn.count("change")
        behind = {row.name for row in rows if last.get(row.name, row.last) > row.last}
        turn.set_last_slots((micros(last[name]), change, name) for name in sorted(behind))
        return [replace(row, last=last[row.name]) if row.name in behind else row for row in rows]

    def _check_new_names(self, turn: Turn, rows: Sequence[EntryRow]) -> None:
        """Warn of entries that seem renamed. Raises ``StoreRefused`` if one would do harm."""
        stored = {row.name: row.given for row in rows}
        new = {name: one for name, one in self.schedules.items() if name not in stored}
        paused = {row.name for row in rows if row.paused}
        found = renamed(new, self.roster.own, stored, self.roster.others())
        found |= renamed_beside(self.roster.own, self.roster.running())
        running = {name for one in self.roster.living(turn) for name in one.schedules}
        for name, old in found.items():
            if name in new and (old in running or old in paused) and self._is_renamed(name, old):
                harm = "is paused" if old in paused else "still runs, so each slot would run twice"
                raise StoreRefused(
                    f"the cron entry {name!r} looks like {old!r} under another name, and that "
                    f'entry {harm}. If it is the same job, give it {{"name": "{old}"}}; if not, '
                    'give it a "name" of its own'
                )
            pause = ", and it is not paused as the old one is" if old in paused else ""
            self._warnings.append(
                f"the cron entry {name!r} is new, but looks like {old!r} under another name. If "
                "it is the same job, each slot runs twice while nodes with the old name run. "
                f"Slots that the old one has missed are not caught up{pause}. To keep its "
                f'identity, give the entry the option {{"name": "{old}"}}'
            )

    def _is_renamed(self, name: str, old: str) -> bool:
        """Return whether an entry's name has changed only because its function was renamed."""
        roster = self.roster
        could_be = could_have_had(self.timetable.planned[name].entry, old)
        return could_be and is_same_job(name, roster.own, old, roster.others())

    # Following the ledger.

    def follow(self, turn: Turn, renews: bool) -> bool:
        """Take up what others have changed. Return False if this node must join again."""
        if not self.is_same_ledger(turn):
            self.has_joined = False
        elif renews or not self.has_booted or turn.number("nodes") != self.roster.version:
            self.has_joined = self.roster.live(turn)
        if self.has_joined:
            if turn.number("change") > self.seen and (changed := turn.entries(self.seen)):
                self._take(changed, instant(turn.now))
            self.seen, self._seen_stored = turn.number("change"), turn.number(COUNTER)
            if self.roster.overrides is not self._overrides:
                self._find_pending()
        return self.has_joined

    def _take(self, rows: Sequence[EntryRow], now: datetime) -> None:
        """Take up what the ledger says of entries: pauses, schedules, slots of other nodes."""
        timetable = self.timetable
        for row in rows:
            name = row.name
            if name not in self.schedules:
                continue
            before, self.stored[name] = self.stored.get(name), row
            is_news = before is None or before.schedule != row.schedule
            if is_news and row.schedule != timetable.planned[name].entry.schedule:
                try:
                    timetable.planned[name] = timetable.planned[name].at(row.schedule)
                except ValueError as error:  # a later version may know more
                    LOG.error("%s: %s keeps its schedule: %s", self.node.name, name, error)
            (timetable.paused.add if row.paused else timetable.paused.discard)(name)
            timetable.go_on(name, min(row.last, now))  # a clock may have been set back
            if row.given == self.wanted(name):
                self.pending.pop(name, None)
            else:
                self.pending[name] = None

    def _find_pending(self) -> None:
        self._overrides = self.roster.overrides
        self.pending = {
            name: None
            for name in self.schedules
            if name not in self.stored or self.stored[name].given != self.wanted(name)
        }
        if not self._overrides:
            self.disagreement.clear()
            return
        name, schedule = next(iter(self._overrides.items()))
        self.disagreement.report(
            f"{self.node.name}: the cron entry {name!r} runs by {_text(schedule)} of a newer "
            f"crontab on another node, not by {_text(self.schedules[name])}. Finish the deploy or "
            "take it back; if these are different jobs, give them different names",
            after=DEPLOY_TIME,
        )

    # Changing the ledger.

    def add_due(self, turn: Turn, most: int) -> bool:
        """Write pending entries, or else about ``most`` due slots; return whether it has."""
        due: list[Due] = []
        if self.pending:
            self.write_pending(turn, most)
        else:
            due = self.timetable.due(instant(turn.now), most)
        if not self.has_booted and self.roster.start is not None:
            due += [Due(name, f"start {self.roster.start}", None, True) for name in self.reboots]
        if due:
            turn.add(due)
            self._added = due, turn.number("change")
        return bool(due or self.pending)

    def write_pending(self, turn: Turn, most: int) -> None:
        """Write pending entries, until about ``most`` entries or slots have been recorded.

        ``follow`` takes them up in the next transaction.
        """
        now = instant(turn.now)
        rows: list[EntryRow] = []
        due: list[Due] = []
        for name in [*self.pending][:most]:
            row, schedule = self.stored.get(name), self.wanted(name)
            if row is None:
                rows.append(self._new(name, schedule, now))
            elif row.given and _has_same_times(self.timetable.planned[name], row.given, schedule):
                by_hand = row.schedule != row.given
                present = row.schedule if by_hand else schedule
                rows.append(
                    EntryRow(name, present, self.timetable.last[name], row.paused, schedule)
                )
            else:
                rows.append(EntryRow(name, schedule, now, row.paused, schedule))
                due += [] if row.paused else self._slots_at_change(row, schedule, now)
            if len(due) >= most:
                break
        turn.put_entries(rows)
        turn.add_slots(due)

    def _new(self, name: str, schedule: str, now: datetime) -> EntryRow:
        timetable = self.timetable
        if name not in timetable.last:
            return EntryRow(name, schedule, now, False, schedule)
        present = timetable.planned[name].entry.schedule
        return EntryRow(name, present, timetable.last[name], name in timetable.paused, schedule)

    def _slots_at_change(self, row: EntryRow, schedule: str, now: datetime) -> list[Due]:
        """Return the slots that an entry's old schedule leaves behind, and warn of lost ones."""
        name, old = row.name, self.timetable.planned[row.name]
        new = _read(old, schedule)
        if old.expression is None or new is None or new.expression is None:
            return []
        most = MAX_ROWS + old.entry.max_runs
        times, more = latest(old.expression, old.zone, self.timetable.last[name], now, most)
        both = [at for at in times if row.given and _has(new, at)]
        lost = {*times} - {*both}
        since = self.roster.displaced_since(name, row.given)
        if since is not None:
            own, _ = latest(new.expression, new.zone, instant(since), now, MAX_ROWS)
            lost.update(at for at in own if not _has(old, at))
        reason = "a deploy changed the schedule" if row.given else "no crontab had the entry"
        if lost:
            self._warnings.append(
                f"the cron entry {name!r} runs by {_text(schedule)} from now on. Slots up to "
                f"{max(lost):%Y-%m-%d %H:%M:%S} UTC were left out, because {reason}; "
                "cron.run_now or cron.backfill makes up for them"
            )
        due = slots_of(new, plan_of(both, now, new.entry.policy, more and not lost), now)
        return due + left_out(name, sorted(lost)[-MAX_ROWS:], reason, more)


def _read(planned: Planned, schedule: str) -> Planned | None:
    """Return an entry with another schedule, or None if only a later version can read that."""
    try:
        return planned if schedule == planned.entry.schedule else planned.at(schedule)
    except ValueError:
        return None


def _has_same_times(planned: Planned, schedule: str, other: str) -> bool:
    one, two = _read(planned, schedule), _read(planned, other)
    return one is not None and two is not None and one.has_times_of(two)


def _has(planned: Planned, slot: datetime) -> bool:
    return planned.next_after(slot - SECOND) == slot


def _text(schedule: str) -> str:
    expression, zone, *_ = [*schedule.split(" | "), ""]
    return repr(expression if zone == "UTC" else f"{expression} {zone}")
