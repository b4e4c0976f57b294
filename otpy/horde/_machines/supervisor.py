"""The children of a horde on one node, on top of a replicated map.

Each child has one entry, under an id that it keeps for life. The entry says which supervisor owns
the child, and in which state it is. Rules:

1. A supervisor runs exactly the children whose entries name it as their owner. It compares both
   after every change and at intervals, so a missed event costs a moment and never a child.
2. If an owner has ended, or is out of reach for too long, the supervisor that is next in the
   child's order takes the child over, with a higher epoch.
3. Of two concurrent entries the one in a final state wins, then the higher epoch, then the order of
   the owners. All nodes choose the same one, and the other owner stops its copy.
4. An end is written into the entry, because a takeover that had not received it would win against a
   deleted entry.
5. A supervisor that cannot read a child *declines* it. The child stays free with its hand-off until
   a supervisor takes it that has not declined it, or that can read it by now.

| state    | meaning                                                            | final |
|----------|--------------------------------------------------------------------|-------|
| free     | the last owner has stopped the child, and another one must take it | no    |
| assigned | the owner is to start the child                                    | no    |
| running  | the child runs as ``pid``                                          | no    |
| given_up | the child crashed too often, and stays stopped                     | no    |
| ending   | the owner is to stop the child                                     | yes   |
| ended    | the child does not run, and will not run again                     | yes   |
"""

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any, Literal

import msgspec

from otpy.crdt._machines.replicated_map import Key, ReplicatedMap, Version, latest
from otpy.terms.pid import Pid
from otpy.terms.values import is_tuple

State = Literal["free", "assigned", "running", "given_up", "ending", "ended"]
STATES: tuple[State, ...] = ("free", "assigned", "running", "given_up", "ending", "ended")
FINAL = ("ending", "ended")
REMEMBERED_TIME = 60.0  # seconds
LEAVING = "leaving"  # the first part of the keys that say whether a supervisor is about to stop
MEMBERS = ("members", None)  # the key of the list of nodes that may have children


class Entry(msgspec.Struct, frozen=True, gc=False):
    """A child. ``data`` belongs to the state: a hand-off, or the reason of an end.

    ``spec`` and ``data`` are encoded, so a node that cannot read them can still pass them on. Such
    a node declines the child, and ``declined`` has the supervisors that did. In the map, the fields
    may be followed by the specification with the names of its fields (``horde/_values.py``).
    """

    spec: bytes
    epoch: int
    owner: Pid | None
    state: State
    pid: Pid | None = None
    data: bytes | None = None
    declined: tuple[Pid, ...] = ()


ENTRY_FIELDS = len(Entry.__struct_fields__)


@dataclass(slots=True)
class Start:
    """Start a child."""

    key: Key
    entry: Entry


@dataclass(slots=True)
class Stop:
    """Stop a child, then call ``stopped``."""

    key: Key
    why: Literal["terminated", "owned_elsewhere", "no_quorum"]


Effect = Start | Stop


def read(value: Any) -> Entry | None:
    """Return the entry that travelled as this tuple, or None if it is not valid."""
    if not is_tuple(value):
        return None
    try:
        entry = Entry(*value[:ENTRY_FIELDS])
        good = (
            type(entry.spec) is bytes
            and type(entry.epoch) is int
            and entry.state in STATES
            and all(pid is None or type(pid) is Pid for pid in (entry.owner, entry.pid))
            and (entry.data is None or type(entry.data) is bytes)
            and is_tuple(entry.declined)
            and all(type(pid) is Pid for pid in entry.declined)
        )
    except TypeError:
        return None
    return entry if good else None


def score(spec: bytes, node: str) -> bytes:
    """Return the place of a node in a child's order of nodes; the highest comes first."""
    return blake2b(spec + node.encode(), digest_size=8).digest()


def place(spec: bytes, members: Iterable[Pid]) -> Pid | None:
    """Return the member on which a child belongs, or None if there is none."""
    return max(members, key=lambda one: (score(spec, one.node), one), default=None)


