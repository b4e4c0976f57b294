"""Waiting for a cluster to form: ``cluster_ready``, and ``ClusterReady`` for supervisors.

Nodes that start at the same moment may miss each other in ``start_node``. Each is alone for a
moment, and children that it starts then become second leaders. OTP has ``kernel``'s
``sync_nodes_mandatory`` for this, a list of names; here a number of nodes is given.

Only the first start needs this wait, so ``ClusterReady`` asks each node that it meets how large its
cluster has been.
"""

from typing import Any, Required, TypedDict

from otpy import erpc, gen_server, process
from otpy._behaviours.child_spec import AnyOptions, ChildSpec, keywords
from otpy._behaviours.results import IGNORE, Ignore
from otpy._runtime import nodes
from otpy._runtime._current import check_may_wait, current
from otpy._runtime.arguments import check_seconds
from otpy.global_._server import SERVER, server_of
from otpy.terms.errors import (
    BadArgument,
    ClusterNotReady,
    NodeStopped,
    ReceiveTimeout,
    StartError,
)
from otpy.terms.messages import Down, NodeDown, NodeUp, Response, SpawnReply
from otpy.terms.pid import Pid, Ref
from otpy.terms.texts import shown, text_of
from otpy.terms.values import Seconds, in_seconds, is_whole


class Formation:
    """The size of the largest cluster for which a node has waited."""

    def __init__(self) -> None:
        self.size = 0  # nodes


def has_formed(min_nodes: int) -> bool:
    """Return whether this node's cluster has had so many nodes. Other nodes call this."""
    return current().node.own(Formation).size >= min_nodes


def cluster_ready(min_nodes: int, timeout: Seconds) -> list[str]:
    """Wait for a cluster of at least ``min_nodes``, including this node; return its sorted nodes.

    When it returns, the nodes know each other's global names, so children that you start next do
    not become second leaders. If a connected node does not answer, it waits until that session
    ends, for ``timeout`` seconds at most.

    Raises ``ClusterNotReady``, a ``TimeoutError``, if there are too few nodes after ``timeout``
    seconds. It also raises ``BadArgument``, ``NotDistributed`` and ``WouldBlockLoop``.
    """
    return _wait(min_nodes, in_seconds(timeout), False)


def join_cluster(min_nodes: int, timeout: float) -> list[str]:
    """Wait as ``cluster_ready``, or until this node has met one whose cluster was so large."""
    return _wait(min_nodes, timeout, True)


def _wait(min_nodes: int, timeout: float, joins: bool) -> list[str]:
    """Do what ``cluster_ready`` does. ``joins``: a cluster that has formed before is enough."""
    check_may_wait("cluster_ready")
    if not is_whole(min_nodes, 1):
        raise BadArgument(f"min_nodes={shown(min_nodes)}; expected an int of at least 1")
    check_seconds("timeout", timeout)
    me = current()
    server_of(me.node)
    # In a process of its own, so that messages about nodes do not get into the caller's mailbox.
    _, ref = process.spawn_monitor(_await, me.pid, min_nodes, float(timeout), joins, green=True)
    down: Down = process.receive(Down, where=lambda down: down.ref == ref)
    match down.reason:
        case (str("ready"), found):
            formation = me.node.own(Formation)
            formation.size = max(formation.size, min_nodes, len(found))
            return [*found]
        case (str("late"), found, connected):
            raise ClusterNotReady(min_nodes, float(timeout), [*found], [*connected])
        case reason:
            raise NodeStopped(f"cluster_ready: {me.node.name} stops ({text_of(reason)})")


class ClusterReadyOptions(TypedDict, total=False):
    min_nodes: Required[int]
    timeout: Required[Seconds]


class ClusterReady:
    """A first child that holds back the other children until enough nodes are connected::

        children = [(ClusterReady, {"min_nodes": 2, "timeout": 30.0}), (LeaderWorker, {})]

    The wait also ends if this node meets another node that has seen ``min_nodes`` nodes before. The
    cluster has then formed already, and this node simply joins it. The child leaves no process
    behind, and does not run again when its siblings restart.

    If the cluster is not ready within ``timeout`` seconds, the supervisor fails to start, with a
    reason that contains ``("cluster_not_ready", nodes, min_nodes)``.
    """

    @classmethod
    def child_spec(cls, arg: ClusterReadyOptions | AnyOptions, /) -> ChildSpec:
        """Return the child specification; ``arg`` is a dict of ``cluster_ready``'s arguments.

        Raises ``BadArgument``, and ``TypeError`` for other keywords.
        """
        return _spec(**keywords("ClusterReady", "cluster_ready", arg, ClusterReadyOptions))


def _spec(min_nodes: int, timeout: float) -> ChildSpec:
    return ChildSpec(ClusterReady, (_first, (min_nodes, timeout)), restart="temporary")


def _first(min_nodes: int, timeout: float) -> Ignore:
    try:
        join_cluster(min_nodes, timeout)
    except ClusterNotReady as error:
        raise StartError(("cluster_not_ready", error.nodes, min_nodes), str(error)) from error
    return IGNORE


def _await(caller: Pid, min_nodes: int, timeout: float, joins: bool) -> None:
    """Run the process that waits; its exit reason is the result."""
    nodes.monitor_nodes(True)
    watched = process.monitor(caller)
    deadline = process.monotonic_time() + timeout
    meeting = NameSync(min_nodes, joins)
    for peer in nodes.list_():
        meeting.begin(peer)
    while meeting.asked or not meeting.enough:
        try:
            message = process.receive(timeout=max(0.0, deadline - process.monotonic_time()))
        except ReceiveTimeout:
            break
        if isinstance(message, Down) and message.ref == watched:
            return  # the caller ended
        meeting.take(message)
    found = tuple(sorted([nodes.self_(), *meeting.met]))
    if meeting.enough:
        process.exit(("ready", found))
    process.exit(("late", found, tuple(nodes.list_())))


class NameSync:
    """The nodes whose global names this node knows, and those that it still waits for."""

    def __init__(self, min_nodes: int, joins: bool) -> None:
        self.min_nodes = min_nodes
        self.joins = joins
        self.formed = False  # whether one of them belongs to a cluster that has formed before
        self.inquiries: dict[Ref, erpc.RequestId[bool]] = {}
        self.met: dict[str, None] = {}
        self.asked: dict[Ref, str] = {}  # the node of each open request

    @property
    def enough(self) -> bool:
        return len(self.met) + 1 >= self.min_nodes or (self.formed and bool(self.met))

    def begin(self, peer: str) -> None:
        self.end(peer)
        self.asked[gen_server.send_request(SERVER, ("sync", peer)).ref] = peer

    def end(self, peer: str) -> None:
        """Forget a node whose session ended, and the request about it."""
        self.met.pop(peer, None)
        self.asked = {ref: about for ref, about in self.asked.items() if about != peer}

    def take(self, message: Any) -> None:
        match message:
            case NodeUp(peer):
                self.begin(peer)
            case NodeDown(peer):
                self.end(peer)
            case Response(ref, ok, lasts) if ref in self.asked:
                peer = self.asked.pop(ref)
                if ok and lasts:  # otherwise the session has ended, and a ``NodeDown`` follows
                    self.met[peer] = None
                    if self.joins:
                        inquiry = erpc.send_request(peer, has_formed, self.min_nodes, green=True)
                        self.inquiries[inquiry.ref] = inquiry
            case Down(ref) | SpawnReply(ref) if ref in self.inquiries:
                self.formed |= erpc._outcome(self.inquiries.pop(ref), message) == ("ok", True)
            case _:
                pass  # an answer of a session that has ended
