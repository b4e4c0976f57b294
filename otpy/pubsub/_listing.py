"""The pubsubs of a node, for inspection."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from otpy.inspection.names import item
from otpy.runtime.node import Node

if TYPE_CHECKING:
    from otpy.pubsub._server import PubSubs


def pubsubs(node: Node, found: "PubSubs", own: bool) -> Iterator[dict[str, Any]]:
    """Yield the pubsubs with their subscribers on this node; with ``own`` none: nobody leads."""
    for name, table in [] if own else list(found.table.items()):
        if table.running:
            held = table.subscriptions
            more: Any = {"subscribers": len(held.held), "topics": len(held.topics)}
            yield item(node, name, "pubsub", leads=False, **more)
