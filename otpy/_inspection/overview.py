"""A node in one row, with its warnings, and the addresses of its peers."""

from collections.abc import Iterator
from itertools import islice
from typing import Any

from otpy._behaviours._loop import BehaviourLoop
from otpy._distribution.mesh import Mesh
from otpy._inspection.merging import has_leader
from otpy._inspection.rows import in_parts, living, process_class_text
from otpy._runtime._watch.vitals import LONG_QUEUE, NOTICED_QUEUE
from otpy._runtime.events import KeptEvent
from otpy._runtime.mailbox import queue_length
from otpy._runtime.node import Node
from otpy._runtime.problems import duration_text
from otpy._runtime.process_state import Process
from otpy._runtime.reports import name_of
from otpy.terms.names import Via
from otpy.terms.pid import Pid
from otpy.terms.plain import name_text, pid_text
from otpy.terms.texts import shown

PROCESSES_AT_ONCE = 4_000  # processes that are read in one go, in less than a millisecond
SHORTEST_PERIOD = 1.0  # seconds over which CPU time is measured
HOUR = 3600.0  # seconds
RECENT_TIME = 600.0  # seconds for which an event causes a warning
UNANSWERED_PERIOD = 60.0  # seconds for which a call without an answer causes a warning
CRASH_LOOP_PERIOD = 60.0  # seconds
CRASH_LOOP_COUNT = 3  # crashes of one child in a row within that period that cause a warning
MAX_WARNINGS = 20  # warnings of one kind
MAX_LED_NAMES = 50  # names that a node leads
MAX_HOLDERS = 1_000  # holders of a node that are compared with those of other nodes
GRACEFUL = ("bye", "stopped")  # reasons of a disconnection that the other node has asked for
# Events that cause a warning for a while, and the text about them.
WARNING_TEXTS = {
    "supervisor_gave_up": "{supervisor} gave up because {child} ended too often: {reason}",
    "name_conflict": "{lost} lost the name {name}, which {kept} had, too",
    "child_refused": "{supervisor} has given up {child}: {reason}",
    "peer_overloaded": "{peer} reads too slowly, so its session was ended",
    "handler_detached": "the telemetry handler {id} raised {error} and was detached",
}


def leads(node: Node) -> list[str]:
    """Return the first ``MAX_LED_NAMES`` names whose only process is on this node."""
    found: dict[str, None] = {}
    for listing in list(node.listings.values()):
        try:
            found.update((one["name"], None) for one in islice(listing(True), MAX_LED_NAMES))
        except Exception:  # noqa: BLE001 - what it lists may end meanwhile
            continue
    return list(found)[:MAX_LED_NAMES]


def _elections(node: Node) -> dict[str, bool]:
    """Return the elections in which this node takes part, and whether it knows a leader."""
    found: dict[str, bool] = {}
    for kind in ("election", "lease", "raft"):
        try:
            for one in node.listings[kind](False) if kind in node.listings else ():
                found[one["name"]] = has_leader(one) or found.get(one["name"], False)
        except Exception:  # noqa: BLE001 - what it lists may end meanwhile
            continue
    return found


def _holders(node: Node, procs: list[Process]) -> list[dict[str, Any]]:
    """Return the behaviours that run as the holder of a name or term, even if they have lost it.

    The thread of a process that has ended counts, too. Names of registries come last.
    """
    found: list[tuple[BehaviourLoop, float]] = []
    for part in in_parts([*list(node.orphans.values()), *procs], PROCESSES_AT_ONCE):
        for loop in [proc.server for proc in part]:
            if isinstance(loop, BehaviourLoop) and loop.holds_since is not None:
                found.append((loop, loop.holds_since))
    found.sort(key=lambda one: isinstance(one[0].name, Via))
    now = node.clock.now()
    return [
        {"name": name, "kind": kind, "pid": pid_text(loop.proc.pid), "seconds": now - since}
        for loop, since in found[:MAX_HOLDERS]
        for kind, name in loop.runs_as()
    ]


def _lost(node: Node) -> dict[str, dict[str, Any]]:
    """Return the members that this node has lost lately, and does not see again."""
    now = node.clock.wall()
    found: dict[str, dict[str, Any]] = {}
    for kept in node.events.kept.since(event="node_down"):
        if not kept.data["hidden"]:
            found[kept.data["node"]] = {"at": kept.at, "reason": kept.data["reason"]}
    return {
        name: one
        for name, one in found.items()
        if one["at"] > now - RECENT_TIME
        and one["reason"] not in GRACEFUL
        and not node.connections.sees(name)
    }


def overview(node: Node) -> dict[str, Any]:
    records = list(node.vitals.records.copy())
    present = node.vitals.read(node.clock.now())
    fresh = records and present.at - records[-1].at < SHORTEST_PERIOD
    hour = next((record for record in records if record.at >= present.at - HOUR), None)
    before = hour.crashes if hour is not None and node.readiness.seconds > HOUR else 0
    procs = living(node)
    queued, long = _read_queues(procs)
    return {
        "state": node.readiness.phase,
        "uptime_seconds": node.readiness.seconds,
        "processes": len(procs),
        "queued": queued,
        "busy_ratio": records[-1].busy_ratio if fresh else present.busy_ratio,
        "memory_bytes": present.memory_bytes,
        "crashes_last_hour": present.crashes - before,
        "leads": leads(node),
        "sees": sorted(node.connections.visible()),
        "elections": _elections(node),
        "holders": _holders(node, procs),
        "lost": _lost(node),
        "warnings": [
            *_problems(node),
            *_held(node),
            *_queues(node, long),
            *_unanswered(node),
            *islice(_crash_loops(node), MAX_WARNINGS),
            *_orphans(node),
            *_events(node),
        ],
    }


