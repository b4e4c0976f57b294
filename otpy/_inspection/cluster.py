"""Asking all nodes of a cluster at once, from outside or from one of them.

All functions here block, so a coroutine calls them in a thread.
"""

import os
import queue
import secrets
import threading
from collections.abc import Callable, Collection, Generator, Iterable, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from otpy import erpc, process
from otpy._distribution._machines.base_names import short_name
from otpy._distribution._unlisted import UnlistedNodes, is_listed
from otpy._distribution.memory import Network
from otpy._distribution.mesh import Mesh
from otpy._distribution.start import MeshOptions, joining, open_mesh
from otpy._inspection.answers import answer
from otpy._runtime import nodes
from otpy._runtime.node import Node
from otpy._system import clocks
from otpy._system.signals import interruptible_get
from otpy._system.sockets import source_address
from otpy.discovery import LocalDirectory, Opens, Strategy
from otpy.terms.errors import BadArgument, NodeStopped, ProcessExit, RemoteError, RemoteTimeout
from otpy.terms.plain import reason_text
from otpy.terms.reasons import KILL, is_word
from otpy.terms.values import is_tuple

ANSWER_TIMEOUT = 5.0  # seconds
CONNECT_TIMEOUT = 2.0  # seconds for a search for the nodes
MEET_EVERY = 1.0  # seconds between two such searches, while questions are asked
# The columns of ``overview`` that are None for a node that does not answer.
UNKNOWN = (
    *("uptime_seconds", "processes", "queued", "busy_ratio", "memory_bytes"),
    *("crashes_last_hour", "leads", "sees"),
)
Answer = dict[str, Any]


class Cluster:
    """The nodes that ``node`` sees, or those that are named, and the nodes that these see."""

    def __init__(
        self, node: Node, names: Iterable[str] = (), timeout: float = ANSWER_TIMEOUT
    ) -> None:
        self.node = node
        self.timeout = timeout
        self.known: dict[str, None] = dict.fromkeys(names)  # all members, as far as is known
        self.refusing: Collection[str] = ()  # nodes that are known to have another cookie
        # When the nodes were last asked for others; None if discovery finds these.
        self.met: float | None = None
        if not (isinstance(mesh := node.router, Mesh) and mesh.inspects):
            self.known[node.name] = None

    def ask(
        self,
        question: str,
        of: Iterable[str] | None = None,
        timeout: float | None = None,
        **options: Any,
    ) -> list[Answer]:
        """Ask all nodes, or these, at once; return one answer for each, in the order of names.

        In each answer, ``node`` is the node's name, and ``error`` is None or a string. It is
        "timeout", "noconnection", "wrong_cookie", or "unknown_question" if the node does not run
        the part of otpy that answers, or its version lacks the question.
        """
        if self.met is not None and clocks.monotonic() - self.met >= MEET_EVERY:
            self.met = clocks.monotonic()
            threading.Thread(target=_meet_meanwhile, args=(self,), daemon=True).start()
        with self.node.attached():
            asking = Asking(question, options)
            deadline = clocks.monotonic() + (self.timeout if timeout is None else timeout)
            if of is None:
                others = self.node.connections.inspectors  # commands and observers, no members
                connected = nodes.list_("connected")
                self.known.update((name, None) for name in connected if name not in others)
            wanted = list(self.known if of is None else dict.fromkeys(of))
            asking.begin(wanted)
            while seen := asking.next(deadline):
                if of is None:
                    self.known.update(dict.fromkeys(seen))
                    asking.begin(seen)
            found = [asking.answers[name] for name in sorted(asking.answers)]
        for one in found:
            if one["error"] and one["node"] in self.refusing:
                one["error"] = "wrong_cookie"
        if question != "node":
            return found
        silent: Answer = {"state": "silent", **dict.fromkeys(UNKNOWN), "warnings": []}
        return [one if "state" in one else {**silent, **one} for one in found]

    def trace(self, node: str, text: str, **options: Any) -> Generator[Answer]:
        """Yield what a process handles and answers. The last item says why the trace has ``ended``.

        The options are those of ``tracing.trace``. To end the trace, close the generator.
        """
        items: queue.SimpleQueue[Answer] = queue.SimpleQueue()
        with self.node.attached():
            pid = process.spawn(receive_trace, node, text, options, items.put)
        try:
            while "ended" not in (item := interruptible_get(items)):
                yield item
            yield item
        finally:
            with self.node.attached():
                process.exit(pid, KILL)


class Asking:
    """A question to several nodes, and the answers so far."""

    def __init__(self, question: str, options: dict[str, Any]) -> None:
        self.question = question
        self.options = options
        self.answers: dict[str, Answer] = {}
        self._requests = erpc.reqids_new()

    def begin(self, names: Iterable[str]) -> None:
        """Ask more nodes. Until one answers, its answer is "timeout"."""
        for name in names:
            if name not in self.answers:
                self.answers[name] = {"node": name, "error": "timeout"}
                erpc.send_request(
                    *(name, answer, self.question, self.options), label=name, reqids=self._requests
                )

    def next(self, deadline: float) -> list[str] | None:
        """Wait for the next answer; return the nodes that its node sees. None: all is over."""
        left = max(0.0, deadline - clocks.monotonic())
        try:
            got: Any = erpc.receive_response(self._requests, left)
        except RemoteTimeout:
            return None
        except RemoteError as error:
            return self._failed(error)
        if got == "no_request":
            return None
        value, name, self._requests = got
        self.answers[name] = {"error": None, **value, "node": name}
        return [*value.get("sees", ()), name]

    def _failed(self, error: RemoteError) -> list[str]:
        name, reason = error.label, error.reason
        if is_tuple(reason) and len(reason) == 2 and is_word(reason[0], "erpc"):
            reason = reason[1]
        self.answers[name] = {"node": name, "error": reason_text(reason)}
        return [name]


