"""The waiting database jobs of a horde, which run in batches of one kind, and their order.

During an outage only one batch of each kind tries the database, and the other jobs fail with that
batch's error, so that their servers are not held up.
"""

from collections import OrderedDict, deque
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf
from operator import attrgetter
from typing import Any, Literal

from otpy.horde._storage import archive
from otpy.horde._storage.job import Job
from otpy.horde._storage.table import MAX_STATE, Table
from otpy.terms.errors import StoreError
from otpy.terms.pid import Pid

Kind = Literal["tags", "receipts", "find", "load", "write", "archive", "query"]
# The maximum number of jobs in one batch, for each kind of job.
BATCHES: dict[Kind, int] = {
    "tags": 500,
    "receipts": 100,
    "find": 200,
    "load": 500,
    "write": 500,
    "archive": 16,
    "query": 1,
}
FAILURE_TIME = 0.05  # seconds after a failed batch in which new jobs get the same error at once
MAX_CONNECTIONS = 4
SLOW_TIME = 0.5  # seconds from which a batch counts as slow
MAX_SLOW = 2  # connections for the lanes whose latest batch was slow
MAX_RISKY = 3  # connections for those, for writes to users' tables, and for hordes that hold two


@dataclass(eq=False, slots=True)
class Client:
    """One horde, as the workers see it."""

    server: Pid
    table: Table
    limit: int  # the most batches that may run at once
    running: int = 0
    answers: int = 0  # grows while the database answers this horde, or others before its turn


class Lane:
    """One horde's jobs of one kind. Any thread may append to ``arrivals`` without a lock.

    The callers of the methods hold the lock of the workers, unless noted.
    """

    __slots__ = ("arrivals", "client", "kind", "outage", "seconds", "taker", "waiting")

    def __init__(self, client: Client, kind: Kind) -> None:
        self.client = client
        self.kind: Kind = kind
        self.arrivals = deque[Job]()  # jobs that are not yet in ``waiting``
        self.waiting = OrderedDict[Job, None]()
        self.taker: Pid | None = None  # the worker that is about to take the next batch
        self.seconds = 0.0  # the duration of the latest batch
        # While the batches fail: the error, and until when new jobs get it at once.
        self.outage: tuple[StoreError, float] | None = None

    @property
    def writes_user_table(self) -> bool:
        """True if a batch may wait for the triggers and constraints of a user's table."""
        return self.kind == "write" and bool(self.client.table.user_tables)

    def remove(self, job: Job) -> None:
        self._drain_arrivals()
        self.waiting.pop(job, None)

    def take(self) -> list[Job]:
        self._drain_arrivals()
        waiting = self.waiting
        jobs = dict[object, Job]()
        size = 0
        while waiting and len(jobs) < BATCHES[self.kind]:
            job = next(iter(waiting))
            write = job.subject if self.kind == "write" else None
            key = write.identity if write else job
            size += len(write.row.state) if write and write.row else 0
            if key in jobs or (jobs and size > MAX_STATE):
                break
            jobs[key] = waiting.popitem(last=False)[0]
        return [*jobs.values()]

    def take_all(self) -> list[Job]:
        self._drain_arrivals()
        jobs = [*self.waiting]
        self.waiting.clear()
        return jobs

    def begin_outage(self, error: StoreError, now: float) -> list[Job]:
        """Let new jobs fail at once, and return the waiting jobs, which must fail too."""
        if self.kind != "query":  # the failure of one query says nothing about another
            self.outage = error, now + FAILURE_TIME
        return self.take_all()

    def run(self, table: Table, jobs: list[Job]) -> list[Any]:
        """Run a batch, without the lock, and return the result of each job."""
        subjects = [job.subject for job in jobs]
        if (outage := self.outage) is not None:
            self.outage = outage[0], inf
        try:
            if self.kind == "query":
                return [subjects[0](table)]
            if self.kind == "archive":
                return archive.add(table, subjects)
            if self.kind == "receipts":
                return archive.find(table, subjects)
            results: list[Any] = getattr(table, self.kind)(subjects)
            return results
        finally:
            self.outage = None

    def _drain_arrivals(self) -> None:
        while self.arrivals:
            self.waiting[self.arrivals.popleft()] = None


class LaneOrder:
    """Gives the next free connection alternately to the quickest lane and to the oldest one.

    A batch cannot be interrupted once it runs. So the batches that are likely to hang may never
    hold all connections.
    """

    def __init__(self) -> None:
        self._prefers_quickest = False

    def choose(self, ready: list[Lane], running: Sequence[Lane]) -> Lane | None:
        """Return the lane to run next, if any may run. ``ready`` begins with the oldest lane."""
        if self._prefers_quickest:
            ready = sorted(ready, key=attrgetter("seconds"))
        for lane in ready:
            if _may_begin(lane, running):
                self._prefers_quickest = not self._prefers_quickest
                return lane
        return None


def _may_begin(lane: Lane, running: Sequence[Lane]) -> bool:
    client = lane.client
    if lane.taker is not None or client.running >= client.limit:
        return False
    if _is_slow(lane) and sum(map(_is_slow, running)) >= MAX_SLOW:
        return False
    if len(running) < MAX_RISKY or not (client.running or _may_hang(lane)):
        return True
    return not all(
        one.client is client or one.client.running > 1 or _may_hang(one) for one in running
    )


def _is_slow(lane: Lane) -> bool:
    return lane.seconds >= SLOW_TIME


def _may_hang(lane: Lane) -> bool:
    return _is_slow(lane) or lane.writes_user_table
