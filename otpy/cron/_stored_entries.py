"""The stored entries as one ``Cron`` sees them.

A node keeps in memory only when the first entry of each job is due, the entries whose jobs it runs,
and the names of those that wait. It reads an entry again in each transaction that may start one of
its slots, and treats a replaced slot as an entry of its own, under ``own_key``. Entries that are
not due cost it nothing.
"""

from collections.abc import Collection, Iterable
from dataclasses import replace
from datetime import timedelta
from difflib import get_close_matches
from functools import partial
from logging import ERROR

from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._system.dates import datetime
from otpy.cron._claims import Claim, Due
from otpy.cron._database import chunks
from otpy.cron._definition import Definition
from otpy.cron._entry import Planned
from otpy.cron._ledger import MAX_STEP, Ledger, Turn
from otpy.cron._limits import Limits
from otpy.cron._machines.slots import Terms, own_key, split_key
from otpy.cron._options import Entries
from otpy.cron._roster import Roster
from otpy.cron._stored import COUNTER, StoredRow, StoredTable
from otpy.cron._timetable import due_slots, time_of
from otpy.terms.errors import BadArgument

LOG = logger("otpy.cron")
NO_JOB, UNREADABLE = "cron_job_missing", "cron_entry_unreadable"
RETRY_TIME = timedelta(seconds=60)  # the time until an entry that cannot be read is tried again
MAX_UNREADABLE = 20  # entries that a node reports


