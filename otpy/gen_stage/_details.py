"""The subscriptions of a ``gen_stage`` stage, and the stage for which its pipeline waits.

Both are read from the records of the processes, so a stage that hangs has an answer, too.
"""

from typing import Any

from otpy._runtime.node import Node
from otpy._runtime.process_state import Process
from otpy.gen_stage._producing import ProducingLoop
from otpy.gen_stage._subscriptions import Downstream, Upstream
from otpy.terms.pid import Pid
from otpy.terms.plain import pid_text
from otpy.terms.texts import shown

READ_ATTEMPTS = 10  # attempts to read tables that change meanwhile
MAX_STAGES = 100  # stages that the search for the bottleneck visits
MAX_SUBSCRIPTIONS = 50


def stage(proc: Process) -> dict[str, Any] | None:
    """Return the role, subscriptions and buffered events of a stage; None for other processes."""
    loop = proc.server
    if not isinstance(loop, ProducingLoop):
        return None
    for _ in range(READ_ATTEMPTS):
        try:
            return _stage(proc.node, proc, loop)
        except RuntimeError:  # a table changed while it was read
            continue
    return None


def _stage(node: Node, proc: Process, loop: ProducingLoop) -> dict[str, Any]:
    dispatcher = loop.dispatcher
    rows = [_upstream(one) for one in list(loop.upstreams.values())]
    rows += [_downstream(loop, one) for one in list(loop.downstreams.values())]
    awaited, why = _awaited(node, proc.pid)
    return {
        "role": loop.role,
        "buffered": None if dispatcher is None else dispatcher.buffered(),
        "subscriptions": rows[:MAX_SUBSCRIPTIONS],
        "waits_for": _text(awaited),
        "waits_because": why,
    }


def _upstream(upstream: Upstream) -> dict[str, Any]:
    intake = upstream.intake
    return {
        "producer": _text(upstream.subscription.pid),
        "consumer": None,
        "open_demand": None if intake.manual else intake.open,
        "in_flight": None if intake.manual else _handling(upstream),
        "buffered": intake.size,
        "partition": None,
    }


def _downstream(loop: ProducingLoop, downstream: Downstream) -> dict[str, Any]:
    assert loop.dispatcher is not None
    subscriber = loop.dispatcher.subscribers.get(downstream.subscription.ref)
    return {
        "producer": None,
        "consumer": _text(downstream.subscription.pid),
        "open_demand": 0 if subscriber is None else subscriber.credit,
        "in_flight": 0 if subscriber is None else subscriber.in_flight(),
        "buffered": loop.dispatcher.buffered_for(downstream.subscription.ref),
        "partition": None if subscriber is None else loop.dispatcher.place_text(subscriber),
    }


def _text(pid: Any) -> str:
    return pid_text(pid) if isinstance(pid, Pid) else str(pid)


def _handling(upstream: Upstream) -> int:
    intake = upstream.intake
    return max(0, upstream.options.max_demand - intake.open - intake.size - intake.done)


def _awaited(node: Node, pid: Pid) -> tuple[Any, str]:
    """Follow the pipeline from a stage to the one that must act next, and say what it must do."""
    seen: set[Any] = set()
    here: Any = pid
    while here not in seen and len(seen) < MAX_STAGES:
        seen.add(here)
        proc = node.procs.get(here)
        if proc is None:
            return here, "is on another node, or has ended"
        loop = proc.server
        if not isinstance(loop, ProducingLoop):
            return here, "reads the events itself"
        there, why = _next(loop)
        if there is None:
            return here, why
        here = there
    return here, "waits for itself"


def _next(loop: ProducingLoop) -> tuple[Any, str]:
    """Return the neighbour that a stage waits for; or None, and what the stage itself must do."""
    upstreams = list(loop.upstreams.values())
    handled = sum(_handling(one) for one in upstreams if not one.intake.manual)
    if handled:
        return None, f"handles {handled} events"
    dispatcher = loop.dispatcher
    held_back = {ref: one.accumulated for ref, one in loop.downstreams.items()}
    if held_back and all(held_back.values()):
        return None, "holds demand back"
    if dispatcher is not None and dispatcher.wanted() <= 0:
        subscribers = [one for one in dispatcher.subscribers.values() if not one.closed]
        if blocking := dispatcher.full_partitions():
            subscribers = [one for one in subscribers if one.place in blocking]
            if not subscribers:
                return None, f"has no consumer for the partition {shown(blocking[0])}"
        if not subscribers:
            return None, "has no consumer"
        slowest = min(subscribers, key=lambda one: one.credit + held_back.get(one.key, 0))
        return loop.downstreams[slowest.key].subscription.pid, ""
    if loop.role == "producer":
        if loop.demand_mode == "accumulate":
            return None, "holds demand back"
        return None, f"was asked for {dispatcher.owed if dispatcher else 0} events"
    if not upstreams:
        return None, "has no producer"
    if any(one.intake.size for one in upstreams):
        return None, "has events to handle"
    if all(one.intake.manual for one in upstreams):
        return None, "asks for events itself"
    return next(one for one in upstreams if not one.intake.manual).subscription.pid, ""
