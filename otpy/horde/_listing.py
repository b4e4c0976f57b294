"""The hordes and registries of a node, for inspection."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from otpy.inspection.names import item
from otpy.runtime.node import Node

if TYPE_CHECKING:
    from otpy.horde._horde import Hordes
    from otpy.horde._registry_server import Registries


def hordes(node: Node, found: "Hordes", own: bool) -> Iterator[dict[str, Any]]:
    """Yield the dynamic supervisors with their members; with ``own`` none: nobody leads one."""
    for name, horde in [] if own else list(found.table.items()):
        states = [entry.state for _, entry in list(horde.children.entries.values())]
        yield item(
            node,
            name,
            "horde",
            leads=False,
            members=sorted(pid.node for pid in horde.members()),
            children=states.count("running") + len(horde.keys),
            keys=len(horde.keys),  # of those children, the ones that only this node lists
            here=len(horde.children.local) + len(horde.keys),
            given_up=states.count("given_up"),
        )


def registries(node: Node, found: "Registries", own: bool) -> Iterator[dict[str, Any]]:
    """Yield the registries with their members; with ``own`` none: nobody leads one."""
    for name, registry in [] if own else list(found.table.items()):
        peers = [peer.pid for peer in list(registry.replica.exchange.peers.values())]
        members = sorted(pid.node for pid in [registry.pid, *peers])
        names = len(registry.names.rows)
        yield item(node, name, "registry", leads=False, members=members, names=names)
