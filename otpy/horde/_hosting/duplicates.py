"""Ends the second process of a key after a long split.

The owner of the shard tells each host of the key about the others, and they compare their
processes. One with an entry goes on; otherwise one that has had a request or has brought a state;
otherwise the later one.
"""

from otpy.horde._hosting.host import KeyHost
from otpy.horde._hosting.loop import loop_of
from otpy.horde._routing._machines.directory import Sends
from otpy.terms.node_messages import NodeMessage
from otpy.terms.pid import Pid

Rank = tuple[bool, float, str, Pid]  # whether a process has a state, its start, its node, its pid


class Contest(NodeMessage, frozen=True, tag="contest"):
    """Tell a host that the supervisor ``rival`` has these of its keys, too."""

    rival: Pid
    identities: list[bytes]


class Copies(NodeMessage, frozen=True, tag="copies"):
    """Tell a rival the ranks of the sender's processes of contested keys."""

    processes: list[tuple[bytes, Rank]]


def contests(host: KeyHost) -> Sends:
    """Return the messages that let the hosts of each contested key find out who keeps it."""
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
    """Return the message to the rival of a ``Contest``."""
    return Copies([(one, rank) for one in identities if (rank := _rank(host, one)) is not None])


def drop_losers(host: KeyHost, rival: Pid, copies: Copies) -> None:
    """Stop the keys of which a rival has a better process."""
    for identity, rank in copies.processes:
        own = _rank(host, identity)
        if identity in host.resting or (own is not None and own < rank):
            host.give_way(identity, rival.node, rank[-1])


def _rank(host: KeyHost, identity: bytes) -> Rank | None:
    """Return the rank of this node's process of a key, if that runs and is not to stop."""
    local = host.keys.get(identity)
    if local is None or local.is_dismissed or identity in host.server.moves.all:
        return None
    loop = loop_of(host.node, local.started_as)
    return None if loop is None else (not loop.is_blank, local.born, host.node.name, loop.proc.pid)
