"""The Raft clusters of which a node has members, for inspection."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from otpy.inspection.names import item
from otpy.runtime.node import Node

if TYPE_CHECKING:
    from otpy.ra._system import Members


def clusters(node: Node, members: "Members", own: bool) -> Iterator[dict[str, Any]]:
    """Yield an item for each cluster; ``holder`` is the leading member's node."""
    for cluster, member in list(members.table.items()):
        figures = members.metrics(cluster)
        if figures is None or (own and figures["role"] != "leader"):
            continue
        leads = figures["role"] == "leader"
        found = item(node, cluster, "raft", member.me.pid if leads else figures["leader"])
        yield found | {
            "node": figures["leader"],
            "leads": leads,
            "token": figures["term"],
            "role": figures["role"],
            "members": list(figures["members"]),
            "last_index": figures["last_index"],
            "commit_index": figures["commit_index"],
            "last_applied": figures["last_applied"],
            "snapshot_index": figures["snapshot_index"],
        }
