"""The pool: a process that gives the requests of a node's elections to a few connections.

Each connection belongs to a *worker*, a process with a thread. A worker gets a job only once it is
connected, so a slow login holds up no request that another connection could run. The pool gives a
connection up by killing its worker. That worker's job may still reach the server, as
``StoreElection`` allows.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from otpy import process
from otpy._system import clocks
from otpy.election._shared.jobs import Job, Jobs, Locked, Renewal, Request
from otpy.election._shared.service import Service, Services
from otpy.terms.errors import StartError, StoreError
from otpy.terms.messages import Down, Exit
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL
from otpy.terms.texts import text_of

CONNECTIONS = 3  # of a pool, but never more than it has candidates
RECONNECT_PAUSE = 0.05  # seconds between two attempts to connect
GROWTH_PAUSE = 1.0  # replaces that pause while another connection works, as on a full server
LEAST_PATIENCE = 1.0  # seconds that a job may take before another request can have it given up


class Link(Protocol):
    """A connection to a store, which need not be open."""

    @property
    def is_connected(self) -> bool:
        """False before the first connection, and after one has been given up."""
        ...

    @property
    def server_count(self) -> int:
        """The number of servers that a request may begin with."""
        ...

    def connected(self, until: float) -> object:
        """Connect, unless the connection is open. Raises ``StoreError``."""


@dataclass(frozen=True, slots=True)
class Disconnected:
    """Tells the other services of a URL that the pool has lost a connection."""


@dataclass(eq=False, slots=True)
class Worker:
    """What the pool knows of a worker. Without a ``job``, a busy worker is connecting."""

    pid: Pid
    is_connected: bool = False
    is_busy: bool = False
    job: Job | None = None
    since: float = 0.0  # when the worker became busy or idle

    @property
    def renews(self) -> bool:
        return self.job is not None and self.job.is_renewal


@dataclass(frozen=True, slots=True)
class Connect:
    until: float


@dataclass(frozen=True, slots=True)
class Finished:
    """A worker's report. ``outcome`` has a result for each request, or is the error of all."""

    pid: Pid
    outcome: Sequence[Any] | Exception
    is_connected: bool
    server_count: int


