"""Who supervises a process, and how far its end would spread. No supervisor is asked."""

from typing import Any

from otpy._behaviours._internal_server import supervises
from otpy._behaviours._machines.supervision import Dynamic, Restarts, wants_restart
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process, behaviour_of
from otpy.terms.pid import Pid
from otpy.terms.reasons import SHUTDOWN


def supervisor_of(node: Node, proc: Process) -> Process | None:
    """Return the supervisor that has started a process and is linked to it."""
    parent: Any = next(iter(proc.ancestors), None)
    pid = parent if isinstance(parent, Pid) else node.names.table.get(parent)
    other = node.procs.get(pid) if pid is not None and pid in (proc.links or ()) else None
    return other if other is not None and supervises(other) else None


def ends_tree(node: Node, proc: Process, reason: str) -> bool:
    """Return whether the top of a supervision tree would end if a process ended now."""
    if (supervisor := supervisor_of(node, proc)) is not None:
        return _gives_up(node, supervisor, proc.pid, reason) and ends_tree(
            node, supervisor, SHUTDOWN
        )
    linked = filter(None, map(node.procs.get, list(proc.links or ())))
    started = (one for one in linked if behaviour_of(one).parent == proc.pid)
    return supervises(proc) or any(map(supervises, started))


def _gives_up(node: Node, supervisor: Process, pid: Pid, reason: str) -> bool:
    """Return whether a supervisor would end after the end of a child."""
    state = getattr(supervisor.server, "state", None)
    if not isinstance(state, (Restarts, Dynamic)):
        return False
    child = (state.by_pid if isinstance(state, Restarts) else state.children).get(pid)
    if child is None:
        return False
    if wants_restart(child.restart, reason):
        since = node.clock.now() - state.max_seconds
        restarts = sum(at >= since for at in state.recent.copy())
        return child.backoff is None and restarts >= state.max_restarts
    if not (child.significant and isinstance(state, Restarts)):
        return False
    is_last = not any(x.significant and x is not child for x in list(state.by_pid.values()))
    return state.auto_shutdown == "any_significant" or is_last
