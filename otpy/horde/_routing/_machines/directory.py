"""The directory of keys: which supervisor may start a key, and where the running ones are.

Each key belongs to one of ``SHARDS`` shards, and each shard has an *owner*: the first supervisor in
the shard's order of nodes. The owner starts a new key on its own node, and asks nobody. When a
shard gets another owner, its running keys stay where they are, and the new owner keeps a list of
them. This is the partitioned directory of Orleans. Rules:

1. A supervisor *claims* its shards from every other one that may run keys. A shard is *ready* when
   all have *granted* it. A grant lasts until the two meet anew, so a node that is frozen or briefly
   out of reach delays only its own shards.
2. A supervisor grants only shards that it does not want, and forgets the grants for a shard when it
   stops wanting it. So of two supervisors that know each other, at most one has a shard ready.
3. It also waits until the claim names all supervisors that it knows itself. So a node that has just
   joined overlooks nobody. If a supervisor goes before it has granted a shard, it may have waited
   for that reason, so the shard is claimed anew from all others.
4. A grant lists the keys of its sender in those shards, and a *release* follows when they leave.
   Both count only when the receiver's map has what the sender's had, because a key that has left
   may be in that map now.
5. After a long split a key may be on two nodes. It is then *contested*, until one releases it.
6. A supervisor that was frozen for long claims its shards anew, because others may have taken them.

A set of shards is an int with one bit for each.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from hashlib import shake_128
from struct import unpack
from zlib import crc32

from otpy.crdt._machines.replicated_map import ReplicatedMap
from otpy.terms.node_messages import NodeMessage
from otpy.terms.pid import Pid

SHARDS = 1024  # all releases must agree on this number, on ``shard_of`` and on ``owners_among``
REPEAT_TIME = 10.0  # seconds after which a claim without a usable answer is sent again
SHORTEST_FREEZE = 2.0  # seconds; ``advance`` is called at least once a second
Identities = dict[bytes, None]


def shard_of(identity: bytes) -> int:
    """Return the shard of a key."""
    return crc32(identity) % SHARDS


def owners_among(servers: Mapping[Pid, str]) -> list[Pid]:
    """Return the owner of each shard, given the node of each supervisor; empty if there is none."""
    pids = sorted(servers)
    digests = [shake_128(servers[pid].encode()).digest(8 * SHARDS) for pid in pids]
    scores = [unpack(f">{SHARDS}Q", digest) for digest in digests]
    return [pids[row.index(max(row))] for row in zip(*scores, strict=True)]


class Claim(NodeMessage, frozen=True, tag="claim"):
    """Ask for shards. ``known`` are the supervisors of which the sender knows."""

    number: int
    shards: bytes
    known: list[Pid]


class Grant(NodeMessage, frozen=True, tag="grant"):
    """Answer the claim with this number. ``seen`` is the vector of the sender's map."""

    seen: list[tuple[Pid, int]]
    identities: list[bytes]
    number: int


class Release(NodeMessage, frozen=True, tag="release"):
    """Say that keys have left the sender."""

    seen: list[tuple[Pid, int]]
    identities: list[bytes]


Sends = list[tuple[Pid, NodeMessage]]


@dataclass(slots=True)
class Other:
    """Another supervisor, since this one has last met it."""

    meeting: object
    granted: int = 0  # the shards that it has granted
    keys: Identities = field(default_factory=Identities)  # its keys in those shards
    asked: int = 0  # the shards of the open claim to it
    number: int = 0  # the number of that claim
    since: float = 0.0  # when that was sent, or the inbox has last moved
    inbox: deque[Grant | Release] = field(default_factory=deque[Grant | Release])
    claim: Claim | None = None  # its claim, while that waits
    given: int = 0  # the shards whose keys it was told

    def keep_only(self, shards: int) -> None:
        """Forget its grants and its keys outside these shards."""
        if self.granted & ~shards:
            self.granted &= shards
            self.keys = dict.fromkeys(_within(shards, self.keys))

    def start_over(self) -> None:
        """Forget all its answers, so that it gets a new claim."""
        self.inbox.clear()
        self.granted = 0
        self.asked = 0
        self.keys = {}

    def is_stuck(self, now: float) -> bool:
        """Return whether it is within reach, and its inbox has waited too long for the map."""
        return bool(self.inbox) and self.meeting is not None and now - self.since > REPEAT_TIME


