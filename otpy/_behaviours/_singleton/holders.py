"""Time limits for the callbacks of holders: servers whose work no other process may do.

A holder has a cluster-wide name, takes part in an election, or holds any other term. A process is
*below* the process that started it, as long as the two are linked. It is also below every process
that its starter is below.

Other threads call these functions while the processes run.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from otpy._runtime._watch.stalls import STALL_TIME, Allowance
from otpy._runtime.process_state import Process, behaviour_of
from otpy._runtime.reports import stands_for_another
from otpy.terms.names import Global, Via
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name
from otpy.terms.values import type_of

if TYPE_CHECKING:
    from otpy._behaviours._loop import BehaviourLoop

MAX_DEPTH = 100  # levels of a tree; names that have passed to other processes could form a cycle


def is_cluster_wide(name: Any) -> bool:
    if isinstance(name, Via):
        scope = getattr(name.module, "scope", "node")
        return scope == "cluster" or hasattr(name.module, "_otpy_spans_nodes")
    return isinstance(name, Global)


def allowance_of(loop: "BehaviourLoop", usual: float | None) -> Allowance:
    """Return the time that the present callback may take.

    After ``usual`` seconds it is a problem even if the process is no holder. otpy's own servers
    have no limit: a supervisor, for example, waits for its children.
    """
    module = loop.module
    waits_for_name = is_cluster_wide(loop.name) and loop.holds_since is None
    if loop.is_internal or waits_for_name:
        return Allowance()
    parents = list(above(loop.proc))
    modules: list[Any] = [behaviour_of(one).module for one in parents]
    inherited = [one._otpy_stall_limit for one in modules if getattr(one, "supervises", False)]
    limit = next((one for one in (loop.stall_limit, *inherited) if one is not None), None)
    subject = class_name(module._otpy_callback_class())
    if limit is not None:
        report_after = min(limit, max(usual or STALL_TIME, limit / 2))
        return Allowance(subject, report_after, limit, loop.end_stalled)
    if usual or any(map(_is_holder, (loop.proc, *parents))):
        return Allowance(subject, usual or STALL_TIME)
    if loop.starter is not None and _has_own_init(module):
        return Allowance(subject, STALL_TIME, is_problem=False)
    return Allowance(subject)


def _has_own_init(module: Any) -> bool:
    """Return False for a subclass that has inherited the ``init`` of a server such as ``Cron``."""
    owner = next((base for base in type_of(module).__mro__ if "init" in vars(base)), None)
    return module._otpy_runs_user_code or not stands_for_another(owner)


def _is_holder(proc: Process) -> bool:
    module = behaviour_of(proc).module
    return (
        (module is not None and module._otpy_is_holder)
        or proc.term is not None
        or bool(proc.node.cluster_names(proc.pid))
    )


def starter_pid(proc: Process) -> Pid | None:
    starter = proc.ancestors[0] if proc.ancestors else None
    return starter if isinstance(starter, Pid | None) else proc.node.names.whereis(starter)


def above(proc: Process) -> Iterator[Process]:
    """Yield the processes that this one is below, the nearest first."""
    node = proc.node
    for _ in range(MAX_DEPTH):
        pid = starter_pid(proc)
        if pid is None or (parent := node.procs.get(pid)) is None:
            return
        # A child that is being stopped still counts as linked, because its supervisor removes the
        # link before stopping it.
        if pid not in (proc.links or ()) and not proc.ending.is_awaited:
            return
        yield (proc := parent)
