"""The released names of modules, functions and classes that have moved or been renamed.

Nodes send, store and hash a function or class as its name, ``module:qualname``. After a move they
go on using the released name: nodes of earlier versions know no other, and the members of a Raft
cluster compare checksums of their snapshots. ``otpy/_old_paths.py`` keeps the old modules
importable. ``tests/released/test_wire_names.py`` compares the names with those of each release.
"""

# Whole modules: the present name, and the released one.
RENAMED = {
    "otpy._pykka": "otpy.bridges.pykka_",
    "otpy.agent": "otpy.behaviours.agent",
    "otpy.aio": "otpy.bridges.aio",
    "otpy.aio._functions": "otpy.bridges.aio._functions",
    "otpy.aio._run": "otpy.bridges.aio._run",
    "otpy.aio._stream": "otpy.bridges.aio._stream",
    "otpy.application": "otpy.behaviours.application",
    "otpy.application._controller": "otpy.behaviours._application_controller",
    "otpy.application._machine": "otpy.machines.start_order",
    "otpy.application._spec": "otpy.behaviours._application_spec",
    "otpy.asgi": "otpy.bridges.asgi",
    "otpy.asgi._server_exit": "otpy.bridges._server_exit",
    "otpy.asgi._successors": "otpy.bridges._successors",
    "otpy.asgi._worker_node": "otpy.bridges._worker_node",
    "otpy.beam": "otpy.cluster.beam",
    "otpy.beam._connection": "otpy.distribution.beam_connection",
    "otpy.beam._epmd": "otpy.distribution.epmd",
    "otpy.beam._functions": "otpy.distribution.beam_functions",
    "otpy.beam._global_server": "otpy.cluster._beam_names_server",
    "otpy.beam._greeting": "otpy.distribution.beam_greeting",
    "otpy.beam._machines.classes": "otpy.terms.beam_classes",
    "otpy.beam._machines.epmd": "otpy.machines.epmd",
    "otpy.beam._machines.etf": "otpy.terms.etf",
    "otpy.beam._machines.fragments": "otpy.machines.beam_fragments",
    "otpy.beam._machines.frames": "otpy.machines.beam_frames",
    "otpy.beam._machines.handshake": "otpy.machines.beam_handshake",
    "otpy.beam._machines.link": "otpy.machines.beam_link",
    "otpy.beam._machines.names": "otpy.machines.beam_names",
    "otpy.beam._machines.otp23": "otpy.machines.beam_otp23",
    "otpy.beam._machines.pg": "otpy.machines.beam_pg",
    "otpy.beam._machines.reasons": "otpy.terms.beam_reasons",
    "otpy.beam._machines.release": "otpy.machines.beam_release",
    "otpy.beam._machines.sys": "otpy.machines.beam_sys",
    "otpy.beam._mesh": "otpy.distribution.beam",
    "otpy.beam._options": "otpy.distribution.beam_options",
    "otpy.beam._pg_server": "otpy.cluster._beam_pg_server",
    "otpy.beam._sockets": "otpy.distribution.plain_sockets",
    "otpy.beam._tls": "otpy.distribution.tls",
    "otpy.beam._typed_requests": "otpy.behaviours._typed_requests",
    "otpy.beam.global_": "otpy.cluster.beam_global",
    "otpy.beam.pg": "otpy.cluster.beam_pg",
    "otpy.behaviours._machines.supervision": "otpy.machines.supervision",
    "otpy.consumer_supervisor": "otpy.behaviours.consumer_supervisor",
    "otpy.counters": "otpy.behaviours.counters",
    "otpy.crdt._machines.exchange": "otpy.machines.replication",
    "otpy.crdt._machines.messages": "otpy.machines.replica_messages",
    "otpy.crdt._machines.replicated_map": "otpy.machines.replicated_map",
    "otpy.crdt.replica": "otpy.horde._replica",
    "otpy.cron._machines.backlog": "otpy.machines.cron_backlog",
    "otpy.cron._machines.deploy": "otpy.machines.cron_deploy",
    "otpy.cron._machines.expressions": "otpy.machines.crontab",
    "otpy.cron._machines.raft_ledger": "otpy.machines.cron_ledger",
    "otpy.cron._machines.slots": "otpy.machines.cron",
    "otpy.discovery": "otpy.distribution.discovery",
    "otpy.discovery._dns": "otpy.distribution.discovery._dns",
    "otpy.discovery._gossip": "otpy.distribution.discovery._gossip",
    "otpy.distribution._machines.dialing": "otpy.machines.discovery",
    "otpy.distribution._machines.gossip": "otpy.machines.gossip",
    "otpy.distribution._machines.interleaving": "otpy.machines.interleaving",
    "otpy.distribution._machines.overlapping_partitions": "otpy.machines.overlapping_partitions",
    "otpy.distribution._machines.session": "otpy.machines.session",
    "otpy.distribution.discovery_thread": "otpy.distribution.discovery._polling",
    "otpy.distribution.strategies": "otpy.distribution.discovery._strategy",
    "otpy.dynamic_supervisor": "otpy.behaviours.dynamic_supervisor",
    "otpy.election._machine": "otpy.machines.election",
    "otpy.erpc": "otpy.distribution.erpc",
    "otpy.ets": "otpy.behaviours.ets",
    "otpy.ets._machine": "otpy.machines.ets",
    "otpy.ets._server": "otpy.behaviours._ets_server",
    "otpy.gen_server": "otpy.behaviours.gen_server",
    "otpy.gen_stage": "otpy.behaviours.gen_stage",
    "otpy.gen_stage._details": "otpy.inspection.stages",
    "otpy.gen_stage._loop": "otpy.behaviours._stage_loop",
    "otpy.gen_stage._machine": "otpy.machines.stages",
    "otpy.gen_stage._messages": "otpy.behaviours._stage_messages",
    "otpy.gen_stage._unreadable": "otpy.behaviours._stage_unreadable",
    "otpy.gen_statem": "otpy.behaviours.gen_statem",
    "otpy.gen_statem._loop": "otpy.behaviours._statem_loop",
    "otpy.gen_statem._machines.engine": "otpy.machines.statem",
    "otpy.gen_statem._machines.types": "otpy.machines.statem_types",
    "otpy.global_": "otpy.cluster.global_",
    "otpy.global_._lease": "otpy.cluster.lease",
    "otpy.global_._lease_candidates": "otpy.cluster._lease_candidates",
    "otpy.global_._lease_server": "otpy.cluster._lease_server",
    "otpy.global_._lease_store": "otpy.cluster._lease_store",
    "otpy.global_._listing": "otpy.cluster._listing",
    "otpy.global_._locks": "otpy.cluster.global_locks",
    "otpy.global_._machines.lease": "otpy.machines.lease",
    "otpy.global_._machines.lease_granter": "otpy.machines.lease_granter",
    "otpy.global_._machines.lease_holders": "otpy.machines.lease_holders",
    "otpy.global_._machines.lease_messages": "otpy.machines.lease_messages",
    "otpy.global_._machines.locks": "otpy.machines.global_locks",
    "otpy.global_._machines.names": "otpy.machines.global_",
    "otpy.global_._machines.rate_alarm": "otpy.machines.rate_alarm",
    "otpy.global_._server": "otpy.cluster._global_server",
    "otpy.horde._machines.registry": "otpy.machines.horde_registry",
    "otpy.horde._machines.supervisor": "otpy.machines.horde_supervisor",
    "otpy.inspection.statistics": "otpy.inspection.figures",
    "otpy.metrics": "otpy.exporters.prometheus",
    "otpy.metrics._collector": "otpy.exporters.collector",
    "otpy.metrics._series": "otpy.exporters.series",
    "otpy.metrics._workers": "otpy.exporters.workers",
    "otpy.node": "otpy.cluster.node",
    "otpy.observer.event_texts": "otpy.observer.stories",
    "otpy.observer.problems": "otpy.observer.amiss",
    "otpy.partition_supervisor": "otpy.behaviours.partition_supervisor",
    "otpy.pg": "otpy.cluster.pg",
    "otpy.pg._machine": "otpy.machines.pg",
    "otpy.pg._server": "otpy.cluster._pg_server",
    "otpy.presence": "otpy.horde.presence",
    "otpy.presence._machine": "otpy.machines.presence",
    "otpy.presence._server": "otpy.horde._presence_server",
    "otpy.process": "otpy.runtime.process",
    "otpy.pubsub": "otpy.cluster.pubsub",
    "otpy.pubsub._machine": "otpy.machines.pubsub",
    "otpy.pubsub._server": "otpy.cluster._pubsub_server",
    "otpy.ra._machines.commands": "otpy.machines.raft_commands",
    "otpy.ra._machines.comparison": "otpy.machines.raft_comparison",
    "otpy.ra._machines.elections": "otpy.machines.raft_elections",
    "otpy.ra._machines.hand_over": "otpy.machines.raft_hand_over",
    "otpy.ra._machines.log": "otpy.machines.raft_log",
    "otpy.ra._machines.membership": "otpy.machines.raft_membership",
    "otpy.ra._machines.messages": "otpy.machines.raft_messages",
    "otpy.ra._machines.raft": "otpy.machines.raft",
    "otpy.ra._machines.reads": "otpy.machines.raft_reads",
    "otpy.ra._machines.replication": "otpy.machines.raft_replication",
    "otpy.ra._machines.snapshots": "otpy.machines.raft_snapshots",
    "otpy.ra._machines.state": "otpy.machines.raft_state",
    "otpy.ra._machines.user_machine": "otpy.machines.replicated",
    "otpy.ra._machines.verdicts": "otpy.machines.raft_verdicts",
    "otpy.registry": "otpy.behaviours.registry",
    "otpy.registry._machine": "otpy.machines.registry",
    "otpy.registry._server": "otpy.behaviours._registry_server",
    "otpy.rpc": "otpy.distribution.rpc",
    "otpy.runtime.dead_pids": "otpy.cluster._dead_pids",
    "otpy.runtime.frames": "otpy.runtime.places",
    "otpy.supervisor": "otpy.behaviours.supervisor",
    "otpy.sys": "otpy.behaviours.sys",
    "otpy.task": "otpy.behaviours.task",
    "otpy.task._machine": "otpy.machines.task_stream",
    "otpy.task._process": "otpy.behaviours._task",
    "otpy.task._stream": "otpy.behaviours._task_stream",
    "otpy.task_supervisor": "otpy.behaviours.task_supervisor",
    "otpy.telemetry": "otpy.runtime.telemetry",
    "otpy.terms.hashing": "otpy.machines.partition",
    "otpy.terms.node_messages": "otpy.machines.node_messages",
    "otpy.terms.patterns": "otpy.machines.patterns",
    "otpy.terms.released_names": "otpy.distribution.released_names",
    "otpy.terms.typed_decoding": "otpy.machines.conversion",
    "otpy.timer": "otpy.behaviours.timer",
    "otpy.tools.look.connecting": "otpy.tools.look.reaching",
    "otpy.tools.look.errors": "otpy.tools.look.mistakes",
    "otpy.tools.run.exit_report": "otpy.tools.run.causes",
    "otpy.tools.run.pipe": "otpy.tools.run.line",
    "otpy.tracing": "otpy.exporters.tracer",
}
PRESENT = {old: new for new, old in RENAMED.items()}

