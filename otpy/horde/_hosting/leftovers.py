"""Removes the proofs that ``prover.py`` has left in the table."""

from contextlib import suppress

from otpy import process
from otpy.horde._key.horde import LocalHorde
from otpy.horde._storage.proof_rows import remove_leftovers
from otpy.horde._storage.queue import TableQueue
from otpy.terms.errors import ReceiveTimeout, StoreError
from otpy.terms.messages import Down

INTERVAL = 10.0  # seconds between two searches for abandoned proofs


def keep_removing_leftovers(horde: LocalHorde, queue: TableQueue) -> None:
    process.monitor(horde.pid)
    while not horde.is_leaving:  # leave the database to the last saves of the stopping keys
        with suppress(StoreError):  # the waker already reports database outages
            queue.query(lambda table: remove_leftovers(table, horde.node.clock.wall()))
        with suppress(ReceiveTimeout):
            process.receive(Down, timeout=INTERVAL)
            return
