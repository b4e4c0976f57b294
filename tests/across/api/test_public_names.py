"""The public names: adding or removing one is a decision, seen in this file."""

import asyncio
import importlib
import inspect
import operator
import pickle
import subprocess
import sys as python
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from types import CodeType, FunctionType, MethodType, ModuleType

import pytest

import otpy
from otpy import (
    agent,
    aio,
    application,
    asgi,
    beam,
    consumer_supervisor,
    counters,
    cron,
    dynamic_supervisor,
    election,
    erpc,
    ets,
    gen_server,
    gen_stage,
    gen_statem,
    global_,
    horde,
    metrics,
    node,
    observer,
    partition_supervisor,
    peer,
    pg,
    pool,
    presence,
    process,
    pubsub,
    ra,
    registry,
    rpc,
    supervisor,
    sys,
    task,
    task_supervisor,
    telemetry,
    testing,
    timer,
    tracing,
)
from otpy._distribution.codec import decode, encode
from otpy._runtime import _current
from otpy.testing import faults, suites

OTPY = """
AddressInUse Agent AlreadyRegistered AlreadyStarted Application ApplicationError ApplicationSpec At
BadArgument BadChildSpec BadFlags Busy CallExit CallResult CallTimeout ChildError ChildSpec
ClusterNotReady ClusterReady Command Consul Crash Creation Cron Dns Done Down DynamicSupervisor Etcd
Exit
Exited From GenServer GenStatem Global Gossip GroupJoin GroupLeave IGNORE Ignored InitResult KILL
KILLED KubernetesLease Leader LeaderChanged Lease LocalDirectory NOCONNECTION NOPROC NORMAL NameFree
NameTaken Next NoProcess NoReply Node NodeDown NodeError NodeForked NodeNameTaken NodeStopped NodeUp
NotAName NotDistributed NotRegistered NotSendable NotSimulated Ok OtpyError PartitionSupervisor Pg
Pid Postgres Presence ProcessExit PubSub QuorumError ReceiveTimeout Ref RemoteError RemoteTimeout
Reply Request Response SHUTDOWN SpawnReply StartError Static Stop StoreError StoreRefused Supervisor
Task TaskSupervisor Timeout TimerCancelled TimerFired TimerRead Via WeakCookie WouldBlockLoop
__version__ actor_ref agent aio application asgi cluster_ready cron discovery dynamic_supervisor
election erpc gen_server gen_statem global_ horde hours make_ref minutes node partition_supervisor
peer pg pool
    presence process pubsub pykka_child ra registry rpc seconds self_pid start_mesh start_node
supervisor sys task task_supervisor telemetry timer wsgi
ConsumerSupervisor GenStage NoTable beam consumer_supervisor counters ets formerly gen_stage phash2
register_type
Backoff MaybeHandled NotHandled
MySQL Redis
alembic_filter run
"""
MODULES = [
    (
        gen_stage,
        """
        BroadcastDispatcher Consumer DemandDispatcher Emit GenStage Manual Next PartitionDispatcher
        Producer ProducerConsumer Stream Subscription ask async_info async_subscribe call cancel
        cast demand from_enumerable reply start start_link stop stream sync_subscribe
        """,
    ),
    (
        consumer_supervisor,
        """
        ChildCount ChildInfo ChildSpec ConsumerSupervisor Flags count_children init start_link stop
        which_children start_child terminate_child
        """,
    ),
    (
        aio.consumer_supervisor,
        "count_children start_child start_link stop terminate_child which_children",
    ),
    (aio.gen_stage, "call demand from_enumerable start start_link stop sync_subscribe"),
    (
        process,
        """
        AliasMode Dest actor_ref alias alive await_coroutine blocking cancel_timer
        controlling_process delete demonitor disown exit flag get get_keys info link list_
        make_ref monitor monotonic_time own put read_timer receive register registered self_pid
        send send_after sleep spawn spawn_link spawn_monitor spawn_request start_timer unalias
        Overflow limit_mailbox
        unlink unregister whereis
        """,
    ),
    (
        gen_server,
        """
        CallResult From GenServer InitResult Next Request RequestId RequestIds abcast call caller
        cast check_response enter_loop multi_call receive_response reply reply_error reqids_add
        reqids_new reqids_size reqids_to_list request send_request start start_link start_monitor
        stop wait_response whereis
        """,
    ),
    (
        supervisor,
        """
        ChildCount ChildInfo ChildSpec Flags Supervisor child_spec count_children delete_child
        get_callback_module get_childspec init restart_child start_child start_link stop
        terminate_child which_children
        """,
    ),
    (
        node,
        """
        View Which alive connect disconnect list_ monitor monitor_nodes ping self_ spawn
        spawn_link spawn_monitor spawn_request start stop view
        """,
    ),
    (
        application,
        """
        Application ApplicationInfo ApplicationSpec config_change delete_env ensure_all_started
        ensure_loaded ensure_started fetch_env fetch_env_ get_all_env get_application get_env
        get_key load loaded_applications prep_config_change put_all_env put_env spec start
        started_applications stop unload which_applications
        """,
    ),
    (
        sys,
        """
        change_code get_state get_status install log log_to_file no_debug remove replace_state
        resume statistics suspend terminate trace
        """,
    ),
    (
        global_,
        """
        Lease LockId NO_TOKEN NoToken Resolver add_member del_lock disconnect lease members
        monitor_name notify_all_name random_exit_name random_notify_name re_register_name
        register_name registered_names remove_member send set_lock start sync trans
        unregister_name whereis_name
        """,
    ),
    (
        ets,
        """
        ANY NoTable Table Var delete delete_all_objects delete_object first foldl info insert
        insert_new last lookup lookup_element match match_delete match_object member new next prev
        rename select select_count select_delete select_replace tab2list take update
        update_counter update_element whereis foldr slot
        """,
    ),
    (
        counters,
        """
        Counters add add_get compare_exchange exchange get new put sub sub_get
        """,
    ),
    (peer, "call cast child_spec os_pid random_name send start start_link stop"),
    (pool, "child_spec start_link status stop"),
    (
        pg,
        """
        GroupJoin GroupLeave child_spec demonitor get_local_members get_members join leave
        monitor monitor_scope start start_link which_groups which_local_groups
        """,
    ),
    (presence, "Presence get_by_key list_ track untrack update"),
    (
        pubsub,
        """
        PubSub broadcast broadcast_from direct_broadcast local_broadcast local_broadcast_from
        node_name subscribe unsubscribe
        """,
    ),
    (
        ra,
        """
        Answer AppendCommand Applied Aux AuxMeta Call Checkpoint ClusterSpec CommandFailed Demonitor
        Elections Failure Machine MachineEvent MaybeDone MemoryStore Meta Monitor NewVersion
        NotDone ProcessDown Raft RaftError RaftStoreError ReadLog Rejected ReleaseCursor Replied
        SendMessage Started Step TimedOut Timer Timings add_member aux_command cast_aux_command
        child_spec consistent_query delete_cluster fail_command force_delete_server force_shrink_to
        key_metrics leader_query leave_and_delete_server local_query lookup_leader members
        members_info pipeline_command process_command remove_member replace_member
        restart_server start start_cluster start_link stop_server transfer_leadership
        trigger_election try_out backup restore accept_replay
        """,
    ),
    (
        aio,
        """
        Cron Node Presence PubSub
        agent application attached beam blocking call cast cluster_ready connect cron
        disconnect election ets gen_stage consumer_supervisor
        dynamic_supervisor enter_loop erpc gen_server gen_statem global_ horde multi_call
        node partition_supervisor peer pg ping pool process ra receive receive_response registry rpc
        sleep spawn
        spawn_link spawn_monitor start start_link start_monitor start_node stop supervisor sys
        sending
        task task_supervisor timer view wait_response
        """,
    ),
    (
        aio.supervisor,
        """
        count_children delete_child get_callback_module get_childspec restart_child start_child
        start_link stop terminate_child which_children
        """,
    ),
    (
        aio.sys,
        """
        change_code get_state get_status install log log_to_file no_debug remove replace_state
        resume statistics suspend terminate trace
        """,
    ),
    (
        aio.erpc,
        """
        call multicall receive_response wait_response
        """,
    ),
    (
        aio.rpc,
        """
        block_call call multicall nb_yield yield_
        """,
    ),
    (
        aio.registry,
        """
        dispatch start_link
        """,
    ),
    (
        gen_statem,
        """
        Action Actions Call CancelEventTimeout CancelStateTimeout CancelTimeout Cast
        ChangeCallbackModule Enter EventTimeout EventType From GenStatem Hibernate IGNORE Info
        InitResult Internal KeepState KeepStateAndData NamedTimeout NextEvent NextState Ok
        PopCallbackModule Postpone PushCallbackModule RepeatState RepeatStateAndData Reply
        Request RequestId RequestIds Result SetEventTimeout SetStateTimeout SetTimeout
        StateTimeout Stop StopAndReply TimeoutType UpdateEventTimeout UpdateStateTimeout
        UpdateTimeout call cast check_response enter_loop receive_response reply reqids_add
        reqids_new reqids_size reqids_to_list send_request start start_link start_monitor stop
        wait_response whereis
        """,
    ),
    (
        dynamic_supervisor,
        """
        ChildCount ChildInfo ChildSpec DynamicSupervisor Flags child_spec count_children init
        start_child start_link stop terminate_child which_children
        """,
    ),
    (
        partition_supervisor,
        """
        ChildCount ChildInfo PartitionSupervisor count_children partitions register_name resize
        send start_link stop unregister_name whereis_name which_children
        """,
    ),
    (
        registry,
        """
        ANY Registry Var child_spec count count_match count_select delete_meta dispatch keys
        lookup match meta put_meta register register_name select send start_link unregister
        unregister_match unregister_name update_value values whereis_name
        """,
    ),
    (
        agent,
        """
        Agent cast child_spec get get_and_update start start_link stop update
        """,
    ),
    (
        task,
        """
        Done Exited Task async_ async_stream await_ await_many child_spec completed ignore
        shutdown start start_link yield_ yield_many
        """,
    ),
    (
        task_supervisor,
        """
        Task TaskSupervisor async_ async_nolink async_stream async_stream_nolink child_spec
        children start_child start_link stop terminate_child
        """,
    ),
    (
        asgi,
        """
        Lifespan end_server lifespan running worker_node
        """,
    ),
    (
        election,
        """
        BeamGlobal Consul Election Etcd KubernetesLease Leader LeaderChanged Lease LeaseLost
        Memory MemoryServer MySQL Pg Postgres Redis StoreElection call fence in_database leader
        lease once resign
        """,
    ),
    (
        cron,
        """
        EntryInfo add add_many find get remove
        Call Cron Entry MemoryLedger RaftLedger Slot SlotLost SlotRow backfill entries explain
        last_run next_runs pause reschedule resume run_now runs
        """,
    ),
    (suites, "ElectionSuite LedgerSuite StoreServer"),
    (
        horde,
        "DynamicSupervisor Horde Registry StoredKey StoredTask "
        "call cast child_spec delete dynamic_supervisor get_alarm handed_over registry "
        "set_alarm stop stored_keys stored_states RequestIdReused TaskFailed TooManyTasks "
        "after_save cancel_task start_task task_id task_options tell KeyDeleted watch "
        "RefreshedRows Row refresh_rows",
    ),
    (beam, "Atom Beam Tls charlist elixir global_ pg struct tagged to_bytes"),
    (
        beam.global_,
        "del_lock register_name send set_lock unregister_name whereis_name",
    ),
    (
        beam.pg,
        """
        child_spec demonitor get_local_members get_members join leave monitor monitor_scope
        start_link which_groups which_local_groups
        """,
    ),
    (telemetry, "EVENTS Event PROBLEMS plain"),
    (observer, "Access app"),
    (metrics, "ALERTS METRICS app collector registry"),
    (tracing, "start stop"),
    (
        horde.registry,
        """
        ANY Registry Var child_spec count count_match delete_meta dispatch keys lookup match meta
        put_meta register register_name select send start_link stop unregister unregister_match
        unregister_name update_value whereis_name
        """,
    ),
    (
        horde.dynamic_supervisor,
        """
        ChildCount ChildInfo ChildSpec DynamicSupervisor child_spec count_children handed_over
        member_status members redistribute set_members start_child start_link stop terminate_child
        wait_for_quorum which_children FailingChild failing_children restart_child
        """,
    ),
    (
        aio.horde,
        "call cast delete dynamic_supervisor get_alarm registry set_alarm stop stored_keys "
        "stored_states after_save cancel_task start_task task_id task_options tell watch "
        "refresh_rows",
    ),
    (aio.beam, "global_ pg"),
    (
        aio.beam.global_,
        "del_lock register_name send set_lock unregister_name whereis_name",
    ),
    (aio.beam.pg, "join leave start_link"),
    (aio.horde.registry, "start_link stop"),
    (
        aio.horde.dynamic_supervisor,
        """
        redistribute restart_child set_members start_child start_link stop terminate_child
        wait_for_quorum count_children which_children
        """,
    ),
    (aio.election, "call fence leader"),
    (aio.ets, "Table"),
    (
        aio.cron,
        """
        add add_many find get remove
        backfill entries explain last_run next_runs pause reschedule resume run_now runs
        """,
    ),
    (
        aio.ra,
        """
        add_member aux_command consistent_query delete_cluster fail_command force_delete_server
        force_shrink_to backup restore accept_replay
        key_metrics leader_query leave_and_delete_server local_query members members_info
        process_command remove_member replace_member restart_server start start_cluster
        start_link stop_server
        transfer_leadership trigger_election
        """,
    ),
    (
        aio.dynamic_supervisor,
        """
        count_children start_child start_link stop terminate_child which_children
        """,
    ),
    (
        aio.partition_supervisor,
        """
        count_children resize start_link stop which_children
        """,
    ),
    (
        aio.agent,
        """
        cast get get_and_update start start_link stop update
        """,
    ),
    (
        aio.task,
        """
        async_ async_stream await_ await_many completed ignore shutdown yield_ yield_many
        """,
    ),
    (
        aio.task_supervisor,
        """
        async_ async_nolink async_stream async_stream_nolink children start_child start_link stop
        terminate_child
        """,
    ),
    (
        aio.gen_statem,
        """
        call cast enter_loop receive_response reply start start_link start_monitor stop
        wait_response
        """,
    ),
    (aio.application, "ensure_all_started ensure_started start stop"),
    (
        aio.gen_server,
        """
        call cast enter_loop multi_call receive_response start start_link start_monitor stop
        wait_response
        """,
    ),
    (
        aio.global_,
        """
        add_member del_lock disconnect members re_register_name register_name remove_member
        set_lock start sync trans unregister_name
        """,
    ),
    (
        aio.node,
        """
        connect disconnect ping spawn spawn_link spawn_monitor start stop view
        """,
    ),
    (aio.peer, "call os_pid start start_link stop"),
    (aio.pool, "start_link status stop"),
    (aio.pg, "join leave start start_link"),
    (aio.process, "await_coroutine blocking receive sleep"),
    (aio.timer, "sleep"),
    (
        timer,
        """
        TRef apply_after apply_interval cancel exit_after hms hours kill_after minutes seconds
        send_after send_interval sleep tc
        """,
    ),
    (
        erpc,
        """
        RequestId RequestIds call cast check_response multicall multicast receive_response
        reqids_add reqids_new reqids_size reqids_to_list send_request wait_response
        """,
    ),
    (
        testing,
        """
        Clients Cluster ClusterFailed ClusterSimulation Disk Drill DrillFailed DrillStore Proxy
        Reports Simulation SimulationFailed Tally Work assert_deterministic
        assert_receive assert_received capture_log catch_exit disk
        eventually record recording refute_receive refute_received simulate with_log
        """,
    ),
    (
        rpc,
        """
        BadRpc async_call block_call call cast eval_everywhere multicall nb_yield yield_
        """,
    ),
    (
        faults,
        """
        Break Busy ClockSkew Crash Fault KINDS OneWay Partition Pause SKEW Schedule draw_fault
        draw_schedule lasts
        """,
    ),
]