# Single functions and classes: their released module, the present one, and their names.
MOVED: tuple[tuple[str, str, str], ...] = (
    ("otpy.terms.etf", "otpy.terms.atom", "ExternalFun"),
    ("otpy.machines.global_", "otpy.terms.node_messages", "Unwatch Watch"),
    ("otpy.behaviours._app_spec", "otpy.application._spec", "Application ApplicationSpec"),
    ("otpy.behaviours._enter", "otpy.behaviours._start", "enter_loop"),
    ("otpy.behaviours._flags", "otpy.supervisor", "Flags init"),
    ("otpy.behaviours._registry", "otpy.registry._server", "Registry"),
    ("otpy.behaviours._remote", "otpy.erpc", "run run_later"),
    ("otpy.behaviours._remote", "otpy.rpc", "BadRpc"),
    (
        "otpy.behaviours._reqids",
        "otpy.behaviours._requests",
        "Request RequestId RequestIds reqids_add reqids_new reqids_size reqids_to_list",
    ),
    ("otpy.behaviours._rex", "otpy.rpc", "in_turn"),
    (
        "otpy.behaviours._stage_loop",
        "otpy.gen_stage._messages",
        "Ask Cancel Closed Events Leave Options Subscribe Subscription",
    ),
    (
        "otpy.behaviours._stage_loop",
        "otpy.gen_stage._items",
        "Again Due Inform SetDemand SubscribeTo",
    ),
    (
        "otpy.behaviours._stage_loop",
        "otpy.gen_stage._results",
        "Consumer Emit Manual Producer ProducerConsumer",
    ),
    ("otpy.behaviours.gen_server", "otpy.behaviours._calls", "resolve"),
    ("otpy.behaviours.gen_stage", "otpy.gen_stage._stream", "Stream"),
    ("otpy.cron.entry", "otpy.cron.callables", "Call"),
    ("otpy.cron.scheduler", "otpy.cron.options", "CronOptions"),
    ("otpy.cron.scheduler", "otpy.cron.slot", "Slot SlotLost"),
    (
        "otpy.ra._applier",
        "otpy.ra._answers",
        "Applied Rejected cast_if_connected send_if_connected",
    ),
    ("otpy.ra._applier", "otpy.ra._applier_messages", "AuxCommand"),
    ("otpy.ra._applier", "otpy.ra._effects", "MachineEvent"),
    ("otpy.runtime.belongings", "otpy.runtime.resources", "controlling_process disown own"),
    ("otpy.runtime.dictionary", "otpy.process", "delete get get_keys put"),
    ("otpy.runtime.info", "otpy.process", "alive info list_"),
    ("otpy.runtime.process", "otpy.runtime.waiting", "_name"),
    ("otpy.runtime.outside", "otpy.runtime.offload", "await_coroutine blocking"),
    (
        "otpy.runtime.times",
        "otpy.process",
        "cancel_timer monotonic_time read_timer send_after start_timer",
    ),
    ("otpy.runtime.units", "otpy.runtime.arguments", "hours minutes seconds"),
    ("otpy.terms.calls", "otpy.terms.signals", "From"),
)