def receive_trace(
    node: str, text: str, options: dict[str, Any], put: Callable[[Answer], None]
) -> None:
    """Run the process that receives a trace, and give each item to ``put``.

    The last one has ``ended``. The trace ends with this process: the traced node monitors it.
    """
    ref = process.make_ref()
    asked = {**options, "text": text, "asker": process.self_pid(), "ref": ref}
    request = erpc.send_request(node, answer, "trace", asked)
    while True:
        message: Any = process.receive()
        if is_tuple(message) and len(message) == 3 and message[1] == ref:
            put(message[2])
            continue
        try:
            got: Any = erpc.check_response(message, request)
        except RemoteError as error:
            put({"node": node, "ended": None, "error": reason_text(error.reason)})
            return
        if got != "no_response":
            put({"error": None, **got[1], "node": node})
            return


# A hidden node from which to inspect.


@contextmanager
def inspecting(
    names: Sequence[str] = (),
    *,
    cookie: str | None = None,
    directory: str | Path | None = None,
    discovery: Sequence[Strategy | Opens] | None = None,
    cluster: Any = None,
    cluster_name: str = "",
    host: str | None = None,
    port: int = 0,
    network: Network | None = None,
    timeout: float = ANSWER_TIMEOUT,
) -> Generator[Cluster]:
    """Run a hidden node for the block, connected to ``names`` or to all that discovery finds.

    No member counts this node, and no name, group or leader moves because of it. The options and
    the errors are those of ``start_node``. Without options, the node connects to the user's cluster
    on this machine. If that has no node, it connects to the user's nodes on this machine that have
    another discovery. ``timeout`` is also the default for all questions. The node takes the first
    free port from ``port`` on.
    """
    is_default = all(one is None for one in (directory, discovery, network, cluster))
    if is_default and not is_listed(names):
        unlisted = UnlistedNodes(names)
        if entries := unlisted.found():
            discovery = [unlisted] if names else [LocalDirectory(), unlisted]
            names = names or [entry.name for entry in entries]
            host = host or own_address(f"{short_name(entries[0].name)}@{entries[0].host}")
    if cluster is None:
        given = f"look@{host or (own_address(names[0]) if names else '127.0.0.1')}"
    else:
        given = "look"
    options = MeshOptions(
        network=network,
        host=host,
        port=port,
        seeks_port=True,
        cookie=cookie,
        directory=directory,
        discovery=discovery,
        cluster=cluster,
        cluster_name=cluster_name,
        hidden=True,
        inspects=True,
    )
    seconds = min(timeout, CONNECT_TIMEOUT)
    with joining(given, options, timeout) as (name, options):
        address = name.partition("@")[2]
        node = Node(f"look-{os.getpid()}-{secrets.token_hex(3)}@{address}", watchdog=False)
        options = options.checked(node.name)
        try:
            mesh = open_mesh(node.start(), options)
            if mesh.listing is None:
                _reach(mesh, names, seconds)
            else:
                mesh.listing.meet(seconds)
            found = Cluster(node, names, timeout)
            # Ask the connected nodes for their peers. Even the cluster's table may miss a node,
            # because a node that cannot reach the database does not refresh its row.
            if names or mesh.listing is not None:
                _meet(found, seconds)
                found.met = clocks.monotonic()
            yield found
        finally:
            # Allow more time if the node has to delete its row from the cluster's table.
            node.stop(1.0 if options.listing is None else ANSWER_TIMEOUT)


def _reach(mesh: Mesh, names: Sequence[str], seconds: float) -> None:
    """Connect to the named nodes, or to all that are found, and wait until that is done."""
    until = clocks.monotonic() + seconds
    # Wait for discovery even if ``names`` is given, because discovery supplies the addresses.
    entries = mesh.discovery.first(seconds)
    found = names or [entry.name for entry in entries if not entry.hidden]
    tried = threading.Semaphore(0)
    for name in found:
        mesh.reach(name, lambda _: tried.release(), True)
    for _ in found:
        if not tried.acquire(timeout=max(0.0, until - clocks.monotonic())):
            return


def _meet(cluster: Cluster, seconds: float) -> None:
    """Connect to the nodes that the connected ones see, which discovery need not find."""
    mesh, inspectors = cluster.node.router, cluster.node.connections.inspectors
    assert isinstance(mesh, Mesh)
    found: dict[str, str] = {}
    connected = [name for name in list(mesh.connected) if name not in inspectors]
    for one in cluster.ask("addresses", connected, seconds):
        found |= one.get("addresses", {})
    cluster.known.update(dict.fromkeys(found))
    others = [name for name in found if name not in mesh.connected]
    for name in others:
        mesh.join(name, found[name])
    if others:
        _reach(mesh, others, seconds)


def _meet_meanwhile(cluster: Cluster) -> None:
    """Run ``_meet`` on a thread of its own, so that no question waits for it."""
    try:
        _meet(cluster, CONNECT_TIMEOUT)
    except NodeStopped, ProcessExit:
        pass  # the inspection is over


def own_address(node: str) -> str:
    """Return the address of this host as another node's host sees it. Nothing is sent."""
    try:
        return source_address(node.partition("@")[2])
    except OSError as error:
        raise BadArgument(f"{node}: its host cannot be reached: {error}") from None
