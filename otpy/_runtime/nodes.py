"""Functions on this node and others: Elixir's ``Node``, public as ``otpy.node``."""

from collections.abc import Callable
from typing import Any, Literal

from otpy._runtime._current import current, current_for_blocking
from otpy._runtime._replies import exchange
from otpy._runtime.arguments import check_flag, check_function, check_seconds
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.offload import Done, offload
from otpy._runtime.ports import NodeType, Router
from otpy._runtime.reports import function_name
from otpy._runtime.spawning import kind_of, launch, spawn_request
from otpy._runtime.view import View, put_together
from otpy._runtime.waiting import Awaiting, receive_answer
from otpy.terms.errors import BadArgument, NotDistributed, ProcessExit
from otpy.terms.messages import SpawnReply
from otpy.terms.names import NODE_EXPECTED, At, is_node_name
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import NOPROC
from otpy.terms.texts import shown
from otpy.terms.values import ByName, Seconds

LOG = logger("otpy.process")
NODE_TYPES = ("visible", "hidden", "all")
Which = Literal["visible", "hidden", "connected", "this", "known"]


def checked(what: str, name: object) -> str:
    if not is_node_name(name):
        raise BadArgument(f"{what}({shown(name):.80}): expected a node's name, {NODE_EXPECTED}")
    return name


def router_of(node: Node, what: str) -> Router:
    if (router := node.router) is None:
        raise NotDistributed(
            f"{what}: {node.name} has no mesh; call node.start or start_mesh first"
        )
    return router


# Names and views of nodes.


def self_() -> str:
    """Return this node's name, ``"nonode@nohost"`` for the default node: ``Node.self/0``."""
    return current().node.name


def alive() -> bool:
    """Return whether this node is on the network, that is, has a mesh: ``Node.alive?/0``."""
    return current().node.router is not None


def list_(which: Which | list[Which] = "visible") -> list[str]:
    """Return the sorted names of the other nodes that are connected to this node.

    ``which`` selects the nodes, as in Elixir's ``Node.list/0,1``. Pass one of these, or a list of
    them:

    - "visible", the default: the ordinary members of the cluster.
    - "hidden": the nodes with a hidden connection, as from ``start_node(..., hidden=True)``.
    - "connected": both the visible and the hidden nodes.
    - "this": only this node.
    - "known": this node and all connected nodes.

    Raises ``BadArgument``.
    """
    node = current().node
    router = node.router
    connected = router.nodes("all") if router is not None else []
    hidden = router.nodes("hidden") if router is not None else []
    groups = {
        "visible": [name for name in connected if name not in hidden],
        "hidden": hidden,
        "connected": connected,
        "this": [node.name],
        "known": [node.name, *connected],
    }
    asked: list[Any] = which if isinstance(which, list) else [which]  # checked below
    for word in asked:
        if not isinstance(word, str) or word not in groups:
            raise BadArgument(
                f"list_({shown(which)}): expected {', '.join(groups)}, or a list of them"
            )
    return sorted(dict.fromkeys(name for word in asked for name in groups[word]))


def view(timeout: Seconds = 5.0) -> View:
    """Ask every connected node which nodes it sees; wait ``timeout`` seconds at most.

    The ``View`` names the nodes that have not answered by then. The I/O thread of a node answers,
    so a node answers even if all its processes are busy, but not while it is paused. A node that is
    not on the network sees no others. Raises ``BadArgument``. OTP has no such function.
    """
    me = current_for_blocking("node.view")
    timeout = check_seconds("timeout", timeout)
    name, router = me.node.name, me.node.router
    if router is None:
        return View(name, {name: frozenset()})

    def begin(done: Done[View]) -> None:
        router.views(name, timeout, lambda answers: done(lambda: put_together(name, answers)))

    return offload(me, begin)


# Connections.


def ping(name: str) -> Literal["pong", "pang"]:
    """Test whether a node answers, and connect to it first if necessary: ``Node.ping/1``.

    "pong" means that an answer arrived. "pang" is returned at once for an unknown node, within 5 s
    for a node that refuses the connection, and within ``net_ticktime`` for a connected node that
    does not respond. This node answers itself if it is ``alive()``. Raises ``BadArgument``.
    """
    me = current_for_blocking("node.ping")
    checked("ping", name)
    if me.node.router is None:
        return "pang"
    if name == me.node.name:
        return "pong"
    # Call a name that no process has: the reply "noproc" proves that the node is alive.
    pid, number = me.pid, next(me.node.numbers)
    nobody = At(f"ping {number} of {pid.started}.{pid.bits}.{pid.number}", name)
    _, ok, reason = exchange(me, nobody, "call", None, None)
    return "pong" if (ok, reason) == (False, NOPROC) else "pang"


def connect(name: str) -> bool:
    """Connect to a node, and return whether it is connected now.

    Nodes normally connect by themselves, but this function also works if ``auto_connect`` forbids
    that. It waits for at most 5 s, and returns at once if the node is unknown or already connected.
    For this node's own name, the result is True.

    Raises ``BadArgument``, and ``NotDistributed`` if this node is not on the network. Elixir's
    ``Node.connect/1`` returns ``ignored`` in that case.
    """
    me = current_for_blocking("node.connect")
    router = router_of(me.node, f"connect({checked('connect', name)!r})")

    def begin(done: Done[bool]) -> None:
        router.reach(name, lambda up: done(lambda: up), True)

    return offload(me, begin)


