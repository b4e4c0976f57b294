"""The requests that wait for a connection, in the order in which they get one."""

import heapq
import itertools
import math
from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from otpy._runtime.node import Node
from otpy._system import clocks
from otpy.election._answers import Lost
from otpy.election._messages import Answer, Send
from otpy.election._shared.service import Question
from otpy.terms.errors import StoreError
from otpy.terms.pid import Pid

LOCK_WAIT = 0.1  # seconds for which a statement may wait for a lock, divided among all waiting jobs
MAX_BATCH = 2_000  # requests in one job
SMALL_BATCH = 50  # requests of a failed batch that are repeated one by one, at most
GATHER_TIME = 0.05  # seconds for which a renewal waits for others, at most
GATHER_SHARE = 0.03  # the share of its time that it may spend on that
# The share of its time that a request must have left after it has waited behind others. If it were
# sent with less, it would miss its deadline, and that would close the connection.
LEAST_SHARE = 0.25
# The share of a job's time that the server may spend on a statement. The server then reports a
# timeout before the connection is given up, and a batch has time left to be split.
STATEMENT_SHARE = 0.9
BATCH_SHARE = 0.25
# A caller waits a little longer than its worker, whose error says more than a timeout would.
GRACE_SHARE = 0.2
LONGEST_GRACE = 0.2  # seconds

# Runs a job on a connection, and returns a result for each of the job's requests.
Run = Callable[[Any, "Job"], Sequence[Any]]


class Locked(StoreError):
    """A request has met another transaction's lock, so it is worth repeating after a pause."""


class Busy(StoreError):
    """A request was not sent in time, because others came first. The server does answer."""


@dataclass(eq=False, slots=True)
class Request(Question):
    """A request of a candidate. Waiting requests with the same ``batch`` share one ``run``."""

    candidate: str
    run: Run
    until: float
    batch: Hashable = None
    value: Any = None
    is_renewal: bool = False
    began: float = field(default_factory=clocks.monotonic)
    is_sent: bool = False

    @property
    def timeout(self) -> float:
        """The seconds that the request had at its beginning."""
        return self.until - self.began

    @property
    def given_up_at(self) -> float:
        return self.until + min(LONGEST_GRACE, GRACE_SHARE * (self.until - self.began))

    def timeout_error(self, answered_at: float) -> StoreError:
        """Return the error of a request without a result, given the server's latest answer."""
        if self.is_sent or answered_at < self.began:
            return StoreError("no answer in time")
        return Busy("the requests of other elections have left no time for this one")


@dataclass(eq=False, slots=True, kw_only=True)
class Renewal(Request):
    """A renewal that an elector posts in the name of its requester, which is not woken for it.

    The requester takes over only if the result calls for further requests.
    """

    elector: Pid
    order: Send
    is_answered: bool = False

    def answer(self, node: Node, value: object) -> None:
        if self.is_answered:
            return
        self.is_answered, order = True, self.order
        if isinstance(value, (float, Lost, Exception)) and not isinstance(value, Locked):
            node.delivery.put_message(self.elector, Answer(order.number, value))
        else:
            left = self.until - clocks.monotonic()
            node.delivery.put_message(self.caller, (order.number, "renew", order.session, left))


@dataclass(eq=False, slots=True)
class Job:
    requests: list[Request]
    is_renewal: bool = False
    not_before: float = 0.0
    lock_wait: float = LOCK_WAIT

    @property
    def values(self) -> list[Any]:
        return [request.value for request in self.requests]

    @property
    def until(self) -> float:
        """The deadline, by the monotonic clock."""
        return max(request.until for request in self.requests)

    @property
    def statement_time(self) -> float:
        """The seconds for which the server may work on one statement."""
        share = STATEMENT_SHARE if len(self.requests) == 1 else BATCH_SHARE
        return share * (self.until - clocks.monotonic())


