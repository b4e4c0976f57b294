"""The metrics of one node: counted from its events, and read from its records at each scrape."""

from collections.abc import Callable, Iterable
from itertools import islice
from typing import Any

import otpy
from otpy._behaviours._internal_server import supervises
from otpy._behaviours._machines.supervision import Child, Restarts
from otpy._behaviours._supervision.children import about_child
from otpy._inspection.answers import Subjects, TaskLoad
from otpy._inspection.rows import living
from otpy._inspection.statistics import totals
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.process_state import behaviour_of
from otpy.metrics._series import Metric, Series
from otpy.terms.errors import NodeError
from otpy.terms.names import Global
from otpy.terms.plain import class_name, name_text, reason_text

LOG = logger("otpy.metrics")
GONE_PEER_TIME = 300.0  # seconds for which the series of a peer stay after its session has ended
DELAY_BUCKETS = (0.1, 0.5, 1.0, 5.0, 10.0, 30.0, 60.0, 300.0, 1800.0, 3600.0)  # seconds
SAVE_BUCKETS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)  # seconds
TASK_BUCKETS = (0.01, 0.05, *DELAY_BUCKETS)  # upper bounds of the histogram buckets, in seconds
TASK_LABELS = ("horde", "function")
TASK_OUTCOMES = ("done", "retried", "failed", "blocked")
KINDS = ("thread", "green", "async")
CHANGES = (
    "elected",
    "resigned",
    "expired",
    "key_gone",
    "other_holder",
    "stalled",
    "stopped",
)
MOVES = ("node_lost", "redistributed", "conflict", "stopped")
OUTCOMES = ("done", "failed", "interrupted", "skipped")
INDEXES = {
    "last": "last_index",
    "committed": "commit_index",
    "applied": "last_applied",
    "snapshot": "snapshot_index",
}

METRICS = {
    "otpy_info": Metric("gauge", "1; the version of otpy", ("version",)),
    "otpy_ready": Metric("gauge", "1 if the node is ready, 0 while it starts, drains or stops"),
    "otpy_problems": Metric("gauge", "Lasting problems"),
    "otpy_problem_seconds": Metric(
        "gauge", "Time for which a problem has lasted", ("kind", "subject", "level")
    ),
    "otpy_processes": Metric("gauge", "Processes", ("kind",)),
    "otpy_messages_handled_total": Metric("counter", "Messages handled by behaviours", ("class",)),
    "otpy_queued_messages": Metric("gauge", "Messages that wait", ("class",)),
    "otpy_longest_queue_messages": Metric(
        "gauge", "Messages that wait for the process with the most, as of the last 5 seconds"
    ),
    "otpy_scheduler_cpu_seconds_total": Metric(
        "counter", "CPU time of a scheduler's thread", ("scheduler",)
    ),
    "otpy_scheduler_held_seconds_total": Metric(
        "counter", "Time for which a green process has blocked all others for 50 ms or more"
    ),
    "otpy_crashes_total": Metric(
        "counter", "Processes that have ended with an error", ("class", "error")
    ),
    "otpy_call_timeouts_total": Metric("counter", "Calls without an answer in time", ("class",)),
    "otpy_orphans_total": Metric(
        "counter", "Dead processes whose code still ran after orphan_grace"
    ),
    "otpy_child_restarts_total": Metric(
        "counter", "Restarts of a supervisor's child", ("supervisor", "child")
    ),
    "otpy_supervisor_gave_up_total": Metric(
        "counter", "Ends of a supervisor after too many restarts", ("supervisor",)
    ),
    "otpy_child_moves_total": Metric(
        "counter", "Children of a horde that have changed the node", ("supervisor", "reason")
    ),
    "otpy_key_save_seconds": Metric(
        "histogram",
        "Time of an attempt to save a key, with the wait for its turn",
        ("class",),
        SAVE_BUCKETS,
    ),
    "otpy_key_alarm_late_seconds": Metric(
        "histogram",
        "Delay between the planned and the real start of an alarm's attempt",
        ("class",),
        DELAY_BUCKETS,
    ),
    "otpy_tasks_running": Metric("gauge", "Saved tasks that this node runs", TASK_LABELS),
    "otpy_tasks_waiting": Metric(
        "gauge", "Saved tasks that are known to wait for room on this node", TASK_LABELS
    ),
    "otpy_task_overdue_seconds": Metric(
        "gauge", "Time for which the oldest of the waiting tasks has been due", TASK_LABELS
    ),
    "otpy_task_late_seconds": Metric(
        "histogram",
        "Delay between the planned and the real start of a saved task's attempt",
        TASK_LABELS,
        DELAY_BUCKETS,
    ),
    "otpy_task_duration_seconds": Metric(
        "histogram", "Time of a saved task's attempt", TASK_LABELS, TASK_BUCKETS
    ),
    "otpy_task_attempts_total": Metric(
        "counter", "Attempts of saved tasks that have ended", (*TASK_LABELS, "outcome")
    ),
    "otpy_leader": Metric(
        "gauge", "1 if a process of this node leads, 0 if it is a candidate", ("election",)
    ),
    "otpy_leader_changes_total": Metric(
        "counter", "Terms that have begun or ended on this node", ("election", "reason")
    ),
    "otpy_name_conflicts_total": Metric(
        "counter", "Global names that a process has lost after a network split"
    ),
    "otpy_raft_term": Metric("gauge", "Term of a Raft member", ("cluster",)),
    "otpy_raft_index": Metric(
        "gauge", "Positions in the log of a Raft member", ("cluster", "kind")
    ),
    "otpy_peers": Metric("gauge", "Connected nodes"),
    "otpy_peer_losses_total": Metric("counter", "Sessions that have ended", ("reason",)),
    "otpy_peer_busy_total": Metric(
        "counter", "Times that a process had to wait for a slow node", ("peer",)
    ),
    "otpy_mesh_bytes_total": Metric(
        "counter", "Bytes of messages between nodes", ("peer", "direction")
    ),
    "otpy_messages_lost_total": Metric(
        "counter",
        "Messages that were unreadable, or whose node was too slow or out of reach",
        ("reason",),
    ),
    "otpy_overlapping_partitions_total": Metric(
        "counter", "Nodes disconnected because they could not see a third one"
    ),
    "otpy_cron_runs_total": Metric(
        "counter", "Slots of a crontab that have run, or were skipped", ("entry", "outcome")
    ),
    "otpy_cron_late_seconds": Metric(
        "histogram", "Delay between the planned and the real start", ("entry",), DELAY_BUCKETS
    ),
    "otpy_handlers_detached_total": Metric("counter", "Telemetry handlers that have raised"),
}

