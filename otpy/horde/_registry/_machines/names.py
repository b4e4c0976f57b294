"""The names of a horde's registry on one node, on top of a replicated map.

Each key has at most one record ``(pid, value, epoch)``. Rules:

1. A key is free if it has no record, or if the process in its record has ended or is unreachable. A
   process that takes over such a key gets a higher epoch. A child of a horde brings an epoch of its
   own (``entries.name_epoch``).
2. Of two concurrent records, the record with the higher epoch wins. A hash of the key and the node
   breaks a tie. No clock is involved, so all nodes choose the same record. If the user has given a
   ``resolve`` function, the node of the winning record calls it for the final decision, and until
   then each node keeps the record that it had.
3. While a process lives, only its own node removes its record. Only that node notifies the process
   of a lost conflict, and does so once.
4. If the record of a living process is removed nevertheless, the node of that process writes it
   again.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any, TypeGuard

from otpy._crdt._machines.replicated_map import Key, ReplicatedMap, latest
from otpy.terms.pid import Pid
from otpy.terms.values import is_tuple

META = "meta"  # metadata is stored in the map under ``(META, key)``
Record = tuple[Pid, Any, int]


@dataclass(slots=True)
class Registered:
    """A process has registered a key. If ``update`` is True, only the key's value has changed."""

    key: Key
    pid: Pid
    value: Any
    update: bool = field(default=False, compare=False)


@dataclass(slots=True)
class Unregistered:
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
    """Asks the user's ``resolve`` function to choose between two records.

    The loser must then be passed to ``Names.decided``.
    """

    key: Key
    first: Record
    second: Record


Event = Registered | Unregistered | Conflict | Undecided


class Keys(dict[Key, None]):
    """The keys of one process. The class distinguishes a set of keys from a single key."""


NONE = Keys()


def _is_record(value: Any) -> TypeGuard[Record]:
    return is_tuple(value) and len(value) == 3 and type(value[0]) is Pid and type(value[2]) is int


def rank(key: Key, record: Record) -> tuple[int, bytes, Pid]:
    """Return the rank of a record in a conflict; the highest wins."""
    pid = record[0]
    digest = blake2b(f"{key!r}\0{pid.node}".encode("utf-8", "replace"), digest_size=8).digest()
    return record[2], digest, pid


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
        self.records: dict[Key, Record] = {}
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
        if key not in self.records and key in self.map.entries:
            # Another node's record has just arrived, and is not applied yet.
            self._record_changed(key)
        old = self.records.get(key)
        if old is not None and reachable(old[0]):
            return old[0]
        self._put(key, (pid, value, epoch if old is None else max(epoch, old[2] + 1)))
        return None

    def unregister(self, key: Key, pid: Pid) -> bool:
        record = self.records.get(key)
        if record is None or record[0] != pid:
            return False
        self._delete(key, pid)
        self._set(key, self._winner(key))
        self.unregistered += 1
        return True

    def _delete(self, key: Key, pid: Pid) -> None:
        records = [one for one in self.map.versions(key) if _is_record(one.value)]
        self.map.delete(key, [one for one in records if one.value[0] == pid])

    def update(self, key: Key, pid: Pid, value: Any) -> bool:
        record = self.records.get(key)
        if record is None or record[0] != pid:
            return False
        self._put(key, (pid, value, record[2]))
        return True

    def pid_down(self, pid: Pid) -> None:
        for key in self.keys_of(pid):
            self.unregister(key, pid)

    def keys_of(self, pid: Pid) -> list[Key]:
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
        self.map.delete((META, key))
        self.meta.pop(key, None)

    # Changes from other nodes.

    def changed(self, keys: list[Key]) -> None:
        for key in dict.fromkeys(keys):
            if not (is_tuple(key) and len(key) == 2):
                self._record_changed(key)
            elif (found := latest(self.map.versions(key))) is not None:
                self.meta[key[1]] = found
            else:
                self.meta.pop(key[1], None)

    def _record_changed(self, key: Key) -> None:
        old = self.records.get(key)
        versions = self.map.entries.get(key, ())
        if old is None and len(versions) == 1 and _is_record(versions[0].value):
            # This is the usual case: a new key without a conflict.
            record = self.records[key] = versions[0].value
            self._hold(record[0], key)
            if self.reports:
                self.events.append(Registered(key, record[0], record[1]))
            return
        new = self._winner(key)
        rival = None if new is None else self._rival(key, new)
        if new is not None and rival is not None:
            if self.is_here(new[0]) and key not in self.undecided:
                self.undecided[key] = None
                self.events.append(Undecided(key, new, rival))
            same = (one for one in self._records(key) if old is not None and one[0] == old[0])
            new = next(same, new)
        if old is not None and self.is_here(old[0]) and (new is None or new[0] != old[0]):
            if new is None:
                self._put(key, (old[0], old[1], old[2] + 1))
                return
            self.events.append(Conflict(key, old[0], old[1], new[0]))
        self._set(key, new)
        if rival is not None:
            return
        losers = [one for one in self.map.versions(key) if one.value is not new]
        losers = [one for one in losers if not _is_record(one.value) or self.is_here(one.value[0])]
        if losers:
            self.map.delete(key, losers)

    def _records(self, key: Key) -> list[Record]:
        return [one.value for one in self.map.versions(key) if _is_record(one.value)]

    def _winner(self, key: Key) -> Record | None:
        records = self._records(key)
        if len(records) < 2:
            return records[0] if records else None
        return max(records, key=lambda record: rank(key, record))

    def _rival(self, key: Key, winner: Record) -> Record | None:
        """Return the best rival of ``winner``, if ``resolve`` decides conflicts."""
        if not self.asks:
            return None
        records = [record for record in self._records(key) if record[0] != winner[0]]
        return max(records, key=lambda record: rank(key, record), default=None)

    def decided(self, key: Key, loser: Pid) -> None:
        """Remove the record of the process that the user's ``resolve`` function has rejected."""
        self.undecided.pop(key, None)
        # If one of the two processes has ended meanwhile, the survivor keeps the key.
        if len({record[0] for record in self._records(key)}) > 1:
            self._delete(key, loser)
        self._record_changed(key)

    def remove(self, gone: Callable[[Pid], bool]) -> None:
        found = [
            (key, one.value[0])
            for key, versions in self.map.entries.items()
            for one in versions
            if _is_record(one.value) and gone(one.value[0])
        ]
        for key, pid in found:
            self._delete(key, pid)
            self._record_changed(key)

    # Updating ``records`` and its index by process.

    def _put(self, key: Key, record: Record) -> None:
        self.map.put(key, record)
        self._set(key, record)

    def _set(self, key: Key, new: Record | None) -> None:
        old = self.records.get(key)
        if new is None:
            self.records.pop(key, None)
        else:
            self.records[key] = new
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
