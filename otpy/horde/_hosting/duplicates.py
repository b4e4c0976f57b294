"""Stops the duplicate when a key runs on two nodes after a long network split.

The owner of the key's shard tells each of those nodes about the others, and they compare their
processes. A process with an entry in the replicated map wins. Next comes a process that has had a
request or has inherited a state. In a tie, the process that started later wins.
"""

from otpy.horde._hosting.host import KeyHost
from otpy.horde._key.loop import loop_of
from otpy.horde._routing._machines.directory import Sends
from otpy.terms.node_messages import NodeMessage
from otpy.terms.pid import Pid

# The higher rank wins. The fields are whether the process has a state, its start time, its node and
# its pid.
Rank = tuple[bool, float, str, Pid]


class Contest(NodeMessage, frozen=True, tag="contest"):
    """Notifies a horde server that some of its keys also run on the node of ``rival``."""

    rival: Pid
    identities: list[bytes]


class Copies(NodeMessage, frozen=True, tag="copies"):
    """Tells a rival horde server how the sender's processes rank, for keys that both run."""

    processes: list[tuple[bytes, Rank]]


def contests(host: KeyHost) -> Sends:
    """Return the messages that make nodes which run the same key decide who keeps it."""
    horde = host.horde
    directory = horde.directory
    pairs: dict[tuple[Pid, Pid], list[bytes]] = {}
    contested, directory.contested = directory.contested, {}
    for identity in contested:
        servers = directory.hosts(identity)
        if identity in horde.keys or identity in horde.resting:
            servers.append(horde.pid)
        for pair in ((one, rival) for one in servers for rival in servers if one != rival):
            directory.contested[identity] = None
            pairs.setdefault(pair, []).append(identity)
    members = horde.members()
    return [
        (one, Contest(rival, identities))
        for (one, rival), identities in pairs.items()
        if one in members and rival in members
    ]


def own_copies(host: KeyHost, identities: list[bytes]) -> Copies:
    """Return the ranks of this node's processes of these keys, as a message for the rival."""
    return Copies([(one, rank) for one in identities if (rank := _rank(host, one)) is not None])


def drop_losers(host: KeyHost, rival: Pid, copies: Copies) -> None:
    """Stop each local key whose duplicate on the rival's node has a higher rank."""
    for identity, rank in copies.processes:
        own = _rank(host, identity)
        if identity in host.resting or (own is not None and own < rank):
            host.give_way(identity, rival.node, rank[-1])


def _rank(host: KeyHost, identity: bytes) -> Rank | None:
    """Return the rank of a key's local process, or None if it is absent or about to stop."""
    local = host.keys.get(identity)
    if local is None or local.is_dismissed or identity in host.server.moves.all:
        return None
    loop = loop_of(host.node, local.started_as)
    return None if loop is None else (not loop.is_blank, local.born, host.node.name, loop.proc.pid)