class Children:
    """The machine of the supervisor ``me``."""

    def __init__(self, replicated: ReplicatedMap, me: Pid) -> None:
        self.map = replicated
        self.me = me
        self.entries: dict[Key, tuple[Version, Entry]] = {}
        self.named: dict[Key, bytes] = {}  # specifications with the names of their fields
        self.by_pid: dict[Pid, Key] = {}
        self.local: dict[Key, bool] = {}  # the children here; True for those that are to stop
        self.taken_from: dict[
            Key, tuple[Pid | None, bool]
        ] = {}  # the last owner; True if it let them go
        self.leaving: dict[Pid, None] = {}
        self.listed: tuple[str, ...] | None = None  # the nodes that may have children; None for all
        self.seen: deque[tuple[float, int]] = deque()

    # Requests.

    def add(self, key: Key, spec: bytes, owner: Pid, named: bytes | None = None) -> None:
        """Add a child, to be started by ``owner``."""
        if named is not None:
            self.named[key] = named
        self._put(key, Entry(spec, 0, owner, "assigned"))

    def terminate(self, key: Key) -> bool:
        """End a child for good; return whether there is such a child."""
        entry = self.entry(key)
        if entry is None or entry.state in FINAL:
            return False
        self._put(key, Entry(entry.spec, entry.epoch + 1, entry.owner, "ending"))
        return True

    def join(self) -> None:
        """Let all members know of this supervisor, so that they wait for it."""
        self.map.put((LEAVING, self.me), False)

    def leave(self) -> None:
        """Take no more children, because this supervisor is about to stop."""
        self.map.put((LEAVING, self.me), True)
        self.leaving[self.me] = None

    def set_members(self, nodes: tuple[str, ...] | None, time: float) -> None:
        """Let only these nodes have children, or all of them; all supervisors will learn it.

        Of two concurrent calls the later one counts, by the nodes' clocks.
        """
        self.map.put(MEMBERS, (nodes, time))
        self.listed = nodes

    def able(self, members: Iterable[Pid]) -> list[Pid]:
        """Return those of the supervisors within reach that take children."""
        listed = self.listed
        return [
            one
            for one in members
            if one not in self.leaving and (listed is None or one.node in listed)
        ]

    def forget_supervisor(self, pid: Pid) -> None:
        """Remove the key of a supervisor that has ended."""
        self.map.delete((LEAVING, pid))
        self.leaving.pop(pid, None)

    # What has happened to children of this node.

    def started(self, key: Key, pid: Pid) -> None:
        """Record the pid of a child that was started, or started again."""
        entry = self.entry(key)
        if entry is not None and entry.owner == self.me and entry.state not in FINAL:
            declined = entry.declined
            self._put(key, Entry(entry.spec, entry.epoch, self.me, "running", pid, None, declined))

    def finished(self, key: Key, data: bytes | None = None) -> None:
        """Record that a child has ended and is not restarted, or did not start."""
        self.local.pop(key, None)
        self._settle(key, "ended", data)

    def gave_up(self, key: Key, data: bytes | None) -> None:
        """Record that a child crashed too often."""
        self.local.pop(key, None)
        self._settle(key, "given_up", data)

    def release(self, key: Key, data: bytes | None) -> None:
        """Record that a child was stopped to be started elsewhere, with ``data``."""
        self.local.pop(key, None)
        self._settle(key, "free", data)

    def decline(self, key: Key) -> None:
        """Leave a child to the others, because this node cannot read its specification."""
        self.local.pop(key, None)
        entry = self.entry(key)
        if entry is not None and entry.owner == self.me and entry.state not in FINAL:
            declined = (*entry.declined, self.me)
            free = Entry(entry.spec, entry.epoch, None, "free", None, entry.data, declined)
            self._put(key, free)

    def waiting(self, members: Iterable[Pid]) -> list[Key]:
        """Return the free children that this supervisor and all others have declined."""
        able = self.able(members)
        return [
            key
            for key, (_, entry) in self.entries.items()
            if entry.state == "free" and self.me in entry.declined and _place(entry, able) is None
        ]

    def accept(self, key: Key) -> None:
        """Take back that this supervisor has declined a free child, because it can read it now."""
        entry = self.entry(key)
        if entry is not None and entry.state == "free":
            declined = tuple(one for one in entry.declined if one != self.me)
            # With a higher epoch, it wins against what others have declined meanwhile.
            self._put(key, msgspec.structs.replace(entry, epoch=entry.epoch + 1, declined=declined))

    def stopped(self, key: Key) -> None:
        """Record that a child has been stopped, or that its process was lost."""
        self.local.pop(key, None)

    def _settle(self, key: Key, state: State, data: bytes | None) -> None:
        entry = self.entry(key)
        if entry is not None and entry.owner == self.me and entry.state not in FINAL:
            owner = None if state == "free" else self.me
            declined = entry.declined
            self._put(key, Entry(entry.spec, entry.epoch, owner, state, None, data, declined))

    # Comparing.

    def entry(self, key: Key) -> Entry | None:
        """Return the entry that counts."""
        found = self.entries.get(key)
        return None if found is None else found[1]

    def spec(self, key: Key, entry: Entry) -> bytes:
        """Return the specification of a child, with the names of its fields if they are known."""
        return self.named.get(key, entry.spec)

    def changed(self, keys: Iterable[Key]) -> None:
        """Read entries again that changes of other nodes have named."""
        for key in keys:
            if key == MEMBERS:
                found = latest(self.map.versions(key))
                self.listed = found[0] if found is not None and is_tuple(found[0]) else None
            elif is_tuple(key) and len(key) == 2 and key[0] == LEAVING:
                if any(one.value is True for one in self.map.versions(key)):
                    self.leaving[key[1]] = None
                else:
                    self.leaving.pop(key[1], None)
            else:
                self._read(key)

    def _read(self, key: Key) -> None:
        old = self.entry(key)
        found = [(one, entry) for one in self.map.versions(key) if (entry := read(one.value))]
        new = max(found, key=lambda one: _rank(one[1]), default=None)
        if old is not None and old.pid is not None and self.by_pid.get(old.pid) == key:
            del self.by_pid[old.pid]
        if new is None:
            self.entries.pop(key, None)
            self.named.pop(key, None)
            return
        for named in new[0].value[ENTRY_FIELDS:][:1]:  # it is missing if otpy 0.2 wrote the entry
            if type(named) is bytes:
                self.named[key] = named
        self.entries[key] = new
        if new[1].pid is not None:
            self.by_pid[new[1].pid] = key

    def reconcile(
        self,
        keys: Iterable[Key],
        members: Iterable[Pid],
        gone: Callable[[Pid], bool],
        may: Literal["start", "keep", "stop"] = "start",
    ) -> list[Effect]:
        """Compare entries with the children that run here; return what must be done.

        ``members`` are the supervisors within reach, this one included. ``gone`` returns whether an
        owner has ended or has been out of reach for too long. ``may`` follows from the quorum, if
        there is one: with "keep" no child starts here, and with "stop" all must end.
        """
        able = self.able(members)
        effects: list[Effect] = []
        for key in keys:
            entry = self.entry(key)
            if may == "stop":
                if self.local.get(key) is False:
                    self.local[key] = True
                    effects.append(Stop(key, "no_quorum"))
                continue
            if entry is not None and may == "start":
                entry = self._owned(key, entry, able, gone)
            mine = entry is not None and entry.owner == self.me
            runs = mine and entry is not None and entry.state in ("assigned", "running")
            if entry is not None and runs and key not in self.local:
                if may != "start":
                    continue
                self.local[key] = False
                effects.append(Start(key, entry))
            elif not runs and self.local.get(key) is False:
                self.local[key] = True
                effects.append(Stop(key, "terminated" if mine else "owned_elsewhere"))
        return effects

    def _owned(self, key: Key, entry: Entry, able: list[Pid], gone: Callable[[Pid], bool]) -> Entry:
        """Take over a child that has no owner, if it belongs here; return its entry."""
        lost = entry.owner is None or (entry.owner != self.me and gone(entry.owner))
        if lost and entry.state not in ("given_up", "ended"):
            if _place(entry, able) != self.me:
                return entry
            state: State = "ended" if entry.state == "ending" else "assigned"
            data = entry.data if entry.state in ("free", "assigned") else None
            last = self.entries[key][0].replica
            before = entry.owner or (None if last in entry.declined else last)
            self.taken_from[key] = before, not entry.owner
            declined = entry.declined
            entry = Entry(entry.spec, entry.epoch + 1, self.me, state, None, data, declined)
            self._put(key, entry)
        elif entry.owner == self.me:
            if entry.state == "ending" and key not in self.local:
                entry = Entry(entry.spec, entry.epoch, self.me, "ended")
                self._put(key, entry)
            elif len(self.map.versions(key)) > 1:
                self._put(key, entry)  # the others have lost
        return entry

    def misplaced(self, members: Iterable[Pid]) -> list[Key]:
        """Return the children that run here and belong to another member."""
        able = self.able(members)
        return [
            key
            for key, stopping in self.local.items()
            if not stopping
            and (entry := self.entry(key)) is not None
            and entry.state == "running"
            and _place(entry, able) not in (self.me, None)
        ]

    def stays(self, key: Key) -> None:
        """Record that a child that was to move runs on."""
        if key in self.local:
            self.local[key] = False

    def forget(self, seen: int, now: float) -> None:
        """Delete the entries of children that ended a while ago.

        ``seen`` is the latest own event that all members have seen. The entries stay for
        ``REMEMBERED_TIME`` seconds more, for members that this node does not even know.
        """
        self.seen.append((now, seen))
        if self.seen[0][0] > now - REMEMBERED_TIME:
            return
        upto = self.seen.popleft()[1]
        for key, (version, entry) in list(self.entries.items()):
            if entry.state == "ended" and version.replica == self.me and version.number <= upto:
                self.map.delete(key)
                self._read(key)

    def _put(self, key: Key, entry: Entry) -> None:
        named = (self.named[key],) if key in self.named else ()
        self.map.put(key, (*msgspec.structs.astuple(entry), *named))
        self._read(key)


def _place(entry: Entry, able: list[Pid]) -> Pid | None:
    """Return the member on which a child belongs, among those that have not declined it."""
    return place(entry.spec, [one for one in able if one not in entry.declined])


def _rank(entry: Entry) -> tuple[bool, int, bytes, int, bool]:
    owner = entry.owner
    order = b"" if owner is None else score(entry.spec, owner.node)
    return entry.state in FINAL, entry.epoch, order, STATES.index(entry.state), entry.pid is None