class Pool(Service):
    def __init__(self, address: Hashable, open_link: Callable[[], Link]) -> None:
        super().__init__(address)
        self.open_link = open_link
        self.jobs = Jobs(lambda request: request.caller in self.users)
        self.workers: dict[Pid, Worker] = {}
        self.candidates_of: dict[Pid, set[str]] = {}  # by user
        self.candidates = Counter[str]()  # the number of users of each
        self.connect_at = 0.0  # the earliest time of the next attempt to connect
        self.server_count = 1

    @property
    def limit(self) -> int:
        return min(CONNECTIONS, len(self.candidates))

    def handle(self, message: object) -> None:
        match message:
            case Request():
                if isinstance(message, Renewal):
                    self.jobs.watch(message)
                self._add_candidate(message)
                self.jobs.add(message, expects_others=len(self.candidates) > 1)
            case Finished(pid) if pid in self.workers:
                self._finish(self.workers[pid], message)
            case Exit(Pid() as pid, reason) if pid in self.workers:
                error = StoreError(f"the request ended with {text_of(reason)}")
                self._give_up(self.workers[pid], error)
            case Down(pid=Pid() as user):
                self._remove_candidates(user)

    def advance(self) -> float | None:
        now = clocks.monotonic()
        while (job := self.jobs.next(now, only_renewals=self._is_reserved())) is not None:
            idle = [one for one in self.workers.values() if one.is_connected and not one.is_busy]
            if not idle:
                self._connect(job, now)
                break
            self.jobs.take(job, now)
            idle[0].is_busy, idle[0].job, idle[0].since = True, job, now
            process.send(idle[0].pid, job)
        if (job := self.jobs.next(now, only_renewals=False)) is None:
            self._close_surplus()
        elif self._replace_stuck(job, now):
            return 0.0
        for renewal in self.jobs.overdue(now):
            renewal.answer(self.node, renewal.timeout_error(self.jobs.answered_at))
        waits = [self.jobs.gathering_time(now), self.jobs.time_to_deadline(now)]
        if job is not None and self.connect_at > now:
            waits.append(self.connect_at - now)
        return min(filter(None, waits), default=None)

    # Candidates.

    def _add_candidate(self, request: Request) -> None:
        candidates = self.candidates_of.setdefault(request.caller, set())
        if request.candidate not in candidates:
            candidates.add(request.candidate)
            self.candidates[request.candidate] += 1

    def _remove_candidates(self, user: Pid) -> None:
        for candidate in self.candidates_of.pop(user, ()):
            self.candidates[candidate] -= 1
            if not self.candidates[candidate]:
                del self.candidates[candidate]

    # Workers.

    def _is_reserved(self) -> bool:
        """Return whether only the connection for renewals is left."""
        others = [one for one in self.workers.values() if one.job is not None and not one.renews]
        return len(others) >= CONNECTIONS - 1

    def _connect(self, job: Job, now: float) -> None:
        unconnected = [one for one in self.workers.values() if not one.is_connected]
        if now < self.connect_at or any(one.is_busy for one in unconnected):
            return
        if unconnected:
            worker = unconnected[0]
        elif len(self.workers) < self.limit:
            try:
                worker = Worker(process.spawn_link(_work, self.open_link, self.pid))
            except StartError as error:
                self._cannot_connect(StoreError(str(error)), now)
                return
            self.workers[worker.pid] = worker
        else:
            return
        worker.is_busy, worker.since = True, now
        process.send(worker.pid, Connect(job.until))

    def _replace_stuck(self, job: Job, now: float) -> bool:
        """Give up a connection if all that a job could use have been busy for too long."""
        busy = [one for one in self.workers.values() if one.is_busy]
        rivals = [one for one in busy if job.is_renewal or not one.renews]
        patience = max(LEAST_PATIENCE, job.requests[0].timeout)
        if not rivals or any(now - one.since < patience for one in rivals):
            return False
        oldest = min(rivals, key=lambda one: (one.renews, one.since))
        self._give_up(oldest, StoreError("no answer in time"))
        return True

    def _close_surplus(self) -> None:
        if len(self.workers) > self.limit:
            idle = [one for one in self.workers.values() if not one.is_busy]
            idle.sort(key=lambda one: one.is_connected)
            for worker in idle[: len(self.workers) - self.limit]:
                self._end(worker)

    def _give_up(self, worker: Worker, error: StoreError) -> None:
        self._end(worker)
        for request in worker.job.requests if worker.job else ():
            request.answer(self.node, error)

    def _end(self, worker: Worker) -> None:
        del self.workers[worker.pid]
        process.exit(worker.pid, KILL)

    # Reports of workers.

    def _finish(self, worker: Worker, report: Finished) -> None:
        now, job, outcome = clocks.monotonic(), worker.job, report.outcome
        self.server_count = report.server_count
        if worker.is_connected and not report.is_connected:
            self._distrust_others(worker.since)
        worker.is_connected = report.is_connected
        worker.is_busy, worker.job, worker.since = False, None, now
        if job is None:
            if isinstance(outcome, Exception):
                self._cannot_connect(outcome, now)
            return
        if worker.is_connected:
            self.jobs.answered_at = now
        if isinstance(outcome, Exception):
            if len(job.requests) > 1 and worker.is_connected and not isinstance(outcome, Locked):
                self.jobs.split(job)
                return
            outcome = [outcome] * len(job.requests)
        for request, result in zip(job.requests, outcome, strict=True):
            request.answer(self.node, result)

    def _distrust_others(self, since: float) -> None:
        """Close the connections that have been silent since a failed job began.

        After a failover they may be dead too, and each would cost a request its deadline.
        """
        self.connect_at = 0.0
        for worker in list(self.workers.values()):
            if worker.is_connected and not worker.is_busy and worker.since < since:
                self._end(worker)
        for service in list(self.node.own(Services).running.values()):
            if service.address == self.address and service is not self:
                process.send(service.pid, Disconnected())

    def _cannot_connect(self, error: Exception, now: float) -> None:
        """Let the waiting requests fail, unless another connection can run them."""
        if any(one.is_connected for one in self.workers.values()):
            self.connect_at = now + GROWTH_PAUSE
            return
        self.connect_at = now + RECONNECT_PAUSE
        for request in self.jobs.take_all():
            request.answer(self.node, error)


def _work(open_link: Callable[[], Link], pool: Pid) -> None:
    """Carry out the pool's orders, and report on each."""
    link = open_link()
    while True:
        order = process.receive(Job, Connect)
        outcome: Sequence[Any] | Exception = ()
        try:
            if isinstance(order, Job):
                outcome = order.requests[0].run(link, order)
            else:
                link.connected(order.until)
        except Exception as error:  # noqa: BLE001 - the callers raise it
            outcome = error
        report = Finished(process.self_pid(), outcome, link.is_connected, link.server_count)
        process.send(pool, report)
