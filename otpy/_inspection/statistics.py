"""The figures of a node: those of the last hour, and the present ones by class and scheduler."""

from typing import Any

from otpy._distribution.mesh import Mesh
from otpy._inspection.names import names
from otpy._inspection.rows import in_parts, living
from otpy._runtime._watch.vitals import Record
from otpy._runtime.mailbox import queue_length
from otpy._runtime.node import Node
from otpy._runtime.reports import class_of
from otpy._system.clocks import clock_seconds
from otpy.terms.plain import class_name

PROCESSES_AT_ONCE = 2_000  # processes that are read in one go, in less than a millisecond


def history(node: Node, since: float = 0.0) -> dict[str, Any]:
    """Return the figures of the last hour, one ``rows`` entry every ten seconds.

    ``keys`` names the columns. ``since`` leaves out the rows up to that time.
    """
    rows = [list(record) for record in node.vitals.records.copy() if record.at > since]
    return {
        "every_seconds": node.vitals.record_interval,
        "keys": list(Record._fields),
        "rows": rows,
    }


def totals(node: Node) -> dict[str, Any]:
    """Return what metrics are made from.

    ``classes`` has for each class the present ``processes``, the ``queued`` messages and those
    ``handled`` since the node's start, also by processes that have ended. ``leaders`` has the names
    with one leader in the cluster, and whether it runs on this node.
    """
    found: dict[int, tuple[Any, list[int]]] = {}  # by id, as the hash of a class may run user code
    kinds: dict[str, int] = {}
    procs = living(node)
    ended = node.counts.handled.copy().items()  # first, so that no message counts twice
    for part in in_parts(procs, PROCESSES_AT_ONCE):
        for proc in part:
            kind = class_of(proc)
            row = found.get(id(kind))
            if row is None:
                row = found[id(kind)] = (kind, [0, 0, 0])
            counts_of_kind = row[1]
            counts_of_kind[0] += 1
            counts_of_kind[1] += queue_length(proc)
            counts_of_kind[2] += proc.handled
            kinds[proc.kind] = kinds.get(proc.kind, 0) + 1
    for kind, handled in ended:
        found.setdefault(id(kind), (kind, [0, 0, 0]))[1][2] += handled
    classes: dict[str, dict[str, int]] = {}
    for kind, (count, queued, handled) in found.values():
        name = "unknown" if kind is None else class_name(kind)
        one = classes.setdefault(name, {"processes": 0, "queued": 0, "handled": 0})
        one["processes"] += count
        one["queued"] += queued
        one["handled"] += handled
    schedulers = {
        name: clock_seconds(sched.cpu_clock) for name, sched in list(node.schedulers.items())
    }
    counts = node.counts
    return {
        "processes": kinds,
        "classes": classes,
        "scheduler_cpu_seconds": schedulers,
        "crashes": counts.crashes,
        "restarts": counts.restarts,
        "call_timeouts": counts.call_timeouts,
        "longest_queue": node.vitals.longest,
        "peers": len(node.connections.counted()),
        "mesh_bytes": _mesh_bytes(node),
        "leaders": _leaders(node),
        "orphans": len(node.orphans),
    }


def _leaders(node: Node) -> dict[str, bool]:
    """Return for each name that one process leads whether that process runs on this node."""
    found: dict[str, bool] = {}
    for one in names(node)["items"]:
        if one["leads"] or one.get("election"):
            leads = one["leads"] and one["node"] == node.name
            found[one["name"]] = leads or found.get(one["name"], False)
    return found


def _mesh_bytes(node: Node) -> dict[str, dict[str, int]]:
    """Return how many bytes went to each connected node, and came from it."""
    mesh = node.router
    if not isinstance(mesh, Mesh):
        return {}
    return {
        name: {"sent": one.traffic.sent, "received": one.traffic.received}
        for name, one in list(mesh.connected.items())
        if not one.inspects
    }


def events(
    node: Node, since: int = 0, event: str | None = None, wait: float = 0.0
) -> dict[str, Any]:
    """Return the kept events after number ``since``, and ``latest``, the number for the next call.

    If there is none, wait up to ``wait`` seconds for one.
    """
    found = node.events.kept.after(since, event, wait)
    return {"latest": node.events.kept.number, "items": [one.as_dict() for one in found]}
