"""The names of a horde's registry on one node, on top of a replicated map.

Each key has at most one row ``(pid, value, epoch)``. Rules:

1. A key is free if it has no row, or if the process in its row has ended or is unreachable. A
   process that takes over such a key gets a higher epoch. A child of a horde brings an epoch of its
   own (``entries.name_epoch``).
2. Of two concurrent rows, the row with the higher epoch wins. A hash of the key and the node breaks
   a tie. No clock is involved, so all nodes choose the same row. If the user has given a
   ``resolve`` function, the node of the winning row calls it for the final decision, and until then
   each node keeps the row that it had.
3. While a process lives, only its own node removes its row. Only that node notifies the process of
   a lost conflict, and does so once.
4. If the row of a living process is removed nevertheless, the node of that process writes it again.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any, TypeGuard

from otpy.crdt._machines.replicated_map import Key, ReplicatedMap, Version, latest
from otpy.terms.pid import Pid
from otpy.terms.values import is_tuple

META = "meta"  # metadata is stored in the map under ``(META, key)``
Row = tuple[Pid, Any, int]


@dataclass(slots=True)
class Registered:
    """A process has registered a key. If ``update`` is True, only the key's value has changed."""

    key: Key
    pid: Pid
    value: Any
    update: bool = field(default=False, compare=False)


@dataclass(slots=True)
class Unregistered:
    """A process is no longer registered under a key."""

    key: Key
    pid: Pid


@dataclass(slots=True)
class Conflict:
    """The local process ``pid`` has lost a key to ``winner``, and must be notified."""

    key: Key
    pid: Pid
    value: Any
    winner: Pid


@dataclass(slots=True)
class Undecided:
    """Asks the user's ``resolve`` function to choose between two rows.

    The loser must then be passed to ``Names.decided``.
    """

    key: Key
    first: Row
    second: Row


Event = Registered | Unregistered | Conflict | Undecided


class Keys(dict[Key, None]):
    """The keys of one process. The class distinguishes a set of keys from a single key."""


NONE = Keys()


def _is_row(value: Any) -> TypeGuard[Row]:
    return is_tuple(value) and len(value) == 3 and type(value[0]) is Pid and type(value[2]) is int


def rank(key: Key, row: Row) -> tuple[int, bytes, Pid]:
    """Return the rank of a row in a conflict; the highest wins."""
    pid = row[0]
    digest = blake2b(f"{key!r}\0{pid.node}".encode("utf-8", "replace"), digest_size=8).digest()
    return row[2], digest, pid


