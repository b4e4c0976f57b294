"""A database that answers late, and the pauses that it causes."""

from contextlib import contextmanager
from itertools import pairwise

import pytest

from otpy import process
from otpy.cron import MemoryLedger
from otpy.cron._sqlite import SqliteTransaction
from otpy.terms.errors import StoreError

ROUND_TRIP = 0.02


class Distance:
    """Makes each query of the ledger take time, and counts the work of each transaction."""

    def __init__(self, monkeypatch):
        self.trips, self.changes = [], []
        self.steps = 0  # of SQLite's virtual machine, in hundreds
        self.max_changes = float("inf")  # beyond which a transaction runs out of time
        transaction = MemoryLedger.transaction

        def count_steps():
            self.steps += 1

        @contextmanager
        def counted(database, exclusive=True):
            with transaction(database, exclusive) as made:
                self.trips.append(0)
                before = made.connection.total_changes
                made.connection.set_progress_handler(count_steps, 100)
                yield made
                self.changes.append(made.connection.total_changes - before)
                if self.changes[-1] > self.max_changes:
                    raise StoreError("no answer in time")
            process.sleep(ROUND_TRIP * self.trips[-1])

        def with_trip(method):
            def call(*given):
                self.trips[-1] += 1
                return method(*given)

            return call

        monkeypatch.setattr(MemoryLedger, "transaction", counted)
        # A server's driver sends a ``write`` with the next query, so it costs no trip.
        monkeypatch.setattr(SqliteTransaction, "write", SqliteTransaction.change)
        for name in ("rows", "change"):
            monkeypatch.setattr(
                SqliteTransaction, name, with_trip(getattr(SqliteTransaction, name))
            )


@pytest.fixture
def distance(monkeypatch):
    return Distance(monkeypatch)


def longest_pause(job):
    times = [began for _, _, _, began in job.runs]
    return max(later - earlier for earlier, later in pairwise(times))
