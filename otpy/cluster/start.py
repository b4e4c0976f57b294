"""Starting a node with its mesh and its global names."""

import errno
import os
import queue
import threading
import time
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from otpy import gen_server, global_
from otpy._system.clocks import LONGEST_WAIT
from otpy.cluster.options import NodeOptions
from otpy.discovery import Opens, Strategy
from otpy.distribution._machines.dialing import AutoConnect
from otpy.distribution.memory import Network
from otpy.distribution.mesh import Mesh
from otpy.distribution.start import OtherNodes, joining, open_mesh
from otpy.distribution.start import start_mesh as start_mesh
from otpy.global_._lease_store import Folder, checked_folder
from otpy.global_._server import SERVER
from otpy.inspection import answers as _answers  # pyright: ignore[reportUnusedImport]  # noqa: F401
from otpy.runtime._current import check_may_wait
from otpy.runtime._role import Role
from otpy.runtime.node import Node
from otpy.runtime.scheduler import start_thread
from otpy.terms.defaults import (
    AUTO_CONNECT,
    GREEN_LIMIT,
    LEASE_TIME,
    NAMES_PER_MINUTE,
    NET_TICKTIME,
    ORPHAN_GRACE,
    PREVENT_OVERLAPPING_PARTITIONS,
    SYNC_NODES_TIMEOUT,
)
from otpy.terms.errors import CallExit, NodeError
from otpy.terms.values import Seconds

# Seconds for which a starting node waits for the services that are listed in the cluster's
# database, unless the user has changed ``sync_nodes_timeout``.
MEET_TIME = 15.0

# A new node first connects to the nodes that run already.
#
# If it started its children before that, it would find every name free, and there would be a second
# leader until the nodes connect.


def meet(node: Node, mesh: Mesh, seconds: float) -> None:
    """Connect to the nodes that discovery finds and learn their names, within ``seconds``."""
    deadline = time.monotonic() + min(seconds, LONGEST_WAIT)
    _learn_names(node, _reach(mesh, deadline), deadline)


def _learn_names(node: Node, met: list[str], deadline: float) -> None:
    if met:
        # In a thread of its own, because a call cannot wait on the thread of an event loop.
        work = threading.Thread(
            target=_learn, args=(node, met, deadline), name=f"otpy-meet-{node.name}", daemon=True
        )
        start_thread(work)
        work.join()


def _reach(mesh: Mesh, deadline: float) -> list[str]:
    found = mesh.discovery.first(max(0.0, deadline - time.monotonic()))
    addresses = {entry.address for entry in found}
    answers: queue.SimpleQueue[tuple[str, bool]] = queue.SimpleQueue()
    results: dict[str, bool] = {}
    tried: set[str] = set()

    def done(name: str, connected: bool) -> None:
        answers.put((name, connected))

    while True:
        for entry in found:
            is_new = entry.name not in tried and entry.name != mesh.node.name
            if is_new and entry.address in addresses:
                tried.add(entry.name)
                mesh.reach(entry.name, partial(done, entry.name))
        if len(results) == len(tried):
            break
        try:
            name, connected = answers.get(timeout=max(0.0, deadline - time.monotonic()))
        except queue.Empty:
            break
        results[name] = connected
        # A failed attempt may have revealed the name of the node at an address from DNS.
        found = [] if connected else mesh.discovery.first(0.0)
    return sorted(name for name, connected in results.items() if connected)


def _learn(node: Node, met: list[str], deadline: float) -> None:
    with node.attached():
        for name in met:
            try:
                left = max(0.0, deadline - time.monotonic())
                gen_server.call(SERVER, ("sync", name), timeout=left)
            except CallExit:
                continue  # the node is gone, has no name server, or takes too long


