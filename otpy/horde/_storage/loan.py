"""Lends an idle worker's connection to a durable server, so that it can check its own row.

This saves two thread switches. The server accepts only a prompt and successful answer, and
otherwise leaves the check to the worker. The server thus never has to connect or report an error.

A server acquires ``lock`` only while the worker is marked as idle, and the worker calls ``reclaim``
whenever it has become busy. The two therefore never use the connection at the same time.
"""

import threading

from otpy.horde._storage.job import Job
from otpy.horde._storage.table import Table


class Loan:
    """A worker's connection, which a durable server borrows by holding ``lock``."""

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