# Events that increase a counter by 1, and the keys of their data that are its labels.
COUNTED: dict[str, tuple[str, tuple[str, ...]]] = {
    "supervisor_gave_up": ("otpy_supervisor_gave_up_total", ("supervisor",)),
    "process_crashed": ("otpy_crashes_total", ("class", "error")),
    "call_timed_out": ("otpy_call_timeouts_total", ("class",)),
    "orphan": ("otpy_orphans_total", ()),
    "surrendered": ("otpy_leader_changes_total", ("election", "reason")),
    "name_conflict": ("otpy_name_conflicts_total", ()),
    "child_moved": ("otpy_child_moves_total", ("supervisor", "reason")),
    "overlapping_partitions": ("otpy_overlapping_partitions_total", ()),
    "busy_peer": ("otpy_peer_busy_total", ("peer",)),
    "peer_overloaded": ("otpy_peer_busy_total", ("peer",)),
    "cron_ran": ("otpy_cron_runs_total", ("entry", "outcome")),
    "cron_skipped": ("otpy_cron_runs_total", ("entry", "outcome")),
    "handler_detached": ("otpy_handlers_detached_total", ()),
}
Data = dict[str, Any]
Found = dict[tuple[str | None, ...], float]


class Metrics:
    """The metrics of one node. Events count from the creation of this object on."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.series = {name: Series(metric) for name, metric in METRICS.items()}
        self._gone: dict[str, float] = {}  # peers without a session, and since when
        lost = self.series["otpy_messages_lost_total"]
        self._special: dict[str, Callable[[Data], None]] = {
            "child_started": self._child_started,
            "elected": self._elected,
            "node_down": self._node_down,
            "scheduler_released": self._scheduler_released,
            "broadcast_missed": lambda data: lost.add("missed", by=data["count"]),
            "message_unreadable": lambda data: lost.add("unreadable"),
            "send_unreachable": lambda data: lost.add("unreachable"),
        }
        for name, metric in METRICS.items():
            if metric.kind == "counter" and not metric.labels:
                self._add(name, by=0)
        for reason in ("unreadable", "unreachable", "missed"):
            lost.add(reason, by=0)
        for event in (*COUNTED, *self._special):
            node.events.attach("otpy.metrics", event, self._count, often=False)
        node.own(Subjects).on_time.append(self._key_timed)
        node.own(Subjects).on_task.append(self._task_noted)

    def _key_timed(self, what: str, cls: type, seconds: float) -> None:
        self.series[f"otpy_key_{what}_seconds"].observe(class_name(cls), value=max(0.0, seconds))

    def _task_noted(self, what: str, labels: tuple[str, str], seconds: float) -> None:
        if what == "late":
            self.series["otpy_task_late_seconds"].observe(*labels, value=seconds)
            for outcome in TASK_OUTCOMES:
                self._add("otpy_task_attempts_total", *labels, outcome, by=0)
            return
        self._add("otpy_task_attempts_total", *labels, what)
        if what != "blocked":
            self.series["otpy_task_duration_seconds"].observe(*labels, value=seconds)

    def _add(self, name: str, *labels: str | None, by: float = 1) -> None:
        self.series[name].add(*labels, by=by)

    # Events.

    def _count(self, event: str, data: Data) -> None:
        """Count an event. An error is logged, because one that is raised would detach this."""
        try:
            if event in ("cron_ran", "cron_skipped"):  # stored entries are too many for labels
                data = {**data, "entry": data.get("job") or data["entry"]}
            if event in COUNTED:
                name, keys = COUNTED[event]
                self._add(name, *(data[key] for key in keys))
            if event in self._special:
                self._special[event](data)
            if event == "cron_ran" and data["late_seconds"] is not None:
                late = self.series["otpy_cron_late_seconds"]
                late.observe(data["entry"], value=data["late_seconds"])
        except Exception:
            LOG.exception("the event %s could not be counted", event)

    def _child_started(self, data: Data) -> None:
        supervisor, child = data["supervisor"], data["child"]
        is_key = (supervisor, str(data["class"])) in self.node.own(Subjects).key_classes
        if is_key or type(child) is not str:  # a number or tuple may come from data
            child = data["class"]
        self._add("otpy_child_restarts_total", supervisor, child, by=data["restart"])
        self._add("otpy_supervisor_gave_up_total", supervisor, by=0)

    def _elected(self, data: Data) -> None:
        self._add("otpy_leader_changes_total", data["election"], "elected")

    def _node_down(self, data: Data) -> None:
        if not data["hidden"]:
            self._gone[data["node"]] = self.node.clock.now()
            self._add("otpy_peer_losses_total", reason_text(data["reason"]))

    def _scheduler_released(self, data: Data) -> None:
        self._add("otpy_scheduler_held_seconds_total", by=data["seconds"])

    # Records.

    def read(self) -> None:
        """Read the present figures of the node. Called on a thread that may wait.

        A node that has stopped keeps its last figures.
        """
        node = self.node
        self.series["otpy_ready"].replace({(): node.readiness.phase == "ready"})
        self.series["otpy_info"].replace({(otpy.__version__,): 1})
        try:
            with node.attached():
                self._read_totals()
                supervised = self._read_supervisors()
                self._read_listings(supervised)
        except NodeError:
            pass
        self._read_mesh()
        self._read_problems()
        self._read_tasks()

    def _read_tasks(self) -> None:
        """Update the gauges of saved tasks. A function that has no more tasks reports zero."""
        series = self.series
        known = series["otpy_task_late_seconds"].rows()[1]
        loads = dict.fromkeys(known, TaskLoad(0, 0, 0.0))
        for read in self.node.own(Subjects).task_loads.copy().values():
            loads.update(read().items())
        series["otpy_tasks_running"].replace({key: one.running for key, one in loads.items()})
        series["otpy_tasks_waiting"].replace({key: one.waiting for key, one in loads.items()})
        overdue: Found = {key: one.overdue for key, one in loads.items()}
        series["otpy_task_overdue_seconds"].replace(overdue, merge=max)

    def _read_problems(self) -> None:
        problems = self.node.problems.current()
        self.series["otpy_problems"].replace({(): len(problems)})
        lasted = self.series["otpy_problem_seconds"]
        subjects = {one["subject"] for one in problems}
        lasted.forget("subject", lambda subject: subject not in subjects)
        found: Found = {
            (one["kind"], one["subject"], one["level"]): one["seconds"] for one in problems
        }
        lasted.replace(found, merge=max)

    def _read_totals(self) -> None:
        found = totals(self.node)
        series, classes = self.series, found["classes"].items()
        kinds = dict.fromkeys(KINDS, 0) | found["processes"]
        series["otpy_processes"].replace({(kind,): count for kind, count in kinds.items()})
        handled: Found = {(name,): row["handled"] for name, row in classes}
        series["otpy_messages_handled_total"].replace(handled)
        queued: Found = {(name,): row["queued"] for name, row in classes}
        series["otpy_queued_messages"].replace(queued)
        cpu = found["scheduler_cpu_seconds"].items()
        series["otpy_scheduler_cpu_seconds_total"].replace(
            {(name,): seconds for name, seconds in cpu if seconds is not None}
        )
        series["otpy_longest_queue_messages"].replace({(): found["longest_queue"]})
        series["otpy_peers"].replace({(): found["peers"]})

    def _read_supervisors(self) -> Found:
        """Let the counters of all supervisors begin to exist. Return who leads by a global name.

        Of a dynamic supervisor only the first child counts: the others are of the same class, and
        their names may come from data.
        """
        leads: Found = {}
        for proc in living(self.node):
            if not proc.pooled or not supervises(proc):
                continue
            server: Any = proc.server
            if server is None or (state := server.state) is None:
                continue
            children: Iterable[Child] = server.module.children(state)
            static = isinstance(state, Restarts)
            for child in children if static else islice(children, 1):
                self._child_started(about_child(proc, child) | {"restart": False})
                held = self._global_name(child) if static else None
                if held is not None:
                    name = name_text(held[0])
                    leads[name,] = max(held[1], leads.get((name,), 0))
        return leads

    def _global_name(self, child: Child) -> tuple[Any, bool] | None:
        """Return the global name of a child, and whether the child has it or waits for it."""
        proc = None if child.pid is None else self.node.procs.get(child.pid)
        server: Any = behaviour_of(proc)
        return (server.name, server.standby is None) if isinstance(server.name, Global) else None

    def _items(self, kind: str) -> list[dict[str, Any]]:
        listing = self.node.listings.get(kind)
        try:
            return [] if listing is None else list(listing(False))
        except Exception as error:  # noqa: BLE001 - what it lists may end meanwhile
            LOG.debug("the listing %s failed: %r", kind, error)
            return []

    def _read_listings(self, leads: Found) -> None:
        for one in self._items("election"):
            name = one["name"]
            leads[name,] = max(one["leads"], leads.get((name,), 0))
            for reason in CHANGES:
                self._add("otpy_leader_changes_total", name, reason, by=0)
        terms: Found = {}
        indexes: Found = {}
        for one in self._items("raft"):
            name = one["name"]
            leads[name,] = max(one["leads"], leads.get((name,), 0))
            terms[name,] = one["token"]
            indexes |= {(name, kind): one[key] for kind, key in INDEXES.items()}
        self.series["otpy_leader"].replace(leads)
        self.series["otpy_raft_term"].replace(terms)
        self.series["otpy_raft_index"].replace(indexes)
        for one in self._items("cron"):
            for outcome in OUTCOMES:
                self._add("otpy_cron_runs_total", one["name"], outcome, by=0)
            self.series["otpy_cron_late_seconds"].observe(one["name"], value=None)
        for one in self._items("horde"):
            for reason in MOVES:
                self._add("otpy_child_moves_total", one["name"], reason, by=0)

    def _read_mesh(self) -> None:
        node, now = self.node, self.node.clock.now()
        busy, traffic = self.series["otpy_peer_busy_total"], dict(node.counts.traffic)
        for peer in node.connections.counted():
            busy.add(peer, by=0)
        for peer in {*traffic, *(peer for (peer,) in busy.rows()[0])}:
            if peer in node.peers:
                self._gone.pop(peer, None)
            else:
                self._gone.setdefault(peer, now)

        def gone(peer: str) -> bool:
            return now - self._gone.get(peer, now) > GONE_PEER_TIME

        carried: Found = {}
        for peer, one in traffic.items():
            if not gone(peer):
                carried[peer, "sent"], carried[peer, "received"] = one.sent, one.received
        self.series["otpy_mesh_bytes_total"].replace(carried)
        for name in ("otpy_mesh_bytes_total", "otpy_peer_busy_total"):
            self.series[name].forget("peer", gone)
        for peer in filter(gone, set(self._gone) - set(traffic)):
            self._gone.pop(peer, None)
