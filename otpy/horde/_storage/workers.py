"""The threads and connections that the hordes of a node share if they have the same database.

Each worker has one connection, and runs one batch of one horde at a time. No horde owns a worker,
so the end of a horde does not disturb the others. If a horde's supervisor is killed, the workers
still run its waiting jobs, so that the last saves of its durable servers succeed.
"""

import threading
from collections.abc import Hashable, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from typing import Any
from weakref import WeakValueDictionary

from otpy import process
from otpy._runtime._ending.deadline import RECORDING
from otpy._runtime.node import Node
from otpy._runtime.threads import ThreadProcess
from otpy._system.thread_locks import RLock
from otpy.horde._children.outage_log import OutageLog
from otpy.horde._storage.job import Job
from otpy.horde._storage.lanes import MAX_CONNECTIONS, SLOW_TIME, Client, Lane, LaneOrder
from otpy.horde._storage.table import Table
from otpy.terms.errors import NodeStopped, StoreError, StoreRefused
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL
from otpy.terms.texts import text_of, type_name

# Seconds to wait for the workers to end. A worker that waits for SQLite's lock may take longer.
CLOSE_TIME = 2.0
WORKER_ENDED = StoreError("the horde's database thread has ended")  # each job raises a copy


class Worker:
    """A thread with a connection, which a durable server may borrow to check its own row."""

    pid: Pid

    def __init__(self, client: Client) -> None:
        self.client: Client = client  # the horde that ``table`` belongs to
        self.table = client.table.again()
        self.lane: Lane | None = None  # None while the connection is free
        self.loan = threading.Lock()  # held by the borrower of the connection
        self.unfinished: Job | None = None  # a check that the borrower has left to the worker
        self.monitored: Pid | None = None

    def table_for(self, client: Client) -> Table:
        if client is not self.client:
            self.client, self.table = client, client.table.succeeding(self.table)
        return self.table


