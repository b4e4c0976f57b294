"""The end of standbys before the trees to which they belong.

A program that is about to stop calls ``withdraw``, so that none of its children takes over a name
and begins work that would have to stop again.
"""

from typing import Any

from otpy import dynamic_supervisor, supervisor
from otpy.behaviours._children import ChildInfo
from otpy.runtime._current import current
from otpy.runtime.node import Node
from otpy.terms.errors import CallExit, ChildError
from otpy.terms.pid import Pid
from otpy.terms.reasons import is_word


def withdraw(top_supervisor: Pid | None = None) -> None:
    """Stop all supervised children of this node that wait for a name in the cluster.

    With ``top_supervisor`` only those of its tree are stopped.
    """
    node = current().node
    servers = [_server(node, pid) for pid in list(node.procs)]
    parents = {server.parent for server in servers if _waits(server)}
    for parent in parents:
        if top_supervisor is None or _is_in_tree(node, parent, top_supervisor):
            _withdraw_children(node, parent)


def _withdraw_children(node: Node, parent: Pid) -> None:
    try:
        for child in supervisor.which_children(parent):
            if _waits(_server(node, child.pid)):
                _withdraw_child(parent, child)
    except CallExit:
        pass  # the supervisor has ended meanwhile


def _withdraw_child(parent: Pid, child: ChildInfo) -> None:
    try:
        if is_word(child.id, "undefined"):  # the id of all children of a dynamic supervisor
            dynamic_supervisor.terminate_child(parent, child.pid)
        else:
            supervisor.terminate_child(parent, child.id)
    except ChildError:
        pass  # it has ended meanwhile


def _server(node: Node, pid: Any) -> Any:
    return getattr(node.procs.get(pid), "server", None)


def _waits(server: Any) -> bool:
    """Return whether the process with this loop is a standby."""
    return getattr(server, "standby", None) is not None


def _is_in_tree(node: Node, pid: Pid | None, top_supervisor: Pid) -> bool:
    while pid is not None and pid != top_supervisor:
        pid = getattr(_server(node, pid), "parent", None)
    return pid is not None
