"""Faults of a ledger in memory, and changes to it behind the back of ``Cron``."""

from contextlib import contextmanager

import pytest

from otpy import process
from otpy._runtime._current import current
from otpy.cron import MemoryLedger
from otpy.terms.errors import StoreError


class Faults:
    """The nodes that cannot reach the ledger, and a commit whose answer is lost."""

    def __init__(self, monkeypatch):
        self.cut_off = set()
        self.unanswered = None  # a part of a statement, in the next transaction that has it
        self.then_cut_off = set()
        self.freezes = 0.0  # seconds for which the next node that claims a slot stands still
        transaction = MemoryLedger.transaction

        @contextmanager
        def faulty(database, exclusive=True):
            if current().node.name in self.cut_off:
                raise StoreError("the network is down")
            statements = []
            with transaction(database, exclusive) as made:
                if exclusive:
                    made.connection.set_trace_callback(statements.append)
                yield made
                if not exclusive:
                    statements.append("the job's")
            if self.freezes and any("SET state = 'claimed'" in one for one in statements):
                seconds, self.freezes = self.freezes, 0.0
                process.sleep(seconds)
            if self.unanswered and any(self.unanswered in one for one in statements):
                self.unanswered, self.cut_off = None, self.then_cut_off
                raise StoreError("no answer in time")

        monkeypatch.setattr(MemoryLedger, "transaction", faulty)


@pytest.fixture
def faults(monkeypatch):
    return Faults(monkeypatch)


def change(world, *statements):
    def run():
        with world.ledger.again().transaction() as made:
            for statement in statements:
                made.change(statement)

    world.sim.run(run)
