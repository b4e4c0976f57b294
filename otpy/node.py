"""Find out which nodes are connected, monitor them, and start processes on them.

The functions act on the node of the calling process. For example, ``node.self_()`` returns that
node's name, and ``node.list_()`` the names of the others. They correspond to Elixir's module of the
same name. To create a node, use ``otpy.start_node``.

## Sessions

The connection between two nodes is called a *session*. When it begins, each node logs at the level
``INFO`` that the other "is up". A session always ends in both directions at once.

If a node falls silent, the session ends after three quarters of ``net_ticktime`` at the earliest.
If your own program was suspended, it first reads what has arrived in the meantime.

When a session ends, a large message is lost unless the receiver can finish reading it within about
100 ms. A busy process may not have handled the news of the end yet, and whatever it sends until
then is lost too.

A node tries to reconnect after about 10 ms, and then at growing intervals of up to 1.5 s. It keeps
trying for as long as discovery finds the lost node, and for 5 minutes after a third node has
mentioned the lost node. If you send to a known node meanwhile, your message waits up to 5 s for the
next attempt. If a message or cast cannot be delivered, your node emits the event
``send_unreachable``.

A stopping node still needs its connections to finish calls and hand its work over. So it first
*drains*: it keeps the connections that it has, but neither makes nor accepts new ones. The other
nodes then check every 10 s whether it has restarted. ``node.connect`` checks at once.

If one node refuses another, the refusing node logs at most one line a minute. The refused node logs
one line, and no more until it has connected. A node that does not answer the handshake within 3 s
is reported as busy. A node does not start beside a node whose release is too old.

On Linux, the nodes of a host learn when the OS process of one of them has ended, and pass the news
on to the other hosts. Each node then logs a line such as
``the OS process of web-41@10.0.0.6 has ended``.

If a web worker is killed, a forked child that outlives it, as in a process pool, keeps the worker's
port open without answering. Other nodes still take over, but the log reports failed handshakes, and
a new worker may take a few seconds longer to start.

## Overlapping partitions

Suppose that, of three nodes, only the connection between ``a`` and ``c`` fails. Both still see
``b``, and each may tell ``b`` that it holds the same name. The three cannot agree, so otpy turns
the situation into a clean split. After half of ``net_ticktime``, ``b`` disconnects from whichever
of the two started later, and logs a warning. All three reconnect as soon as ``a`` and ``c`` see
each other again. To find out which node sees which, use ``print(node.view())``.

Losing sight of a node that is hidden, draining or dead causes no such disconnection. And if a Raft
cluster needs the connection for its majority, the node that sees both stays connected and reports a
problem instead.

Losing sight of a script, a shell or a notebook causes no disconnection either, because it holds no
names to disagree about. A node from ``start_node`` counts as a script until it competes for a
global name, or runs a horde or presence. In a cluster without a database, it must also be connected
to a web worker or to a node of ``otpy run``. So if you start all nodes of such a cluster with
``start_node``, give your scripts ``prevent_overlapping_partitions=False``.

To turn this behaviour off for the whole cluster, pass ``prevent_overlapping_partitions=False`` to
all nodes.

## Hidden nodes

A tool that only inspects your cluster should not become a member of it. Start its node with
``hidden=True``, as ``otpy ls`` and the observer do. A hidden node can call processes on other
nodes, but shares no global names, locks or process groups with them. It connects to a node only
when it sends something there. ``node.list_``, ``node.monitor_nodes`` and ``gen_server.multi_call``
leave hidden nodes out unless you ask for them.

## Large messages and busy nodes

A message of more than 64 KiB travels in pieces, so other messages can overtake it. Later messages
from the same sender to the same receiver wait for it, and so do replies and ``Down`` messages for
that receiver. If more than 16 MiB are waiting to be decoded, a node accepts data only as fast as it
decodes them. Under a memory limit such as ``ulimit -v``, a large message counts as unreadable if it
would leave less than 33 MiB free. In a container, the system kills the program instead.

``bytes`` and NumPy arrays are cheapest, since they need no encoding. In a coroutine, send other
large values through ``await aio.blocking(...)``, so that encoding them does not hold up your event
loop.

otpy encodes and decodes large values in short steps, so that your other processes can run in
between. Some values pause the receiving program all the same: one huge ``str`` or ``frozenset``, or
a value with millions of containers.

A node is *busy* while more than 1 MiB is queued for it. A process that sends to a busy node has to
wait, which emits the event ``busy_peer``. After sending a large message, a process also waits until
that message has left before it sends to the same node again. A waiting process can be ended, and
delays no other process. The wait counts towards the timeout of ``rpc`` and ``erpc``, but the
timeout does not interrupt it.

otpy's own processes never wait. When 8 MiB of their messages are queued, the session ends with a
warning and the event ``peer_overloaded``.

## Nodes on the same host

Nodes talk through ZeroMQ, over encrypted TCP connections. Between the workers of one web server,
this transport would take about half of the time of a call. So on Linux, once a node has sent a few
hundred times to a peer on the same host, it moves that traffic to a Unix socket. The socket is not
encrypted, but its data never leaves the host. It accepts only the expected peer, and both nodes
must run as the same user.

You have nothing to configure. Messages keep their order, and the same limits apply. If the socket
fails, the nodes lose their connection and open a new one, as they do after a failure of the
network.

The traffic stays on ZeroMQ in these cases:

- The nodes run on macOS or Windows.
- They run as different users, or in different network namespaces, as most containers do.
- The connection was made through a proxy.
- The socket cannot be opened, for example because a program has too many open files. The node
  tries again after more traffic.

To see what happens, set the logger ``otpy.mesh`` to the level ``DEBUG``. Each direction moves by
itself, so each of the two nodes logs a line such as
``the link to tcp://127.0.0.1:53211 moves to a Unix socket``. After an attempt that fails, the line
says ``stays on ZeroMQ`` and gives the reason.

Firewall rules and delays on the loopback interface do not affect a Unix socket. To test a split on
one host, use ``otpy.testing.Cluster``, or connect the nodes through a proxy.

## The table of nodes

With ``OTPY_CLUSTER`` or ``cluster=``, each node keeps a row in the table ``otpy_nodes``.

otpy never reads ``DATABASE_URL`` unless you pass it. A node does not start if ``OTPY_CLUSTER`` is
empty or malformed, or if the database refuses its password or its privileges. WSGI and Django
workers keep serving if the database refuses them, but a malformed setting fails there too, when the
web server loads your application.

Each node renews its row every 3 seconds, which keeps a serverless database from scaling to zero.
The row has only the node's public key, while the secret key stays in memory. So a staging system
that runs on a copy of the database cannot join production. A cluster's name, on the other hand, is
no security boundary, because any application with access to the table can use any name.

Nodes accept only rows that are signed with their cookie. They do not use the file
``~/.otpy/cookie`` for this, so set ``OTPY_COOKIE`` or ``OTPY_COOKIE_FILE``. A starting node
watches the rows that have another cookie, or none, for up to 10 seconds. If such a row is renewed,
its node is alive, and the start fails. The rows of scripts and commands do not count, because they
run no jobs. Nor does a node refuse to start if the test kit has made its cookie.

A new node normally connects to the listed nodes in a fraction of a second. If one does not answer,
for example because its host has just lost power, the start goes on after at most 15 seconds (the
option ``sync_nodes_timeout``). A node that loses its row stays in the cluster.

A killed node leaves its row behind for ten minutes, so a crash loop can leave hundreds of rows. You
do not have to delete them. A new node dials the rows that were renewed in the last 10 seconds, a
few at a time, but only a few of the older rows. One running node is enough, because it names all
the others. If none answers and some rows remain untried, the start waits about 6 seconds, so that
nodes which have just got their database back can renew their rows.

If the table is dropped, the running nodes restore it within 3 seconds. A node that starts in
between finds nobody, and runs its jobs beside theirs until they connect.

In PostgreSQL, the nodes of each schema's ``otpy_nodes`` form a cluster of their own. So a node does
not create a second such table unless you have chosen its role's ``search_path``.

If none of the running nodes can read the table, they refuse a new node. In this case neither side
reports ``cluster_apart``, and the new node even passes ``/problemz``. For example, this happens if
the database has reached its limit of connections, and only the new node gets one.

An unreachable script, command or hidden node does not cause ``cluster_apart``, and does not delay
the start of other nodes. Nor does it cost a service any of its other connections, so you can leave
a shell or a notebook open during a deploy. The script just does not see the global names of a node
that it cannot reach. However, once a script competes for a global name, or runs a horde or
presence, the others treat it like any service.

## Addresses

The address that a node listens on, and publishes in ``otpy_nodes``, is the first of these that
applies:

1. the address that you give in ``OTPY_HOST``, in ``host=``, or after the ``@`` of the node's name;
2. ``FLY_PRIVATE_IP``, which Fly.io sets;
3. the address from which it connects to the database;
4. the address of the host's default route, if the database or pooler is on loopback or a Unix
   socket.

A node keeps its address for as long as it runs, so restart the node if its host gets a new one, for
example from DHCP. Until then, the node goes on publishing the old address, at which the others
cannot reach it.

## Expelling a node

Deleting a node's row from ``otpy_nodes`` does not expel it, because the node writes the row again
and its peers remember its key. If you cannot simply stop the node:

1. Stop all your nodes. A rolling restart is not enough, because the old nodes would pass the key
   on to the new ones.
2. Change the database password, and end the sessions that were opened with the old one.
3. Start the nodes with the new URL and a new cookie.

## Stopping a node

[The guide](../deploy.md#stopping) describes a graceful stop, and has the deadlines of services and
web workers. The other ways to start a node have these:

- ``otpy.django.connected`` allows 5 seconds, which you cannot change.
- A node from ``peer.start_link`` gets 5 seconds in ``peer.stop``, unless you pass ``shutdown=``.
- A node that started on the first use of otpy gives its durable servers up to 8 seconds to save.

From the stop signal on, even during ``--drain``, a program begins no cron job and [takes over no
leadership](otpy.election.md#while-a-program-stops).

The stop waits for saved tasks only until they have ended. If it cuts one short, no work is lost,
because the task runs again on the next node. So the exit code stays 0, and the log normally names
the task only at the level ``INFO``.

On Linux, you will see ``otpy run`` twice in ``ps``. One of the two OS processes runs your code, and
the other enforces the deadline even if your code is stuck in C.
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
    from otpy._cluster import _dynamic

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
