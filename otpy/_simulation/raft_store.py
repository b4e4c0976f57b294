"""The store that a data folder of ``ra`` stands for on a simulated node."""

from collections.abc import Sequence
from random import Random

from otpy import process
from otpy.ra._machines.state import Write
from otpy.ra._store import MemoryStore

USUAL_SYNC = 0.002  # seconds that a write takes at most, unless it is a slow one
SLOW_SYNC = 0.2  # seconds that a slow write takes at most
SLOW_SHARE = 0.02  # the share of all writes


class SimulatedStore(MemoryStore):
    """A store whose writes take virtual time, and which survives the crashes of its node.

    As with SQLite, a crash during a write leaves all of that write or nothing. The seed decides at
    which instant of the write the data becomes durable.
    """

    def __init__(self, draw: Random) -> None:
        super().__init__()
        self._draw = draw

    def write(self, batch: Sequence[tuple[str, Write]]) -> None:
        longest = SLOW_SYNC if self._draw.random() < SLOW_SHARE else USUAL_SYNC
        process.sleep(self._draw.uniform(0.0, longest / 2))
        super().write(batch)
        process.sleep(self._draw.uniform(0.0, longest / 2))