def disconnect(name: str) -> bool:
    """Close the connection to a node, and return whether there was one.

    Links, monitors and calls between the two nodes end with "noconnection", although the processes
    at the other end keep running. Unlike in OTP, the nodes soon connect again if discovery still
    finds the other node.

    Raises ``BadArgument``, and ``NotDistributed`` if this node is not on the network. Elixir's
    ``Node.disconnect/1`` returns ``ignored`` in that case.
    """
    me = current_for_blocking("node.disconnect")
    router = router_of(me.node, f"disconnect({checked('disconnect', name)!r})")

    def begin(done: Done[bool]) -> None:
        router.leave(name, lambda had: done(lambda: had))

    return offload(me, begin)


# Monitoring nodes.


def monitor(name: str, flag: bool) -> None:
    """Start to monitor a node, or stop one such monitor: ``Node.monitor/2``.

    Each call with True leads to one ``NodeDown(name, reason)`` when the session ends, or when the
    node cannot be reached ("connection_setup_failed"; at once for an unknown node, after 5 s at
    most). The message comes after every ``Down`` and ``Exit`` that the end of the session causes.
    Each call with False cancels one monitor, if there is any. The function never waits, in any
    kind of process. A call for this node itself does nothing. Raises ``NotDistributed`` (OTP:
    ``notalive``) and ``BadArgument``.
    """
    me = current()
    node = me.node
    check_flag("monitor: flag", flag)
    if checked("monitor", name) == node.name:
        return
    router = router_of(node, f"monitor({shown(name)})")
    if not flag:
        node.connections.monitors.drop(name, me.pid)
        return
    number = next(node.numbers)
    node.connections.monitors.add(name, me.pid, number)
    if not me.alive:
        node.connections.monitors.forget(me.pid)
        me.raise_dead()

    def tried(up: bool) -> None:
        if not up:
            node.connections.connect_failed(name, me.pid, number)

    router.reach(name, tried)


def monitor_nodes(flag: bool, *, node_type: NodeType = "visible") -> None:
    """Ask for a message whenever a node connects or is lost.

    After ``node.monitor_nodes(True)``, your process receives ``NodeUp(name)`` before any other
    message from a new node, and ``NodeDown(name, reason)`` after the last message from a lost node.
    Set ``node_type`` to "hidden" or "all" to hear of hidden nodes. Each message carries the node's
    type.

    If you call the function twice with True, you get each message twice. A call with False cancels
    all earlier calls with the same ``node_type``. In Erlang, this is
    ``net_kernel:monitor_nodes/1,2``. Raises ``BadArgument``.
    """
    check_flag("monitor_nodes: flag", flag)
    if node_type not in NODE_TYPES:
        raise BadArgument(f"monitor_nodes: node_type={shown(node_type)}; expected {NODE_TYPES}")
    me = current()
    watchers = me.node.connections.watchers
    watched = watchers.setdefault(me.pid, {})
    if flag:
        watched[node_type] = watched.get(node_type, 0) + 1
    else:
        watched.pop(node_type, None)
    if not watched:
        watchers.pop(me.pid, None)
    if not me.alive:
        watchers.pop(me.pid, None)
        me.raise_dead()


# Starting processes.


def spawn(name: str, fn: ByName[Callable[..., Any]], *args: Any, green: bool = False) -> Pid:
    """Start a process that runs ``fn(*args)`` on a node; return its pid: ``Node.spawn/2,4``.

    ``fn`` must belong to a module that is loaded there, else the process ends at once with
    ("undef", text). If the node cannot be reached, the pid is that of a local process that ends
    with "noconnection". Raises ``BadArgument`` and ``NotSendable``.
    """
    return _spawn("spawn", name, fn, args, green)[0]


def spawn_link(name: str, fn: ByName[Callable[..., Any]], *args: Any, green: bool = False) -> Pid:
    """Start a process as ``spawn`` does, and link to it atomically: ``Node.spawn_link/2,4``."""
    return _spawn("spawn_link", name, fn, args, green)[0]


def spawn_monitor(
    name: str, fn: ByName[Callable[..., Any]], *args: Any, green: bool = False
) -> tuple[Pid, Ref]:
    """Start a process as ``spawn`` does, and monitor it atomically: ``Node.spawn_monitor/2,4``.

    Return its pid and the monitor's reference.
    """
    pid, ref = _spawn("spawn_monitor", name, fn, args, green)
    assert ref is not None
    return pid, ref


def _spawn(
    how: str, name: str, fn: Callable[..., Any], args: tuple[Any, ...], green: bool
) -> tuple[Pid, Ref | None]:
    me = current_for_blocking(f"node.{how}")
    check_function(how, fn)
    link = how == "spawn_link"
    monitor = how == "spawn_monitor"
    if checked(how, name) == me.node.name:
        proc, ref = launch(me, kind_of(fn, green), fn, args, link=link, monitor=monitor)
        return proc.pid, ref
    request = spawn_request(fn, *args, node=name, link=link, monitor=monitor, green=green)
    with Awaiting(me, [request]):
        reply: SpawnReply = receive_answer((request,), (SpawnReply,))
    if reply.ok:
        return reply.what, request if monitor else None
    LOG.warning("cannot start %s on %s: %s", function_name(fn), name, reply.what)
    # As in OTP, the caller gets the pid of a local process that ends at once.
    proc, ref = launch(me, "green", _not_started, (reply.what,), link=link, monitor=monitor)
    return proc.pid, ref


def _not_started(reason: Any) -> None:
    raise ProcessExit(reason)