class Jobs:
    """The jobs of one pool that have no connection yet.

    Renewals go first. Among the other jobs, the earliest deadline goes first, so that a takeover
    that has begun is finished before the next one begins.
    """

    def __init__(self, is_alive: Callable[[Request], bool]) -> None:
        self.answered_at = -math.inf  # when the server has last answered
        self._is_alive = is_alive
        self._renewals: list[tuple[float, int, Job]] = []
        self._others: list[tuple[float, int, Job]] = []
        self._open: dict[Hashable, Job] = {}  # the batches that further requests can join
        self._watched: list[tuple[float, int, Renewal]] = []
        self._numbers = itertools.count()

    def add(self, request: Request, expects_others: bool) -> None:
        job = self._open.get(request.batch)
        if job is not None and len(job.requests) < MAX_BATCH:
            job.requests.append(request)
            return
        job = Job([request], request.is_renewal)
        if request.is_renewal and expects_others:
            job.not_before = request.began + min(GATHER_TIME, GATHER_SHARE * request.timeout)
        if request.batch is not None:
            self._open[request.batch] = job
        self._push(job)

    def split(self, job: Job) -> None:
        """Add the requests of a failed batch again, in smaller batches.

        A request that is alone now may be the one at fault, so it loses the rank of a renewal.
        """
        count = len(job.requests)
        size = math.isqrt(count) if count > SMALL_BATCH else 1
        for requests in itertools.batched(job.requests, size, strict=False):
            self._push(Job(list(requests), job.is_renewal and size > 1))

    def next(self, now: float, only_renewals: bool) -> Job | None:
        """Return the job whose turn it is, and leave it in place."""
        renewal = self._first(self._renewals, now)
        if renewal is not None and renewal.not_before <= now:
            return renewal
        return None if only_renewals else self._first(self._others, now)

    def take(self, job: Job, now: float) -> None:
        """Remove the job that ``next`` has returned, because a connection runs it."""
        self._pop(self._renewals if job.is_renewal else self._others)
        job.requests = [request for request in job.requests if self._is_useful(request, now)]
        share = LOCK_WAIT / (1 + len(self._renewals) + len(self._others))
        job.lock_wait = min(share, job.statement_time / 2)  # so that the error names the lock
        for request in job.requests:
            request.is_sent = True

    def take_all(self) -> Iterator[Request]:
        for heap in (self._renewals, self._others):
            while heap:
                yield from self._pop(heap).requests

    def gathering_time(self, now: float) -> float | None:
        """Return the seconds until the next batch of renewals is complete, if there is one."""
        left = self._renewals[0][0] - now if self._renewals else 0.0
        return left if left > 0 else None

    def watch(self, renewal: Renewal) -> None:
        """Keep the deadline of a renewal, because no process waits for its result."""
        heapq.heappush(self._watched, (renewal.given_up_at, next(self._numbers), renewal))

    def overdue(self, now: float) -> Iterator[Renewal]:
        """Yield the watched renewals whose time is up, and forget those that have a result."""
        watched = self._watched
        while watched and (watched[0][2].is_answered or watched[0][0] <= now):
            if not (renewal := heapq.heappop(watched)[2]).is_answered:
                yield renewal

    def time_to_deadline(self, now: float) -> float | None:
        return self._watched[0][0] - now if self._watched else None

    def _push(self, job: Job) -> None:
        if job.is_renewal:
            heapq.heappush(self._renewals, (job.not_before, next(self._numbers), job))
        else:
            heapq.heappush(self._others, (job.until, next(self._numbers), job))

    def _pop(self, heap: list[tuple[float, int, Job]]) -> Job:
        job = heapq.heappop(heap)[2]
        if self._open.get(batch := job.requests[0].batch) is job:
            del self._open[batch]
        return job

    def _first(self, heap: list[tuple[float, int, Job]], now: float) -> Job | None:
        """Return the first job that somebody still waits for, and drop those before it."""
        while heap:
            job = heap[0][2]
            if any(self._is_useful(request, now) for request in reversed(job.requests)):
                return job
            self._pop(heap)
        return None

    def _is_useful(self, request: Request, now: float) -> bool:
        has_waited = self.answered_at > request.began
        least = LEAST_SHARE * request.timeout if has_waited else 0.0
        return request.until - now > least and self._is_alive(request)