# Functions that name one which waits, and do not wait themselves.
DO_NOT_WAIT = {
    "election.once",  # it returns a child specification
    "horde.after_save",  # the key awaits its function later
    "Cron.init",  # a callback, which otpy calls in a process of its own
    "Postgres.watch",  # the listener's process waits
    "pykka_child",  # as ``child_spec``: the supervisor calls the function
    "ra.Raft.known_token",  # a callback, as the next one: otpy calls it in a process of its own
    "registry.Registry.init",
    "timer.send_interval",  # the process that it starts waits
}
WAITS = {
    _current.current_for_blocking,
    _current.check_may_wait,
}  # whatever waits asks one of them first


def codes(code: CodeType) -> Iterator[CodeType]:
    """The code of a function and of those within it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from codes(constant)


def mentioned(function: FunctionType) -> Iterator[FunctionType]:
    """The functions that a function names, of its own module and of others."""
    names = [name for code in codes(function.__code__) for name in code.co_names]
    for name in names:
        value = function.__globals__.get(name)
        if isinstance(value, partial):
            value = value.func
        if isinstance(value, FunctionType):
            yield value
        elif isinstance(value, ModuleType) and value.__name__.startswith("otpy."):
            found = [vars(value).get(other) for other in names]
            yield from (other for other in found if isinstance(other, FunctionType))


def waits(function: FunctionType, seen: set[FunctionType]) -> bool:
    """Whether a function of otpy waits, by itself or in what it calls."""
    if function in WAITS:
        return True
    if function in seen or not function.__module__.startswith("otpy."):
        return False
    seen.add(function)
    return any(waits(other, seen) for other in mentioned(function))


def functions_in(path, holder):
    """The public functions of a module or class, and of those within it, by their paths."""
    for name in public_in(holder):
        value = getattr(holder, name)
        is_module = isinstance(value, ModuleType) and name not in ("aio", "asgi")
        is_class = inspect.isclass(value) and not inspect.isclass(holder)
        if isinstance(value, FunctionType | MethodType):
            yield f"{path}{name}", getattr(value, "__func__", value)
        elif is_module or (is_class and is_home(holder, name)):
            yield from functions_in(f"{path}{name}.", value)


def public_in(holder):
    """The public names of a module or class."""
    names = dir(otpy) if holder is otpy else getattr(holder, "__all__", dir(holder))
    return [name for name in names if not name.startswith("_")]


def is_home(module, name):
    """Whether a class is listed for this module. The path in ``otpy`` itself comes first."""
    return module is otpy or getattr(otpy, name, None) is not getattr(module, name)


FUNCTIONS = dict(functions_in("", otpy))
WAITING = [
    path
    for path, function in FUNCTIONS.items()
    if waits(function, set()) and path not in DO_NOT_WAIT and not path.endswith(".child_spec")
]
# A behaviour's class is started by a function of its module, which takes the class or its keywords.
STARTED_BY = {
    "Agent": "agent",
    "ConsumerSupervisor": "consumer_supervisor",
    "DynamicSupervisor": "dynamic_supervisor",
    "GenServer": "gen_server",
    "GenStage": "gen_server",
    "GenStatem": "gen_statem",
    "Leader": "gen_server",
    "PartitionSupervisor": "partition_supervisor",
    "Supervisor": "supervisor",
    "TaskSupervisor": "task_supervisor",
    "registry.Registry": "registry",
}


def await_nothing(await_coroutine):
    with closing(asyncio.sleep(0)) as coroutine:
        await_coroutine(coroutine)


# Calls of the functions that check their arguments first. All others get None for each.
CALLS = {
    "application.stop": lambda stop: stop("x"),
    "dynamic_supervisor.start_child": lambda start: start("x", (otpy.Agent, int)),
    "dynamic_supervisor.terminate_child": lambda stop: stop("x", otpy.Pid(0, "a@b", 0, 1)),
    "global_.start": lambda start: start(otpy.Node()),
    "partition_supervisor.resize": lambda resize: resize("x", 1),
    "process.await_coroutine": await_nothing,
    "process.blocking": lambda blocking: blocking(int),
    "process.sleep": lambda sleep: sleep(1),
    "registry.dispatch": lambda dispatch: dispatch("x", "x", len, parallel=True),
    "rpc.block_call": lambda call: call("a@b", int),
    "rpc.multicall": lambda call: call([], int),
    "supervisor.start_child": lambda start: start("x", (otpy.Agent, int)),
    "sys.change_code": lambda change: change("x", otpy.GenServer, 1, 2),
    "sys.install": lambda install: install("x", (int, 0)),
    "sys.log": lambda log: log("x", 1),
    "sys.log_to_file": lambda log: log("x", False),
    "sys.replace_state": lambda replace: replace("x", int),
    "sys.statistics": lambda statistics: statistics("x", True),
    "sys.trace": lambda trace: trace("x", True),
    "PartitionSupervisor.start_link": lambda start: start({"name": "x", "child_spec": otpy.Agent}),
}


def path_in_aio(path):
    holder, _, name = path.rpartition(".")
    return f"{STARTED_BY[holder]}.{name}" if holder in STARTED_BY else path


def call_somehow(path):
    """Call a function as ``CALLS`` says, or with None for each argument that it needs."""
    function = operator.attrgetter(path)(otpy)
    if path in CALLS:
        return CALLS[path](function)
    needed = [
        one
        for one in inspect.signature(function).parameters.values()
        if one.default is one.empty and one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD)
    ]
    keywords = {one.name: None for one in needed if one.kind is one.KEYWORD_ONLY}
    return function(*[None] * (len(needed) - len(keywords)), **keywords)


def test_what_waits_is_seen() -> None:
    names = ("await_coroutine", "blocking", "receive", "sleep")
    found = {path for path in WAITING if path.startswith("process.")}
    assert found == {f"process.{name}" for name in names}
    assert "gen_server.cast" not in WAITING
    assert {"cluster_ready", "global_.sync", "pg.join", "supervisor.which_children"} <= {*WAITING}
    assert {"PubSub.start_link", "beam.global_.send", "horde.registry.stop"} <= {*WAITING}


@pytest.mark.parametrize("path", [*WAITING, "Node.stop", "Node.wait"])
def test_whatever_waits_can_be_awaited_under_the_same_path_in_aio(path: str) -> None:
    value = operator.attrgetter(path_in_aio(path))(aio)
    # That of a stream is an iterator for ``async for``.
    is_iterator = "async_stream" in path or path in ("horde.stored_states", "horde.watch")
    assert inspect.iscoroutinefunction(value) or is_iterator


# These wait only in a horde with keys, and released programs call them in coroutines.
LISTINGS = {f"horde.dynamic_supervisor.{name}_children" for name in ("which", "count")}


@pytest.mark.parametrize(
    "path", [path for path in WAITING if "async_stream" not in path and path not in LISTINGS]
)
def test_in_a_coroutine_whatever_waits_names_its_own_function_of_aio(path):
    async def main():
        with pytest.raises(otpy.WouldBlockLoop) as refused:
            call_somehow(path)
        return str(refused.value)

    form = "async for with" if path in ("horde.stored_states", "horde.watch") else "await"
    assert asyncio.run(main()).endswith(f"; use {form} aio.{path_in_aio(path)}(...)")


@pytest.mark.parametrize("path", [path for path in WAITING if path.islower()])
def test_a_function_that_waits_can_be_sent_to_another_node(path):
    function = FUNCTIONS[path]
    assert inspect.unwrap(decode(encode(function, path))) is inspect.unwrap(function)


def test_aio_has_only_functions_of_the_module_of_the_same_name() -> None:
    for name in aio.__all__:
        module = getattr(aio, name)
        if isinstance(module, ModuleType):
            assert importlib.import_module(f"otpy.aio.{name}") is module
            assert {*module.__all__} <= {*getattr(otpy, name).__all__}
            assert module in [listed for listed, _ in MODULES]


def test_the_names_of_otpy() -> None:
    assert dir(otpy) == sorted(OTPY.split())


def test_a_star_import_gives_every_name_of_otpy() -> None:
    given: dict[str, object] = {}
    exec("from otpy import *", given)
    assert {*given} - {"__builtins__"} == {*OTPY.split()} - {
        "__version__",
        "Command",
        "run",
        "sys",
    }  # a program keeps what it has under these names


@pytest.mark.parametrize(("module", "names"), MODULES)
def test_the_names_of_a_module(module: ModuleType, names: str) -> None:
    assert sorted(module.__all__) == sorted(names.split())


@pytest.mark.parametrize("name", dir(otpy))
def test_every_name_of_otpy_is_there(name: str) -> None:
    assert getattr(importlib.import_module("otpy"), name) is not None


@pytest.mark.parametrize("module", [module for module, _ in MODULES])
def test_every_name_of_a_module_is_there_and_explained(module: ModuleType) -> None:
    for name in module.__all__:
        value = getattr(module, name)
        explains = inspect.isroutine(value) or inspect.isclass(value)
        assert value.__doc__ or not explains, name


PATHS = """
import importlib, operator, sys
import otpy
for name in sys.argv[1:]:
    assert importlib.import_module(f"otpy.{name}") is operator.attrgetter(name)(otpy), name
