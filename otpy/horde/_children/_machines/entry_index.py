"""The entries of a horde's children as one node knows them, with their indexes.

Rules:

1. Of two concurrent entries, an entry in a final state wins. Next the higher epoch decides, and
   then the owners' scores. All nodes thus choose the same entry.
2. An ended child keeps its entry for a while, because a concurrent takeover would win against a
   deleted entry and revive the child. The oldest supervisor deletes the entry after
   ``REMEMBERED_TIME``.
3. An unreachable member may return, and revive an ended child that it knew. So the end of a child
   that existed when a member was lost is remembered for longer: in the map while the member counts
   as away, and then as a *tombstone*, a bare key on each node. Children that were added later need
   no tombstones, so the number of tombstones is bounded.
"""

from collections.abc import Iterable
from itertools import takewhile
from typing import Any

from msgspec.structs import replace

from otpy._crdt._machines.exchange import ABSENCE_TIMEOUT
from otpy._crdt._machines.replicated_map import Key, ReplicatedMap, Version, latest
from otpy.horde._children._machines.entries import (
    ENTRY_FIELDS,
    FINAL,
    STATES,
    Entry,
    read,
    score,
    written,
)
from otpy.horde._members._machines.liveness import GONE, LEAVING, LOST
from otpy.terms.pid import Pid
from otpy.terms.values import is_tuple

REMEMBERED_TIME = 60.0  # seconds for which the entry of an ended child stays in the map
# Seconds for which an ended child is remembered, so that a returning member cannot revive it.
TOMBSTONE_TIME = 24 * 3600.0
MAX_TOMBSTONES = 100_000  # the most ended children that a node remembers for lost members
MEMBERS = ("members", None)  # the map's key for the list of nodes that may run children
UNLIMITED = -1
# The states in which an entry is listed in ``EntryIndex.owned``, and adds to its owner's load.
LOAD = ("free", "assigned", "running", "ending")
Keys = dict[Key, None]


