"""The queue through which a horde's durable servers on one node access ``otpy_keys``.

Jobs go to a few worker threads, each with its own connection. A worker runs the waiting jobs of one
kind as one batch. During an outage only one batch tries the database, and the other jobs fail with
that batch's error, so that their servers are not held up.

While all workers are busy, a load or a save is queued without the lock. That avoids a lock convoy
when thousands of servers with threads save at once. While all workers are idle, a server with a
thread borrows a connection to check its row (``Loan``). A save always goes to a worker, which
finishes it even if the server has been killed or has stopped waiting.
"""

import threading
from collections import OrderedDict, deque
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any, Literal, TypeVar

from otpy import process
from otpy._system.thread_locks import RLock
from otpy.horde._storage import archive
from otpy.horde._storage.job import Job
from otpy.horde._storage.table import MAX_STATE, Table
from otpy.runtime._current import current
from otpy.runtime._ending.deadline import RECORDING
from otpy.runtime.process_state import Process
from otpy.runtime.threads import ThreadProcess
from otpy.terms.errors import StoreError, StoreRefused
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL
from otpy.terms.texts import text_of, type_name

T = TypeVar("T")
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
# Seconds to wait for the workers to end. A worker that waits for SQLite's lock may take longer.
CLOSE_TIME = 2.0
FAILURE_TIME = 0.05  # seconds after a failed batch in which new jobs get the same error at once
WORKER_ENDED = StoreError("the horde's database thread has ended")  # each job raises a copy


class Loan:
    """A worker's connection, which a durable server borrows by holding ``lock``.

    The server can then check its own row, which saves two thread switches. The server accepts only
    a prompt and successful answer, and otherwise leaves the check to the worker. The server thus
    never has to connect or report an error.

    A server acquires ``lock`` only while the worker is marked as idle, and the worker calls
    ``reclaim`` whenever it has become busy. The two therefore never use the connection at the same
    time.
    """

    __slots__ = ("lock", "table", "unfinished")

    def __init__(self, table: Table) -> None:
        self.table = table
        self.lock = threading.Lock()
        self.unfinished: Job | None = None

    def reclaim(self) -> Job | None:
        """Wait for the connection's return, and return the borrower's unfinished check, if any."""
        with self.lock:
            job, self.unfinished = self.unfinished, None
        return job


