"""The state machine for one node's part of a scope of process groups.

Theory of operation. Only a process's own node decides whether the process is a member. The
scope's process on that node sends each change, in order, to every node that runs the scope, and
these mirror it. So no agreement is needed, and all connected nodes converge to the same view.

When two scope processes meet, they *discover* each other, and each sends the other all its
groups. It does so in pieces, so that it can handle other messages between them. From the first
piece on it also sends every join and leave. A piece lists all members of each group in it, so it
includes every change that was sent earlier. A group that no piece names no longer exists there.

| event                         | effect                                                          |
|-------------------------------|-----------------------------------------------------------------|
| a local process joins, leaves | notify the peers and the monitors                               |
| a local process ends          | the same as a leave for each time that it had joined            |
| node up                       | discover                                                        |
| discovered                    | watch the peer, discover it, send it all our groups; once       |
| peer down                     | remove its members                                              |
| a newer peer on the same node | treat the older peer as down, even without a notification       |
| message of an unknown peer    | ignore it: it is from an earlier session, or from no scope      |

A group is a sorted list. A pid sorts by the start of its node first, so the members of one node are
adjacent. Each change of a list is one step, so other threads may copy the list at any time.
"""

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, assert_never, get_args

from otpy.terms.node_messages import NodeMessage, by_tag, from_tuple
from otpy.terms.node_messages import Unwatch as Unwatch
from otpy.terms.node_messages import Watch as Watch
from otpy.terms.patterns import PLAIN
from otpy.terms.pid import Pid, Ref
from otpy.terms.values import is_tuple

# The messages between a scope's processes on two nodes. ``node_messages.py`` has how they travel.
#
# A member is identified by its number alone, because it is always on the sender's node. A group is
# a ``Key``: a scalar as it is, any other value as a tuple of its encoded bytes. So a node that
# cannot decode the value can still mirror the group.

Key = Any
Entry = tuple[Key, list[int]]


class Discovery(NodeMessage, frozen=True, tag="discover"):
    """Ask another node for its members; ``pid`` is always the scope's process that sends."""

    pid: Pid


class Sync(NodeMessage, frozen=True, tag="sync"):
    """Send a piece of the sender's groups, each with all its members."""

    pid: Pid
    first: bool
    last: bool
    entries: list[Entry]


class Join(NodeMessage, frozen=True, tag="join"):
    """Report that processes of the sender's node have joined a group."""

    pid: Pid
    key: Key
    numbers: list[int]


class Leave(NodeMessage, frozen=True, tag="leave"):
    """Report that processes of the sender's node have left each of these groups, once."""

    pid: Pid
    keys: list[Key]
    numbers: list[int]


Message = Discovery | Sync | Join | Leave
KINDS = by_tag(get_args(Message))


def read(message: Any) -> Message | None:
    typed: Message | None = from_tuple(message, KINDS)
    match typed:
        case Sync():
            good = all(_is_key(key) for key, _ in typed.entries)
        case Join():
            good = _is_key(typed.key)
        case Leave():
            good = all(map(_is_key, typed.keys))
        case _:
            return typed
    return typed if good else None


def weight(key: Key) -> int:
    """Return about how many bytes a group takes in a message."""
    if is_tuple(key):
        return len(key[0]) + 8
    return len(key) * (4 if isinstance(key, str) else 1) if isinstance(key, (str, bytes)) else 48


def _is_key(key: Any) -> bool:
    return type(key) in PLAIN or (is_tuple(key) and len(key) == 1 and type(key[0]) is bytes)


Counts = dict[Key, int]
MEMBER_SIZE = 5  # bytes of a member's number


@dataclass(frozen=True, slots=True)
class Sizes:
    """The limits of one message to another node."""

    groups: int = 16 * 1024  # bytes about many groups, by ``weight``
    members: int = 50_000  # members of one group, at most


@dataclass(slots=True)
class Discover:
    """Send ``Discovery`` to the scope's process on a node, if there is one."""

    node: str


@dataclass(slots=True)
class Send:
    pid: Pid
    message: Message


@dataclass(slots=True)
class Notify:
    """Notify the monitors ``refs`` that processes have joined or left a group."""

    refs: list[Ref]
    joined: bool
    key: Key
    pids: tuple[Pid, ...]


@dataclass(slots=True)
class More:
    """Call ``more`` for the peer's next piece, after the messages that wait now."""

    pid: Pid


