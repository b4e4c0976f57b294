"""Counters by name, with the same values on every node.

An answered ``add`` is on the disks of a majority. It counts once, also if the leader dies while it
answers.
"""

from typing import Any

from otpy import ra

Counts = dict[str, int]
CLUSTER = "counters"


class Counters(ra.Machine[Counts]):
    raises_before_changes = True  # so a failed command needs no rebuild of the state

    def init(self, config: Any) -> Counts:
        return {}

    def apply(self, meta: ra.Meta, command: tuple[str, int], state: Counts) -> tuple[Counts, int]:
        name, number = command
        state[name] = state.get(name, 0) + number
        return state, state[name]


def add(name: str, number: int = 1) -> int:
    """Add to a counter; return its new value."""
    count: int = ra.process_command(CLUSTER, (name, number)).reply
    return count


def get(name: str) -> int:
    """Return the value of a counter, with everything that was added before the call."""
    count: int = ra.consistent_query(CLUSTER, lambda counts: counts.get(name, 0)).value
    return count
