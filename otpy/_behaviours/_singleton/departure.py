"""The last exchange of a stopping node with the callers that wait through hand-overs.

A request that is on its way when the connection closes may have been handled, for all that its
caller knows. So a node whose processes have successors asks each peer to send no more such
requests, and disconnects when those under way have been answered.
"""

from itertools import islice

from otpy import process
from otpy._runtime._current import current
from otpy._runtime.node import Node
from otpy._runtime.ports import Router
from otpy.terms.errors import NotHandled, ReceiveTimeout
from otpy.terms.messages import Down, SpawnReply
from otpy.terms.names import At
from otpy.terms.pid import Creation, Pid

SETTLE_TIMEOUT = 1.0  # seconds for which a stopping node waits for its peers
POLL_INTERVAL = 0.005  # seconds between two checks for requests that are still under way
MAX_LEFT = 1_000  # nodes whose graceful stop is remembered


class Departures:
    """The nodes that have announced their stop to this one, and the requests under way to each.

    A caller enters its request before it checks ``left``, and ``settle`` does the reverse. So one
    of them sees the other, without a lock.
    """

    def __init__(self) -> None:
        self.left: dict[str, Creation] = {}
        self.under_way: dict[object, str] = {}
        self._hooked = False

    def hook(self, node: Node) -> None:
        """Have ``node`` announce its stop, after all other hooks. A second call does nothing."""
        if not self._hooked:
            with node.lock:
                if not self._hooked:
                    self._hooked = True
                    node.stopping.before.insert(0, _announce)

    def begin(self, node: Node, dest: Pid | At) -> object:
        """Enter a request and return its ticket. Raises ``NotHandled`` if its node is leaving."""
        ticket = object()
        self.under_way[ticket] = dest.node
        left = self.left.get(dest.node)
        if left is None or left != node.connections.peers.get(dest.node, left):
            return ticket
        self.end(ticket)
        raise NotHandled(("nodedown", dest.node))

    def end(self, ticket: object) -> None:
        self.under_way.pop(ticket, None)

    def has_left(self, pid: Pid) -> bool:
        """Return whether the node of a process has announced a graceful stop."""
        return self.left.get(pid.node) == pid.creation


def settle(leaving: Pid) -> None:
    """Send the node of ``leaving`` no more requests; return when those under way are answered."""
    node = current().node
    departures = node.own(Departures)
    left = departures.left
    left.pop(leaving.node, None)
    left[leaving.node] = leaving.creation
    for oldest in list(islice(left, max(0, len(left) - MAX_LEFT))):
        left.pop(oldest, None)
    until = node.clock.now() + SETTLE_TIMEOUT
    while leaving.node in departures.under_way.copy().values() and node.clock.now() < until:
        process.sleep(POLL_INTERVAL)


def _announce(_reason: object, _seconds: float) -> None:
    me = current()
    router: Router | None = me.node.router
    if router is None:
        return
    asked = {
        process.spawn_request(settle, me.pid, node=peer, monitor=True, reply="error_only")
        for peer in router.nodes("all")
        if router.is_otpy(peer)
    }
    now = me.node.clock.now
    until = now() + SETTLE_TIMEOUT
    while asked:
        try:
            answer = process.receive(
                Down, SpawnReply, where=lambda one: one.ref in asked, timeout=max(0, until - now())
            )
        except ReceiveTimeout:
            return
        asked.discard(answer.ref)