Effect = Discover | Send | Notify | More | Watch | Unwatch
Effects = list[Effect]


@dataclass(slots=True)
class Peer:
    """The scope's process on another node, and its members."""

    pid: Pid
    counts: Counts = field(default_factory=dict[Key, int])  # memberships there, by group
    members: dict[Pid, int] = field(default_factory=dict[Pid, int])  # and by process
    sync_begun: bool = False  # True once the first piece has been sent to it
    unsent: list[Key] = field(default_factory=list[Key])  # groups not sent to it yet
    stale: dict[Key, None] | None = None  # groups that its pieces have not named yet


class Groups:
    """The machine of one scope on one node; ``pid`` is the scope's process."""

    sizes = Sizes()  # tests send many small messages instead

    def __init__(self, pid: Pid) -> None:
        self.pid = pid
        self.table: dict[Key, list[Pid]] = {}
        self.local: dict[Pid, Counts] = {}
        self.counts: Counts = {}  # memberships of local processes, by group
        self.peers: dict[str, Peer] = {}
        self.monitors: dict[Ref, tuple[Pid, tuple[Key, ...]]] = {}  # owner; group, if any
        self.of_scope: dict[Ref, None] = {}
        self.of_group: dict[Key, dict[Ref, None]] = {}
        self.monitoring: dict[Pid, dict[Ref, None]] = {}

    # Local processes.

    def join(self, key: Key, pids: Sequence[Pid]) -> Effects:
        if not pids:
            return []
        effects: Effects = []
        for pid in pids:
            held = self.local.get(pid)
            if held is None:
                held = self.local[pid] = {}
                effects.append(Watch(pid))
            held[key] = held.get(key, 0) + 1
        self._add(self.counts, key, pids)
        for part in self._parts(pids):
            effects += self._broadcast(Join(self.pid, key, part))
        return effects + self._notify(True, key, pids)

    def leave(self, key: Key, pids: Sequence[Pid]) -> tuple[bool, Effects]:
        """Remove one membership of each local process; also return whether any was a member."""
        gone: list[Pid] = []
        for pid in pids:
            held = self.local.get(pid)
            if held is not None and key in held:
                gone.append(pid)
                _less(held, key, 1)
                if not held:
                    del self.local[pid]
        if not gone:
            return False, []
        self._remove(self.counts, key, gone)
        effects: Effects = []
        for part in self._parts(pids):
            effects += self._broadcast(Leave(self.pid, [key], part))
        effects += self._notify(False, key, pids)
        return True, effects + [Unwatch(pid) for pid in gone if not self.concerns(pid)]

    def pid_down(self, pid: Pid) -> Effects:
        for ref in list(self.monitoring.get(pid, ())):
            self.demonitor(ref)
        effects: Effects = []
        keys: list[Key] = []
        for key, times in self.local.pop(pid, {}).items():
            self._remove(self.counts, key, [pid] * times)
            keys += [key] * times
        for part in self._pieces(keys):
            effects += self._broadcast(Leave(self.pid, part, [pid.number]))
        for key in keys:
            effects += self._notify(False, key, (pid,))
        return effects

    # Monitors.

    def monitor(self, key: Key, ref: Ref, pid: Pid) -> list[Pid]:
        """Notify ``pid`` by ``ref`` of every later change of a group; return its members now."""
        self.of_group.setdefault(key, {})[ref] = None
        self._monitor(ref, pid, (key,))
        return self.table.get(key, []).copy()

    def monitor_scope(self, ref: Ref, pid: Pid) -> dict[Key, list[Pid]]:
        """Do the same as ``monitor`` for all groups."""
        self.of_scope[ref] = None
        self._monitor(ref, pid, ())
        return {key: members.copy() for key, members in self.table.items()}

    def _monitor(self, ref: Ref, pid: Pid, keys: tuple[Key, ...]) -> None:
        self.monitors[ref] = (pid, keys)
        self.monitoring.setdefault(pid, {})[ref] = None

    def demonitor(self, ref: Ref) -> Pid | None:
        """Remove a monitor; return its process, or None if there is no such monitor."""
        found = self.monitors.pop(ref, None)
        if found is None:
            return None
        pid, keys = found
        self.of_scope.pop(ref, None)
        for key in keys:
            _without(self.of_group, key, ref)
        _without(self.monitoring, pid, ref)
        return pid

    def concerns(self, pid: Pid) -> bool:
        return pid in self.local or pid in self.monitoring

    # Other nodes.

    def node_up(self, node: str) -> Effects:
        return [Discover(node)]

    def peer_down(self, pid: Pid) -> Effects:
        """Remove a peer that ended or cannot be reached, with its members."""
        peer = self.peers.get(pid.node)
        if peer is None or peer.pid != pid:
            return []
        del self.peers[pid.node]
        effects: Effects = []
        for key, count in peer.counts.items():
            effects += self._drop(peer, key, count)
        return effects

    def holds(self, pid: Pid) -> bool:
        peer = self.peers.get(pid.node)
        return peer is not None and pid in peer.members

    def message(self, message: Message) -> Effects:
        pid = message.pid
        if isinstance(message, Discovery):
            return self._discovered(pid)
        peer = self.peers.get(pid.node)
        if peer is None or peer.pid != pid:
            return []
        match message:
            case Sync():
                return self._synced(peer, message.first, message.last, message.entries)
            case Join():
                return self._joined(peer, message.key, message.numbers)
            case Leave():
                return self._left(peer, message.keys, message.numbers)
            case _:
                assert_never(message)

    def _discovered(self, pid: Pid) -> Effects:
        peer = self.peers.get(pid.node)
        effects: Effects = []
        if peer is not None and peer.pid != pid:
            if pid.creation == peer.pid.creation and pid.number < peer.pid.number:
                return []  # the scope has been restarted there since
            effects += [Unwatch(peer.pid), *self.peer_down(peer.pid)]
            peer = None
        if peer is None:
            peer = self.peers[pid.node] = Peer(pid)
            effects += [Watch(pid), Send(pid, Discovery(self.pid))]
        if not peer.sync_begun:
            peer.sync_begun = True
            peer.unsent = list(self.counts)
            effects += self._piece(peer, True)
        return effects

    def more(self, pid: Pid) -> Effects:
        peer = self.peers.get(pid.node)
        return self._piece(peer, False) if peer and peer.pid == pid and peer.unsent else []

    def _piece(self, peer: Peer, first: bool) -> Effects:
        entries: list[Entry] = []
        rest: Effects = []
        size = 0
        while peer.unsent and size < self.sizes.groups:
            key = peer.unsent.pop()
            count = self.counts.get(key)
            if count is None:
                continue  # all members have left since, and the peer was notified
            members = self.table[key]
            low = _begin(members, self.pid)
            head, *others = self._parts(members[low : low + count])
            entries.append((key, head))
            rest += [Send(peer.pid, Join(self.pid, key, part)) for part in others]
            size += weight(key) + MEMBER_SIZE * count
        last = not peer.unsent
        piece = Send(peer.pid, Sync(self.pid, first, last, entries))
        return [piece, *rest] if last else [piece, *rest, More(peer.pid)]

    def _parts(self, pids: Sequence[Pid]) -> list[list[int]]:
        numbers = [pid.number for pid in pids]
        most = self.sizes.members
        return [numbers[place : place + most] for place in range(0, len(numbers), most)]

    def _pieces(self, keys: list[Key]) -> Iterable[list[Key]]:
        piece: list[Key] = []
        size = 0
        for key in keys:
            piece.append(key)
            size += weight(key)
            if size >= self.sizes.groups:
                yield piece
                piece, size = [], 0
        if piece:
            yield piece

    def _synced(self, peer: Peer, first: bool, last: bool, entries: list[Entry]) -> Effects:
        if first:
            peer.stale = dict.fromkeys(peer.counts)
        effects: Effects = []
        for key, numbers in entries:
            effects += self._replace(peer, key, numbers)
        if last:
            stale, peer.stale = peer.stale, None
            for key in stale or ():
                effects += self._replace(peer, key, [])
        return effects

    def _replace(self, peer: Peer, key: Key, numbers: list[int]) -> Effects:
        if peer.stale is not None:
            peer.stale.pop(key, None)
        new = _pids(peer, numbers)
        count = peer.counts.get(key, 0)
        if not count:
            return self._appear(peer, key, new)
        members = self.table[key]
        low = _begin(members, peer.pid)
        old = members[low : low + count]
        left, joined = Counter(old), Counter(new)
        left, joined = left - joined, joined - left
        effects: Effects = []
        if joined:
            effects += self._appear(peer, key, sorted(joined.elements()))
        if left:
            effects += self._vanish(peer, key, sorted(left.elements()))
        return effects

    def _joined(self, peer: Peer, key: Key, numbers: list[int]) -> Effects:
        effects: Effects = []
        if peer.stale is not None and key in peer.stale:
            # Our members of the group are out of date. A later piece will name the group, or it
            # had no members there when the first piece was sent.
            effects += self._replace(peer, key, [])
        return effects + self._appear(peer, key, _pids(peer, numbers))

    def _left(self, peer: Peer, keys: list[Key], numbers: list[int]) -> Effects:
        effects: Effects = []
        pids = _pids(peer, numbers)
        for key in keys:
            if peer.counts.get(key):
                effects += self._vanish(peer, key, pids)
        return effects

    def _appear(self, peer: Peer, key: Key, pids: Sequence[Pid]) -> Effects:
        if not pids:
            return []
        self._add(peer.counts, key, pids)
        for pid in pids:
            peer.members[pid] = peer.members.get(pid, 0) + 1
        return self._notify(True, key, pids)

    def _vanish(self, peer: Peer, key: Key, pids: Sequence[Pid]) -> Effects:
        gone = self._remove(peer.counts, key, pids)
        for pid in gone:
            _less(peer.members, pid, 1)
        # While the peer's groups arrive, a process may leave before the piece with its memberships
        # has come. The piece is newer, so nobody is notified of a leave before the join.
        leavers = pids if peer.stale is None else tuple(gone)
        return self._notify(False, key, leavers) if leavers else []

    def _drop(self, peer: Peer, key: Key, count: int) -> Effects:
        members = self.table[key]
        if count == len(members):
            del self.table[key]
            return self._notify(False, key, members)
        low = _begin(members, peer.pid)
        gone = members[low : low + count]
        del members[low : low + count]
        return self._notify(False, key, gone)

    # The table. ``counts`` has, for each group, the number of its members on the pids' node.

    def _add(self, counts: Counts, key: Key, pids: Sequence[Pid]) -> None:
        members = self.table.get(key)
        count = counts.get(key, 0)
        if members is None:
            self.table[key] = sorted(pids)
        elif len(pids) == 1:
            insort(members, pids[0])
        else:
            low = _begin(members, pids[0])
            members[low : low + count] = sorted((*members[low : low + count], *pids))
        counts[key] = count + len(pids)

    def _remove(self, counts: Counts, key: Key, pids: Sequence[Pid]) -> Iterable[Pid]:
        members, count = self.table[key], counts[key]
        low = _begin(members, pids[0])
        if len(pids) == 1:
            place = bisect_left(members, pids[0], low, low + count)
            if place == low + count or members[place] != pids[0]:
                return ()
            gone: list[Pid] = [members.pop(place)]
        else:
            wanted = Counter(pids)
            gone = []
            kept: list[Pid] = []
            for pid in members[low : low + count]:
                if wanted[pid] > 0:
                    wanted[pid] -= 1
                    gone.append(pid)
                else:
                    kept.append(pid)
            members[low : low + count] = kept
        if not members:
            del self.table[key]
        if gone:
            _less(counts, key, len(gone))
        return gone

    # Notifications.

    def _broadcast(self, message: Message) -> Effects:
        return [Send(peer.pid, message) for peer in self.peers.values() if peer.sync_begun]

    def _notify(self, joined: bool, key: Key, pids: Sequence[Pid]) -> Effects:
        refs = [*self.of_scope, *self.of_group.get(key, ())]
        return [Notify(refs, joined, key, tuple(pids))] if refs else []


def _begin(members: list[Pid], pid: Pid) -> int:
    """Return the index of the first member in the node incarnation of ``pid``."""
    return bisect_left(members, Pid(pid.started, pid.node, pid.bits, 0))


def _pids(peer: Peer, numbers: Iterable[int]) -> list[Pid]:
    started, node, bits = peer.pid.started, peer.pid.node, peer.pid.bits
    return [Pid(started, node, bits, number) for number in numbers]


def _less(counts: dict[Any, int], key: Any, by: int) -> None:
    counts[key] -= by
    if not counts[key]:
        del counts[key]


def _without(refs: dict[Any, dict[Ref, None]], key: Any, ref: Ref) -> None:
    del refs[key][ref]
    if not refs[key]:
        del refs[key]
