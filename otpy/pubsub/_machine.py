"""The subscriptions of one pubsub on one node, and the message that carries a broadcast to others.

Other threads may copy the subscribers of a topic at any time.
"""

from typing import Any

from otpy.terms.node_messages import NodeMessage, by_tag, from_tuple
from otpy.terms.pid import Pid

TAG = "pubsub"  # the first part of each message between servers


class Broadcast(NodeMessage, frozen=True, tag="broadcast"):
    """Send a message to the subscribers of a topic on the receiving node, except ``skipped``."""

    topic: str
    message: Any
    skipped: Pid | None


KINDS = by_tag((Broadcast,))


def read(message: Any) -> Broadcast | None:
    return from_tuple(message, KINDS)


class Subscriptions:
    def __init__(self) -> None:
        self.topics: dict[str, dict[Pid, None]] = {}
        self.held: dict[Pid, dict[str, None]] = {}

    def subscribe(self, pid: Pid, topic: str) -> None:
        self.topics.setdefault(topic, {})[pid] = None
        self.held.setdefault(pid, {})[topic] = None

    def unsubscribe(self, pid: Pid, topic: str) -> None:
        held = self.held.get(pid, {})
        if topic in held:
            del held[topic]
            self._remove(pid, topic)
            if not held:
                del self.held[pid]

    def forget(self, pid: Pid) -> None:
        for topic in self.held.pop(pid, {}):
            self._remove(pid, topic)

    def _remove(self, pid: Pid, topic: str) -> None:
        subscribers = self.topics[topic]
        del subscribers[pid]
        if not subscribers:
            del self.topics[topic]

    def of(self, topic: str) -> list[Pid]:
        found = self.topics.get(topic)
        return [] if found is None else list(found)
