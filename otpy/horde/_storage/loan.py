"""The loan of an idle worker's connection to a key, which then checks its row by itself.

That saves two changes of threads. The key takes only a prompt and successful answer. In any other
case it leaves its check to the worker, so a key never connects or reports an error.

A key acquires ``lock`` only while the worker is marked as idle, and the worker calls ``reclaim``
whenever it has become busy. So the two never use the connection at the same time.
"""

import threading

from otpy.horde._storage.job import Job
from otpy.horde._storage.table import Table


class Loan:
    """The table of one worker. A key holds ``lock`` for as long as it has borrowed it."""

    __slots__ = ("lock", "table", "unfinished")

    def __init__(self, table: Table) -> None:
        self.table = table
        self.lock = threading.Lock()
        self.unfinished: Job | None = None

    def reclaim(self) -> Job | None:
        """Wait until no key has the table; return the check that one has left unfinished.

        The worker must run that check first and alone. Its query may have been sent already, and
        the answer would be too old for any other job.
        """
        with self.lock:
            job, self.unfinished = self.unfinished, None
        return job
