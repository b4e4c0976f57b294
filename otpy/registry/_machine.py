"""The tables of a registry: the keys of each process, with their values.

A caller that changes a table must hold its lock. Reading needs no lock, because each read is a
single operation on a dict, or uses a copy made by one. The cost of removing the entries of a
process depends only on their number, not on the size of the table.

``exact`` returns a key of a ``PLAIN`` type as it is. Such keys are the usual ones, so the methods
that are called most do without the call.

A table may still have entries of processes that have just died. ``alive`` has the live processes,
and a key whose holder is dead is free.

``owned`` has the keys of each process. With each entry it notes whether that is of plain types
only, so that no destructor runs when it is freed.
"""

from collections.abc import Container, Iterator, Sequence
from itertools import count, islice, repeat, starmap
from typing import Any

from otpy.terms.patterns import PLAIN, exact, given
from otpy.terms.pid import Pid

Entry = tuple[Pid, Any]
Row = tuple[Any, Pid, Any]


def share(pid: Pid, partitions: int) -> int:
    """Return the index of the partition that stores the entries of a process.

    The numbers of the processes may be evenly spaced, if each start takes several numbers. A plain
    modulo would then leave some partitions empty, so the number is hashed first.
    """
    return ((pid.number * 0x9E3779B1 & 0xFFFFFFFF) >> 8) % partitions


class UniqueEntries:
    """Keys with one holder each. The partitions of a registry share ``table`` and its lock."""

    __slots__ = ("owned", "table")

    def __init__(self, table: dict[Any, Entry]) -> None:
        self.table = table
        self.owned: dict[Pid, dict[Any, bool]] = {}

    def holder(self, key: Any, alive: Container[Pid]) -> Pid | None:
        entry = self.table.get(key if type(key) in PLAIN else exact(key))
        return entry[0] if entry is not None and entry[0] in alive else None

    def add(self, key: Any, pid: Pid, value: Any, alive: Container[Pid]) -> Pid | None:
        """Register the key for ``pid`` if it is free; otherwise return its holder."""
        plain = type(key) in PLAIN
        kept = key if plain else exact(key)
        entry = self.table.get(kept)
        if entry is not None and entry[0] in alive:
            return entry[0]
        # Delete the entry of a dead process first, to keep the table in the order of registration.
        if entry is not None:
            del self.table[kept]
        self.table[kept] = (pid, value)
        owned = self.owned.get(pid)
        if owned is None:
            owned = self.owned[pid] = {}
        owned[kept] = plain and type(value) in PLAIN
        return None

    def replace(self, key: Any, pid: Pid, value: Any) -> None:
        kept = exact(key)
        entry = self.table.get(kept)
        if entry is not None and entry[0] == pid:
            self.table[kept] = (pid, value)
            self.owned[pid][kept] = False

    def drop(self, key: Any, pid: Pid, numbers: Sequence[int] | None = None) -> bool:
        """Remove the key of ``pid``; return whether it had it. ``numbers`` come from ``held``."""
        kept = key if type(key) in PLAIN else exact(key)
        entry = self.table.get(kept)
        if entry is None or entry[0] != pid or (numbers is not None and not numbers):
            return False
        del self.table[kept]
        owned = self.owned[pid]
        del owned[kept]
        if not owned:
            del self.owned[pid]
        return True

    def forget(self, pid: Pid, limit: int, dropped: list[Any]) -> bool:
        """Remove at most ``limit`` keys of a dead process; return whether it has more.

        Entries that are not plain are added to ``dropped``, so that the caller frees them without
        a lock.
        """
        owned = self.owned.get(pid)
        if owned is None:
            return False
        table, more = self.table, len(owned) > limit
        going = starmap(owned.popitem, repeat((), limit)) if more else self.owned.pop(pid).items()
        for kept, plain in going:
            entry = table.get(kept)
            if entry is not None and (entry[0] is pid or entry[0] == pid):  # ``is`` takes less time
                del table[kept]
            if not plain:
                dropped.append((kept, entry))
        return more

    def lookup(self, key: Any, alive: Container[Pid]) -> list[Entry]:
        entry = self.table.get(key if type(key) in PLAIN else exact(key))
        return [entry] if entry is not None and entry[0] in alive else []

    def keys_of(self, pid: Pid) -> list[Any]:
        return [given(kept) for kept in list(self.owned.get(pid, ()))]

    def held(self, key: Any, pid: Pid) -> list[tuple[int, Any]]:
        """Return the value of a process under the key, with its number for ``drop``."""
        entry = self.table.get(exact(key))
        return [(0, entry[1])] if entry is not None and entry[0] == pid else []

    def rows(self, alive: Container[Pid]) -> Iterator[Row]:
        for kept, entry in self.table.copy().items():
            if entry[0] in alive:
                yield given(kept), entry[0], entry[1]

    def size(self) -> int:
        return len(self.table)


