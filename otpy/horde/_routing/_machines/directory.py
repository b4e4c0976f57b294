"""The directory of a horde: which supervisor may start the server of a key, and where servers run.

Each key belongs to one of ``SHARDS`` shards. Each shard ranks the nodes by a hash, and the
supervisor on the first node is the shard's *owner*. The owner starts a new server on its own node,
without asking any other node. When a shard changes owner, its running servers stay where they are,
and the new owner keeps a list of them. This is the partitioned directory of Orleans. Rules:

1. A supervisor *claims* its shards from every other supervisor that may run servers. A shard is
   *ready* when all of them have *granted* it. A grant lasts until the two supervisors reconnect, so
   a node that is frozen or briefly unreachable delays only its own shards.
2. A supervisor grants only shards that it does not want, and forgets the grants for a shard when it
   stops wanting that shard. So of two supervisors that know each other, at most one has a shard
   ready.
3. A supervisor grants a claim only if the claim names every supervisor that it knows itself, so a
   node that has just joined cannot overlook any. A supervisor that disappears before it has granted
   a shard may have been waiting for that reason, so the shard is claimed again from all others.
4. A grant lists the servers that its sender runs in those shards, and a *release* follows when they
   leave that node. The receiver applies both only when its replicated map has caught up with the
   sender's map, because a server that has left may now be recorded in the map.
5. After a long network split, a server may run on two nodes. Its key is then *contested* until one
   of the nodes releases it.
6. A supervisor that was frozen for a long time claims its shards again, because others may have
   taken them.

A set of shards is an int with one bit for each shard.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from hashlib import shake_128
from struct import unpack
from zlib import crc32

from otpy._crdt._machines.replicated_map import ReplicatedMap
from otpy.terms.node_messages import NodeMessage
from otpy.terms.pid import Pid

SHARDS = 1024  # all releases must agree on this number, on ``shard_of`` and on ``owners_among``
REPEAT_TIME = 10.0  # seconds after which an unanswered claim for shards is sent again
# The shortest gap between calls of ``advance``, in seconds, that can count as a freeze of this
# node. Normally ``advance`` is called at least once a second.
SHORTEST_FREEZE = 2.0
Identities = dict[bytes, None]


def shard_of(identity: bytes) -> int:
    return crc32(identity) % SHARDS


def owners_among(servers: Mapping[Pid, str]) -> list[Pid]:
    """Return the owner of each shard, given each supervisor's node."""
    pids = sorted(servers)
    digests = [shake_128(servers[pid].encode()).digest(8 * SHARDS) for pid in pids]
    scores = [unpack(f">{SHARDS}Q", digest) for digest in digests]
    return [pids[row.index(max(row))] for row in zip(*scores, strict=True)]


class Claim(NodeMessage, frozen=True, tag="claim"):
    """Asks another supervisor to give up ``shards``.

    ``known`` lists the supervisors that the sender knows.
    """

    number: int
    shards: bytes
    known: list[Pid]


class Grant(NodeMessage, frozen=True, tag="grant"):
    """Agrees to the claim ``number``, and lists the sender's servers in the claimed shards.

    ``seen`` is the version vector of the sender's replicated map.
    """

    seen: list[tuple[Pid, int]]
    identities: list[bytes]
    number: int


class Release(NodeMessage, frozen=True, tag="release"):
    """Notifies a shard's owner that these servers no longer run on the sender's node."""

    seen: list[tuple[Pid, int]]
    identities: list[bytes]


Sends = list[tuple[Pid, NodeMessage]]


