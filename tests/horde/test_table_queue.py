"""The batches in which the writes of keys reach the table."""

import threading
from queue import SimpleQueue

import pytest

from otpy import StoreError, task
from otpy._runtime._current import current
from otpy.horde._storage.job import Job
from otpy.horde._storage.queue import TableQueue
from otpy.horde._storage.table import Write
from otpy.testing import eventually

PATIENT = 30.0  # seconds


class SlowTable:
    """A table with one connection, whose loads wait until the test lets them end."""

    connections = 1
    database = None

    def __init__(self):
        self.batches = SimpleQueue()
        self.may_end = threading.Event()

    def again(self):
        return self

    def close(self):
        pass

    def load(self, identities):
        self.batches.put(identities)
        self.may_end.wait(PATIENT)
        return identities


@pytest.fixture
def busy(node):
    """A queue whose only worker is in a load, and the task that waits for that load."""
    queue = TableQueue(current(), SlowTable(), 1)
    first = task.async_(queue.ask, "load", Job(b"ann"))
    assert queue.table.batches.get(timeout=PATIENT) == [b"ann"]
    yield queue, first
    queue.table.may_end.set()
    queue.close()


def test_keys_do_not_wait_for_the_lock_while_the_workers_are_busy(busy):
    queue, first = busy
    with queue.workers.lock:
        second = task.async_(queue.ask, "load", Job(b"bob"))
        eventually(lambda: queue.lanes["load"].arrivals)
        queue.table.may_end.set()
        assert task.await_(first, PATIENT) == b"ann"
    assert task.await_(second, PATIENT) == b"bob"


def test_a_job_that_was_given_up_never_reaches_the_table(busy):
    queue, _ = busy
    job = Job(b"bob")

    def give_up():
        eventually(lambda: queue.lanes["load"].arrivals)
        job.finish(StoreError("given up"))

    task.async_(give_up)
    with pytest.raises(StoreError, match="given up"):
        queue.ask("load", job)
    queue.table.may_end.set()
    assert queue.ask("load", Job(b"cy")) == b"cy"
    assert queue.table.batches.get_nowait() == [b"cy"]


def test_a_batch_has_one_write_for_each_key(node):
    """A successor may write while the write of a killed process still waits."""
    lane = TableQueue(current(), SlowTable(), 1).lanes["write"]
    jobs = [Job(Write(identity, None, None, None)) for identity in (b"ann", b"bob", b"ann")]
    lane.arrivals.extend(jobs)
    assert [lane.take(), lane.take()] == [jobs[:2], jobs[2:]]
