"""Find out which nodes are connected, monitor them, and start processes on them.

The functions act on the node of the calling process, like those of Elixir's ``Node``. To create a
node, use ``otpy.start_node``.

## Sessions

The connection between two nodes is called a *session*. If a node falls silent, the session ends
after three quarters of ``net_ticktime`` at the earliest. Messages that are under way are then lost.

A node reconnects for as long as discovery finds the lost node, and for 5 minutes after a third node
has mentioned it. Meanwhile, your messages wait up to 5 s for the next attempt.

## Overlapping partitions

Suppose that, of three nodes, only the connection between ``a`` and ``c`` fails. Each may then tell
``b`` that it holds the same name, so otpy turns this into a clean split. After half of
``net_ticktime``, ``b`` disconnects from whichever of the two started later, until the two see each
other again. If Raft needs the connection for its majority, ``b`` reports a problem instead.
``print(node.view())`` shows which node sees which.

Losing sight of a hidden node, a stopping node or a script causes no disconnection. A node from
``start_node`` counts as a script until it competes for a global name, or runs a horde or presence.
But if a cluster has no database and all its nodes come from ``start_node``, none counts as a
script, so give your scripts ``prevent_overlapping_partitions=False``.

## Hidden nodes

Start a tool that only inspects your cluster with ``hidden=True``. A hidden node can call processes
on other nodes, but shares no global names, locks or process groups with them, and connects only
when it sends something. ``node.list_``, ``node.monitor_nodes`` and ``gen_server.multi_call`` leave
hidden nodes out unless you ask for them.

## Large messages and busy nodes

A message of more than 64 KiB travels in pieces, so messages between other processes can overtake
it. ``bytes`` and NumPy arrays are cheapest, since they need no encoding. In a coroutine, send other
large values through ``await aio.blocking(...)``. A huge ``str`` or ``frozenset``, or a value with
millions of containers, pauses the whole receiving program.

No timeout interrupts a sender that [waits for a slow node](../nodes.md#messages-between-nodes).
otpy's own processes never wait, so when 8 MiB of their messages are queued, the session ends.

## Nodes on the same host

Nodes talk over encrypted TCP connections. On Linux, a busy connection between two nodes of the same
host and user moves to a Unix socket, which is faster and not encrypted. That does not happen
through a proxy, or between network namespaces such as those of containers. The logger ``otpy.mesh``
reports each move at the level ``DEBUG``.

Firewall rules do not affect a Unix socket, so to test a split on one host, use
``otpy.testing.Cluster``.

## The table of nodes

These are the rarer rules of [the table ``otpy_nodes``](../cluster.md#how-it-works):

- A node does not start if the database refuses its password or privileges. WSGI and Django workers
  keep serving in that case.
- A node renews its row every 3 seconds, which keeps a serverless database from scaling to zero. The
  row of a killed node disappears after ten minutes.
- A row has only the node's public key, so a staging system on a copy of the database cannot join
  production. A cluster's name, on the other hand, is no security boundary.
- A node does not start beside a running service that has another cookie.
- In PostgreSQL, the nodes of each schema's ``otpy_nodes`` form a cluster of their own.
- If the table is dropped, the running nodes restore it within 3 seconds. A node that starts in
  between runs its jobs beside theirs until they connect.
- If none of the running nodes can read the table, they refuse a new node, and neither side reports
  ``cluster_apart``.

## Addresses

A node listens on the first of these addresses that applies, and publishes it in ``otpy_nodes``:

1. the address that you give in ``OTPY_HOST``, in ``host=``, or after the ``@`` of the node's name;
2. ``FLY_PRIVATE_IP``, which Fly.io sets;
3. the address from which it connects to the database;
4. the address of the host's default route, if the database is on loopback or a Unix socket. That
   may be a pooler or a tunnel, so there may still be nodes on other hosts. If all your nodes run on
   one host, set ``OTPY_HOST=127.0.0.1``.

A node keeps its address, so restart it if its host gets a new one.

## Expelling a node

Deleting a node's row does not expel it, because the node writes the row again and its peers
remember its key. If you cannot simply stop the node:

1. Stop all your nodes. In a rolling restart, the old nodes would pass the key on to the new ones.
2. Change the database password, and end the sessions that were opened with the old one.
3. Start the nodes with the new URL and a new cookie.

## Stopping a node

[The guide](../deploy.md#stopping) has the deadlines of services and web workers. The other ways to
start a node have these:

- ``otpy.django.connected`` allows 5 seconds.
- ``peer.stop`` allows 5 seconds, unless you pass ``shutdown=``.
- A node that started on the first use of otpy gives its durable servers 8 seconds to save.

From the stop signal on, even during ``--drain``, a program begins no cron job and [takes over no
leadership](otpy.election.md#while-a-program-stops). A saved task that the stop cuts short runs
again on the next node, so the exit code stays 0.
"""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from otpy._distribution._machines.dialing import AutoConnect
from otpy._runtime._current import current_for_blocking
from otpy._runtime.arguments import checked_node
from otpy._runtime.nodes import (
    Which,
    alive,
    connect,
    disconnect,
    list_,
    monitor,
    monitor_nodes,
    ping,
    self_,
    spawn,
    spawn_link,
    spawn_monitor,
    view,
)
from otpy._runtime.spawning import spawn_request
from otpy._runtime.view import View
from otpy.terms.defaults import (
    AUTO_CONNECT,
    LEASE_TIME,
    NAMES_PER_MINUTE,
    NET_TICKTIME,
    PREVENT_OVERLAPPING_PARTITIONS,
    SYNC_NODES_TIMEOUT,
)
from otpy.terms.values import Seconds, all_in_seconds

