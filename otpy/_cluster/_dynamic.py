"""Starting and stopping the distribution of a running node: the work behind ``node.py``."""

from typing import Any

from otpy import gen_server
from otpy._cluster.options import NodeOptions
from otpy._cluster.start import start_global_names
from otpy._distribution.mesh import Mesh
from otpy._distribution.start import joining, open_mesh
from otpy._runtime._watch.switch_interval import set_switch_interval
from otpy._runtime.node import Node
from otpy._runtime.offload import as_own_process, offload
from otpy._runtime.process_state import Process
from otpy._system.thread_locks import RLock
from otpy.global_._lease_candidates import SERVER as LEASE_SERVER
from otpy.global_._lease_store import checked_folder
from otpy.global_._server import SERVER
from otpy.terms.defaults import GREEN_LIMIT
from otpy.terms.errors import CallExit, NodeError, NotDistributed
from otpy.terms.names import NO_NODE
from otpy.terms.pid import Creation
from otpy.terms.texts import shown


class Dynamic:
    """The state of a distribution that was started while the node ran."""

    def __init__(self) -> None:
        self.lock = RLock()  # held during a start or a stop
        self.before: str | None = None  # the node's name before; None if not started so
        self.first = NodeOptions()  # the options with which the name server was started


def options_of(node: Node, arguments: dict[str, Any]) -> NodeOptions:
    """Return the options of ``node.start``, with the node's own values in place of None."""
    watchdog = node.watchdog
    own = {
        "orphan_grace": node.orphan_grace,
        "green_limit": GREEN_LIMIT if watchdog is None else watchdog.green_limit,
        "watchdog": watchdog is not None,
    }
    kept = {name: value for name, value in own.items() if arguments[name] is None}
    return NodeOptions.among(arguments | kept)


def start(me: Process, name: str, given: NodeOptions) -> None:
    node = me.node

    def work() -> None:
        with node.own(Dynamic).lock, joining(name, given) as (full_name, completed):
            _start(node, full_name, completed)

    offload(me, as_own_process(node, work))


def _start(node: Node, name: str, given: NodeOptions) -> None:
    _check(node, name)
    node.check()
    options = given.checked(name)
    _check_names(node, options)
    folder = checked_folder(options.state_dir)
    before = node.name
    _rename(node, name)
    try:
        mesh = open_mesh(node, options)
    except BaseException:
        _rename(node, before)
        raise
    dynamic = node.own(Dynamic)
    dynamic.before = before
    is_first = "global" not in node.name_services
    try:
        start_global_names(node, mesh, options, folder)
    except NodeError, OSError:  # the ``state_dir`` or the database cannot be used
        _stop(node)
        raise
    if is_first:
        dynamic.first = options
    node.orphan_grace = options.orphan_grace
    if not node.simulated:
        set_switch_interval(options.switch_interval)
    limit = options.green_limit if options.watchdog else None
    if limit != (node.watchdog and node.watchdog.green_limit):
        node.replace_watchdog(limit)


def _check_names(node: Node, options: NodeOptions) -> None:
    """Raise ``NodeError`` for an option that comes too late, because the name server runs."""
    if "global" in node.name_services:
        default, first = NodeOptions(), node.own(Dynamic).first
        for name in ("lease_time", "state_dir", "names_per_minute"):
            value = getattr(options, name)
            if value not in (getattr(default, name), getattr(first, name)):
                raise NodeError(
                    f"start({name}={shown(value)}): the global name server of {node.name} runs "
                    "already, and keeps its options; give this one when it first starts"
                )


def _check(node: Node, name: str) -> None:
    if node.router is not None:
        raise NodeError(f"start({shown(name)}): {node.name} has a mesh already")
    if node.name not in (NO_NODE, name):
        raise NodeError(f"start({shown(name)}): this is {node.name}; expected that name")
    service: Any = node.name_services.get("global")
    if name != node.name and service is not None and service.leases.store is not None:
        raise NodeError(
            f"start({shown(name)}): what is in the state_dir of {node.name} was promised under "
            "that name; expected a node without leases, or start_node"
        )


def stop(me: Process) -> None:
    node = me.node

    def work() -> None:
        with node.own(Dynamic).lock:
            _stop(node)

    offload(me, as_own_process(node, work))


def _stop(node: Node) -> None:
    router, dynamic = node.router, node.own(Dynamic)
    if router is None:
        raise NotDistributed(f"stop: {node.name} is not on the net; call node.start first")
    before = dynamic.before
    if before is None or not isinstance(router, Mesh):
        raise NodeError(
            f"stop: {node.name} was on the net from its beginning, not by node.start; "
            "stop the node instead"
        )
    node.router = None  # first, so that no process waits for a mesh that is stopping
    router.stop(drains=False)
    dynamic.before = None
    _rename(node, before)


def _rename(node: Node, name: str) -> None:
    """Rename a node without a mesh, and notify its servers. Its processes keep their pids."""
    if name == node.name:
        return
    node.creation = Creation(node.original_identity.started, name, node.original_identity.bits)
    node.name = name
    for server in (SERVER, LEASE_SERVER):
        if (pid := node.names.whereis(server)) is not None:
            try:
                gen_server.call(pid, ("renamed", name), timeout=None)
            except CallExit:
                continue  # the server has just ended; the next one begins with the new name
