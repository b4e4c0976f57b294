"""Starting a node with its mesh and its global names."""

import errno
import os
import queue
import threading
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from otpy import gen_server, global_
from otpy._cluster.options import NodeOptions
from otpy._distribution._machines.dialing import AutoConnect
from otpy._distribution.memory import Network
from otpy._distribution.mesh import Mesh
from otpy._distribution.start import OtherNodes, joining, open_mesh
from otpy._distribution.start import start_mesh as start_mesh
from otpy._inspection import answers as _answers  # pyright: ignore[reportUnusedImport]  # noqa: F401
from otpy._runtime._current import check_may_wait
from otpy._runtime._role import Role
from otpy._runtime.node import Node
from otpy._runtime.scheduler import start_thread
from otpy._system import clocks
from otpy._system.clocks import LONGEST_WAIT
from otpy._system.limits import with_remedy
from otpy.discovery import Opens, Strategy
from otpy.global_._lease_store import Folder, checked_folder
from otpy.global_._server import SERVER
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


def meet(mesh: Mesh, seconds: float) -> None:
    """Connect to the nodes that discovery finds and learn their names, within ``seconds``.

    Otherwise the node's children would find every name free, and become second leaders.
    """
    deadline = clocks.monotonic() + min(seconds, LONGEST_WAIT)
    _learn_names(mesh, _reach(mesh, deadline), deadline)


def _learn_names(mesh: Mesh, met: list[str], deadline: float) -> None:
    if met:
        # In a thread of its own, because a call cannot wait on the thread of an event loop.
        name = f"otpy-meet-{mesh.node.name}"
        work = threading.Thread(target=_learn, args=(mesh, met, deadline), name=name, daemon=True)
        start_thread(work)
        work.join()


def _reach(mesh: Mesh, deadline: float) -> list[str]:
    found = mesh.discovery.first(max(0.0, deadline - clocks.monotonic()))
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
            name, connected = answers.get(timeout=max(0.0, deadline - clocks.monotonic()))
        except queue.Empty:
            break
        results[name] = connected
        # Ask the discovery again after a failure. DNS gives only addresses, and the failed attempt
        # may have revealed the real name of the node at one of them.
        found = [] if connected else mesh.discovery.first(0.0)
    return sorted(name for name, connected in results.items() if connected)


def _learn(mesh: Mesh, met: list[str], deadline: float) -> None:
    with mesh.node.attached():
        for name in met:
            try:
                left = max(0.0, deadline - clocks.monotonic())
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
    """Start a node, connect it to the other nodes of its cluster, and return it.

    Use this in a script that calls your running application. ``attached()`` makes your code use the
    new node, and the ``with`` block stops the node at the end, with a deadline of 5 seconds::

        with start_node("script@127.0.0.1") as node, node.attached():
            gen_server.call(Global("stock"), Stock.count())

    By default the node joins all your nodes on this machine. The function returns once it has
    learned their global names, or after ``sync_nodes_timeout`` seconds. Nodes that start at the
    same moment may miss each other, so use ``cluster_ready`` if you must wait for them.

    **Finding the other nodes:**

    - ``cluster`` is the URL of a PostgreSQL or MySQL database: a str, SQLAlchemy's ``URL``, or a
      function that returns either. All nodes with this database and the same ``cluster_name`` form
      one cluster. A name without ``@`` then gets a unique suffix and [this host's
      address](otpy.node.md#addresses). The start waits up to 30 s for the database, and
      ``sync_nodes_timeout=2``, the default, then means 15 s. This function does not read
      ``OTPY_CLUSTER``, so pass its value.
    - With a SQLite URL as ``cluster``, the node joins your nodes on this machine. "none" does the
      same, and also tells otpy that your program has copies on other hosts which it cannot reach.
    - ``discovery`` replaces ``cluster`` with a list of strategies from ``otpy.discovery``.
    - ``directory`` is the folder through which the nodes on one machine find each other.
    - ``cookie`` is the secret that all nodes share. With ``cluster`` it defaults to ``OTPY_COOKIE``
      or the file that ``OTPY_COOKIE_FILE`` names, and otherwise to ``~/.otpy/cookie``.

    **Connections:**

    - ``host`` and ``port`` say where the node listens. The defaults are the host in the node's
      name, and any free port.
    - ``net_ticktime`` is the time in seconds for which a silent node still counts as alive.
    - ``auto_connect="never"`` keeps the node from connecting by itself. ``start_mesh`` describes
      the other values, and the options ``network`` and ``refused``, which are for tests.
    - ``hidden=True`` makes a [hidden node](otpy.node.md#hidden-nodes).
    - ``prevent_overlapping_partitions`` [repairs a cluster](otpy.node.md#overlapping-partitions) in
      which two nodes cannot see each other. Use the same value on all services.
    - ``beam`` also connects the node to Erlang and Elixir nodes; see ``otpy.beam``.

    **Names and processes:**

    - ``lease_time`` and ``state_dir`` apply to global names with a quorum; see ``global_.start``.
    - ``names_per_minute`` is how many global names you can register in a minute before otpy warns.
    - ``orphan_grace`` is the time in seconds for which a killed process keeps its global names
      while its code still runs.
    - ``green_limit`` is the time in seconds for which a green process may block before otpy ends
      it. In a debugger other than ``pdb`` and debugpy, use ``float("inf")``. With
      ``watchdog=False``, otpy neither ends nor reports a blocking process.
    - ``switch_interval`` is passed to ``sys.setswitchinterval``. With 0.0005, the value of
      ``otpy run``, threads that compute hardly delay calls and leases.

    Raises ``NodeError`` for a bad name, a database that cannot be used, or a node in the cluster
    that is too old or has another cookie. Like ``start_mesh``, it also raises ``BadArgument``,
    ``AddressInUse``, ``NodeNameTaken`` and ``WeakCookie``. Nothing stays open after an error.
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
    node.readiness.is_held = True
    return node


def open_node(name: str, options: NodeOptions) -> Node:
    """Start a node as ``start_node`` does, but leave it "starting": its tree is yet to start."""
    with joining(name, options) as (name, options):
        node = _new_node(name, options)
        options = options.checked(name)
        folder = checked_folder(options.state_dir)
        try:
            start_global_names(node, open_mesh(node.start(), options), options, folder)
        except BaseException as error:
            node.stop()
            if isinstance(error, OSError) and error.errno in (errno.EMFILE, errno.ENFILE):
                raise NodeError(f"{name} cannot start: {with_remedy(error)}") from error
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
    role.ignores_cluster = options.ignores_cluster
    if mesh.listing is not None:
        role.database, role.cluster_name = options.cluster, options.cluster_name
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
            _learn_names(mesh, mesh.nodes(), clocks.monotonic() + mesh.tick)
    elif options.network is None and seconds > 0:
        meet(mesh, seconds)
    mesh.releases.finish_start()