# Functions and classes that have a new name: the released one, and the present one.
RENAMED_MEMBERS = (
    (("otpy.horde._replica", "let_others_run"), ("otpy.crdt.replica", "yield_between_steps")),
    (("otpy.ra._store", "Birth"), ("otpy.ra._store", "MemberConfig")),
)

# By module, then by name: the present module and name, and the released ones.
_Table = dict[str, dict[str, tuple[str, str]]]
_NOW: _Table = {}
_RELEASED: _Table = {}
for _was, _is in (
    *(((old, name), (new, name)) for old, new, names in MOVED for name in names.split()),
    *RENAMED_MEMBERS,
):
    _NOW.setdefault(_was[0], {})[_was[1]] = _is
    _RELEASED.setdefault(_is[0], {})[_is[1]] = _was


def stable_module(module: str) -> str:
    """Return the name of a module in everything that is sent, stored or hashed."""
    return RENAMED.get(module, module)


def released_name(module: str, qualname: str) -> tuple[str, str]:
    """Return the name for other nodes of what is at ``module:qualname``."""
    return _moved(_RELEASED, module, qualname) or (RENAMED.get(module, module), qualname)


def current_name(module: str, qualname: str) -> tuple[str, str]:
    """Return where the function or class is that another node names so."""
    return _moved(_NOW, module, qualname) or (PRESENT.get(module, module), qualname)


def _moved(table: _Table, module: str, qualname: str) -> tuple[str, str] | None:
    names = table.get(module)  # almost always None: this runs for each object that is sent
    if names is None:
        return None
    name, dot, member = qualname.partition(".")
    found = names.get(name)
    return None if found is None else (found[0], found[1] + dot + member)
