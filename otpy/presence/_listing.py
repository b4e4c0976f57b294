"""The presence trackers of a node, for inspection."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from otpy.inspection.names import item
from otpy.runtime.node import Node

if TYPE_CHECKING:
    from otpy.presence._server import Trackers


def trackers(node: Node, found: "Trackers", own: bool) -> Iterator[dict[str, Any]]:
    """Yield the trackers with the entries of all nodes; with ``own`` none: nobody leads one."""
    for name, tracker in [] if own else list(found.table.items()):
        if tracker.running:
            presences = tracker.presences
            more: Any = {"entries": presences.size(), "here": len(presences.local)}
            yield item(node, name, "presence", leads=False, topics=len(presences.topics), **more)
