"""Decides which batch gets the next free connection, among those of the hordes on one database.

A batch cannot be interrupted once it runs. So the batches that are likely to hang may never hold
all connections, and quick batches may overtake slow ones.
"""

from collections.abc import Sequence
from operator import attrgetter

from otpy.horde._storage.lanes import Lane

MAX_CONNECTIONS = 4
SLOW_TIME = 0.5  # seconds from which a batch counts as slow
MAX_SLOW = 2  # connections for the lanes whose latest batch was slow
MAX_RISKY = 3  # connections for those, for writes to users' tables, and for hordes that hold two


class LaneOrder:
    """Alternates between the quickest lane and the one that has waited longest."""

    def __init__(self) -> None:
        self._prefers_quickest = False

    def choose(self, ready: list[Lane], running: Sequence[Lane]) -> Lane | None:
        """Return the lane to run next, if any may run. ``ready`` begins with the oldest lane."""
        if self._prefers_quickest:
            ready = sorted(ready, key=attrgetter("seconds"))
        for lane in ready:
            if _may_begin(lane, running):
                self._prefers_quickest = not self._prefers_quickest
                return lane
        return None


def _may_begin(lane: Lane, running: Sequence[Lane]) -> bool:
    client = lane.client
    if lane.taker is not None or client.running >= client.limit:
        return False
    if _is_slow(lane) and sum(map(_is_slow, running)) >= MAX_SLOW:
        return False
    if len(running) < MAX_RISKY or not (client.running or _may_hang(lane)):
        return True
    return not all(
        one.client is client or one.client.running > 1 or _may_hang(one) for one in running
    )


def _is_slow(lane: Lane) -> bool:
    return lane.seconds >= SLOW_TIME


def _may_hang(lane: Lane) -> bool:
    return _is_slow(lane) or lane.writes_user_table