class StoredEntries:
    """``jobs`` are the declared jobs. ``terms`` has the crontab's entries and the open ones."""

    def __init__(self, ledger: Ledger, entries: Entries, limits: Limits) -> None:
        self.node = current().node
        self.ledger = ledger
        self.jobs = entries.jobs
        self.crontab = entries.crontab
        self.terms = {name: limits.add(one.entry) for name, one in self.crontab.items()}
        self.functions = {job: limits.add(entry).function for job, entry in self.jobs.items()}
        self.open: dict[str, Planned] = {}  # the entries that run here, or were read lately
        self.job_of: dict[str, str] = {}  # for each of those
        self.first_due: dict[str, datetime] = {}  # by job
        self.version = 0  # the counter's value when ``first_due`` was read
        self.was_set_back = False
        self._has_set_back = False  # in the latest transaction
        self._read_in: tuple[Turn | None, set[str]] = (None, set())
        self._reviewed: object = None  # the state of the ledger when the problems were updated
        self._has_dropped_definitions = False
        self._missing_jobs: set[str] = set()
        self._unreadable: set[str] = set()

    def forget(self) -> None:
        self.version, self._reviewed = -1, None
        self.was_set_back |= self._has_set_back

    # Slots that become due.

    def next_due(self) -> datetime | None:
        """Return when the next entry is due, which may be in the past."""
        return min(self.first_due.values(), default=None)

    def add_due(self, turn: Turn, most: int) -> bool:
        """Record about ``most`` slots that are due; return whether there were any."""
        if not self.jobs:
            return False
        table = StoredTable(turn)
        self._has_set_back = self.was_set_back
        if self.was_set_back:
            table.set_back(self.jobs)
            self.was_set_back, self.version = False, -1
        if self.version != turn.number(COUNTER):
            self.first_due, self.version = table.first_due(self.jobs), turn.number(COUNTER)
        jobs = [job for job, at in self.first_due.items() if at <= table.now]
        if not jobs:
            return False
        due: list[Due] = []
        moved: list[StoredRow] = []
        for row in sorted(table.due(jobs, max(1, most // len(jobs))), key=_latest_first):
            slots, row = self._advance(turn, row, table.now)
            due += slots
            moved.append(row)
            if len(due) >= most:
                break
        turn.add_slots(due)
        table.move(moved)
        self.first_due = table.first_due(self.jobs)
        return bool(due)

    def _advance(self, turn: Turn, row: StoredRow, now: datetime) -> tuple[list[Due], StoredRow]:
        """Return the due slots of an entry, and its row after them."""
        planned = self._take(turn, row, row.name)
        if planned is None:
            return [], row.due_at(now + RETRY_TIME, now)
        due: list[Due] = []
        following = planned.next_after(row.last)
        if following is not None and time_of(planned, following) <= now:
            due = due_slots(planned, row.last, (following, planned.next_after(following)), now)
            row = replace(row, last=due[-1].at or following)
            following = planned.next_after(row.last)
        return due, row.due_at(following and time_of(planned, following), now)

    # Entries with open slots.

    def load(self, turn: Turn, names: Iterable[str], again: bool) -> None:
        """Add the ``terms`` of about ``MAX_STEP`` entries, or with ``again`` read all anew."""
        if not self.jobs:
            return
        have = self._fresh(turn) if again else self.terms
        wanted = [name for name in names if name not in have and name not in self.crontab]
        count = 0
        for part in chunks([*dict.fromkeys(wanted)]):
            rows = StoredTable(turn).definitions(part)
            for name in part:
                if name in rows and self._take(turn, rows[name], name) is not None:
                    count += 1
                elif name not in rows and split_key(name)[1]:  # any node can record its failure
                    self._drop(name)
                    queue = next(iter(self.jobs.values())).queue
                    self.terms[name] = Terms(queue=queue, has_made=lambda at, since, now: False)
                    self.open[name] = Definition("@reboot").planned(split_key(name)[0])
                else:
                    self._drop(name)
            if count >= MAX_STEP and not again:
                break

    def _fresh(self, turn: Turn) -> set[str]:
        if self._read_in[0] is not turn:
            self._read_in = turn, set()
        return self._read_in[1]

    def _take(self, turn: Turn, row: StoredRow, name: str) -> Planned | None:
        """Take up an entry under a key; return None if this node cannot run it."""
        if row.job not in self.jobs or (planned := self._read(row)) is None:
            return None
        self.open[name], self.job_of[name] = planned, row.job
        made = partial(Definition.read(row.text).has_made, planned)
        self.terms[name] = replace(
            planned.entry.terms,
            is_removed=row.is_removed,
            has_made=made,
            function=self.functions[row.job],
        )
        self._fresh(turn).add(name)
        return planned

    def _read(self, row: StoredRow) -> Planned | None:
        try:
            if row.name in self.crontab:
                raise BadArgument("the crontab has an entry of the same name")
            return Definition.read(row.text).planned(row.name, self.jobs[row.job])
        except ValueError as error:
            if row.name in self._unreadable or len(self._unreadable) < MAX_UNREADABLE:
                self._unreadable.add(row.name)
                Problem(self.node, LOG, UNREADABLE, row.name).report(
                    f"{self.node.name}: the stored entry {row.name!r} does not run, because "
                    f"{error}. Replace it with cron.add. To delete it for good, call "
                    f"cron.remove({row.name!r})",
                    ERROR,
                )
            return None

    def _drop(self, name: str) -> None:
        self.ledger.backlog.remove(name)
        if name in self.open:
            self._unload(name)

    def _unload(self, name: str) -> None:
        del self.open[name], self.terms[name]
        self.job_of.pop(name, None)
        self._has_dropped_definitions |= bool(split_key(name)[1])

    def drop_idle(self, running: Iterable[Claim]) -> None:
        """Forget the entries whose jobs do not run here, except for replaced slots that wait."""
        busy = {key for one in running for key in (one.name, own_key(one.name, one.slot))}
        for name in self.open.keys() - busy:
            if not (split_key(name)[1] and name in self.ledger.backlog):
                self._unload(name)

    def _is_open(self, key: str) -> bool:
        return key in self.open or key in self.ledger.backlog

    # Problems.

    def without_further_runs(self, turn: Turn, names: Iterable[str]) -> set[str]:
        """Return those of the stored entries among ``names`` that are paused, over or gone."""
        stored = [name for name in names if name not in self.crontab and not self._is_open(name)]
        rows = StoredTable(turn).get(stored[-MAX_STEP:])
        return {one for one in stored[-MAX_STEP:] if one not in rows or not rows[one].is_active}

    def jobs_of(self, turn: Turn, names: list[str]) -> set[str]:
        return {row.job for row in StoredTable(turn).get(names).values()}

    def failed_lately(self, turn: Turn) -> list[str]:
        if not (self.jobs and turn.number(COUNTER)):
            return []
        rows = StoredTable(turn).get(turn.failed_lately()).values()
        return [row.name for row in rows if row.is_active and row.job in self.jobs]

    def review(self, turn: Turn, roster: Roster) -> None:
        """Have the due times read again. Update the problems, if entries or nodes have changed."""
        if self._has_dropped_definitions and (turn.may_write or roster.goes_first(turn.now)):
            StoredTable(turn).prune_definitions()
            self._has_dropped_definitions = False
        state = turn.number(COUNTER), turn.number("nodes")
        if state[0]:
            self.version = -1  # after a failover, the same count may stand for other changes
        if state == self._reviewed or not (state[0] or self._missing_jobs or self._unreadable):
            return
        self._reviewed = state
        table, declared = StoredTable(turn), roster.known_jobs()
        rows = table.get(self._unreadable)
        for name in list(self._unreadable):
            row = rows.get(name)
            if row is None or not row.is_active or row.job not in self.jobs or self._read(row):
                self._unreadable.remove(name)
                Problem(self.node, LOG, UNREADABLE, name).clear()
        waiting = [key for key in table.waiting_keys(MAX_STEP) if not self._is_open(key)]
        orphans = [*table.definitions(waiting).values(), *table.of_other_jobs(declared)]
        missing = {row.job: row.name for row in orphans if row.job not in declared}
        for job, name in missing.items():
            text = f"{self.node.name}: {no_such_job(name, job, declared)}"
            Problem(self.node, LOG, NO_JOB, job).report(text, after=self.ledger.claim_time)
        for job in self._missing_jobs - missing.keys():
            Problem(self.node, LOG, NO_JOB, job).clear()
        self._missing_jobs = {*missing}


def _latest_first(row: StoredRow) -> float:
    """Rank the entries that have missed nothing first, because the others have many slots."""
    return -row.last.timestamp()


def no_such_job(name: str, job: str, declared: Collection[str]) -> str:
    near = get_close_matches(job, declared, 1)
    return (
        f"the stored entry {name!r} waits, because no running node has its job {job!r}"
        + (f" (did you mean {near[0]!r}?)" if near else "")
        + '. Declare the job in the option "jobs" of Cron. To delete the entry for good, '
        + f"call cron.remove({name!r})"
    )
