"""Remembers which writes have failed, so that their retries do not fail the same way."""

from collections import defaultdict
from itertools import count

from otpy.horde._storage.sql import Change

# The most rows that are remembered. A server that gives up never comes back to remove its entry.
CAPACITY = 20_000


class Setbacks:
    """The recent failures of one horde's writes, by the ids of their rows.

    All workers share this object without a lock. A lost entry only costs one more failed attempt.
    """

    def __init__(self) -> None:
        self._locked: set[str] = set()
        self._groups: dict[str, int] = {}
        self._numbers = count(1)

    def note_locked(self, id_: str) -> None:
        if len(self._locked) >= CAPACITY:
            self._locked.clear()
        self._locked.add(id_)

    def has_locked(self, changes: list[Change]) -> bool:
        """Return whether one of the changes is tried again after it has met a lock."""
        return bool(self._locked) and any(one.id in self._locked for one in changes)

    def set_apart(self, changes: list[Change]) -> None:
        """Give these changes a transaction of their own when they are tried again."""
        if len(self._groups) >= CAPACITY:
            self._groups.clear()
        number = next(self._numbers)
        for one in changes:
            self._groups[one.id] = number

    def groups(self, changes: list[Change]) -> list[list[Change]]:
        """Divide changes into transactions. Those that have failed most recently come last."""
        groups = defaultdict[int, list[Change]](list)
        for one in changes:
            groups[self._groups.get(one.id, 0)].append(one)
        return [groups[number] for number in sorted(groups)]

    def forget(self, ids: list[str]) -> None:
        """Forget the failures of rows that have now been written."""
        if self._locked or self._groups:
            for id_ in ids:
                self._locked.discard(id_)
                self._groups.pop(id_, None)