def start_node(
    name: str,
    *,
    cookie: str | None = None,
    directory: str | Path | None = None,
    discovery: Sequence[Strategy | Opens] | None = None,
    cluster: Any = None,
    cluster_name: str = "",
    host: str | None = None,
    port: int = 0,
    net_ticktime: Seconds = NET_TICKTIME,
    auto_connect: AutoConnect = AUTO_CONNECT,
    sync_nodes_timeout: Seconds = SYNC_NODES_TIMEOUT,
    lease_time: Seconds = LEASE_TIME,
    state_dir: str | Path | None = None,
    names_per_minute: int | None = NAMES_PER_MINUTE,
    network: Network | None = None,
    refused: Iterable[str] = (),
    hidden: bool = False,
    prevent_overlapping_partitions: bool = PREVENT_OVERLAPPING_PARTITIONS,
    orphan_grace: Seconds = ORPHAN_GRACE,
    green_limit: Seconds = GREEN_LIMIT,
    watchdog: bool = True,
    switch_interval: Seconds | None = None,
    beam: OtherNodes | None = None,
) -> Node:
    """Start a node with its mesh and the cluster's names: ``elixir --name NAME --cookie COOKIE``.

    The node connects to the nodes that it finds and that have the same cookie. Without ``cookie``,
    ``directory`` and ``discovery`` these are all nodes of this user on this machine.
    ``discovery=[Dns("app.default.svc", 9100)]`` finds nodes on other machines (``otpy.discovery``
    has the strategies). ``with`` stops the node at the end::

        with start_node("a@127.0.0.1") as node, node.attached():
            supervisor.start_link(children, strategy="one_for_one")

    The function returns when the node has connected to the nodes that it finds at first, and knows
    their names. So the children that are started next do not become second leaders. For a node that
    does not answer it waits ``sync_nodes_timeout`` seconds at most (``kernel``'s
    ``sync_nodes_optional``); 0 turns this off. Nodes that start at the same moment may still miss
    each other; ``cluster_ready`` waits for them.

    ``cluster`` is the URL of a PostgreSQL or MySQL database, as a str, as SQLAlchemy's ``URL``, or
    as a function that returns one. All nodes with this database and the same ``cluster_name`` form
    one cluster through its table ``otpy_nodes``, and whoever can write to that table can join it::

        with start_node("script", cluster=os.environ["OTPY_CLUSTER"]) as node, node.attached():
            gen_server.call(Global("stock"), "count")

    - This function never reads ``OTPY_CLUSTER`` or ``OTPY_CLUSTER_NAME`` itself. ``cluster``
      replaces ``discovery``, ``directory`` and the user's cookie file. If you give a ``cookie``,
      the nodes need that as well.
    - A name without ``@`` gets a unique suffix and this host's address. That is ``host``, else
      ``FLY_PRIVATE_IP``, else the local end of the connection to the database, or the address of
      the default route if the database is reached through this host.
    - The start waits 30 s for the database. For other nodes it waits 15 s, unless
      ``sync_nodes_timeout`` differs from its default. Of two nodes that start at the same moment,
      at least one finds the other.
    - The node counts as a script until it competes for a global name, or runs a horde or a
      presence. Other nodes do not report a script, and wait for it only if its host accepts
      their connection within 0.3 s.
    - A URL of SQLite means the nodes of this machine. So does "none", which also declares that
      copies run on other hosts and cannot be reached.

    ``hidden`` (``-hidden``) makes all connections of the node hidden. It connects to a node only
    when something is sent there or by ``node.connect``. Discovery makes another node connect to it
    only once, when that node starts. Names, locks, leases and groups are not shared over hidden
    connections.

    ``prevent_overlapping_partitions`` (``kernel``'s): if two nodes cannot see each other for half
    of ``net_ticktime``, the nodes that see both disconnect from the one that started later, until
    the two see each other again. It must be the same on all nodes.

    ``host`` and ``auto_connect`` are those of ``start_mesh``. With ``auto_connect="never"`` it does
    not connect to other nodes here.

    ``refused`` is for tests that start a node on one side of a netsplit: the nodes on the other.

    ``lease_time`` and ``state_dir`` are for names with a quorum. More than ``names_per_minute``
    registrations cause a warning. See ``global_.start`` for all three.

    ``orphan_grace`` is the time in seconds for which a killed process keeps its global names while
    its code, or that of tasks which end with it, still runs.

    A green process that blocks its scheduler for ``green_limit`` seconds is ended; use
    ``float("inf")`` in a debugger. Without ``watchdog`` it is neither ended nor reported.

    ``switch_interval`` calls ``sys.setswitchinterval``, for the rest of the program. With 0.0005,
    which ``otpy run`` sets, threads that compute hardly delay calls, leases and peers.

    ``beam`` connects the node with Erlang and Elixir nodes, too (``otpy.beam``).

    Raises ``NodeError`` for a bad name or a database that cannot be used, ``BadArgument``, and what
    ``start_mesh`` raises: ``AddressInUse``, ``NodeNameTaken``, ``WeakCookie``. The options are
    checked before anything is opened, and after an error nothing stays open.

    ``cookie`` defaults to the file ``~/.otpy/cookie``, in UTF-8 or in UTF-16 with a byte-order
    mark. White space around a cookie, and the encoding of its accents, do not matter. An empty one
    is refused. A host name is looked up for IPv4 first, and then for IPv6. The program must be able
    to open 24 more files; a running node that can open no more logs that, and connects when it can
    again.
    """
    return start_with(name, NodeOptions.among(locals()))