"""


@pytest.mark.parametrize("first", ["import otpy", "from otpy.aio import *; from otpy import beam"])
def test_modules_within_modules_are_imported_by_their_public_path(first):
    paths = [path for outer in ("aio", "beam", "horde") for path in modules_in(outer)]
    assert {"aio.gen_server", "aio.pg", "aio.horde.registry", "beam.global_"} <= {*paths}
    subprocess.run([python.executable, "-c", first + PATHS, *reversed(paths)], check=True)


FINDS_WITHOUT_IMPORTS = """
import importlib.util, sys
import otpy.aio
before = {*sys.modules}
assert importlib.util.find_spec("otpy.aio.ra") and importlib.util.find_spec("otpy.aio.pg")
assert {*sys.modules} == before
"""
MOCKED_AT_FIRST_USE = """
from unittest.mock import patch
from otpy import aio, gen_server
with patch("otpy.gen_server.cast"):
    aio.call
assert aio.cast is aio.gen_server.cast is gen_server.cast
"""


def test_the_search_for_a_module_of_aio_imports_nothing():
    """Python searches under its global import lock, so an import there can deadlock."""
    subprocess.run([python.executable, "-c", FINDS_WITHOUT_IMPORTS], check=True)


def test_a_mock_at_the_first_use_of_aio_does_not_stay_in_it():
    subprocess.run([python.executable, "-c", MOCKED_AT_FIRST_USE], check=True)


@pytest.mark.parametrize("path", ["call", "start", "multi_call", "Node.stop", "beam.pg.join"])
def test_a_function_of_aio_can_be_pickled(path):
    function = operator.attrgetter(path)(aio)
    assert pickle.loads(pickle.dumps(function)) is function


def modules_in(path):
    module = operator.attrgetter(path)(otpy)
    for name in module.__all__:
        if isinstance(getattr(module, name), ModuleType):
            yield f"{path}.{name}"
            yield from modules_in(f"{path}.{name}")


@pytest.mark.parametrize("name", ["otpy.aio.nothing", "otpy.aio.call", "otpy.aio.pg.join"])
def test_what_is_no_module_of_aio_cannot_be_imported(name):
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module(name)


def test_modules_are_imported_by_their_public_path():
    names = [name for name in dir(otpy) if isinstance(getattr(otpy, name), ModuleType)]
    public = [name for name in names if name in otpy.__all__ or name == "sys"]
    assert {"gen_server", "aio", "sys", "discovery"} <= set(public)
    # A process of its own, in which nothing has been imported before.
    subprocess.run([python.executable, "-c", PATHS, *public], check=True)
