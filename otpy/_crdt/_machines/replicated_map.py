"""A map that several replicas write at the same time, and that becomes the same on all of them.

A *replica* is identified by the pid of the process that keeps it. Each write, a put or a delete, is
an *event* with the replica's next number. A *vector* has, for each replica, the number of its
latest event that somebody has seen. A key has one *version* per event that no later event has
replaced; it has several only after concurrent writes.

Rules:

1. A write replaces the versions that its replica has seen, or only those that it names.
2. A delete is a version without a value. So a put survives a concurrent delete, and a replica that
   has received the delete can pass it on, also when its author is dead.
3. Changes are applied only if the replica has afterwards seen all that their sender had. Changes
   that come too early wait. So two replicas with equal vectors have equal values.
4. A version that the sender of changes has seen, and does not have, was replaced.
5. A delete is forgotten when all members have seen it. A replica that has not seen a forgotten
   delete (``floor``) gets the whole map.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from math import inf
from operator import itemgetter
from typing import Any

import msgspec

from otpy.terms.pid import Pid
from otpy.terms.values import is_tuple

Key = Any
Vector = dict[Pid, int]
MAX_EARLY_CHANGES = 1_000  # changes that wait; the next exchange of vectors replaces those beyond
# Numbers of ended replicas without any version that are remembered. Other members may name one for
# half an hour more, and their changes wait for as long if it is forgotten here.
MAX_DROPPED_REPLICAS = 1_000
DELETED: Any = object()  # the value of a delete


class Version(msgspec.Struct, frozen=True, eq=False):
    """The value that one event has given to a key. Versions of the same event are equal."""

    replica: Pid
    number: int
    value: Any

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, Version)
            and self.number == other.number
            and self.replica == other.replica
        )

    def __hash__(self) -> int:
        return hash((self.replica, self.number))


Versions = tuple[Version, ...]


@dataclass(slots=True)
class Changes:
    """The events that a replica has seen, and another one has not.

    ``after`` has the events that the other one must have seen already. A ``whole`` map has each
    key that has a version; its ``floor`` is that of the sender. ``dropped`` has numbers that the
    sender has dropped from its vector.
    """

    vector: Vector
    after: Vector
    entries: dict[Key, Versions]
    whole: bool = False
    floor: Vector = field(default_factory=dict[Pid, int])
    dropped: Vector = field(default_factory=dict[Pid, int])


class Log:
    """The keys of one replica's events that are still versions, in the order of their numbers."""

    __slots__ = ("events", "removed")

    def __init__(self) -> None:
        self.events: dict[int, Key] = {}
        self.removed = 0

    def remove(self, number: int) -> None:
        """Remove an event. The dict is renewed at times, because its gaps take time to skip."""
        del self.events[number]
        self.removed += 1
        if self.removed > len(self.events) + 32:
            self.events = dict(self.events)
            self.removed = 0

    def after(self, number: int) -> list[Key]:
        found: list[Key] = []
        for event in reversed(self.events):
            if event <= number:
                break
            found.append(self.events[event])
        return found


