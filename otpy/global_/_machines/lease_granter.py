"""A node's part in granting leases; the theory is in ``global_/_machines/lease.py``.

| event                            | effect                                                 |
|----------------------------------|--------------------------------------------------------|
| Ask, the name is free here       | promise the name, write the promise, Granted           |
| Ask, promised to this process    | prolong the promise, Granted                           |
| Ask, promised to another process | Refused; send Free to the node after a Release         |
| Ask with an outdated token       | Refused with the greatest token promised               |
| Ask under older members          | Refused with the newer members                         |
| Ask under newer members          | adopt them first, because they have been chosen        |
| Release                          | end the promise; send Free to the nodes refused before |
| Propose, by the promise's holder | accept the members, write them, Accepted               |
| Ask for a new name, among many   | drop expired promises                                  |

A promise lasts for ``length(lease)`` after its request arrived. A node that starts may have made
promises just before it stopped. So for that long it treats every name as promised: to the process
recorded on its disk, or to no process if there is no record.

Once a promise has expired, only its token still binds the granter, unless the members have ever
changed. So the granter can drop the promise if it keeps the greatest token of all that it dropped,
the *floor*: for an unknown name it promises only greater tokens. A granter without a disk does not
even need the floor, because dropping a promise is then the same as a restart. The number of names
is at most twice that after the last cleanup, or ``FEW_NAMES`` if that is more.
"""

from typing import Any, NamedTuple

import msgspec

from otpy.global_._machines.lease_messages import (
    BEHIND,
    CROWDED,
    HELD,
    NO_MEMBER,
    OTHER_LEASE,
    OTHER_QUORUM,
    STALE,
    Accepted,
    Ask,
    Free,
    Granted,
    Pending,
    Propose,
    Quorum,
    Refused,
    Release,
    ToCandidate,
    ToGranter,
)
from otpy.terms.pid import Pid

EPSILON = 0.01  # by how much the rate of any clock may be off, either way
FEW_NAMES = 64  # number of names below which no promises are dropped
NAMES_AT_ONCE = 256  # names dropped in one step; the disk must delete the record of each


class Record(NamedTuple):
    """The state of a name that must survive a restart; ``lease`` is the lease time in use."""

    name: Any
    quorum: Quorum
    token: int
    pid: Pid | None
    pending: Pending | None
    lease: float


class Write(msgspec.Struct):
    """Write a record to the disk. The effects after this one must wait until that is done."""

    record: Record


class Drop(msgspec.Struct):
    """Write ``floor`` to the disk, then delete the records of these names. This may fail."""

    names: list[Any]
    floor: int


class Send(msgspec.Struct):
    node: str
    message: ToGranter | ToCandidate


Effects = list[Write | Drop | Send]


class Promise(msgspec.Struct):
    """The promise of a name to ``pid``: no other process gets the name before ``until``.

    ``token`` is the greatest token promised. ``given`` is False until the first promise is made;
    until then the quorum may still be replaced by any other.
    """

    quorum: Quorum
    until: float
    token: int = 0
    pid: Pid | None = None
    given: bool = True
    pending: Pending | None = None
    written: Record | None = None
    refused: dict[str, None] = msgspec.field(default_factory=dict[str, None])


