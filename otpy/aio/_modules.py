"""The names of ``aio``, and the wrapper that each function gets.

To add a function that waits, add its name to ``MEMBERS``; a test fails if it is missing. Then run
``python -m tests.typing.aio_stub``, which writes ``__init__.pyi`` for type checkers.
"""

from collections.abc import Callable
from fnmatch import fnmatchcase
from functools import partial
from importlib.machinery import ModuleSpec
from operator import attrgetter
from sys import meta_path, modules
from types import ModuleType, SimpleNamespace
from typing import Any, cast

import otpy
from otpy.aio import _functions, _run, _stream

# The functions of each module or class of otpy that wait, and a few that are used with them.
MEMBERS = {
    "Cron": "start_link",
    "Node": "stop wait",
    "Presence": "start_link",
    "PubSub": "start_link",
    "agent": "cast get get_and_update start start_link stop update",
    "application": "ensure_all_started ensure_started start stop",
    "beam": "global_ pg",
    "beam.global_": "del_lock register_name send set_lock unregister_name whereis_name",
    "beam.pg": "join leave start_link",
    "consumer_supervisor": """count_children start_child start_link stop terminate_child
        which_children""",
    "cron": """add add_many backfill entries explain find get last_run next_runs pause remove
        reschedule resume run_now runs""",
    "dynamic_supervisor": """count_children start_child start_link stop terminate_child
        which_children""",
    "election": "call leader",
    "erpc": "call multicall receive_response wait_response",
    "ets": "Table",
    "ets.Table": "start_link",
    "gen_server": """call cast enter_loop multi_call receive_response start start_link
        start_monitor stop wait_response""",
    "gen_stage": "call demand from_enumerable start start_link stop sync_subscribe",
    "gen_statem": """call cast enter_loop receive_response reply start start_link start_monitor
        stop wait_response""",
    "global_": """add_member del_lock disconnect members re_register_name register_name
        remove_member set_lock start sync trans unregister_name""",
    "horde": "call cast dynamic_supervisor registry stop",
    "horde.dynamic_supervisor": """redistribute restart_child set_members start_child start_link
        stop terminate_child wait_for_quorum""",
    "horde.registry": "start_link stop",
    "node": "connect disconnect ping spawn spawn_link spawn_monitor start stop view",
    "partition_supervisor": "count_children resize start_link stop which_children",
    "peer": "call os_pid start start_link stop",
    "pg": "join leave start start_link",
    "pool": "start_link status stop",
    "process": "await_coroutine blocking receive sleep",
    "ra": """add_member aux_command consistent_query delete_cluster fail_command force_delete_server
        force_shrink_to key_metrics leader_query leave_and_delete_server local_query members
        members_info process_command remove_member replace_member restart_server start
        start_cluster start_link stop_server transfer_leadership trigger_election""",
    "registry": "dispatch start_link",
    "rpc": "block_call call multicall nb_yield yield_",
    "supervisor": """count_children delete_child get_callback_module get_childspec restart_child
        start_child start_link stop terminate_child which_children""",
    "sys": """change_code get_state get_status install log log_to_file no_debug remove
        replace_state resume statistics suspend terminate trace""",
    "task": "async_ async_stream await_ await_many completed ignore shutdown yield_ yield_many",
    "task_supervisor": """async_ async_nolink async_stream async_stream_nolink children start_child
        start_link stop terminate_child""",
    "timer": "sleep",
}
# The names in ``aio`` itself, each with its path. ``aio.call`` is short for
# ``aio.gen_server.call``. A later entry wins, so ``start`` is that of ``gen_server``.
NAMES = {
    **{name: name for name in MEMBERS if "." not in name},
    **{name: name for name in ("attached", "cluster_ready", "sending", "start_node")},
    **{name: f"node.{name}" for name in MEMBERS["node"].split()},
    **{name: f"gen_server.{name}" for name in MEMBERS["gen_server"].split()},
    **{name: f"process.{name}" for name in ("blocking", "receive", "sleep")},
}
MODULES = {path for path in MEMBERS if path.islower()}  # the other paths are classes
# These import the whole cluster, so they are made when they are first used.
MADE_LATER = {
    *("Cron", "Presence", "PubSub", "application", "beam", "cluster_ready", "cron", "election"),
    *(
        "consumer_supervisor",
        "ets",
        "gen_stage",
        "global_",
        "horde",
        "peer",
        "pg",
        "pool",
        "ra",
        "start_node",
    ),
}
WRITTEN_OUT: dict[str, Callable[..., Any]] = {
    "Node.wait": _functions.wait_for_node,
    "attached": _run.attached,
    "gen_server.call": _functions.call,
    "gen_server.enter_loop": _functions.enter_loop,
    "gen_stage.call": _functions.call,
    "gen_statem.call": _functions.call_statem,
    "gen_statem.enter_loop": _functions.enter_statem_loop,
    "process.blocking": _run.blocking,
    "process.receive": _functions.receive,
    "sending": _functions.sending,
    "task.async_": _functions.async_,
    "task.async_stream": _stream.async_stream,
    "task.completed": _functions.completed,
}
# The wrappers of all other functions, each with patterns of paths. The first match counts.
WRAPPERS: dict[str, tuple[str, Callable[[Any], Any]]] = {
    "unchanged": ("*.cast *.reply task.ignore", lambda function: function),
    "streamed": ("*.async_stream*", _stream.streamed),
    "offloaded": ("election.leader registry.dispatch", _run.offloaded),
    "on_thread": ("Node.stop global_.start start_node", _run.on_thread),
    "linking": (
        "*.async_* *.set_lock *.trans *pg.start_link ra.process_command ra.start_link",
        partial(_run.awaited, links=True),
    ),
    "linking_on_node": (
        "*_link *_monitor *.from_enumerable",
        partial(_run.awaited, links=True, takes_node=True),
    ),
    "on_node": (
        """*call agent.start gen_*.start gen_*.stop horde.stop node.*connect node.ping node.spawn
        node.view""",
        partial(_run.awaited, takes_node=True),
    ),
    "awaited": ("*", _run.awaited),
}