@dataclass(slots=True)
class Other:
    """What this supervisor knows about one peer. The record is reset when the two reconnect."""

    meeting: object
    granted: int = 0  # the shards that the peer has granted to this supervisor
    # The servers that the peer runs in the granted shards.
    keys: Identities = field(default_factory=Identities)
    asked: int = 0  # the shards in the claim that the peer has not answered yet
    number: int = 0  # the number of the unanswered claim
    since: float = 0.0  # when the claim was sent, or ``inbox`` last made progress
    inbox: deque[Grant | Release] = field(default_factory=deque[Grant | Release])
    claim: Claim | None = None  # the peer's own claim, until this supervisor grants it
    given: int = 0  # the shards that this supervisor has granted to the peer

    def keep_only(self, shards: int) -> None:
        if self.granted & ~shards:
            self.granted &= shards
            self.keys = dict.fromkeys(_within(shards, self.keys))

    def start_over(self) -> None:
        self.inbox.clear()
        self.granted = 0
        self.asked = 0
        self.keys = {}

    def is_stuck(self, now: float) -> bool:
        """Return whether a reachable peer's messages have waited in ``inbox`` for too long."""
        return bool(self.inbox) and self.meeting is not None and now - self.since > REPEAT_TIME


class Directory:
    """The directory as the supervisor ``me`` sees it. ``here`` returns the servers on this node.

    Other supervisors take over this supervisor's shards no sooner than ``timeout`` seconds after
    they last heard from it. Other threads may read ``servers`` and call ``owner`` and ``hosts``.
    """

    def __init__(
        self,
        me: Pid,
        replicated: ReplicatedMap,
        here: Callable[[], Iterable[bytes]],
        timeout: float,
    ) -> None:
        # A gap of this many seconds between calls of ``advance`` means that the node was frozen.
        self.longest_gap = max(timeout, SHORTEST_FREEZE)
        self.valid_until = float("inf")
        self.me = me
        self.map = replicated
        self.here = here
        self.servers: dict[Pid, str] = {}  # the supervisors that own shards, with their nodes
        self.owners: list[Pid] = []
        self.known: set[Pid] = set()  # all known supervisors, including this one
        self.others: dict[Pid, Other] = {}
        self.wanted = 0  # the shards that this supervisor owns
        self.ready = 0  # the owned shards that every peer has granted
        self.contested: Identities = {}
        self.left: list[bytes] = []  # servers that have left this node and still need a ``Release``
        self.count = 0  # the number of the latest claim

    def owner(self, identity: bytes) -> Pid | None:
        owners = self.owners
        return owners[shard_of(identity)] if owners else None

    def hosts(self, identity: bytes) -> list[Pid]:
        """Return the other supervisors that run this server, if this supervisor owns its shard."""
        return [pid for pid, other in list(self.others.items()) if identity in other.keys]

    def is_ready(self, identity: bytes, now: float) -> bool:
        """Return whether every peer has granted the key's shard to this supervisor.

        If so, ``hosts`` is complete for the key, and no other node may start its server.
        """
        return now < self.valid_until and bool(self.ready >> shard_of(identity) & 1)

    def awaited(self, identity: bytes) -> list[Pid]:
        shard = shard_of(identity)
        return [pid for pid, other in self.others.items() if not other.granted >> shard & 1]

    # Events. Call ``advance`` after each of these methods.

    def follow(
        self, servers: dict[Pid, str], others: Mapping[Pid, object]
    ) -> dict[Pid, Identities]:
        """Update the horde's membership, and return the departed supervisors with their servers.

        ``others`` has the supervisors whose grants are needed. Each maps to a token that changes at
        every reconnection, or to None while that supervisor is unreachable.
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
        """Forget all grants of the shards that the departed peer never granted.

        That peer may have been waiting because it knew of a supervisor that this node has
        overlooked.
        """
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
            other.asked = 0  # a new claim will replace the unanswered claim

    def receive(self, sender: Pid, message: Claim | Grant | Release, now: float) -> None:
        """Store another supervisor's message, for ``advance`` or ``messages`` to process."""
        other = self.others.get(sender)
        if other is None:
            return
        if isinstance(message, Claim):
            other.claim = message
            return
        if not other.inbox:
            other.since = now
        other.inbox.append(message)

    # Processing the stored messages.

    def advance(self, now: float) -> None:
        """Apply the peers' stored messages (rule 4 above), and update the shards in ``ready``."""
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
        """The caller must send the replicated map's changes before these messages."""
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