class ReplicatedMap:
    def __init__(self, me: Pid) -> None:
        self.me = me
        self.vector: Vector = {}
        self.entries: dict[Key, Versions] = {}
        self.logs = defaultdict[Pid, Log](Log)
        self.deletes: dict[Pid, dict[int, Key]] = {}
        self.floor: Vector = {}  # the latest forgotten delete of each replica
        self.early: list[Changes] = []
        self.leaving: dict[Pid, Vector] = {}  # what members must see before a replica is dropped
        self.dropped: Vector = {}  # numbers that are no longer in the vector

    # Reading and writing.

    def versions(self, key: Key) -> list[Version]:
        return [one for one in self.entries.get(key, ()) if one.value is not DELETED]

    def put(self, key: Key, value: Any) -> None:
        """Set the value of a key, in place of all its versions."""
        self._write(key, value, ())

    def delete(self, key: Key, only: Iterable[Version] | None = None) -> bool:
        """Delete a key, or only these versions of it; return whether there was such a value."""
        held = self.versions(key)
        gone = held if only is None else [one for one in only if one in held]
        if gone:
            self._write(key, DELETED, tuple(one for one in held if one not in gone))
        return bool(gone)

    def _write(self, key: Key, value: Any, kept: Versions) -> None:
        number = self.vector.get(self.me, 0) + 1
        self.vector[self.me] = number
        version = Version(self.me, number, value)
        if key in self.entries:
            self._replace(key, (*kept, version))
        else:
            self._add(key, version)

    def _replace(self, key: Key, new: Versions) -> None:
        old = self.entries.get(key, ())
        for one in old:
            if one not in new:
                self.logs[one.replica].remove(one.number)
                if one.value is DELETED:
                    del self.deletes[one.replica][one.number]
        kept = tuple(one for one in new if one in old)
        if kept:
            self.entries[key] = kept
        else:
            self.entries.pop(key, None)
        for one in new:
            if one not in old:
                self._add(key, one)

    def _add(self, key: Key, one: Version) -> None:
        old = self.entries.get(key)
        self.entries[key] = (one,) if old is None else (*old, one)
        self.logs[one.replica].events[one.number] = key
        if one.value is DELETED:
            self.deletes.setdefault(one.replica, {})[one.number] = key

    # Exchanging.

    def seen(self, replica: Pid) -> int:
        return self.vector.get(replica) or self.dropped.get(replica, 0)

    def own_changes(self, after: int) -> Changes | None:
        """Return the events of this replica after that number, or None if there are none."""
        if self.vector.get(self.me, 0) <= after:
            return None
        keys = self.logs[self.me].after(after)
        entries = {key: self.entries[key] for key in reversed(keys)}
        return Changes(dict(self.vector), {self.me: after}, entries)

    def changes_since(self, seen: Vector) -> Changes | None:
        lacking = [one for one, number in self.vector.items() if seen.get(one, 0) < number]
        if not lacking:
            return None
        if any(seen.get(one, 0) < number for one, number in self.floor.items()):
            return self.whole()
        entries: dict[Key, Versions] = {}
        for one in lacking:
            log = self.logs.get(one)
            for key in reversed(log.after(seen.get(one, 0))) if log is not None else ():
                entries[key] = self.entries[key]
        after = {one: seen.get(one, 0) for one in lacking}
        return Changes(dict(self.vector), after, entries, dropped=dict(self.dropped))

    def whole(self) -> Changes:
        """Return the whole map, which also removes what any forgotten delete has removed here."""
        after = dict.fromkeys(self.vector, 0)
        floor, dropped = dict(self.floor), dict(self.dropped)
        return Changes(dict(self.vector), after, dict(self.entries), True, floor, dropped)

    def receive(self, changes: Changes) -> list[Key] | None:
        """Apply changes, and those that waited for them; return the keys that they name.

        Returns None if the changes have to wait for others.
        """
        changed = self._join(changes)
        if changed is None:
            self.early = [*self.early[1 - MAX_EARLY_CHANGES :], changes]
            return None
        progress = bool(self.early)
        while progress:
            progress, waiting, self.early = False, self.early, []
            for one in waiting:
                more = self._join(one)
                if more is None:
                    self.early.append(one)
                else:
                    changed += more
                    progress = True
        return changed

    def _join(self, changes: Changes) -> list[Key] | None:
        theirs, after = changes.vector, changes.after
        for replica, number in theirs.items():
            known = self.seen(replica)
            if number > known and after.get(replica, inf) > known:
                return None
        replaced = {**changes.dropped, **theirs}
        seen = {**self.dropped, **self.vector}
        fresh: list[tuple[int, Key, Version]] = []
        changed: list[Key] = []
        for key, other in changes.entries.items():
            new = [(one.number, key, one) for one in other if one.number > seen.get(one.replica, 0)]
            lost = key in self.entries and self._keep_survivors(key, other, replaced)
            if new or lost:
                changed.append(key)
            fresh += new
        if changes.whole:
            for key in [key for key in self.entries if key not in changes.entries]:
                if self._keep_survivors(key, (), replaced):
                    changed.append(key)
        fresh.sort(key=itemgetter(0))  # each log is in the order of its numbers
        for _, key, one in fresh:
            self._add(key, one)
        for replica, number in theirs.items():
            if number > self.seen(replica):
                self.vector[replica] = number
                self.dropped.pop(replica, None)
        for replica, number in changes.dropped.items():
            known = self.seen(replica)
            # A number that was forgotten here must not return, and push out a more recent one.
            if number > known and (known or len(self.dropped) < MAX_DROPPED_REPLICAS):
                self.vector.pop(replica, None)
                self._remember(replica, number)
        for replica, number in changes.floor.items():
            if replica not in self.dropped:
                self.floor[replica] = max(number, self.floor.get(replica, 0))
        return changed

    def _keep_survivors(self, key: Key, other: Versions, replaced: Vector) -> bool:
        """Remove the versions of a key that were replaced; return whether there were any."""
        mine = self.entries[key]
        kept = tuple(one for one in mine if _survives(one, other, replaced))
        if len(kept) == len(mine):
            return False
        self._replace(key, kept)
        return True

    # Forgetting.

    def forget(self, stable: Vector) -> None:
        """Forget the deletes that all members have seen; ``stable`` is the least of each number."""
        for replica, deletes in list(self.deletes.items()):
            upto = stable.get(replica, 0)
            for number, key in list(deletes.items()):
                if number > upto:
                    break
                kept = tuple(
                    one
                    for one in self.entries[key]
                    if one.number != number or one.replica != replica
                )
                self._replace(key, kept)
                self.floor[replica] = max(number, self.floor.get(replica, 0))
            if not deletes:
                del self.deletes[replica]

    def adopt_deletes(self, replica: Pid) -> None:
        """Repeat the deletes of an ended replica as own events, which all members will see.

        Members that have dropped the replica's number no longer say whether they have seen them.
        """
        for key in list(self.deletes.get(replica, {}).values()):
            self._write(key, DELETED, tuple(self.versions(key)))

    def drop(self, replica: Pid, members: Iterable[Vector]) -> bool:
        """Drop the number of a replica that has ended; return whether that was possible.

        It is when no version of the replica is left here, and none of the members can have one:
        each has either no number of the replica, or has seen its last event and all events that
        this replica had seen by then. Changes with such a version must not be on their way.
        """
        log = self.logs.get(replica)
        if log is not None and log.events:
            self.leaving.pop(replica, None)
            return False
        last = self.vector[replica]
        awaited = self.leaving.setdefault(replica, dict(self.vector))
        for one in [one for one in awaited if one not in self.vector or one == replica]:
            del awaited[one]
        for vector in members:
            if replica in vector and (
                vector[replica] != last
                or any(vector.get(one, 0) < number for one, number in awaited.items())
            ):
                return False
        del self.vector[replica], self.leaving[replica]
        self.logs.pop(replica, None)
        self.floor.pop(replica, None)
        self._remember(replica, last)
        return True

    def restore(self, replica: Pid) -> None:
        """Take back the drop of a replica's number, because the replica was only out of reach."""
        if replica in self.dropped:
            self.vector[replica] = self.dropped.pop(replica)

    def _remember(self, replica: Pid, number: int) -> None:
        self.dropped[replica] = number
        if len(self.dropped) > MAX_DROPPED_REPLICAS:
            del self.dropped[next(iter(self.dropped))]


def _survives(mine: Version, other: Versions, seen: Vector) -> bool:
    """Return whether a version remains after changes whose sender has ``other`` for its key."""
    if mine in other or mine.number > seen.get(mine.replica, 0):
        return True
    if mine.value is not DELETED:
        return False
    # The sender may have forgotten the delete, while another replica still needs it from here.
    return not any(one.replica == mine.replica and one.number > mine.number for one in other)


def latest(versions: Iterable[Version]) -> Any:
    """Return the value that was put last; None without versions. Each value is ``(value, time)``.

    The time is that of the writer's clock, which decides only between concurrent puts.
    """
    found = [one for one in versions if is_tuple(one.value) and len(one.value) == 2]
    return max(found, key=_time).value if found else None


def _time(version: Version) -> tuple[float, int, Pid]:
    time = version.value[1]
    return time if type(time) is float else 0.0, version.number, version.replica