class EntryIndex:
    """Any thread may read the index, but only the supervisor's process writes it."""

    def __init__(self, replicated: ReplicatedMap, me: Pid) -> None:
        self.map = replicated
        self.me = me
        self.entries: dict[Key, tuple[Version, Entry]] = {}
        self.named: dict[Key, bytes] = {}  # each child's specification, encoded with field names
        self.last_pid: dict[Key, Pid] = {}  # each child's latest pid, even if the child has stopped
        self.by_pid: dict[Pid, Key] = {}
        self.owned: dict[Pid | None, Keys] = {}
        # For each name, the children that have taken it.
        self.claims: dict[bytes, tuple[Key, ...]] = {}
        self.failing: Keys = {}
        # What each supervisor has announced: its ``max_children``, or True if it is stopping.
        self.joined: dict[Pid, Any] = {}
        self.leaving: dict[Pid, None] = {}
        self.listed: tuple[str, ...] | None = None  # the nodes that may have children; None for all
        self.now = float("-inf")  # the time of the last call of ``forget``
        self.last_loss = float("-inf")  # the latest time at which a member became unreachable
        self.known_since: dict[Key, float] = {}
        self.ended_at: dict[Key, float] = {}
        # The ended children that an unreachable member may still consider alive. Each value holds
        # the time at which the child was added, and the time at which this record expires.
        self.tombstones: dict[Key, tuple[float, float]] = {}

    # Reading entries.

    def entry(self, key: Key) -> Entry | None:
        """Return a child's entry, or None. Of concurrent entries, return the one that wins."""
        found = self.entries.get(key)
        return None if found is None else found[1]

    def is_listed(self, key: Key) -> bool:
        found = self.entries.get(key)
        return found is not None and found[1].state != "ended"

    def spec(self, key: Key, entry: Entry) -> bytes:
        """Return the specification of a child, with the names of its fields if they are known."""
        return self.named.get(key, entry.spec)

    def load(self, owner: Pid) -> int:
        """Return the number of children that a supervisor runs or is to run."""
        return len(self.owned.get(owner, ()))

    def losers(self, key: Key) -> list[Entry]:
        """Return a child's concurrent entries that have lost to its current entry."""
        if len(self.map.entries[key]) == 1:
            return []
        others = [one for one in self.map.versions(key) if one != self.entries[key][0]]
        return [entry for one in others if (entry := read(one.value))]

    def able(self, members: Iterable[Pid]) -> list[Pid]:
        """Return the ``members`` that are not stopping, and that ``set_members`` allows."""
        listed = self.listed
        return [
            one
            for one in members
            if one not in self.leaving and (listed is None or one.node in listed)
        ]

    # The children's names in registries.

    def is_reserved(self, name: bytes, key: Key) -> bool:
        """Return whether ``name`` is reserved for a child other than ``key``."""
        claimants = self.claims.get(name, ())
        mine = self.entry(key) if key in claimants else None
        for other in claimants:
            entry = None if other == key else self.entry(other)
            if entry is None or not entry.keeps_names:
                continue
            if mine is None or not mine.keeps_names or entry.facts.born < mine.facts.born:
                return True
        return False

    def holder_of(self, name: bytes, pid: Pid) -> Key | None:
        """Return the child that holds ``name``.

        ``pid`` is the registered process, which is the child itself or one of its descendants.
        """
        if (key := self.by_pid.get(pid)) is not None:
            return key
        for key in self.claims.get(name, ()):
            entry = self.entry(key)
            if entry is not None and entry.pid is not None and entry.pid.node == pid.node:
                return key
        return None

    # Applying changes of the replicated map.

    def changed(self, keys: Iterable[Key]) -> None:
        for key in keys:
            if not is_tuple(key):
                self._read(key)
            elif key == MEMBERS:
                found = latest(self.map.versions(key))
                self.listed = found[0] if found is not None and is_tuple(found[0]) else None
            elif key[0] == LEAVING and type(key[-1]) is Pid:
                self._read_supervisor(key[-1])

    def _read_supervisor(self, pid: Pid) -> None:
        values = [one.value for one in self.map.versions((LEAVING, pid))]
        if values:
            self.joined[pid] = values[0]
        else:
            self.joined.pop(pid, None)
        if any(value is True for value in values):
            self.leaving[pid] = None
        elif pid != self.me:
            self.leaving.pop(pid, None)

    def _read(self, key: Key) -> None:
        found = [(one, entry) for one in self.map.versions(key) if (entry := read(one.value))]
        if not found:
            self._remove(key)
            return
        new = found[0] if len(found) == 1 else max(found, key=_order)
        for named in new[0].value[ENTRY_FIELDS:][:1]:
            if type(named) is bytes:
                self.named[key] = named
        self._set(key, new)
        born, _ = self.tombstones.pop(key, (None, None))
        if born is not None and new[1].facts.born <= born and new[1].state not in FINAL:
            ending = replace(new[1], epoch=new[1].epoch + 1, state="ending", pid=None, data=None)
            self._put(key, ending)

    def _put(self, key: Key, entry: Entry) -> None:
        self.map.put(key, written(entry, None if entry.state == "ended" else self.named.get(key)))
        self._set(key, (self.map.entries[key][0], entry))

    def _set(self, key: Key, new: tuple[Version, Entry]) -> None:
        old = self.entry(key)
        entry = new[1]
        self.entries[key] = new
        self._index(key, old, entry)
        if old is None or (old.state == "ended" and entry.state != "ended"):
            self.known_since[key] = self.now
        if entry.pid is not None and self.last_pid.get(key) != entry.pid:
            self._forget_pid(key)
            self.last_pid[key] = entry.pid
            self.by_pid[entry.pid] = key
        if entry.state == "ended":
            self.ended_at.setdefault(key, self.now)
            self.named.pop(key, None)
        else:
            self.ended_at.pop(key, None)

    def _index(self, key: Key, old: Entry | None, new: Entry | None) -> None:
        if old is not None and old.state in LOAD:
            del self.owned[old.owner][key]
            if not self.owned[old.owner]:
                del self.owned[old.owner]
        if new is not None and new.state in LOAD:
            self.owned.setdefault(new.owner, {})[key] = None
        if new is not None and (new.state == "given_up" or new.facts.failure is not None):
            self.failing[key] = None
        else:
            self.failing.pop(key, None)
        before = _names(old)
        after = _names(new)
        if before == after:
            return
        # Apply only the differences, so that other threads never miss a name that the child keeps.
        for name in after:
            if name not in before:
                self.claims[name] = (*self.claims.get(name, ()), key)
        for name in before:
            if name not in after:
                if left := tuple(one for one in self.claims.get(name, ()) if one != key):
                    self.claims[name] = left
                else:
                    self.claims.pop(name, None)

    def _forget_pid(self, key: Key) -> None:
        pid = self.last_pid.pop(key, None)
        if pid is not None and self.by_pid.get(pid) == key:
            del self.by_pid[pid]

    def _remove(self, key: Key) -> None:
        old = self.entry(key)
        if old is None:
            return
        del self.entries[key]
        self._index(key, old, None)
        self._forget_pid(key)
        self.named.pop(key, None)
        self.ended_at.pop(key, None)
        known_to_lost = self.known_since.pop(key) <= self.last_loss
        if old.state == "ended" and known_to_lost and len(self.tombstones) < MAX_TOMBSTONES:
            self.tombstones[key] = (old.facts.born, self.last_loss + TOMBSTONE_TIME)

    # Removing ended children and supervisors.

    def forget(self, now: float, members: Iterable[Pid], lost_at: float | None) -> None:
        """Delete the entries of children that ended a while ago. Called about once per second.

        ``lost_at`` is the latest time at which a member was lost that is still unreachable.
        """
        if self.now == float("-inf"):
            self.ended_at = dict.fromkeys(self.ended_at, now)
        self.now = now
        if lost_at is not None:
            self.last_loss = max(self.last_loss, lost_at)
        for key in list(takewhile(lambda key: self.tombstones[key][1] <= now, self.tombstones)):
            del self.tombstones[key]
        if any(one < self.me for one in members):
            return
        old = takewhile(lambda one: now - one[1] > REMEMBERED_TIME, self.ended_at.items())
        for key, since in list(old):
            if lost_at is None or self.known_since[key] > lost_at or now - since > ABSENCE_TIMEOUT:
                self.map.delete(key)
                self._remove(key)

    def forget_supervisor(self, pid: Pid) -> None:
        self.map.delete((LEAVING, pid))
        self.map.delete((LOST, pid))
        self.map.delete((GONE, pid))
        self._read_supervisor(pid)


def _names(entry: Entry | None) -> tuple[bytes, ...]:
    return () if entry is None or entry.state in FINAL else entry.facts.names


def _order(found: tuple[Version, Entry]) -> tuple[Any, Pid]:
    return _rank(found[1]), found[0].replica


def _rank(entry: Entry) -> tuple[bool, int, bytes, int, bool]:
    owner = entry.owner
    order = b"" if owner is None else score(entry.spec, owner.node)
    return entry.state in FINAL, entry.epoch, order, STATES.index(entry.state), entry.pid is None
