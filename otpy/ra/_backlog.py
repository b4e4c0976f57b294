"""The answers and messages of a machine that wait for a busy node.

A process that sends to a busy node waits, and so does one whose large message is still on its way.
The process of a machine must not, because one hung client would stop the whole cluster. Nor may it
drop the message, because the connection is usually healthy. So it keeps the message, and sends it
when the connection has room.
"""

from collections import deque
from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass
from functools import partial
from typing import Any

from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy.terms.errors import NotSendable

LOG = logger("otpy.ra")
MAX_BACKLOG = 100_000  # messages that wait for one node; further ones are dropped
Send = Callable[[Any, Any], object]  # takes the receiver and the message


@dataclass(frozen=True, slots=True)
class Writable:
    """Notify the process that the connection to a node has room again."""

    node: str


class Backlog:
    __slots__ = ("cluster", "me", "queues")

    def __init__(self, cluster: str) -> None:
        self.cluster, self.me = cluster, current()
        self.queues: dict[str, deque[tuple[Send, Any, Any]]] = {}

    def send(self, node: str, send: Send, to: Any, message: Any) -> None:
        """Call ``send(to, message)`` now, or after the earlier messages when the node has room."""
        queue = self.queues.get(node)
        if queue is None:
            if not self.must_wait(node):
                send(to, message)
                return
            queue = self.queues[node] = deque()
        if len(queue) < MAX_BACKLOG:
            queue.append((send, to, _copy_of(message)))
            if len(queue) == MAX_BACKLOG:
                text = "%s: %s reads more slowly than the machine sends, and misses messages"
                LOG.error(text, self.cluster, node)

    def resume(self, node: str) -> None:
        """Send what waits for a node, as far as there is room."""
        queue = self.queues.get(node, deque[tuple[Send, Any, Any]]())
        while queue:
            if self.must_wait(node):
                return
            send, to, message = queue.popleft()
            try:
                send(to, message)
            except NotSendable as error:
                LOG.error("%s: a message for %r cannot be sent: %s", self.cluster, to, error)
        self.queues.pop(node, None)

    def must_wait(self, node: str) -> bool:
        """Return whether a node is busy; the process then gets ``Writable`` later."""
        here, pid = self.me.node, self.me.pid
        busy = here.connections.busy
        if not busy or (router := here.router) is None:
            return False
        for who in (node, (node, pid)):
            if who in busy:
                router.when_free(who, partial(self.me.put, Writable(node)))
                return True
        return False


def _copy_of(message: Any) -> Any:
    """Return a message as it is now: it may be a part of a state that later commands change."""
    try:
        return deepcopy(message)
    except Exception:  # noqa: BLE001 - the attempt to send it says what is wrong with it
        return message