class Workers:
    def __init__(self, node: Node) -> None:
        self.node = node
        self.lock = RLock()
        self.clients: dict[Client, None] = {}
        self.workers: list[Worker] = []
        self.running: list[Lane] = []  # the lane of each busy worker
        # The lanes with waiting jobs, the oldest first. Lanes are added without the lock.
        self.ready: dict[Lane, None] = {}
        self.order = LaneOrder()
        self.answers = 0
        self.has_begun = False  # True once a horde's start has waited for this database
        self.outage_log = OutageLog(node)

    # Methods for the hordes.

    def join(self, server: Pid, table: Table, concurrency: int) -> Client:
        with self.lock:
            self.clients = dict.fromkeys(self._living_clients())
            if (other := next(iter(self.clients), None)) is not None:
                table = table.beside(other.table)
            client = Client(server, table, min(table.connections, concurrency))
            self.clients[client] = None
        return client

    def leave(self, client: Client, lanes: Iterable[Lane]) -> None:
        """Remove a horde, and wait until the connections that no other horde needs are closed."""
        with self.lock:
            self.clients.pop(client, None)
            dropped: list[Job] = []
            for lane in lanes:
                self.ready.pop(lane, None)
                dropped += lane.take_all()
            spare = self._spare_workers(client)
            for worker in spare:
                self._remove(worker)
        for job in dropped:
            job.finish(WORKER_ENDED)
        deadline = self.node.deadline.end_of(RECORDING, client.server)
        self._end(spare, min(self.node.clock.now() + CLOSE_TIME, deadline))

    def call(self, lane: Lane) -> None:
        """Have a worker run the jobs that were added to a lane.

        This mostly needs no lock, which avoids a lock convoy when thousands of servers with threads
        save at once. A worker frees its connection before it looks for a ready lane. So either it
        sees this lane, or this method sees the free connection.
        """
        if lane in self.ready:
            return
        self.ready[lane] = None
        if lane.client.running < lane.client.limit and len(self.running) < MAX_CONNECTIONS:
            with self.lock:
                self._dispatch()

    def borrow(self, lane: Lane) -> Worker | None:
        """Reserve an idle worker's connection for the caller, who must call ``give_back``."""
        with self.lock:
            if lane.client.running or lane.outage is not None:
                return None
            for worker in self.workers:
                is_usable = worker.lane is None and worker.table.can_lend()
                if is_usable and worker.loan.acquire(blocking=False):
                    self._occupy(worker, lane)
                    return worker
        return None

    def give_back(self, worker: Worker, unfinished: Job | None = None) -> None:
        """Return a borrowed connection, and let its worker finish the check ``unfinished``."""
        with self.lock:
            worker.unfinished = unfinished
            worker.loan.release()
            if unfinished is None:
                self._free(worker)
            if self.ready:
                self._dispatch()
            # If the last horde has ended during the loan, the worker must end too.
            if unfinished is not None or worker.monitored not in self.node.procs:
                self._wake(worker)

    # Assigning lanes to workers. The callers hold the lock.

    def _dispatch(self, awake: Worker | None = None) -> None:
        """Give the ready lanes to idle or new workers, first of all to the calling worker."""
        while self.ready and len(self.running) < MAX_CONNECTIONS:
            if (lane := self.order.choose(list(self.ready), self.running)) is None:
                return
            worker = awake or next((one for one in self.workers if one.lane is None), None)
            if worker is None:
                if (worker := self._start(lane)) is None:
                    return
            elif worker is not awake:
                self._wake(worker)
            self._occupy(worker, lane)
            lane.taker = worker.pid
            awake = None

    def _start(self, lane: Lane) -> Worker | None:
        worker = Worker(lane.client)
        try:
            proc = self.node.make("thread", self._work, (worker,))
            proc.start()
        except Exception:
            if self.workers:  # the system has no more threads, so these must do the work
                return None
            del self.ready[lane]  # let the lane's next job try again
            raise
        worker.pid = proc.pid
        self.workers.append(worker)
        return worker

    def _wake(self, worker: Worker) -> None:
        self.node.delivery.put_message(worker.pid, "work")

    def _occupy(self, worker: Worker, lane: Lane) -> None:
        worker.lane = lane
        lane.client.running += 1
        self.running.append(lane)

    def _free(self, worker: Worker) -> None:
        if (lane := worker.lane) is not None:
            worker.lane = None
            lane.client.running -= 1
            self.running.remove(lane)

    def _remove(self, worker: Worker) -> None:
        if worker in self.workers:
            self.workers.remove(worker)
        if worker.lane is not None and worker.lane.taker == worker.pid:
            worker.lane.taker = None
        self._free(worker)

    # Ending the workers that the remaining hordes do not need.

    def _living_clients(self) -> Iterator[Client]:
        """Yield the hordes that run, because a killed one does not leave."""
        return (one for one in self.clients if one.server in self.node.procs)

    def _needed(self) -> int:
        """Return how many connections the running hordes may keep. The caller holds the lock."""
        # Each horde may keep at least one connection, so the first few hordes decide.
        clients = islice(self._living_clients(), MAX_CONNECTIONS)
        return min(MAX_CONNECTIONS, sum(client.limit for client in clients))

    def _spare_workers(self, leaving: Client) -> list[Worker]:
        """Return the workers to end now. The others that are not needed end when they are idle."""
        others = [x for x in (*self.running, *self.ready) if x.client is not leaving]
        needed = self._needed()
        if not needed and not others:
            return [*self.workers]
        idle = [one for one in reversed(self.workers) if one.lane is None]
        return idle[: max(0, len(self.workers) - needed)]

    def _end(self, workers: list[Worker], until: float) -> None:
        now = self.node.clock.now
        procs = [self.node.procs.get(one.pid) for one in workers]
        for worker in workers:
            # Wait for a borrower, because the kill would shut down the socket under it.
            if worker.loan.acquire(timeout=max(0.0, until - now())):
                worker.loan.release()
            process.exit(worker.pid, KILL)
        for proc in procs:
            if isinstance(proc, ThreadProcess):  # in a simulation, workers have no threads
                proc.join_body(max(0.0, until - now()))

    # The process of a worker.

    def _work(self, worker: Worker) -> None:
        try:
            while True:
                with self.lock:
                    if self._retires(worker):
                        return
                    lane = None if worker.loan.locked() else worker.lane
                    jobs = [] if lane is None else self._take(worker, lane)
                if lane is None:
                    self._wait(worker)
                    continue
                if jobs:
                    self._run(worker.table_for(lane.client), lane, jobs)
                with self.lock:
                    self._free(worker)
                    self._dispatch(worker if worker in self.workers else None)
        finally:
            self._clean_up(worker)

    def _retires(self, worker: Worker) -> bool:
        if worker.lane is None and worker in self.workers and len(self.workers) > self._needed():
            self.workers.remove(worker)
            for other in self.workers:
                self._wake(other)
        return worker not in self.workers and not worker.loan.locked()

    def _take(self, worker: Worker, lane: Lane) -> list[Job]:
        if (check := worker.unfinished) is not None:
            worker.unfinished = None
            return [check]
        lane.taker = None
        self.ready.pop(lane, None)
        jobs = lane.take()
        if lane.waiting:
            self.call(lane)
        return jobs

    def _wait(self, worker: Worker) -> None:
        """Wait for work. The monitor of one running horde ensures that no worker outlives all."""
        if worker.monitored not in self.node.procs:
            with self.lock:
                worker.monitored = next((one.server for one in self._living_clients()), None)
            if worker.monitored is not None:
                process.monitor(worker.monitored)
            elif not worker.loan.locked():
                return
        process.receive()

    def _run(self, table: Table, lane: Lane, jobs: list[Job]) -> None:
        began, answers = self.node.clock.now(), self.answers
        failure = WORKER_ENDED
        results: list[Any] | None = None
        try:
            results = lane.run(table, jobs)
            self._note_answer(lane.client)
        except StoreError as error:
            failure = error
        except Exception as error:  # noqa: BLE001 - a driver may raise anything; the servers retry
            failure = StoreError(f"{type_name(error)}: {text_of(error)}")
            table.close()
        finally:
            lane.seconds = self.node.clock.now() - began
            if results is None and not isinstance(failure, StoreRefused):
                is_silent = lane.seconds >= SLOW_TIME and answers == self.answers
                jobs += self._also_failed(lane, failure, is_silent and table.is_unreachable)
            for job, result in zip(jobs, results or [failure] * len(jobs), strict=True):
                job.finish(result)

    def _note_answer(self, client: Client) -> None:
        """Count an answer of the database, also for the hordes that only wait for their turn."""
        self.answers += 1
        client.answers += 1
        for lane in list(self.ready):
            if not lane.client.running:
                lane.client.answers += 1

    def _also_failed(self, lane: Lane, error: StoreError, is_database_gone: bool) -> list[Job]:
        """Return the waiting jobs that fail too, so that each need not wait for a timeout."""
        now = self.node.clock.now()
        with self.lock:
            lanes = [] if lane.kind == "query" else [lane]
            lanes += list(self.ready) if is_database_gone else []
            return list(job for one in lanes for job in one.begin_outage(error, now))

    def _clean_up(self, worker: Worker) -> None:
        with self.lock:
            self._remove(worker)
        with worker.loan:  # wait for a borrower
            check, worker.unfinished = worker.unfinished, None
        if check is not None:
            check.finish(WORKER_ENDED)
        worker.table.close()
        with self.lock, suppress(NodeStopped):
            self._dispatch()


class WorkersByDatabase:
    """The workers of one node, which last as long as a horde or a thread refers to them."""

    def __init__(self) -> None:
        self._lock = RLock()
        self._shared = WeakValueDictionary[Hashable, Workers]()
        self.has_waited_in_vain = False  # True once a database has not answered a horde's start

    def get(self, node: Node, database: Hashable) -> Workers:
        new = Workers(node)
        with self._lock:
            return new if database is None else self._shared.setdefault(database, new)
