"""The queue through which the keys of one horde on one node reach their store.

A key has at most one job in the queue, and waits for it without an extra thread.

- A callback waits for its turn, and then runs as the key's own code.
- Jobs for the table go to a few workers, each with a connection. A worker takes the loads or the
  writes that wait as one batch. During an outage one batch tries the database, and the other jobs
  fail with its error, so that their keys can go on.
"""

import threading
from collections import OrderedDict
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from typing import Any, Literal, TypeVar

from otpy import process
from otpy.horde._key_table import MAX_STATE, Table
from otpy.runtime._current import current
from otpy.runtime.offload import wait_until
from otpy.runtime.process_state import Process
from otpy.terms.errors import StoreError, StoreRefused
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL
from otpy.terms.texts import text_of, type_name

T = TypeVar("T")
Kind = Literal["callback", "load", "write", "query"]
BATCHES: dict[Kind, int] = {"load": 500, "write": 500, "query": 1}  # the most jobs in one
FAILURE_TIME = 0.05  # seconds for which the error of a batch also answers new jobs


@dataclass(slots=True, eq=False)
class Job:
    """A request to the store.

    Its ``subject`` is the name of a callback with its key, the identity to load, a ``Write``, or
    for a query a function of the table.
    """

    kind: Kind
    subject: Any
    wake: Callable[[], None] | None = None
    result: Any = None


class StoreQueue:
    """The queue. Any process of the node may use it."""

    def __init__(self, server: Process, table: Table | None, concurrency: int) -> None:
        self.node, self.server = server.node, server.pid
        self.table, self.concurrency = table, concurrency
        self.lock = threading.RLock()
        self.waiting: dict[Kind, OrderedDict[Job, None]] = {kind: OrderedDict() for kind in BATCHES}
        self.waiting["callback"] = OrderedDict()
        self.running: dict[Job, float] = {}  # the callbacks that have their turn, and since when
        self.workers: dict[Pid, bool] = {}  # True for an idle one
        self.outages: dict[Kind, tuple[StoreError, float]] = {}  # until when new jobs get the error
        self.saved_at = float("-inf")  # when the latest save of any key succeeded

    def call(self, job: Job, callback: Callable[[], T]) -> T:
        """Run a callback when it is its turn. Raises ``StoreError`` if the job is cancelled."""
        me = current()
        was_busy, me.is_busy = me.is_busy, False  # the wait does not count towards ``stall_limit``
        try:
            self.ask(job)
            me.timing, me.is_busy = None, was_busy
            return callback()
        finally:
            me.is_busy = was_busy
            with self.lock:
                self.running.pop(job, None)
            self._give_turns()

    def ask(self, job: Job) -> Any:
        """Wait for the result of a job. Raises ``StoreError``."""

        def begin(wake: Callable[[], None]) -> None:
            with self.lock:
                job.wake, self.waiting[job.kind][job] = wake, None
            error, until = self.outages.get(job.kind, (None, 0.0))
            if job.kind == "callback":
                self._give_turns()
            elif error is not None and self.node.clock.now() < until:
                self.finish(job, error)
            else:
                self._employ()

        try:
            wait_until(current(), begin)
        finally:
            with self.lock:
                self.waiting[job.kind].pop(job, None)
        if isinstance(job.result, StoreError):
            raise type(job.result)(*job.result.args)  # a copy, because many jobs may share it
        return job.result

    def finish(self, job: Job, result: Any) -> None:
        """End the wait for a job, unless it is over. An error as the result cancels the job."""
        with self.lock:
            wake, job.wake = job.wake, None
        if wake is not None:
            job.result = result
            wake()

    def close(self) -> None:
        """End the workers, which closes their connections."""
        for pid in list(self.workers):
            process.exit(pid, KILL)

    def _give_turns(self) -> None:
        waiting, turns = self.waiting["callback"], list[Job]()
        with self.lock:
            while waiting and len(self.running) < self.concurrency:
                turns.append(waiting.popitem(last=False)[0])
                self.running[turns[-1]] = self.node.clock.now()
        for job in turns:
            self.finish(job, None)

    def _employ(self) -> None:
        """Wake an idle worker, or start another one if the limit allows that."""
        assert self.table is not None
        with self.lock:
            pid = next((pid for pid, is_idle in self.workers.items() if is_idle), None)
            if pid is not None:
                self.workers[pid] = False
                self.node.delivery.put_message(pid, "work")
            elif len(self.workers) < min(self.table.connections, self.concurrency):
                worker = self.node.make("thread", self._work, (self.table.again(),))
                worker.start()
                self.workers[worker.pid] = False

    def _work(self, table: Table) -> None:
        """Run batches. If the horde's server is killed, its keys still get their last saves."""
        me = process.self_pid()
        process.monitor(self.server)
        try:
            with closing(table):
                while True:
                    for kind in BATCHES:
                        if self.waiting[kind] and (jobs := self._take(kind)):
                            self._run(table, kind, jobs)
                    with self.lock:
                        if any(self.waiting[kind] for kind in BATCHES):
                            continue
                        if self.server not in self.node.procs:
                            del self.workers[me]
                            return
                        self.workers[me] = True
                    process.receive()
        finally:
            with self.lock:
                self.workers.pop(me, None)

    def _take(self, kind: Kind) -> list[Job]:
        waiting, jobs, size = self.waiting[kind], dict[object, Job](), 0
        with self.lock:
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
        subjects, failure = [job.subject for job in jobs], StoreError("its worker has ended")
        results: list[Any] | None = None
        if (outage := self.outages.get(kind)) is not None:
            self.outages[kind] = outage[0], float("inf")
        try:
            results = [subjects[0](table)] if kind == "query" else getattr(table, kind)(subjects)
        except StoreError as error:
            failure = error
        except Exception as error:  # noqa: BLE001 - of a driver; the keys report it and try again
            failure = StoreError(f"{type_name(error)}: {text_of(error)}")
            table.close()
        finally:
            self.outages.pop(kind, None)
            if results is None and kind != "query" and not isinstance(failure, StoreRefused):
                self.outages[kind] = failure, self.node.clock.now() + FAILURE_TIME
                with self.lock:
                    jobs += self.waiting[kind]
                    self.waiting[kind].clear()
            for job, result in zip(jobs, results or [failure] * len(jobs), strict=True):
                self.finish(job, result)