def wrapper_of(path: str) -> str:
    """Return the name of the wrapper for a function."""
    return next(
        name
        for name, (patterns, _) in WRAPPERS.items()
        if any(fnmatchcase(path, pattern) for pattern in patterns.split())
    )


def make(path: str) -> Any:
    """Make the counterpart of the function, class or module that ``otpy`` has at ``path``."""
    if path in WRITTEN_OUT:
        return WRITTEN_OUT[path]
    if path == "horde.call":  # written out, too, but it imports the horde
        from otpy.aio import _keys

        return _keys.call
    original = attrgetter(path)(otpy)
    if path not in MEMBERS:
        function = WRAPPERS[wrapper_of(path)][1](original)
        if function is not original:  # pickle looks for a function under these names
            function.__module__, function.__qualname__ = __package__, path
        return function
    members = {name: make(f"{path}.{name}") for name in MEMBERS[path].split()}
    if path not in MODULES:
        return SimpleNamespace(**members)
    text = f"The functions of ``otpy.{path}`` that wait, for coroutines."
    module = ModuleType(f"{__package__}.{path}", text)
    # With a ``__path__`` it is a package, so that the modules within it can be imported.
    vars(module).update(members, __all__=[*members], __path__=[])
    return module


class _Importer:
    """The finder and loader for ``import otpy.aio.pg``, because these modules have no file."""

    def find_spec(self, name: str, path: object, target: object = None) -> ModuleSpec | None:
        # This must not import anything, because Python calls it under its global import lock.
        package, _, inner = name.partition(".aio.")
        known = package in ("otpy", "otpy.bridges") and inner in MODULES
        return ModuleSpec(name, cast("Any", self), is_package=True) if known else None

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        modules[module.__name__] = attrgetter(module.__name__.partition(".aio.")[2])(otpy.aio)


meta_path.append(_Importer())