def start_with(name: str, options: NodeOptions) -> Node:
    """Start a node as ``start_node`` does. The options may include the internal ones."""
    check_may_wait("start_node")
    node = open_node(name, options)
    node.readiness.enter("ready")
    return node


def _new_node(name: str, options: NodeOptions) -> Node:
    node = Node(
        name,
        orphan_grace=options.orphan_grace,
        green_limit=options.green_limit,
        watchdog=options.watchdog,
        switch_interval=options.switch_interval,
    )
    node.readiness.hold()
    return node


def open_node(name: str, options: NodeOptions) -> Node:
    """Start a node as ``start_node`` does, but leave it "starting": its tree is yet to start."""
    with joining(name, options) as (full_name, completed):
        return _open_node(full_name, completed)


def _open_node(name: str, options: NodeOptions) -> Node:
    node = _new_node(name, options)
    options = options.checked(name)
    folder = checked_folder(options.state_dir)
    try:
        start_global_names(node, open_mesh(node.start(), options), options, folder)
    except BaseException as error:
        node.stop()
        if isinstance(error, OSError) and error.errno in (errno.EMFILE, errno.ENFILE):
            raise NodeError(f"{name} cannot start: {error}; raise the limit (ulimit -n)") from error
        raise
    return node


def local_node(why: str, options: NodeOptions) -> Node:
    """Open a node that refuses all that needs a cluster. Its name is unique among all hosts."""
    node = _new_node(f"local-{os.getpid()}-{os.urandom(4).hex()}@nohost", options)
    node.connections.why_local = why
    return node.start()


def start_global_names(node: Node, mesh: Mesh, options: NodeOptions, folder: Folder | None) -> None:
    """Start the global names of a node with a new mesh, and learn those of the other nodes."""
    role = node.own(Role)
    role.is_service |= options.is_service
    role.is_apart = options.is_apart
    global_.start(
        node,
        lease_time=options.lease_time,
        state_dir=folder,
        names_per_minute=options.names_per_minute,
    )
    seconds = 0.0 if options.hidden else options.sync_nodes_timeout
    if mesh.listing is not None:
        mesh.listing.meet(
            MEET_TIME if seconds == SYNC_NODES_TIMEOUT else min(seconds, LONGEST_WAIT)
        )
        if seconds > 0:
            _learn_names(node, mesh.nodes(), time.monotonic() + mesh.tick)
    elif options.network is None and seconds > 0:
        meet(node, mesh, seconds)
