"""Removes the proofs that ``prover.py`` has left in the table."""

from contextlib import suppress

from otpy import process
from otpy.horde._key.horde import LocalHorde
from otpy.horde._storage.proof_rows import remove_leftovers
from otpy.horde._storage.queue import TableQueue
from otpy.terms.errors import ReceiveTimeout, StoreError
from otpy.terms.messages import Down

INTERVAL = 10.0  # seconds between two searches for proofs


def start_removing_leftovers(horde: LocalHorde) -> None:
    """Start the background process that removes proofs, if the horde has a table."""
    if (queue := horde.storage.queue) is not None:
        horde.node.make("green", _run, (horde, queue)).start()


def _run(horde: LocalHorde, queue: TableQueue) -> None:
    process.monitor(horde.pid)
    while not horde.is_leaving:  # leave the database to the last saves of the stopping keys
        with suppress(StoreError):  # the waker already reports database outages
            queue.query(lambda table: remove_leftovers(table, horde.node.clock.wall()))
        with suppress(ReceiveTimeout):
            process.receive(Down, timeout=INTERVAL)
            return