if TYPE_CHECKING:
    from otpy._distribution.memory import Network
    from otpy._distribution.start import OtherNodes
    from otpy.discovery import Opens, Strategy


def start(
    name: str,
    *,
    cookie: str | None = None,
    directory: str | Path | None = None,
    discovery: "Sequence[Strategy | Opens] | None" = None,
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
    network: "Network | None" = None,
    refused: Iterable[str] = (),
    hidden: bool = False,
    prevent_overlapping_partitions: bool = PREVENT_OVERLAPPING_PARTITIONS,
    orphan_grace: Seconds | None = None,
    green_limit: Seconds | None = None,
    watchdog: bool | None = None,
    switch_interval: Seconds | None = None,
    beam: "OtherNodes | None" = None,
) -> None:
    """Give the running node a name, and connect it to other nodes, like Elixir's ``Node.start/3``.

    Use this if otpy has started a node on first use, as at a prompt. Its processes keep running and
    keep their pids, whose attribute ``node`` stays "nonode@nohost" on this node.

    The options are those of ``otpy.start_node``. If ``orphan_grace``, ``green_limit`` or
    ``watchdog`` is None, the node keeps its present setting. You cannot change ``lease_time``,
    ``state_dir`` or ``names_per_minute`` once the server for global names is running.

    Raises ``NodeError`` if the node is already on the network, was created with another name, or
    has a ``state_dir`` under its old name. It also raises what ``otpy.start_node`` raises, and
    ``WouldBlockLoop`` in a coroutine.
    """
    given = all_in_seconds(locals())
    me = current_for_blocking("node.start")
    # Skip this check if ``cluster`` is given, because the name may then omit its host.
    if cluster is None:
        checked_node(name)
    from otpy._cluster import _dynamic

    _dynamic.start(me, name, _dynamic.options_of(me.node, given))


def stop() -> None:
    """Undo ``node.start``: leave the cluster, but keep this node's processes running.

    The node takes its former name again, and loses its leases. Links, monitors and calls to
    processes on other nodes end with "noconnection".

    Raises ``NotDistributed`` if the node is not on the network, and ``WouldBlockLoop`` in a
    coroutine. Raises ``NodeError`` for a node from ``start_node`` or ``start_mesh``, which you stop
    as a whole, with ``Node.stop``.
    """
    me = current_for_blocking("node.stop")
    from otpy._cluster import _dynamic

    _dynamic.stop(me)


__all__ = [
    "View",
    "Which",
    "alive",
    "connect",
    "disconnect",
    "list_",
    "monitor",
    "monitor_nodes",
    "ping",
    "self_",
    "spawn",
    "spawn_link",
    "spawn_monitor",
    "spawn_request",
    "start",
    "stop",
    "view",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
