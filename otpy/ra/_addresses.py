"""The nodes on which the members of a Raft cluster run.

The log and the messages name a member by its ``Identity``, which it keeps with its data. That is
the name of its first node, so nothing needs to be looked up until a member moves to another
address. Addresses are not in the log, because all members may move at once, and then nobody leads.
Instead each member announces its node when it starts, and to each node that connects.

Members may also swap their addresses. So a message for a member that has moved carries that
member's name beside the uid of the cluster, and a member takes only what is meant for it.
"""

from collections.abc import Iterable
from typing import Any

from otpy import process
from otpy._runtime.node import Node
from otpy.ra._machines.state import Identity
from otpy.terms.names import At

SERVER = "ra"  # the name of the process that manages the members of a node
TAG = "ra_here"
ABSENT = "absent-"  # it marks the name of a member whose last known node has another member now


class Addresses:
    """The addresses that one member knows. Any thread may read it."""

    __slots__ = ("born", "cluster", "moved", "node", "rank", "routes", "tags", "uid")

    def __init__(self, node: Node, cluster: str, uid: str, born: Identity) -> None:
        self.node, self.cluster, self.uid, self.born = node, cluster, uid, born
        self.rank = (-born.index, node.clock.wall())  # the lesser of two with one name stays
        self.moved: dict[str, str] = {}  # the nodes of the members that have another name
        self.routes: dict[str, tuple[At, str]] = {}
        self.place(born.name, node.name)
        named = f"{uid} {born.name}"
        self.tags = (named,) if self.moved else (uid, named)  # the tags of this member's messages

    def node_of(self, name: str) -> str:
        moved = self.moved
        if not moved:
            return name
        return moved.get(name) or (ABSENT + name if name in moved.values() else name)

    def nodes_of(self, names: Iterable[str]) -> tuple[str, ...]:
        return tuple(map(self.node_of, names))

    def name_of(self, node: str) -> str:
        """Return the name of the member on this node, or "" if the node's member has moved away."""
        moved = self.moved
        if not moved:
            return node
        unmoved = "" if node in moved else node
        return next((name for name, home in moved.items() if home == node), unmoved)

    def route(self, name: str) -> tuple[At, str]:
        """Return the address of a member, and the tag of the messages for it."""
        routes = self.routes  # first: ``place`` replaces it last
        found = routes.get(name)
        if found is None:
            node = self.moved.get(name, name)
            tag = self.uid if node == name else f"{self.uid} {name}"
            found = routes[name] = (At(self.cluster, node), tag)
        return found

    def place(self, name: str, node: str) -> bool:
        """Note the node of a member; return whether that is news."""
        moved = {one: home for one, home in self.moved.items() if name != one and home != node}
        if name != node:
            moved[name] = node
        if moved == self.moved:
            return False
        self.moved, self.routes = moved, {}
        return True

    def announce(self, nodes: Iterable[str], asks: bool = False) -> None:
        """Send the own address to nodes. ``asks``: those that have moved answer with theirs."""
        message: Any = (TAG, self.uid, self.born.name, self.node.name, self.rank, asks)
        for node in nodes:
            process.send(At(self.cluster, node), message, noconnect=True)
