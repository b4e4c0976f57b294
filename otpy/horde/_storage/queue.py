"""The queue through which a horde's durable servers on one node access ``otpy_keys``.

The jobs of each kind wait in a lane (``lanes.py``), until a worker runs them as one batch. All
hordes with the same database share those workers (``workers.py``).

A server may borrow an idle worker's connection to check its row. "Borrowing a connection" in
docs/internals.md says when, and why.
"""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any

from otpy._runtime._current import current
from otpy._runtime.process_state import Process
from otpy._runtime.threads import ThreadProcess
from otpy._stores.api_roles import ExposedTable
from otpy.horde._storage.job import Job
from otpy.horde._storage.lanes import BATCHES, Kind, Lane
from otpy.horde._storage.sql import TIMEOUT
from otpy.horde._storage.table import Table
from otpy.horde._storage.workers import WorkersByDatabase
from otpy.terms.errors import StoreError


class TableQueue:
    """The pending database jobs of one horde. Any process of the node may add jobs."""

    def __init__(self, server: Process, table: Table, concurrency: int) -> None:
        self.node = node = server.node
        self.server = server.pid
        self.workers = node.own(WorkersByDatabase).get(node, table.database)
        self.client = self.workers.join(server.pid, table, concurrency)
        self.table = self.client.table
        self.outage_log = self.workers.outage_log
        self.lanes = {kind: Lane(self.client, kind) for kind in BATCHES}
        # True from the save of a failed or stuck task until the horde next searches for such tasks.
        self.has_saved_trouble = False

    def refuse_exposed_table(self) -> None:
        """Wait for the node's first connection to the database. Raises only ``ExposedTable``.

        A horde starts in an outage too, because each later connection makes the same check.
        A silent database delays only the first horde of a node.
        """
        of_node = self.node.own(WorkersByDatabase)
        if not self.table.may_be_exposed or self.workers.has_begun or of_node.has_waited_in_vain:
            return
        until = self.node.clock.now() + TIMEOUT
        job = Job(Table.connect)
        try:
            job.wait(partial(self.submit, "query", [job]), until)
        except ExposedTable:
            self.close()
            raise
        except StoreError:  # the waker reports it
            of_node.has_waited_in_vain = self.node.clock.now() >= until
        self.workers.has_begun = True

    def query[T](self, function: Callable[[Table], T]) -> T:
        """Call ``function(table)`` in a worker, and return the result. Raises ``StoreError``."""
        result: T = self.ask("query", Job(function))
        return result

    def ask(self, kind: Kind, job: Job) -> Any:
        """Queue ``job``, wait for it, and return its result. Raises ``StoreError``."""
        lane = self.lanes[kind]

        def begin() -> None:
            if (outage := lane.outage) is not None and self.node.clock.now() < outage[1]:
                job.finish(outage[0])
            else:
                lane.arrivals.append(job)
                self.workers.call(lane)

        try:
            return job.wait(begin)
        except BaseException:  # a job that has failed or was cancelled may still be queued
            with self.workers.lock:
                lane.remove(job)
            raise

    def check(self, ids: list[str], wait: Callable[[Job, Callable[[Job], Any]], Any]) -> Any:
        """Return the tags of the rows ``ids``, using a borrowed connection if one is free.

        If a worker has to run the query instead, return ``wait(job, ask)``. The function ``wait``
        must call ``ask(job)``.
        """
        me, workers = current(), self.workers
        # Only a process with its own thread may run the query itself. Any other process would block
        # a scheduler or an event loop.
        worker = workers.borrow(self.lanes["tags"]) if isinstance(me, ThreadProcess) else None
        if worker is None:
            return wait(Job(ids), partial(self.ask, "tags"))
        try:
            tags = worker.table.try_tags(ids)
        except BaseException as error:
            try:
                worker.table.close()  # the connection may be left with a half-read answer
            finally:
                workers.give_back(worker)
            if not isinstance(error, Exception):
                raise
            return wait(Job(ids), partial(self.ask, "tags"))
        if tags is None:
            job = Job(ids)
            # Return the connection even if this process is killed before its wait begins.
            with ExitStack() as ending:
                ending.callback(workers.give_back, worker, job)
                return wait(job, partial(Job.wait, begin=ending.close))
        self.client.answers += 1
        workers.give_back(worker)
        if not me.alive:
            me.raise_dead()
        return tags

    def submit(self, kind: Kind, jobs: list[Job]) -> None:
        lane = self.lanes[kind]
        lane.arrivals.extend(jobs)
        self.workers.call(lane)

    def close(self) -> None:
        """Drop the waiting jobs, and close the connections that no other horde needs."""
        self.workers.leave(self.client, self.lanes.values())