def addresses(node: Node) -> dict[str, Any]:
    """Return ``tcp://host:port`` of each peer, so that a command needs to know only one node."""
    mesh = node.router
    if not isinstance(mesh, Mesh):
        return {"addresses": {}}
    known = {name: mesh.connections.get(name) for name in node.connections.visible()}
    return {"addresses": {name: one.address for name, one in known.items() if one is not None}}


def _read_queues(procs: list[Process]) -> tuple[int, list[Process]]:
    """Return how many messages wait on a node, and the processes for which many do."""
    queued, long = 0, list[Process]()
    for part in in_parts(procs, PROCESSES_AT_ONCE):
        for proc in part:
            if count := queue_length(proc):
                queued += count
                if count >= NOTICED_QUEUE:
                    long.append(proc)
    return queued, long


# Warnings: ``kind``, ``text`` and, if there is one, the ``pid`` to inspect.


def _warning(kind: str, proc: Process, text: str) -> dict[str, Any]:
    return {
        "kind": kind,
        "pid": pid_text(proc.pid),
        "name": name_text(name_of(proc)),
        "class": process_class_text(proc),
        "text": text,
    }


def _node_warning(kind: str, text: str) -> dict[str, Any]:
    return {"kind": kind, "pid": None, "name": None, "class": None, "text": text}


def _problems(node: Node) -> Iterator[dict[str, Any]]:
    """Yield the lasting problems, errors first. They also have a subject, level and duration."""
    by_kind: dict[str, list[dict[str, Any]]] = {}
    for one in sorted(node.problems.current(), key=lambda one: one["level"] != "error"):
        by_kind.setdefault(one["kind"], []).append(one)
    for kind, problems in by_kind.items():
        for one in problems[:MAX_WARNINGS]:
            cause = " ".join(one["text"].removeprefix(f"{node.name}: ").split()).rstrip(".")
            text = f"{cause} (for {duration_text(one['seconds'])})"
            yield one | _node_warning(kind, text)
        if more := len(problems[MAX_WARNINGS:]):
            yield _node_warning(kind, f"{more:,} more problems of the kind {kind}")


def _queues(node: Node, long: list[Process]) -> Iterator[dict[str, Any]]:
    before, seconds = node.vitals.noticed, node.clock.now() - node.vitals.checked_at
    for proc in sorted(long, key=lambda one: -queue_length(one))[:MAX_WARNINGS]:
        count = queue_length(proc)
        change = count - before.get(proc.pid, 0)
        if count < LONG_QUEUE and change <= 0:
            continue
        which = "more" if change > 0 else "fewer"
        more = f", {abs(change)} {which} than {max(1, round(seconds))} s ago"
        known = change and proc.pid in before
        yield _warning("queue_long", proc, f"{count:,} messages wait{more if known else ''}")


def _unanswered(node: Node) -> Iterator[dict[str, Any]]:
    """Yield the servers whose callers on this node have lately got no answer in time."""
    now = node.clock.wall()
    late: dict[str, list[KeptEvent]] = {}
    for kept in node.events.kept.since(event="call_timed_out"):
        if kept.at > now - UNANSWERED_PERIOD:
            late.setdefault(kept.data["server"], []).append(kept)
    for server, calls in islice(late.items(), MAX_WARNINGS):
        which = "a call" if len(calls) == 1 else f"{len(calls)} calls"
        ago = now - calls[-1].at
        text = f"{which} to {server} got no answer in time, the last {ago:.0f} s ago"
        yield _node_warning("call_timed_out", text)


def _crash_loops(node: Node) -> Iterator[dict[str, Any]]:
    now = node.clock.wall()
    since = now - CRASH_LOOP_PERIOD
    for pid, child in node.counts.restarted.copy().items():
        if child.crashes >= CRASH_LOOP_COUNT and child.ends[-CRASH_LOOP_COUNT][0] > since:
            at, reason = child.ends[-1][:2]
            text = f"crashed {child.crashes} times in a row, last {now - at:.0f} s ago: {reason}"
            if (proc := node.procs.get(pid)) is not None:
                yield _warning("crash_loop", proc, text)


def _orphans(node: Node) -> Iterator[dict[str, Any]]:
    for proc in list(node.orphans.values())[:MAX_WARNINGS]:
        yield _warning("orphan", proc, "its thread still runs, although the process has ended")


def _events(node: Node) -> Iterator[dict[str, Any]]:
    now = node.clock.wall()
    for event, text in WARNING_TEXTS.items():
        events = node.events.kept.since(event=event)[-MAX_WARNINGS:]
        latest = {text.format_map(kept.data): kept.at for kept in events}
        for warning, at in latest.items():
            if at > now - RECENT_TIME:
                yield _node_warning(event, f"{warning}, {now - at:.0f} s ago")


def why_gave_up(node: Node, supervisor: Pid) -> str | None:
    """Name the innermost child that made a supervisor give up. Return None if it did not."""
    events = node.events.kept.since(event="supervisor_gave_up")
    by_pid = {kept.data.get("pid"): kept.data for kept in events}
    data = by_pid.get(pid_text(supervisor))
    if data is None:
        return None
    while data["child_pid"] is not None and data["child_pid"] in by_pid:
        data = by_pid[data["child_pid"]]
    return WARNING_TEXTS["supervisor_gave_up"].format_map(data)


def _held(node: Node) -> Iterator[dict[str, Any]]:
    """Yield the green processes that block their scheduler now."""
    if (watchdog := node.watchdog) is None:
        return
    for proc, seconds, callback in watchdog.holding():
        what = shown(callback).strip("'") if callback is not None else "its code"
        text = f"{what} has blocked the other green processes for {seconds:.1f} s"
        yield _warning("scheduler_held", proc, text)