class TableQueue:
    """The pending database jobs of one horde. Any process of the node may add jobs."""

    def __init__(self, server: Process, table: Table, concurrency: int) -> None:
        self.node = server.node
        self.server = server.pid
        self.table = table
        self.concurrency = concurrency
        self.lock = RLock()
        self.arrivals: deque[tuple[Kind, Job]] = deque()  # jobs that are not yet in ``waiting``
        self.waiting: dict[Kind, OrderedDict[Job, None]] = {kind: OrderedDict() for kind in BATCHES}
        self.workers: dict[Pid, bool] = {}  # whether each worker is idle
        self.loans: dict[Pid, Loan] = {}  # the connection that each worker can lend
        # For each kind of job that is failing: the error, and until when new jobs get it at once.
        self.outages: dict[Kind, tuple[StoreError, float]] = {}
        self.answers = 0  # counts the database's answers, to detect that it has gone silent
        # True from the save of a failed or stuck task until the horde next searches for such tasks.
        self.has_saved_trouble = False

    def query(self, function: Callable[[Table], T]) -> T:
        """Call ``function(table)`` in a worker, and return the result. Raises ``StoreError``."""
        result: T = self.ask("query", Job(function))
        return result

    def ask(self, kind: Kind, job: Job) -> Any:
        """Queue ``job``, wait for it, and return its result. Raises ``StoreError``."""

        def begin() -> None:
            needs_worker = self._add(kind, job)
            error, until = self.outages.get(kind, (None, 0.0))
            if error is not None and self.node.clock.now() < until:
                job.finish(error)
            elif needs_worker:
                self._employ()

        try:
            return job.wait(begin)
        except BaseException:  # a job that has failed or was cancelled may still be queued
            with self.lock:
                self._drain_arrivals()
                self.waiting[kind].pop(job, None)
            raise

    def check(self, ids: list[str], wait: Callable[[Job, Callable[[Job], Any]], Any]) -> Any:
        """Return the tags of the rows ``ids``, using a borrowed connection if all workers are idle.

        If a worker has to run the query instead, return ``wait(job, ask)``. The function ``wait``
        must call ``ask(job)``.
        """
        me = current()
        # Only a process with its own thread may run the query itself. Any other process would block
        # a scheduler or an event loop.
        if not isinstance(me, ThreadProcess) or (borrowed := self._borrow()) is None:
            return wait(Job(ids), partial(self.ask, "tags"))
        worker, loan = borrowed
        try:
            tags = loan.table.try_tags(ids)
        except BaseException as error:
            try:
                loan.table.close()  # the connection may be left with a half-read answer
            finally:
                loan.lock.release()
            if not isinstance(error, Exception):
                raise
            return wait(Job(ids), partial(self.ask, "tags"))
        if tags is None:
            job = Job(ids)
            # Return the connection even if this process is killed before its wait begins.
            with ExitStack() as ending:
                ending.callback(self._hand_over, worker, loan, job)
                return wait(job, partial(Job.wait, begin=ending.close))
        self.answers += 1
        loan.lock.release()
        if not me.alive:
            me.raise_dead()
        return tags

    def _borrow(self) -> tuple[Pid, Loan] | None:
        """Lock the first worker's connection, and return the worker and the loan.

        Return None if any worker is busy or the connection is not ready.
        """
        with self.lock:
            if not self.workers or not all(self.workers.values()) or "tags" in self.outages:
                return None
            worker = next(iter(self.workers))
            loan = self.loans.get(worker)
            if loan is not None and loan.table.can_lend() and loan.lock.acquire(blocking=False):
                return worker, loan
        return None

    def _hand_over(self, worker: Pid, loan: Loan, job: Job) -> None:
        """Return a borrowed connection, and let its worker finish the check ``job``."""
        with self.lock:
            loan.unfinished = job
            loan.lock.release()
            if self.workers.get(worker):
                self._wake(worker)
            elif self.arrivals or any(self.waiting.values()):
                # Find another worker, so that the queued jobs need not wait for the slow check.
                self._employ()

    def submit(self, kind: Kind, jobs: list[Job]) -> None:
        """Queue jobs together, without waiting for them."""
        with self.lock:
            self.waiting[kind].update(dict.fromkeys(jobs))
        self._employ()

    def close(self) -> None:
        """End the workers, and wait until they have closed their connections."""
        node = self.node
        workers = [proc for pid in list(self.workers) if (proc := node.procs.get(pid)) is not None]
        until = min(node.clock.now() + CLOSE_TIME, node.deadline.end_of(RECORDING, self.server))
        for worker in workers:
            self._end_loans(worker.pid, max(0.0, until - node.clock.now()))
            process.exit(worker.pid, KILL)
        for worker in workers:
            if isinstance(worker, ThreadProcess):  # in a simulation, workers have no threads
                worker.join_body(max(0.0, until - node.clock.now()))

    def _end_loans(self, worker: Pid, seconds: float) -> None:
        """Stop lending a worker's connection, and wait until the current borrower returns it.

        Killing the worker any earlier would shut down the socket under the borrower.
        """
        with self.lock:
            loan = self.loans.pop(worker, None)
        if loan is not None and loan.lock.acquire(timeout=seconds):
            loan.lock.release()

    def _add(self, kind: Kind, job: Job) -> bool:
        """Queue a job, and return whether the caller must wake or start a worker."""
        if kind in ("tags", "receipts"):
            with self.lock:
                self.waiting[kind][job] = None
                # Only the first waiting job calls a worker, which then takes the later jobs too.
                return len(self.waiting[kind]) == 1
        self.arrivals.append((kind, job))
        has_idle_worker = any(self.workers.copy().values())
        return has_idle_worker or self._may_add_worker()

    def _drain_arrivals(self) -> None:
        """Move the new jobs to ``waiting``. The caller holds the lock."""
        while self.arrivals:
            kind, job = self.arrivals.popleft()
            self.waiting[kind][job] = None

    def _may_add_worker(self) -> bool:
        return len(self.workers) < min(self.table.connections, self.concurrency)

    def _employ(self) -> None:
        """Wake an idle worker, or start another one if the limit allows that."""
        with self.lock:
            pid = next((pid for pid, is_idle in self.workers.items() if is_idle), None)
            if pid is not None:
                self._wake(pid)
            elif self._may_add_worker():
                worker = self.node.make("thread", self._work, (self.table.again(),))
                worker.start()
                self.workers[worker.pid] = False

    def _wake(self, worker: Pid) -> None:
        self.workers[worker] = False
        self.node.delivery.put_message(worker, "work")

    def _work(self, table: Table) -> None:
        """Run batches of jobs, as the main loop of a worker.

        If the horde's supervisor is killed, the worker still empties the queue, so that the last
        saves of the durable servers succeed.
        """
        me = process.self_pid()
        process.monitor(self.server)
        loan = self.loans[me] = Loan(table)
        try:
            while True:
                if (check := loan.reclaim()) is not None:
                    self._run(table, "tags", [check])
                for kind in BATCHES:
                    if (self.arrivals or self.waiting[kind]) and (jobs := self._take(kind)):
                        self._run(table, kind, jobs)
                with self.lock:
                    # The worker marks itself idle before it checks for jobs. So either it sees
                    # a new job, or ``_add`` sees an idle worker.
                    self.workers[me] = True
                    if self.arrivals or any(self.waiting.values()):
                        self.workers[me] = False
                        continue
                    if self.server not in self.node.procs:
                        del self.workers[me]
                        return
                process.receive()
                # The message may be the supervisor's ``Down``, in which case ``_wake`` has not
                # marked this worker as busy.
                with self.lock:
                    self.workers[me] = False
        finally:
            with self.lock:
                self.workers.pop(me, None)
                self.loans.pop(me, None)
            if (check := loan.reclaim()) is not None:
                check.finish(WORKER_ENDED)
            table.close()

    def _take(self, kind: Kind) -> list[Job]:
        waiting = self.waiting[kind]
        jobs = dict[object, Job]()
        size = 0
        with self.lock:
            self._drain_arrivals()
            while waiting and len(jobs) < BATCHES[kind]:
                job = next(iter(waiting))
                write = job.subject if kind == "write" else None
                key = write.identity if write else job
                size += len(write.row.state) if write and write.row else 0
                if key in jobs or (jobs and size > MAX_STATE):
                    break
                jobs[key] = waiting.popitem(last=False)[0]
        return [*jobs.values()]

    def _run(self, table: Table, kind: Kind, jobs: list[Job]) -> None:
        subjects = [job.subject for job in jobs]
        failure = WORKER_ENDED
        results: list[Any] | None = None
        if (outage := self.outages.get(kind)) is not None:
            self.outages[kind] = outage[0], float("inf")
        try:
            results = _results(table, kind, subjects)
            self.answers += 1
        except StoreError as error:
            failure = error
        except Exception as error:  # noqa: BLE001
            # A driver may raise anything. The servers report the error and try again.
            failure = StoreError(f"{type_name(error)}: {text_of(error)}")
            table.close()
        finally:
            self.outages.pop(kind, None)
            if results is None and kind != "query" and not isinstance(failure, StoreRefused):
                self.outages[kind] = failure, self.node.clock.now() + FAILURE_TIME
                with self.lock:
                    self._drain_arrivals()
                    jobs += self.waiting[kind]
                    self.waiting[kind].clear()
            for job, result in zip(jobs, results or [failure] * len(jobs), strict=True):
                job.finish(result)


def _results(table: Table, kind: Kind, subjects: list[Any]) -> list[Any]:
    if kind == "query":
        return [subjects[0](table)]
    if kind == "archive":
        return archive.add(table, subjects)
    return archive.find(table, subjects) if kind == "receipts" else getattr(table, kind)(subjects)