class Granter:
    """The promises of one node. ``now`` is its clock, which must keep running during a suspend.

    ``durable`` is True if the node has a disk; ``records`` and ``floor`` are read from it.
    """

    def __init__(
        self,
        node: str,
        lease: float,
        now: float,
        durable: bool = False,
        records: tuple[Record, ...] = (),
        floor: int = 0,
    ) -> None:
        self.node = node
        self.lease = lease
        self.durable = durable
        self.peers: dict[str, None] = {}
        self.promises: dict[Any, Promise] = {}
        self.floor = floor
        self.many = FEW_NAMES
        self.sat_out = now + self.length(lease)
        # Equal names of different types, such as 1 and True, each have a record. The greatest
        # token must win.
        for old in sorted(records, key=lambda record: record.token):
            until = now + self.length(max(lease, old.lease))
            self.promises[old.name] = Promise(
                old.quorum, until, old.token, old.pid, pending=old.pending, written=old
            )

    def length(self, lease: float) -> float:
        """Return how long a promise lasts by this node's clock.

        It outlasts the lease even if the holder's clock is slow by EPSILON, and this one fast.
        """
        return lease * (1 + EPSILON) / (1 - EPSILON)

    def node_up(self, peer: str) -> None:
        self.peers[peer] = None

    def node_down(self, peer: str) -> None:
        """Remove a node that went down. Promises to its processes remain valid."""
        self.peers.pop(peer, None)
        for promise in self.promises.values():
            promise.refused.pop(peer, None)

    def message(self, sender: str, message: ToGranter, now: float) -> Effects:
        match message:
            case Ask():
                return self._ask(sender, message, now)
            case Release():
                return self._release(message, now)
            case Propose():
                return self._propose(sender, message)

    def unwritten(self, record: Record) -> None:
        """Handle a failed write: write the next record of the name even if it is unchanged."""
        self.promises[record.name].written = None

    def _ask(self, sender: str, ask: Ask, now: float) -> Effects:
        dropped = [] if ask.name in self.promises else self._drop(now)
        promise = self.promises.setdefault(
            ask.name, Promise(ask.quorum, self.sat_out, self.floor, given=False)
        )
        if not promise.given or ask.quorum.version > promise.quorum.version:
            promise.quorum, promise.pending = ask.quorum, None  # no earlier promise forbids it
        why = self._misconfiguration(promise, ask) or self._denied(promise, ask, now)
        if why is not None:
            if why == HELD:
                promise.refused[sender] = None
            return [*dropped, Send(sender, self._refusal(promise, ask, why, now))]
        promise.token, promise.pid, promise.given = ask.token, ask.pid, True
        promise.until = max(promise.until, now + self.length(self.lease))
        promise.refused.pop(sender, None)
        granted = Granted(
            ask.name,
            ask.pid,
            ask.token,
            promise.quorum.version,
            ask.sent,
            self.durable,
            promise.pending,
        )
        return [*dropped, *self._written(ask.name, promise), Send(sender, granted)]

    def _drop(self, now: float) -> Effects:
        """Drop expired promises if there are too many names; called before one is added."""
        if len(self.promises) < self.many:
            return []
        over = [name for name, promise in self.promises.items() if self._over(promise, now)]
        written: list[Any] = []
        for name in over[:NAMES_AT_ONCE]:
            promise = self.promises.pop(name)
            if self.durable and promise.given:
                self.floor = max(self.floor, promise.token)
                written.append(name)
        # If there is more to drop, continue when the next name is added.
        self.many = max(FEW_NAMES, 2 * len(self.promises)) if len(over) <= NAMES_AT_ONCE else 0
        return [Drop(written, self.floor)] if written else []

    def _over(self, promise: Promise, now: float) -> bool:
        """Return whether only the token of a promise still binds this granter."""
        return now >= promise.until and promise.quorum.version == 0 and promise.pending is None

    def _misconfiguration(self, promise: Promise, ask: Ask) -> str | None:
        """Return the reason to refuse a request, whichever process has the promise, or None."""
        if ask.lease != self.lease:
            return OTHER_LEASE
        if ask.quorum.version < promise.quorum.version:
            return STALE
        if ask.quorum != promise.quorum:
            return OTHER_QUORUM
        if not ask.quorum.members:
            return CROWDED if len(self.peers) >= ask.quorum.size else None
        return None if self.node in ask.quorum.members else NO_MEMBER

    def _denied(self, promise: Promise, ask: Ask, now: float) -> str | None:
        if ask.pid == promise.pid:
            # A process has one candidate, whose latest request replaces all earlier ones.
            return BEHIND if ask.token < promise.token else None
        if now < promise.until:
            return HELD
        return BEHIND if ask.token <= promise.token else None

    def _refusal(self, promise: Promise, ask: Ask, why: str, now: float) -> Refused:
        wait = max(0.0, promise.until - now) if why == HELD else 0.0
        return Refused(
            ask.name,
            ask.pid,
            ask.token,
            why,
            promise.token,
            wait,
            promise.quorum,
            self.lease,
            len(self.peers) + 1,
        )

    def _release(self, release: Release, now: float) -> Effects:
        promise = self.promises.get(release.name)
        if promise is None or promise.pid != release.pid or release.token < promise.token:
            return []
        # Record the token as promised, so a request that this release has overtaken is refused.
        promise.token, promise.pid, promise.until = release.token, None, now
        refused, promise.refused = promise.refused, {}
        return [Send(node, Free(release.name)) for node in refused]

    def _propose(self, sender: str, propose: Propose) -> Effects:
        promise = self.promises.get(propose.name)
        if (
            promise is None
            or not self.durable
            or (promise.pid, promise.token) != (propose.pid, propose.token)
            or promise.quorum.version != propose.version
            or not promise.quorum.one_apart(propose.members)
        ):
            return []
        promise.pending = Pending(propose.token, propose.members)
        accepted = Accepted(propose.name, propose.pid, propose.token, propose.version)
        return [*self._written(propose.name, promise), Send(sender, accepted)]

    def _written(self, name: Any, promise: Promise) -> Effects:
        if not self.durable:
            return []
        record = Record(
            name, promise.quorum, promise.token, promise.pid, promise.pending, self.lease
        )
        if record == promise.written:
            return []
        promise.written = record
        return [Write(record)]
