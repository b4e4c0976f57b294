"""Overlapping partitions: the sessions that a node ends so that all groups are fully connected.

If the network fails only between some nodes, then b may be connected to a and c while these two
cannot reach each other. Cluster-wide names and locks do not work in that state: they need groups in
which all nodes are connected with each other. As OTP 25 does, this machine ends sessions until
there are only such groups.

Rules. Each peer reports the nodes that are *reachable* for it: those that it is connected to, and
those that it has *excluded* deliberately. A pair of peers is broken if neither reports the other.
If that lasts for ``settle`` seconds, and both peers gave a sign of life after that, the node
disconnects from the peer that started later. It reconnects when every remaining peer that started
before that one reports it. So

- all nodes that see a broken pair disconnect from the same peer, in whatever order reports arrive;
- no session ends because a node has died, since a dead node gives no sign of life;
- a peer that reports nothing is ignored: it is leaving, has this feature off, or does not connect
  automatically (``_distribution/_machines/dialing.py``), so it may be disconnected from other nodes
  by choice;
- a script is ignored too, because it holds no names, and must not cost a service its sessions. It
  reports nothing;
- a deliberate disconnect does not make a broken pair, so it causes no further ones. The two nodes
  that cannot reach each other keep trying. Once they are connected, they report each other,
  and all nodes reconnect;
- a node keeps the session with a member of one of its Raft clusters if it would otherwise be
  connected to no majority of that cluster. Raft needs no fully connected groups, and would stop.
  For the same reason it reconnects to such members when it loses the majority later.
"""

from collections.abc import Collection, Mapping, Sequence

import msgspec

from otpy.terms.pid import Creation

Pair = tuple[str, str]


class Disconnect(msgspec.Struct):
    """End the session with ``peer``, which does not see ``unseen``."""

    peer: str
    unseen: str


class Peer(msgspec.Struct):
    """A connected node; ``reachable`` is None until the node reports, and when it is leaving."""

    incarnation: Creation
    reachable: Collection[str] | None = None


class OverlappingPartitions(msgspec.Struct):
    """The machine of one node; ``settle`` is in seconds."""

    settle: float
    peers: dict[str, Peer] = {}
    broken: dict[Pair, float] = {}  # and since when
    excluded: dict[str, Creation] = {}  # disconnected by this node
    # The broken pairs that the latest check tolerated, because Raft needs the peer's session.
    spared: list[Pair] = []

    def reachable(self) -> list[str]:
        return sorted({*self.peers, *self.excluded})

    # Events.

    def up(self, incarnation: Creation) -> list[str]:
        self.peers[incarnation.node] = Peer(incarnation)
        self.excluded.pop(incarnation.node, None)
        return self._rejoin()

    def down(self, peer: str) -> list[str]:
        self.peers.pop(peer, None)
        return self._rejoin()

    def on_report(self, peer: str, reachable: Collection[str] | None) -> list[str]:
        """Handle a peer's report of its reachable nodes; None if it does not take part.

        The report is kept, not copied, so that peers which agree can share one.
        """
        if peer in self.peers:
            self.peers[peer].reachable = reachable
        return self._rejoin()

    def _rejoin(self) -> list[str]:
        """Reconnect to each node that all peers which started before it report as reachable."""
        rejoined = [
            name
            for name, incarnation in self.excluded.items()
            if not any(
                peer.incarnation < incarnation
                and peer.reachable is not None
                and name not in peer.reachable
                for peer in self.peers.values()
            )
        ]
        for name in rejoined:
            del self.excluded[name]
        return rejoined

    # The periodic check.

    def check(
        self, now: float, heard: Mapping[str, float], voters: Sequence[Collection[str]] = ()
    ) -> list[Disconnect]:
        """Check all pairs, and disconnect from one peer of each that has been broken for too long.

        ``heard`` has the time of each peer's last sign of life. ``voters`` has the other voters of
        each Raft cluster in which this node has a vote. Call this periodically.
        """
        self.broken = {pair: self.broken.get(pair, now) for pair in self._pairs()}
        parted: list[Disconnect] = []
        self.spared = []
        for (first, second), since in self.broken.items():
            if first not in self.peers or second not in self.peers:
                continue  # disconnected in this check
            seen_until = min(heard.get(first, since), heard.get(second, since))
            if min(now, seen_until) < since + self.settle:
                continue
            if any(self._needs(second, others) for others in voters):
                self.spared.append((first, second))
            else:
                self.excluded[second] = self.peers.pop(second).incarnation
                parted.append(Disconnect(second, first))
        return parted

    def readmit(self, voters: Sequence[Collection[str]]) -> list[str]:
        """Reconnect to the excluded voters of each Raft cluster whose majority is out of reach."""
        needed = [
            name
            for others in voters
            if 2 * (1 + sum(one in self.peers for one in others)) <= len(others) + 1
            for name in others
        ]
        return [name for name in needed if self.excluded.pop(name, None) is not None]

    def _needs(self, peer: str, others: Collection[str]) -> bool:
        """Return whether this node and the other connected voters are no majority without one."""
        remaining = 1 + sum(name in self.peers and name != peer for name in others)
        return peer in others and 2 * remaining <= len(others) + 1

    def _pairs(self) -> list[Pair]:
        """Return the broken pairs of peers, each with the peer that started first in front."""
        by_start = sorted(self.peers.items(), key=lambda item: item[1].incarnation)
        reports = {name: peer.reachable for name, peer in by_start if peer.reachable is not None}
        distinct = {id(report): report for report in reports.values()}
        lacking = {
            key: [name for name in reports if name not in report]
            for key, report in distinct.items()
        }
        return [
            (first, second)
            for first, report in reports.items()
            for second in lacking[id(report)]
            if self.peers[first].incarnation < self.peers[second].incarnation
            and first not in reports[second]
        ]
