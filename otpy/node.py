"""Find out which nodes are connected, monitor them, and start processes on them.

The functions act on the node of the calling process. For example, ``node.self_()`` returns that
node's name, and ``node.list_()`` the names of the others. They correspond to Elixir's module of the
same name. To create a node, use ``otpy.start_node``.

## Sessions

The connection between two nodes is called a *session*, and always ends in both directions at once.
If a node falls silent, the session ends after three quarters of ``net_ticktime`` at the earliest.
If your own program was suspended, it first reads what has arrived in the meantime.

When a session ends, a large message is lost unless the receiver can finish reading it within about
100 ms. A busy process may not have handled the news of the end yet, and whatever it sends until
then is lost too.

A node tries to reconnect after about 10 ms, and then at growing intervals of up to 1.5 s. It keeps
trying for as long as discovery finds the lost node, and for 5 minutes after a third node has
mentioned the lost node. If you send to a known node meanwhile, your message waits up to 5 s for the
next attempt. If a message or cast cannot be delivered, your node emits the event
``send_unreachable``. After a node has drained, as it does in a graceful stop, the others check
every 10 s whether it has restarted. ``node.connect`` checks at once.

If one node refuses another, the refusing node logs at most one line a minute. The refused node logs
one line, and no more until it has connected. A node that does not answer the handshake within 3 s
is reported as busy. Nodes with different protocol versions log both versions once, and keep trying.

## Large messages and busy nodes

A large message travels in pieces, so other messages can overtake it. Later messages from the same
sender to the same receiver wait for it, and so do replies and ``Down`` messages for that receiver.
If more than 16 MiB are waiting to be decoded, a node accepts data only as fast as it decodes them.
Under a memory limit such as ``ulimit -v``, a large message counts as unreadable if it would leave
less than 33 MiB free. In a container, the system kills the program instead.

A node is *busy* while more than 1 MiB is queued for it. A process that sends to a busy node has to
wait, which emits the event ``busy_peer``. After sending a large message, a process also waits until
that message has left before it sends to the same node again. A waiting process can be ended, and
delays no other process. The wait counts towards the timeout of ``rpc`` and ``erpc``, but the
timeout does not interrupt it.

otpy's own processes never wait. When 8 MiB of their messages are queued, the session ends with a
warning and the event ``peer_overloaded``.
"""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from otpy.distribution._machines.dialing import AutoConnect
from otpy.runtime._current import current_for_blocking
from otpy.runtime.arguments import checked_node
from otpy.runtime.nodes import (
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
from otpy.runtime.spawning import spawn_request
from otpy.runtime.view import View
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
    from otpy.discovery import Opens, Strategy
    from otpy.distribution.memory import Network
    from otpy.distribution.start import OtherNodes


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
    """Give the running node a name, and connect it to other nodes.

    Use this if otpy has started a node on first use, as at a prompt, and you now want to join a
    cluster. The node's processes keep running and keep their pids. On this node, the attribute
    ``node`` of those pids stays "nonode@nohost", while other nodes see ``name``. The server for
    global names starts too, unless it is already running. In Elixir, this is ``Node.start/3``.

    The options are those of ``otpy.start_node``, and this function likewise waits for the nodes
    that it finds. If ``orphan_grace``, ``green_limit`` or ``watchdog`` is None, the node keeps its
    present setting. You cannot change ``lease_time``, ``state_dir`` or ``names_per_minute`` once
    the server for global names is running.

    Raises ``NodeError`` if the node is already on the network (OTP's ``already_started``), was
    created with another name, or has a ``state_dir`` under its old name. Raises ``BadArgument`` for
    a bad name, and ``WouldBlockLoop`` in a coroutine. You may also get the errors of
    ``otpy.start_mesh``, which leave the node unchanged.
    """
    given = all_in_seconds(locals())
    me = current_for_blocking("node.start")
    # Skip this check if ``cluster`` is given, because the name may then omit its host.
    if cluster is None:
        checked_node(name)
    from otpy.cluster import _dynamic

    _dynamic.start(me, name, _dynamic.options_of(me.node, given))


def stop() -> None:
    """Undo ``node.start``: leave the cluster, but keep this node's processes running.

    The node says goodbye to the others, and takes its former name again. Links, monitors and calls
    to processes on other nodes end with "noconnection", and processes that monitor nodes receive
    ``NodeDown``. This node's leases are lost. The other nodes see this node's global names again
    after the next ``node.start``. In Elixir, this is ``Node.stop/0``.

    Raises ``NotDistributed`` if the node is not on the network (OTP's ``not_found``), and
    ``WouldBlockLoop`` in a coroutine. Raises ``NodeError`` if ``start_node`` or ``start_mesh`` has
    put the node on the network (OTP's ``not_allowed``). Stop such a node as a whole, with
    ``Node.stop``.
    """
    me = current_for_blocking("node.stop")
    from otpy.cluster import _dynamic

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
