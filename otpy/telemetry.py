"""The telemetry events of otpy, in ``EVENTS``, and the kinds of lasting problems, in ``PROBLEMS``.

``node.events.attach(id, event, handler)`` calls ``handler(event, data)`` for each event of that
name, until ``node.events.detach(id)``. ``node.events.emit("shop.order_paid", euros=3)`` emits an
event of your own. Your events have a dot in their names, and otpy's have none.

A handler runs on the thread that emits the event. If many processes share that thread, a thread of
the node runs the handler instead, and up to 10,000 later events wait for it. Further events are
dropped and counted in the log. A handler that raises is logged and detached.

The data are numbers, strings, and lists of these. Durations are in seconds. In ``node_down``,
``busy_peer`` and the events of schedulers and orphans, a pid, a class or a reason is an object.
``plain`` converts the data of any event for JSON.

Each node keeps its latest 1,000 events, in at most 1 MB. Frequent events are evicted first.

Only a ``Leader`` emits ``elected``. A standby that takes over a ``Global`` name logs that instead.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from otpy.terms.plain import plain_data


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """The meaning of an event, its data by their keys, and the metrics that it feeds.

    ``measures`` are the data that are numbers to be added up or compared.
    """

    meaning: str
    metadata: dict[str, str] = field(default_factory=dict[str, str])
    measures: dict[str, str] = field(default_factory=dict[str, str])
    metrics: tuple[str, ...] = ()

    @property
    def keys(self) -> tuple[str, ...]:
        """The keys of its data."""
        return (*self.metadata, *self.measures)


PROCESS = {
    "pid": "the process",
    "name": "its name, or None",
    "class": "its class, or the function that it runs",
}
HELD = {
    "label": "the event's name",
    "scheduler": "the thread that the process holds",
    "pid": "the process",
    "registered_name": "its local name, or None",
    "class": "its class, or None",
    "callback": "the callback or function that runs, or None",
}
ELECTION = {
    "election": "the name of the election",
    "pid": "the candidate",
    "token": "the fencing token of the term, or None if the election has none",
}
SUPERVISED = {
    "supervisor": "the supervisor's name, or its class",
    "child": "the child's id",
}
PROBLEM = {
    "kind": "the kind of problem, such as `cron_ledger`",
    "subject": "the name of what fails",
}
CAUSE = {**PROBLEM, "text": "the present cause", "level": "`warning` or `error`"}
LASTED = {"seconds": "time since it began"}

EVENTS: dict[str, Event] = {
    # Processes.
    "child_started": Event(
        meaning="A supervisor has started a child. The first starts of a dynamic supervisor's "
        "children, and of more than 100 children of another one, are emitted only while a handler "
        "is attached",
        metadata={
            **SUPERVISED,
            "pid": "the process, or None if the start created none",
            "class": "the child's class, or its start function",
            "restart": "whether the child had run before",
        },
        measures={"init_seconds": "duration of the start"},
        metrics=("otpy_child_restarts_total{supervisor,child}",),
    ),
    "child_ended": Event(
        meaning="A child has ended by itself. The graceful ends of a dynamic supervisor's "
        "children, and of more than 100 children of another one, are emitted only while a handler "
        "is attached",
        metadata={
            **SUPERVISED,
            "pid": "the process",
            "class": "the child's class, or its start function",
            "reason": "the exit reason",
        },
        measures={"alive_seconds": "time since its start"},
    ),
    "supervisor_gave_up": Event(
        meaning="A supervisor ends, because its children were restarted too often",
        metadata={
            **SUPERVISED,
            "pid": "the supervisor's process",
            "child_pid": "the process that ended last, or None if its restart failed",
            "reason": "the exit reason of the child, or why its restart failed",
        },
        measures={"restarts": "restarts in the period", "seconds": "length of the period"},
        metrics=("otpy_supervisor_gave_up_total{supervisor}",),
    ),
    "process_crashed": Event(
        meaning="A process has ended with an error",
        metadata={
            **PROCESS,
            "callback": "the callback in which it happened, or None",
            "error": "the class of the exception; `exit` if the process chose another reason",
            "text": "the text of the exception, or the reason",
            "message": "the beginning of the message that was being handled, or None",
            "stack": "the places in your code, the innermost last: `shop/orders.py:88 handle_call`",
        },
        metrics=("otpy_crashes_total{class,error}",),
    ),
    "call_timed_out": Event(
        meaning="A caller got no answer in time",
        metadata={
            "pid": "the caller",
            "server": "the name or pid that it called",
            "class": "the server's class, or None if it runs on another node",
            "request": "the class of the request, or the beginning of a plain one",
        },
        measures={
            "seconds": "the timeout",
            "queued": "messages that wait for the server, or None if it runs on another node",
        },
        metrics=("otpy_call_timeouts_total{class}",),
    ),
    "queue_long": Event(
        meaning="1,000 or more messages wait for a process. Queues are checked every 5 seconds",
        metadata=PROCESS,
        measures={"length": "messages that wait"},
        metrics=("otpy_longest_queue_messages",),
    ),
    "queue_short": Event(
        meaning="After `queue_long`, fewer than 500 messages wait, or the process has ended",
        metadata=PROCESS,
        measures={"length": "messages that wait"},
        metrics=("otpy_longest_queue_messages",),
    ),
    "scheduler_held": Event(
        meaning="A green process has blocked all others for 50 ms",
        metadata={**HELD, "stack": "where it runs, as in a traceback"},
        measures={"seconds": "time so far"},
    ),
    "scheduler_released": Event(
        meaning="After `scheduler_held`, the process lets others run again",
        metadata={**HELD, "ended": "whether it was ended, because it exceeded `green_limit`"},
        measures={"seconds": "time for which it blocked them"},
        metrics=("otpy_scheduler_held_seconds_total",),
    ),
    "orphan": Event(
        meaning="The thread of a dead process still runs its code after `orphan_grace`",
        metadata={
            "label": "the event's name",
            "pid": "the process",
            "registered_name": "its name, or None",
            "reason": "the exit reason",
            "stack": "where it runs, as in a traceback",
            "successors": "the processes that have its names in the cluster now",
        },
        measures={"seconds": "time since its end"},
        metrics=("otpy_orphans_total",),
    ),
    "orphan_interrupted": Event(
        meaning="An orphan that went on working was interrupted",
        metadata={"pid": "the process", "reason": "the exit reason"},
    ),
    # Names and leaders.
    "elected": Event(
        meaning="A candidate leads from now on",
        metadata=ELECTION,
        measures={
            "seconds_left": "until the term ends, unless it is renewed; None if it has no end"
        },
        metrics=("otpy_leader{election}", "otpy_leader_changes_total{election,reason}"),
    ),
    "surrendered": Event(
        meaning="A leader's term is over",
        metadata={
            **ELECTION,
            "reason": "`resigned`, `expired`, `key_gone`, `other_holder`, `stalled` or `stopped`",
        },
        measures={"seconds_left": "0"},
        metrics=("otpy_leader{election}", "otpy_leader_changes_total{election,reason}"),
    ),
    "renewal_failed": Event(
        meaning="The store of an election did not renew a term",
        metadata={**ELECTION, "reason": "the error of the store"},
        measures={"seconds_left": "until the term ends, unless an attempt succeeds"},
    ),
    "name_conflict": Event(
        meaning="After a split, two processes had the same global name, and one has lost it",
        metadata={
            "name": "the name",
            "kept": "the process that keeps it, or None",
            "lost": "the process of this node that lost it",
            "resolver": "the rule that decided",
        },
        metrics=("otpy_name_conflicts_total",),
    ),
    "names_registered_often": Event(
        meaning="This node has registered more global names than `names_per_minute`",
        metadata={"name": "the last one"},
        measures={
            "count": "registrations",
            "seconds": "time in which they happened",
            "rate": "registrations per second",
        },
    ),
    "child_moved": Event(
        meaning="A child of a horde runs on another node than before, or was started again there",
        metadata={
            "supervisor": "the horde's name",
            "child": "the child's class, or its start function",
            "from_node": "the node that it leaves, or None",
            "to_node": "the node that it runs on next, or None if that is not decided",
            "reason": "`node_lost`, `redistributed`, `conflict` or `stopped`",
        },
        measures={"seconds": "time without the child, as far as this node knows, or None"},
        metrics=("otpy_child_moves_total{supervisor,reason}",),
    ),
    "child_refused": Event(
        meaning="A horde does not start a child, or gives it up",
        metadata={
            "supervisor": "the horde's name",
            "child": "the child's class, or its start function",
            "from_node": "the node that had the child before, or None",
            "to_node": "the node that refuses",
            "reason": "the reason",
        },
        measures={"seconds": "time without the child, as far as this node knows, or None"},
    ),
    "raft_role_changed": Event(
        meaning="A member of a Raft cluster has another role, or follows another leader",
        metadata={
            "cluster": "the name of the cluster",
            "member": "the node of the member",
            "role": "`leader`, `follower`, `candidate`, `pre_candidate` or `removed`",
            "leader": "the node of the leader, or None",
            "reason": "`elected`, `follows`, `stands`, `leader_lost` or `removed`",
        },
        measures={"term": "the term"},
        metrics=("otpy_raft_term{cluster}", "otpy_raft_index{cluster,kind}"),
    ),
    # Nodes.
    "node_up": Event(
        meaning="A session with another node has begun",
        metadata={"node": "its name", "hidden": "whether the connection is hidden"},
        metrics=("otpy_peers",),
    ),
    "node_down": Event(
        meaning="A session with another node has ended",
        metadata={
            "node": "its name",
            "reason": "the reason, such as `connection_closed`, or `bye` if it has stopped",
            "hidden": "whether the connection was hidden",
        },
        measures={"connected_seconds": "duration of the session"},
        metrics=("otpy_peers", "otpy_peer_losses_total{reason}"),
    ),
    "connection_refused": Event(
        meaning="This node has refused connections. Emitted at most once per minute and reason",
        metadata={
            "hosts": "the hosts, or the name of the node, that tried to connect",
            "reason": "why, such as `wrong cookie`",
        },
        measures={"count": "connections since the last event"},
    ),
    "overlapping_partitions": Event(
        meaning="This node has disconnected from a node that cannot see a third one",
        metadata={"peer": "the node", "unseen": "the third one"},
        metrics=("otpy_overlapping_partitions_total",),
    ),
    "busy_peer": Event(
        meaning="A process has to wait before it can send, because the other node is too slow",
        metadata={"peer": "the other node", "pid": "the process"},
        metrics=("otpy_peer_busy_total{peer}",),
    ),
    "peer_overloaded": Event(
        meaning="The session with a node ends, because too much waits to be sent to it",
        metadata={"peer": "the node"},
        metrics=("otpy_peer_busy_total{peer}",),
    ),
    "broadcast_missed": Event(
        meaning="A node is so slow that it has missed messages of a pubsub. Emitted at most once "
        "per second for each node",
        metadata={"pubsub": "the name of the pubsub", "peer": "the node"},
        measures={"count": "messages since the last event"},
        metrics=("otpy_messages_lost_total{reason}",),
    ),
    "message_unreadable": Event(
        meaning="A message of another node could not be read and is lost",
        metadata={"peer": "the node", "why": "the error"},
        metrics=("otpy_messages_lost_total{reason}",),
    ),
    "send_unreachable": Event(
        meaning="A signal is lost, because its node is out of reach",
        metadata={"signal": "the kind of signal, such as `Message` or `CastSignal`"},
        metrics=("otpy_messages_lost_total{reason}",),
    ),
    "node_ready": Event(
        meaning="The node has started, or with `otpy run` its tree",
        metadata={"reason": "`started`, or `tree started` with `otpy run`"},
        measures={"seconds": "time since the node began to start"},
        metrics=("otpy_ready",),
    ),
    "node_draining": Event(
        meaning="The node takes no new leaderships and connections, and will stop",
        metadata={"reason": "why it drains"},
        measures={"seconds": "time since it started"},
        metrics=("otpy_ready",),
    ),
    "node_stopped": Event(
        meaning="All applications and supervisors of the node have stopped; its processes end next",
        metadata={"reason": "why it stops"},
        measures={"seconds": "time since it started"},
        metrics=("otpy_ready",),
    ),
    # Lasting problems.
    "problem_began": Event(
        meaning="Something keeps failing or stands still",
        metadata=CAUSE,
        measures=LASTED,
        metrics=("otpy_problem_seconds{kind,subject,level}",),
    ),
    "problem_changed": Event(
        meaning="A problem has another cause than before", metadata=CAUSE, measures=LASTED
    ),
    "problem_ended": Event(
        meaning="A problem is over",
        metadata={**PROBLEM, "reason": "`resolved`, or `process_ended` if its process has ended"},
        measures=LASTED,
        metrics=("otpy_problem_seconds{kind,subject,level}",),
    ),
    # Jobs.
    "cron_ran": Event(
        meaning="A job of a crontab has ended on this node, or an attempt of it",
        metadata={
            "entry": "the name of the entry",
            "job": "the job of a stored entry, which metrics have in place of its name; else None",
            "slot": "the slot",
            "outcome": "`done`, `failed` or `interrupted`",
            "reason": "why it failed, or None",
        },
        measures={
            "late_seconds": "time between the planned and the real start; None without a plan",
            "seconds": "duration of the job",
        },
        metrics=("otpy_cron_runs_total{entry,outcome}", "otpy_cron_late_seconds{entry}"),
    ),
    "cron_skipped": Event(
        meaning="A slot of a crontab was left out",
        metadata={
            "entry": "the name of the entry",
            "job": "the job of a stored entry, which metrics have in place of its name; else None",
            "slot": "the slot",
            "outcome": "`skipped`",
            "reason": "why, such as `missed`",
        },
        metrics=("otpy_cron_runs_total{entry,outcome}",),
    ),
    # Stages.
    "stage_buffer_full": Event(
        meaning="The buffer of a stage, or of one of its partitions, is full now; further events "
        "go to `handle_failed`",
        metadata={"pid": "the stage", "partition": "the partition, or None"},
        measures={"limit": "events that the buffer holds"},
    ),
    # Telemetry itself.
    "handler_detached": Event(
        meaning="A telemetry handler has raised and was detached",
        metadata={"id": "the handler", "event": "the event", "error": "the exception"},
        metrics=("otpy_handlers_detached_total",),
    ),
}

# The subject and the meaning of each kind of lasting problem.
PROBLEMS: dict[str, tuple[str, str]] = {
    "callback_stalled": (
        "the class",
        "A tick, or a callback of a key or of the holder of a name, runs far too long",
    ),
    "child_failing": (
        "the child and its supervisor",
        "A child with `backoff=` has failed three times in a row, or a singleton cannot take over",
    ),
    "orphan_running": (
        "the class or function",
        "Its code still runs `orphan_grace` after its term, perhaps beside a successor",
    ),
    "mailbox_full": (
        "the process",
        "Its mailbox has refused or dropped messages in the last 5 seconds",
    ),
    "late_threads": ("`node`", "Threads that compute keep otpy's own threads waiting"),
    "pool_full": ("the pool", "It refuses requests"),
    "pool_worker_fails": ("the pool", "A worker cannot start"),
    "name_no_quorum": ("the name", "For three times `lease_time`, no majority has granted it"),
    "cluster_apart": ("`otpy_nodes`", "A listed node runs, but has not been connected for 15 s"),
    "cluster_table": ("`otpy_nodes`", "For 10 s, the table could not be written or read"),
    "overlapping_partition": ("`mesh`", "Two nodes are not connected, and Raft needs both"),
    "election_store": ("the election", "Its store does not answer, or refuses the candidate"),
    "start_waits": ("the election", "`election.once` has waited 10 s for its turn"),
    "table_vanished": ("the table", "It was dropped while in use; this lasts until a restart"),
    "unreadable_values": (
        "the registry, presence or scope of `pg`",
        "The node ignores entries that it cannot read",
    ),
    "horde_children_wait": (
        "the horde",
        "No node can read the specification or state of some children",
    ),
    "horde_alarms": ("the horde", "Alarms cannot be read, or a key cannot be woken"),
    "horde_children_fail": ("the horde", "Children pause, wait for their names, or were given up"),
    "horde_children_unplaced": ("the horde", "No node has room for some children"),
    "horde_no_quorum": ("the horde", "It has reached too few nodes of its quorum for 10 s"),
    "horde_other_store": ("the horde", "A connected node runs it with another database"),
    "horde_other_writer": ("the horde", "A program outside the cluster has changed a running key"),
    "horde_outdated_node": ("the horde or registry", "A node with an outdated otpy runs it"),
    "horde_requests_wait": ("the horde", "Requests have waited 10 s for the process of a key"),
    "horde_store": ("the horde", "The state of a key cannot be loaded or saved"),
    "horde_store_slow": ("the horde", "`load_state` or `save_state` has not returned for 5 s"),
    "horde_tasks": ("the horde", "A saved task has failed, or makes no progress"),
    "horde_unchecked": ("the horde", "The database is away, so keys answer from memory"),
    "stage_events_unreadable": ("the consumer's class", "It cannot read some events"),
    "stage_events_wait": ("the producer's class", "Events wait for a consumer that can read them"),
    "raft_not_joined": ("the cluster", "The node has waited 10 s to found or join it"),
    "raft_no_leader": ("the cluster", "The member has known no leader for 10 s"),
    "raft_member_missing": (
        "the cluster",
        "A member does not answer the leader, or has lost its data",
    ),
    "raft_member_outdated": ("the cluster", "A member with an outdated otpy is ignored"),
    "raft_member_down": ("the cluster", "The member cannot run, for example with damaged data"),
    "raft_stopped": (
        "the cluster",
        "The member applies no commands: it lacks code, or its state differs",
    ),
    "raft_version": ("the cluster", "The conversion to a new version of the machine has raised"),
    "raft_differs": ("the cluster", "The member's state has lately differed from another's"),
    "raft_unstorable": ("the cluster", "The state cannot be encoded, so the log grows"),
    "raft_shared_objects": (
        "the cluster",
        "The state holds one object in several places, and has the format of otpy 0.2",
    ),
    "raft_superseded": ("`ra`", "The folder has the data of a member that a recovery left out"),
    "raft_disk_full": ("`ra`", "The node's members cannot write"),
    "raft_state_too_large": ("the cluster", "The state does not fit into a snapshot"),
    "worker_node": ("`web`", "A web worker cannot join its cluster, and uses a local node"),
    "worker_tree": ("`web`", "The tree of a web worker cannot start, starts slowly, or has ended"),
    "cron_ledger": (
        "the `Cron`",
        "Its ledger is unreachable, locked or refuses it, so no job starts",
    ),
    "cron_outdated_node": (
        "the `Cron`",
        "A node with an outdated otpy uses its ledger, so it starts no jobs",
    ),
    "cron_pruning": ("the `Cron`", "Deleting old rows has failed for a minute"),
    "cron_ledgers_differ": ("the `Cron`", "A connected node runs the same entry on another ledger"),
    "cron_schedules_differ": (
        "the `Cron`",
        "A newer crontab has overridden a schedule for 15 minutes",
    ),
    "cron_job_failing": (
        "the entry",
        "Two attempts in a row have failed, or their nodes died. It ends when the entry "
        "succeeds, is paused or has no further runs",
    ),
    "cron_job_hanging": ("the entry", "Its job holds up later slots, or still runs after a kill"),
    "cron_single_runs_failing": (
        "the job",
        "Two stored entries with one run each have failed in a row. It ends when the job "
        "succeeds, or after an hour",
    ),
    "cron_job_missing": ("the job", "A stored entry names a job that no running node has declared"),
    "cron_entry_unreadable": (
        "the entry",
        "A stored entry is damaged, comes from a later version, or has the name of a crontab's "
        "entry",
    ),
    "cron_queue_full": ("the queue", "Slots have waited a minute, and no job has begun or ended"),
}


def plain(data: Mapping[str, Any]) -> dict[str, Any]:
    """Return the data of an event in the form that can go into JSON."""
    return plain_data(data)[0]


__all__ = ["EVENTS", "PROBLEMS", "Event", "plain"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