class Directory:
    """The machine of the supervisor ``me``, whose own keys ``here`` returns.

    The others take its shards at the earliest ``timeout`` seconds after they last heard of it.
    Other threads may read ``servers`` and call ``owner`` and ``hosts``.
    """

    def __init__(
        self,
        me: Pid,
        replicated: ReplicatedMap,
        here: Callable[[], Iterable[bytes]],
        timeout: float,
    ) -> None:
        self.longest_gap = max(timeout, SHORTEST_FREEZE)  # seconds between calls of ``advance``
        self.valid_until = float("inf")
        self.me = me
        self.map = replicated
        self.here = here
        self.servers: dict[Pid, str] = {}  # the servers that own shards, with their nodes
        self.owners: list[Pid] = []
        self.known: set[Pid] = set()  # this supervisor and the others
        self.others: dict[Pid, Other] = {}
        self.wanted = 0  # the shards that this supervisor owns
        self.ready = 0  # those of them that all others have granted
        self.contested: Identities = {}
        self.left: list[bytes] = []  # own keys whose releases are not sent yet
        self.count = 0  # numbers the claims

    def owner(self, identity: bytes) -> Pid | None:
        """Return the owner of a key's shard."""
        owners = self.owners
        return owners[shard_of(identity)] if owners else None

    def hosts(self, identity: bytes) -> list[Pid]:
        """Return the other supervisors that have a key of an own shard."""
        return [pid for pid, other in list(self.others.items()) if identity in other.keys]

    def is_ready(self, identity: bytes, now: float) -> bool:
        """Return whether ``hosts`` is complete for a key, and no other node may start it."""
        return now < self.valid_until and bool(self.ready >> shard_of(identity) & 1)

    def awaited(self, identity: bytes) -> list[Pid]:
        """Return the supervisors that have yet to grant the shard of a key."""
        shard = shard_of(identity)
        return [pid for pid, other in self.others.items() if not other.granted >> shard & 1]

    # Events. ``advance`` must follow.

    def follow(
        self, servers: dict[Pid, str], others: Mapping[Pid, object]
    ) -> dict[Pid, Identities]:
        """Adopt a view of the cluster; return the supervisors that are gone, with their keys.

        ``others`` must grant shards. Each has a value that differs from meeting to meeting, or None
        while it is out of reach.
        """
        gone = {pid: self.others.pop(pid) for pid in list(self.others) if pid not in others}
        for lost in gone.values():
            self._reopen_claims(lost)
        for pid, meeting in others.items():
            self._meet(pid, meeting)
        known = {self.me, *others}
        if servers != self.servers or known != self.known:
            self.known = known
            self._assign_shards(servers)
        return {pid: lost.keys for pid, lost in gone.items()}

    def _reopen_claims(self, lost: Other) -> None:
        """Forget all grants for the shards that a supervisor has not granted before it went."""
        for other in self.others.values():
            other.keep_only(lost.granted)

    def _meet(self, pid: Pid, meeting: object) -> None:
        other = self.others.get(pid)
        if other is None or meeting not in (None, other.meeting):
            self.others[pid] = Other(meeting)
        else:
            other.meeting = meeting

    def _assign_shards(self, servers: dict[Pid, str]) -> None:
        self.owners = owners_among(servers)
        self.servers = servers
        self.wanted = sum(1 << at for at, owner in enumerate(self.owners) if owner == self.me)
        for other in self.others.values():
            other.keep_only(self.wanted)
            other.asked = 0  # a new claim replaces the open one

    def receive(self, sender: Pid, message: Claim | Grant | Release, now: float) -> None:
        """Keep a message of another supervisor."""
        other = self.others.get(sender)
        if other is None:
            return
        if isinstance(message, Claim):
            other.claim = message
            return
        if not other.inbox:
            other.since = now
        other.inbox.append(message)

    # Steps.

    def advance(self, now: float) -> None:
        """Apply the grants and releases for which the map is complete, and update ``ready``."""
        was_frozen = now >= self.valid_until
        self.valid_until = now + self.longest_gap
        self.ready = self.wanted
        for other in self.others.values():
            while other.inbox and self._has_caught_up(other.inbox[0]):
                self._apply(other, other.inbox.popleft())
                other.since = now
            if was_frozen or other.is_stuck(now):
                other.start_over()
            self.ready &= other.granted

    def _has_caught_up(self, message: Grant | Release) -> bool:
        return all(self.map.seen(replica) >= number for replica, number in message.seen)

    def _apply(self, other: Other, message: Grant | Release) -> None:
        if isinstance(message, Release):
            for identity in message.identities:
                other.keys.pop(identity, None)
        elif other.asked and message.number == other.number:
            other.granted |= other.asked
            other.asked = 0
            if listed := dict.fromkeys(message.identities):
                self._contest(listed, self.here())
                for host in self.others.values():
                    self._contest(listed, host.keys)
                other.keys.update(listed)

    def _contest(self, listed: Identities, keys: Iterable[bytes]) -> None:
        self.contested.update((key, None) for key in keys if key in listed)

    def messages(self, now: float) -> Sends:
        """Return the messages that are due. The changes of the map must be sent before them."""
        sends: Sends = []
        left, self.left = self.left, []
        for pid, other in self.others.items():
            other.given &= ~other.granted
            if other.meeting is None:
                continue
            if left and (released := _within(other.given, left)):
                sends.append((pid, Release([(self.me, self.map.seen(self.me))], released)))
            sends += [(pid, one) for one in (self._grant(other), self._claim(other, now)) if one]
        return sends

    def _grant(self, other: Other) -> Grant | None:
        claim = other.claim
        if claim is None:
            return None
        shards = int.from_bytes(claim.shards)
        if self._wants_any(shards) or self._overlooks_somebody(claim):
            return None
        other.claim = None
        other.given |= shards
        return Grant([*self.map.vector.items()], _within(shards, self.here()), claim.number)

    def _wants_any(self, shards: int) -> bool:
        return bool(shards & self.wanted)

    def _overlooks_somebody(self, claim: Claim) -> bool:
        return not self.known <= {*claim.known}

    def _claim(self, other: Other, now: float) -> Claim | None:
        lacking = self.wanted & ~other.granted
        if not lacking or (other.asked and now - other.since <= REPEAT_TIME):
            return None
        if not other.asked:
            self.count += 1
            other.asked = lacking
            other.number = self.count
        other.since = now
        return Claim(other.number, lacking.to_bytes(SHARDS // 8), sorted(self.known))


def _within(shards: int, identities: Iterable[bytes]) -> list[bytes]:
    return [one for one in identities if shards >> crc32(one) % SHARDS & 1]