class Names:
    """The state machine of a registry on one node.

    ``is_here`` returns whether a process belongs to this node. If ``reports`` is False, the events
    ``Registered`` and ``Unregistered`` are left out. If ``asks`` is True, the user's ``resolve``
    function decides conflicts.
    """

    def __init__(
        self,
        replicated: ReplicatedMap,
        is_here: Callable[[Pid], bool],
        reports: bool = True,
        asks: bool = False,
    ) -> None:
        self.map = replicated
        self.is_here = is_here
        self.reports = reports
        self.asks = asks
        self.undecided: dict[Key, None] = {}
        self.rows: dict[Key, Row] = {}
        self.held: dict[Pid, Any] = {}  # each process's only key, or ``Keys`` if it has several
        self.meta: dict[Key, tuple[Any, float]] = {}  # each metadata value, and when it was written
        self.unregistered = 0  # how many keys the processes of this node have unregistered so far
        self.new: list[Pid] = []  # local processes that have just registered their first key
        self.events: list[Event] = []  # the events that the registry's server has yet to handle

    # Operations of the processes on this node.

    def register(
        self, key: Key, pid: Pid, value: Any, reachable: Callable[[Pid], bool], epoch: int = 0
    ) -> Pid | None:
        """Register ``pid`` under ``key``, with an epoch of at least ``epoch``.

        Return None on success, or the process that already has the key.
        """
        if key not in self.rows and key in self.map.entries:
            self._row_changed(key)  # another node's row has just arrived, and is not applied yet
        old = self.rows.get(key)
        if old is not None and reachable(old[0]):
            return old[0]
        self._put(key, (pid, value, epoch if old is None else max(epoch, old[2] + 1)))
        return None

    def unregister(self, key: Key, pid: Pid) -> bool:
        """Remove a key of a process; return whether the process had it."""
        row = self.rows.get(key)
        if row is None or row[0] != pid:
            return False
        self._delete(key, pid)
        self._set(key, self._winner(key))
        self.unregistered += 1
        return True

    def _delete(self, key: Key, pid: Pid) -> None:
        self.map.delete(key, [one for one in self.map.versions(key) if _pid_of(one) == pid])

    def update(self, key: Key, pid: Pid, value: Any) -> bool:
        """Replace the value of a process's key; return whether the process has the key."""
        row = self.rows.get(key)
        if row is None or row[0] != pid:
            return False
        self._put(key, (pid, value, row[2]))
        return True

    def pid_down(self, pid: Pid) -> None:
        """Remove the keys of a process of this node that has ended."""
        for key in self.keys_of(pid):
            self.unregister(key, pid)

    def keys_of(self, pid: Pid) -> list[Key]:
        """Return the keys of a process of any node."""
        return list(self._keys(pid))

    def _keys(self, pid: Pid) -> "Keys":
        keys = self.held.get(pid, NONE)
        return keys if isinstance(keys, Keys) else Keys({keys: None})

    # Metadata.

    def put_meta(self, key: Key, value: Any, time: float) -> None:
        """Set metadata. Of two concurrent calls the later one counts, by the nodes' clocks."""
        self.meta[key] = (value, time)
        self.map.put((META, key), self.meta[key])

    def delete_meta(self, key: Key) -> None:
        """Remove metadata, if there is any."""
        self.map.delete((META, key))
        self.meta.pop(key, None)

    # Changes from other nodes.

    def changed(self, keys: list[Key]) -> None:
        """Update the table for the ``keys`` that other nodes have changed in the map."""
        for key in dict.fromkeys(keys):
            if is_tuple(key) and len(key) == 2:
                self._meta_changed(key)
            else:
                self._row_changed(key)

    def _meta_changed(self, key: Key) -> None:
        found = latest(self.map.versions(key))
        if found is None:
            self.meta.pop(key[1], None)
        else:
            self.meta[key[1]] = found

    def _row_changed(self, key: Key) -> None:
        old = self.rows.get(key)
        versions = self.map.entries.get(key, ())
        if old is None and len(versions) == 1 and _is_row(versions[0].value):
            row = self.rows[key] = versions[0].value  # the usual case: a new key without a conflict
            self._hold(row[0], key)
            if self.reports:
                self.events.append(Registered(key, row[0], row[1]))
            return
        new = self._winner(key)
        rival = None if new is None else self._rival(key, new)
        if new is not None and rival is not None:
            if self.is_here(new[0]) and key not in self.undecided:
                self.undecided[key] = None
                self.events.append(Undecided(key, new, rival))
            new = next(
                (row for row in self._rows(key) if old is not None and row[0] == old[0]), new
            )
        if old is not None and self.is_here(old[0]) and (new is None or new[0] != old[0]):
            if new is None:
                self._put(key, (old[0], old[1], old[2] + 1))
                return
            self.events.append(Conflict(key, old[0], old[1], new[0]))
        self._set(key, new)
        if rival is not None:
            return
        losers = [one for one in self.map.versions(key) if one.value is not new]
        losers = [one for one in losers if not _is_row(one.value) or self.is_here(one.value[0])]
        if losers:
            self.map.delete(key, losers)

    def _rows(self, key: Key) -> list[Row]:
        return [one.value for one in self.map.versions(key) if _is_row(one.value)]

    def _winner(self, key: Key) -> Row | None:
        rows = self._rows(key)
        if len(rows) < 2:
            return rows[0] if rows else None
        return max(rows, key=lambda row: rank(key, row))

    def _rival(self, key: Key, winner: Row) -> Row | None:
        """Return the best row that competes with ``winner``, if ``resolve`` decides conflicts."""
        if not self.asks:
            return None
        rows = [row for row in self._rows(key) if row[0] != winner[0]]
        return max(rows, key=lambda row: rank(key, row), default=None)

    def decided(self, key: Key, loser: Pid) -> None:
        """Remove the row of the process that the user's ``resolve`` function has rejected."""
        self.undecided.pop(key, None)
        # If one of the two processes has ended meanwhile, the survivor keeps the key.
        if len({row[0] for row in self._rows(key)}) > 1:
            self._delete(key, loser)
        self._row_changed(key)

    def remove(self, gone: Callable[[Pid], bool]) -> None:
        """Remove the rows of processes that have ended with their node."""
        found = [
            (key, one.value[0])
            for key, versions in self.map.entries.items()
            for one in versions
            if _is_row(one.value) and gone(one.value[0])
        ]
        for key, pid in found:
            self._delete(key, pid)
            self._row_changed(key)

    # Updating ``rows`` and its index by process.

    def _put(self, key: Key, row: Row) -> None:
        self.map.put(key, row)
        self._set(key, row)

    def _set(self, key: Key, new: Row | None) -> None:
        old = self.rows.get(key)
        if new is None:
            self.rows.pop(key, None)
        else:
            self.rows[key] = new
        moved = old is None or new is None or old[0] != new[0]
        if old is not None and moved:
            keys = self._keys(old[0])
            if len(keys) > 1:
                del keys[key]
            else:
                del self.held[old[0]]
            if self.reports:
                self.events.append(Unregistered(key, old[0]))
        if new is not None and (moved or old is None or not _equal(old[1], new[1])):
            if moved:
                self._hold(new[0], key)
            if self.reports:
                self.events.append(Registered(key, new[0], new[1], update=not moved))

    def _hold(self, pid: Pid, key: Key) -> None:
        keys = self.held.get(pid, NONE)
        if keys is NONE:
            self.held[pid] = key
            if self.is_here(pid):
                self.new.append(pid)
        elif isinstance(keys, Keys):
            keys[key] = None
        else:
            self.held[pid] = Keys({keys: None, key: None})


def _equal(one: Any, other: Any) -> bool:
    """Return whether two values are equal and of one type, so that 1 differs from True."""
    return type(one) is type(other) and bool(one == other)


def _pid_of(version: Version) -> Pid | None:
    return version.value[0] if _is_row(version.value) else None
