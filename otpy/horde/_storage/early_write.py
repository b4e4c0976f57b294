"""An *early write*: a save that a stopping horde makes for a server, without waking the server.

The server's process may still wake up for another reason. Its store counts the early write among
its own attempts, and waits for the outcome before it writes again, so the two writes never compete
for the row.
"""

from functools import partial

from otpy.horde._storage._machines.gate import Snapshot
from otpy.horde._storage.job import Job
from otpy.horde._storage.table import Write


class EarlyWrite:
    """The write of one snapshot. The result of its ``job`` is True if the row was changed."""

    __slots__ = ("is_over", "job", "snapshot", "waiter")

    def __init__(self, snapshot: Snapshot, write: Write) -> None:
        self.snapshot = snapshot
        self.is_over = False
        self.waiter: Job | None = None
        self.job = Job(write)
        self.job.wakes.append(self._end)

    def wait(self, waiter: Job) -> None:
        """Wait for the outcome. Raises ``StoreError`` if ``waiter`` is cancelled."""
        waiter.wait(partial(self._add_waiter, waiter))

    # The next two methods may run on different threads. Each sets its own attribute before it reads
    # the attribute of the other, so at least one of them finishes the waiter.

    def _add_waiter(self, waiter: Job) -> None:
        self.waiter = waiter
        if self.is_over:
            waiter.finish(None)

    def _end(self) -> None:
        self.is_over = True
        if self.waiter is not None:
            self.waiter.finish(None)
