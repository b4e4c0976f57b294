"""Epochs: each forced shrink and each restore continues a cluster under a new number.

The number ends the cluster's uid, so members of different epochs ignore each other's messages. It
is also the epoch's first term, and the first index that programs see. The log has no gap, because
a machine may keep it. So the core counts *positions*, which are translated for programs.

The number counts the clock's microseconds. A cluster writes fewer entries than that, so
it exceeds every earlier index, even those of which a survivor or a backup knows nothing.
"""

Epochs = tuple[tuple[int, int], ...]  # the number of each, and the position of its first entry
LEAP = 1 << 32  # the least epoch, and the jump beyond the last known index if the clock is behind


def extended(epochs: Epochs, last: int, term: int, now: float) -> Epochs:
    """Return the epochs with a new one, which follows the entry at the position ``last``."""
    known = max(term, index_of(epochs, last), *(number for number, _ in epochs))
    clock = LEAP + int(now * 1_000_000)
    reached = [one for one in epochs if one[1] <= last]
    return (*reached, (clock if clock > known else known + LEAP, last + 1))


def index_of(epochs: Epochs, position: int) -> int:
    """Return the index that programs see for a position."""
    for number, first in reversed(epochs):
        if position >= first:
            return number + position - first
    return position


def position_of(epochs: Epochs, index: int) -> int:
    """Return the position of an index. A position is below all epochs, and stays as it is."""
    for number, first in reversed(epochs):
        if index >= number:
            return first + index - number
    return index


def lineage(uid: str) -> str:
    """Return the part of a uid that all epochs of a cluster share."""
    return uid.partition("/")[0]


def epoch_of(uid: str) -> int:
    return int(uid.partition("/")[2] or 0)


def supersedes(uid: str, other: str) -> bool:
    return lineage(uid) == lineage(other) and epoch_of(uid) > epoch_of(other)