class DuplicateEntries:
    """Keys with any number of entries, even several of one process.

    A partition has all entries of its processes.
    """

    __slots__ = ("_next", "_size", "owned", "table")

    def __init__(self) -> None:
        self._next = count()
        self.table: dict[Any, dict[int, Entry]] = {}
        self.owned: dict[Pid, dict[Any, dict[int, bool]]] = {}
        self._size = 0

    def holder(self, key: Any, alive: Container[Pid]) -> Pid | None:
        """Return None, because no process holds a key exclusively."""
        return None

    def add(self, key: Any, pid: Pid, value: Any, alive: Container[Pid]) -> Pid | None:
        plain = type(key) in PLAIN
        kept = key if plain else exact(key)
        number = next(self._next)
        numbers = self.owned.setdefault(pid, {}).setdefault(kept, {})
        numbers[number] = plain and type(value) in PLAIN
        self.table.setdefault(kept, {})[number] = (pid, value)
        self._size += 1
        return None

    def drop(self, key: Any, pid: Pid, numbers: Sequence[int] | None = None) -> bool:
        """Remove entries of ``pid`` under the key: all, or those with ``numbers`` from ``held``.

        Return whether the last one was removed.
        """
        kept = key if type(key) in PLAIN else exact(key)
        owned = self.owned.get(pid)
        mine = owned.get(kept) if owned is not None else None
        if owned is None or mine is None:
            return False
        entries = self.table[kept]
        going = list(mine) if numbers is None else [number for number in numbers if number in mine]
        for number in going:
            del entries[number], mine[number]
        self._size -= len(going)
        if not entries:
            del self.table[kept]
        if mine:
            return False
        del owned[kept]
        if not owned:
            del self.owned[pid]
        return True

    def forget(self, pid: Pid, limit: int, dropped: list[Any]) -> bool:
        """Remove entries as the method of ``UniqueEntries`` does."""
        owned = self.owned.get(pid)
        left = limit
        while owned and left > 0:
            kept, numbers = next(iter(owned.items()))
            entries = self.table[kept]
            going = list(islice(numbers, left))
            for number in going:
                entry = entries.pop(number)
                if not numbers.pop(number):
                    dropped.append((kept, entry))
            left -= len(going)
            self._size -= len(going)
            if not entries:
                del self.table[kept]
            if not numbers:
                del owned[kept]
        if owned:
            return True
        self.owned.pop(pid, None)
        return False

    def lookup(self, key: Any, alive: Container[Pid]) -> list[Entry]:
        """Return the entries of live processes, in the order of registration."""
        entries = self.table.get(key if type(key) in PLAIN else exact(key))
        if entries is None:
            return []
        return [entry for entry in list(entries.values()) if entry[0] in alive]

    def keys_of(self, pid: Pid) -> list[Any]:
        """Return the keys of a process, each once per entry."""
        owned = self.owned.get(pid)
        if owned is None:
            return []
        return [given(kept) for kept, held in owned.copy().items() for _ in range(len(held))]

    def held(self, key: Any, pid: Pid) -> list[tuple[int, Any]]:
        """Return the values of a process under the key, each with its number for ``drop``."""
        kept = exact(key)
        numbers = self.owned.get(pid, {}).get(kept)
        entries = self.table.get(kept)
        if numbers is None or entries is None:
            return []
        found = [(number, entries.get(number)) for number in list(numbers)]
        return [(number, entry[1]) for number, entry in found if entry is not None]

    def rows(self, alive: Container[Pid]) -> Iterator[Row]:
        for kept, entries in self.table.copy().items():
            key = given(kept)
            for pid, value in list(entries.values()):
                if pid in alive:
                    yield key, pid, value

    def size(self) -> int:
        return self._size


Entries = UniqueEntries | DuplicateEntries
