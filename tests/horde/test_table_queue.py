"""The batches in which the writes of keys reach the table."""

from otpy.horde._storage.job import Job
from otpy.horde._storage.queue import TableQueue
from otpy.horde._storage.table import Write
from otpy.runtime._current import current


def test_a_batch_has_one_write_for_each_key(node):
    """A successor may write while the write of a killed process still waits."""
    queue = TableQueue(current(), None, 1)
    jobs = [Job(Write(identity, None, None, None)) for identity in (b"ann", b"bob", b"ann")]
    queue.waiting["write"].update(dict.fromkeys(jobs))
    assert [queue._take("write"), queue._take("write")] == [jobs[:2], jobs[2:]]
