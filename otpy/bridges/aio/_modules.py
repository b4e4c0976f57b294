"""The modules of ``aio``: ``await aio.pg.join(...)`` is ``pg.join(...)`` in a coroutine.

Each module wraps those functions of the ``otpy`` module of the same name that wait, and has a few
others that are used with them. A few classes stand here likewise, for their methods that wait. The
wrapper of a function determines how it runs:

- ``awaited``: as the task's process, which may be a temporary one;
- ``linking``: the task becomes a process until it ends, because a link, a monitor, a lock or a
  result belongs to that process, also one that a user's function or Raft machine makes for it;
- ``on_node``, ``linking_on_node``, ``calling_node``: the same with the keyword ``node``;
- ``offloaded``, ``on_thread``: on another thread, because the function, or one that it calls, may
  block its thread.

To add a function that waits, add a line here. A test fails if that is missing.
"""

from collections.abc import Callable
from importlib.machinery import ModuleSpec
from sys import meta_path, modules
from types import ModuleType
from typing import TYPE_CHECKING, Any, TypeVar, cast

import otpy
from otpy.bridges.aio import _functions, _run, _stream
from otpy.bridges.aio._run import (
    awaited,
    calling_node,
    linking,
    linking_on_node,
    offloaded,
    on_node,
    on_thread,
)
from otpy.bridges.aio._stream import streamed

T = TypeVar("T")


def _module(name: str, functions: T) -> T:
    """Make a module of ``aio`` with the attributes of ``functions``, so that it needs no file.

    For type checkers the result is the object itself. Its attributes are set in ``__init__``,
    because type checkers treat functions in a class body as methods.
    """
    text = f"The functions of ``otpy.{name}`` that wait, for coroutines."
    module = ModuleType(f"{__package__}.{name}", text)
    # With a ``__path__`` it is a package, so that the modules within it can be imported.
    vars(module).update(vars(functions), __all__=sorted(vars(functions)), __path__=[])
    modules[module.__name__] = module
    return cast("T", module)


class _Importer:
    """The finder and loader for ``import otpy.aio.pg``, because these modules have no file."""

    def find_spec(self, name: str, path: object, target: object = None) -> ModuleSpec | None:
        if name.startswith(("otpy.aio.", f"{__package__}.")) and self._found(name) is not None:
            return ModuleSpec(name, cast("Any", self))
        return None

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        modules[module.__name__] = self._found(module.__name__) or module

    def _found(self, name: str) -> ModuleType | None:
        parent, _, last = name.rpartition(".")
        found = getattr(modules.get(parent), last, None)
        return found if isinstance(found, ModuleType) else None


meta_path.append(_Importer())


class _Agent:
    def __init__(self) -> None:
        self.cast = otpy.agent.cast
        self.get = awaited(otpy.agent.get)
        self.get_and_update = awaited(otpy.agent.get_and_update)
        self.start = on_node(otpy.agent.start)
        self.start_link = linking_on_node(otpy.agent.start_link)
        self.stop = awaited(otpy.agent.stop)
        self.update = awaited(otpy.agent.update)


class _Application:
    def __init__(self) -> None:
        self.ensure_all_started = awaited(otpy.application.ensure_all_started)
        self.ensure_started = awaited(otpy.application.ensure_started)
        self.start = awaited(otpy.application.start)
        self.stop = awaited(otpy.application.stop)


class _ConsumerSupervisor:
    def __init__(self) -> None:
        self.count_children = awaited(otpy.consumer_supervisor.count_children)
        self.start_link = linking_on_node(otpy.consumer_supervisor.start_link)
        self.stop = awaited(otpy.consumer_supervisor.stop)
        self.which_children = awaited(otpy.consumer_supervisor.which_children)


class _Cron:
    def __init__(self) -> None:
        self.backfill = awaited(otpy.cron.backfill)
        self.entries = awaited(otpy.cron.entries)
        self.explain = awaited(otpy.cron.explain)
        self.last_run = awaited(otpy.cron.last_run)
        self.next_runs = awaited(otpy.cron.next_runs)
        self.pause = awaited(otpy.cron.pause)
        self.reschedule = awaited(otpy.cron.reschedule)
        self.resume = awaited(otpy.cron.resume)
        self.run_now = awaited(otpy.cron.run_now)
        self.runs = awaited(otpy.cron.runs)


class _CronClass:
    def __init__(self) -> None:
        self.start_link = linking_on_node(otpy.Cron.start_link)


class _DynamicSupervisor:
    def __init__(self) -> None:
        self.count_children = awaited(otpy.dynamic_supervisor.count_children)
        self.start_child = awaited(otpy.dynamic_supervisor.start_child)
        self.start_link = linking_on_node(otpy.dynamic_supervisor.start_link)
        self.stop = awaited(otpy.dynamic_supervisor.stop)
        self.terminate_child = awaited(otpy.dynamic_supervisor.terminate_child)
        self.which_children = awaited(otpy.dynamic_supervisor.which_children)


class _Election:
    def __init__(self) -> None:
        self.leader = offloaded(otpy.election.leader)


class _Erpc:
    def __init__(self) -> None:
        self.call = calling_node(otpy.erpc.call)
        self.multicall = on_node(otpy.erpc.multicall)
        self.receive_response = awaited(otpy.erpc.receive_response)
        self.wait_response = awaited(otpy.erpc.wait_response)


class _EtsTable:
    def __init__(self) -> None:
        self.start_link = linking_on_node(otpy.ets.Table.start_link)


class _Ets:
    def __init__(self) -> None:
        self.Table = _EtsTable()


class _GenServer:
    def __init__(self) -> None:
        self.call = _functions.call
        self.cast = otpy.gen_server.cast
        self.enter_loop = _functions.enter_loop
        self.multi_call = _functions.multi_call
        self.receive_response = awaited(otpy.gen_server.receive_response)
        self.start = on_node(otpy.gen_server.start)
        self.start_link = linking_on_node(otpy.gen_server.start_link)
        self.start_monitor = linking_on_node(otpy.gen_server.start_monitor)
        self.stop = on_node(otpy.gen_server.stop)
        self.wait_response = awaited(otpy.gen_server.wait_response)


class _GenStage:
    def __init__(self) -> None:
        self.call = _functions.call
        self.from_enumerable = linking_on_node(otpy.gen_stage.from_enumerable)
        self.start = on_node(otpy.gen_stage.start)
        self.start_link = linking_on_node(otpy.gen_stage.start_link)
        self.stop = on_node(otpy.gen_stage.stop)
        self.sync_subscribe = awaited(otpy.gen_stage.sync_subscribe)


class _GenStatem:
    def __init__(self) -> None:
        self.call = _functions.call_statem
        self.cast = otpy.gen_statem.cast
        self.enter_loop = _functions.enter_statem_loop
        self.receive_response = awaited(otpy.gen_statem.receive_response)
        self.reply = otpy.gen_statem.reply
        self.start = on_node(otpy.gen_statem.start)
        self.start_link = linking_on_node(otpy.gen_statem.start_link)
        self.start_monitor = linking_on_node(otpy.gen_statem.start_monitor)
        self.stop = on_node(otpy.gen_statem.stop)
        self.wait_response = awaited(otpy.gen_statem.wait_response)


class _Global:
    def __init__(self) -> None:
        self.add_member = awaited(otpy.global_.add_member)
        self.del_lock = awaited(otpy.global_.del_lock)
        self.disconnect = awaited(otpy.global_.disconnect)
        self.members = awaited(otpy.global_.members)
        self.re_register_name = awaited(otpy.global_.re_register_name)
        self.register_name = awaited(otpy.global_.register_name)
        self.remove_member = awaited(otpy.global_.remove_member)
        self.set_lock = linking(otpy.global_.set_lock)
        self.start = on_thread(otpy.global_.start)
        self.sync = awaited(otpy.global_.sync)
        self.trans = linking(otpy.global_.trans)
        self.unregister_name = awaited(otpy.global_.unregister_name)


class _HordeRegistry:
    def __init__(self) -> None:
        self.start_link = linking_on_node(otpy.horde.registry.start_link)
        self.stop = awaited(otpy.horde.registry.stop)


class _HordeSupervisor:
    def __init__(self) -> None:
        self.redistribute = awaited(otpy.horde.dynamic_supervisor.redistribute)
        self.set_members = awaited(otpy.horde.dynamic_supervisor.set_members)
        self.start_child = awaited(otpy.horde.dynamic_supervisor.start_child)
        self.start_link = linking_on_node(otpy.horde.dynamic_supervisor.start_link)
        self.stop = awaited(otpy.horde.dynamic_supervisor.stop)
        self.terminate_child = awaited(otpy.horde.dynamic_supervisor.terminate_child)
        self.wait_for_quorum = awaited(otpy.horde.dynamic_supervisor.wait_for_quorum)


class _Horde:
    def __init__(self) -> None:
        self.dynamic_supervisor = _module("horde.dynamic_supervisor", _HordeSupervisor())
        self.registry = _module("horde.registry", _HordeRegistry())


class _Node:
    def __init__(self) -> None:
        self.connect = on_node(otpy.node.connect)
        self.disconnect = on_node(otpy.node.disconnect)
        self.ping = on_node(otpy.node.ping)
        self.spawn = on_node(otpy.node.spawn)
        self.spawn_link = linking_on_node(otpy.node.spawn_link)
        self.spawn_monitor = linking_on_node(otpy.node.spawn_monitor)
        self.start = awaited(otpy.node.start)
        self.stop = awaited(otpy.node.stop)
        self.view = on_node(otpy.node.view)


class _NodeClass:
    def __init__(self) -> None:
        self.stop = on_thread(otpy.Node.stop)
        self.wait = _functions.wait_for_node


class _PartitionSupervisor:
    def __init__(self) -> None:
        self.count_children = awaited(otpy.partition_supervisor.count_children)
        self.resize = awaited(otpy.partition_supervisor.resize)
        self.start_link = linking_on_node(otpy.partition_supervisor.start_link)
        self.stop = awaited(otpy.partition_supervisor.stop)
        self.which_children = awaited(otpy.partition_supervisor.which_children)


class _Pg:
    def __init__(self) -> None:
        self.join = awaited(otpy.pg.join)
        self.leave = awaited(otpy.pg.leave)
        self.start = awaited(otpy.pg.start)
        self.start_link = linking(otpy.pg.start_link)


class _BeamPg:
    def __init__(self) -> None:
        from otpy.cluster import beam_pg  # a module that ``otpy`` itself does not name

        self.join = awaited(beam_pg.join)
        self.leave = awaited(beam_pg.leave)
        self.start_link = linking(beam_pg.start_link)


class _BeamGlobal:
    def __init__(self) -> None:
        from otpy.cluster import beam_global  # a module that ``otpy`` itself does not name

        self.del_lock = awaited(beam_global.del_lock)
        self.register_name = awaited(beam_global.register_name)
        self.send = awaited(beam_global.send)
        self.set_lock = linking(beam_global.set_lock)
        self.unregister_name = awaited(beam_global.unregister_name)
        self.whereis_name = awaited(beam_global.whereis_name)


class _Beam:
    def __init__(self) -> None:
        self.global_ = _module("beam.global_", _BeamGlobal())
        self.pg = _module("beam.pg", _BeamPg())


class _PresenceClass:
    def __init__(self) -> None:
        self.start_link = linking_on_node(otpy.Presence.start_link)


class _Process:
    def __init__(self) -> None:
        self.await_coroutine = awaited(otpy.process.await_coroutine)
        self.blocking = _run.blocking
        self.receive = _functions.receive
        self.sleep = awaited(otpy.process.sleep)


class _PubSubClass:
    def __init__(self) -> None:
        self.start_link = linking_on_node(otpy.PubSub.start_link)


class _Ra:
    def __init__(self) -> None:
        self.add_member = awaited(otpy.ra.add_member)
        self.aux_command = awaited(otpy.ra.aux_command)
        self.consistent_query = awaited(otpy.ra.consistent_query)
        self.delete_cluster = awaited(otpy.ra.delete_cluster)
        self.force_delete_server = awaited(otpy.ra.force_delete_server)
        self.force_shrink_to = awaited(otpy.ra.force_shrink_to)
        self.key_metrics = awaited(otpy.ra.key_metrics)
        self.leader_query = awaited(otpy.ra.leader_query)
        self.leave_and_delete_server = awaited(otpy.ra.leave_and_delete_server)
        self.local_query = awaited(otpy.ra.local_query)
        self.members = awaited(otpy.ra.members)
        self.members_info = awaited(otpy.ra.members_info)
        self.process_command = linking(otpy.ra.process_command)
        self.remove_member = awaited(otpy.ra.remove_member)
        self.replace_member = awaited(otpy.ra.replace_member)
        self.restart_server = awaited(otpy.ra.restart_server)
        self.start = awaited(otpy.ra.start)
        self.start_cluster = awaited(otpy.ra.start_cluster)
        self.start_link = linking(otpy.ra.start_link)
        self.stop_server = awaited(otpy.ra.stop_server)
        self.transfer_leadership = awaited(otpy.ra.transfer_leadership)
        self.trigger_election = awaited(otpy.ra.trigger_election)


class _Registry:
    def __init__(self) -> None:
        self.dispatch = offloaded(otpy.registry.dispatch)
        self.start_link = linking_on_node(otpy.registry.start_link)


class _Rpc:
    def __init__(self) -> None:
        self.block_call = calling_node(otpy.rpc.block_call)
        self.call = calling_node(otpy.rpc.call)
        self.multicall = on_node(otpy.rpc.multicall)
        self.nb_yield = awaited(otpy.rpc.nb_yield)
        self.yield_ = awaited(otpy.rpc.yield_)


class _Supervisor:
    def __init__(self) -> None:
        self.count_children = awaited(otpy.supervisor.count_children)
        self.delete_child = awaited(otpy.supervisor.delete_child)
        self.get_callback_module = awaited(otpy.supervisor.get_callback_module)
        self.get_childspec = awaited(otpy.supervisor.get_childspec)
        self.restart_child = awaited(otpy.supervisor.restart_child)
        self.start_child = awaited(otpy.supervisor.start_child)
        self.start_link = linking_on_node(otpy.supervisor.start_link)
        self.stop = awaited(otpy.supervisor.stop)
        self.terminate_child = awaited(otpy.supervisor.terminate_child)
        self.which_children = awaited(otpy.supervisor.which_children)


class _Sys:
    def __init__(self) -> None:
        self.change_code = awaited(otpy.sys.change_code)
        self.get_state = awaited(otpy.sys.get_state)
        self.get_status = awaited(otpy.sys.get_status)
        self.install = awaited(otpy.sys.install)
        self.log = awaited(otpy.sys.log)
        self.log_to_file = awaited(otpy.sys.log_to_file)
        self.no_debug = awaited(otpy.sys.no_debug)
        self.remove = awaited(otpy.sys.remove)
        self.replace_state = awaited(otpy.sys.replace_state)
        self.resume = awaited(otpy.sys.resume)
        self.statistics = awaited(otpy.sys.statistics)
        self.suspend = awaited(otpy.sys.suspend)
        self.terminate = awaited(otpy.sys.terminate)
        self.trace = awaited(otpy.sys.trace)


class _Task:
    def __init__(self) -> None:
        self.async_ = _functions.async_
        self.async_stream = _stream.async_stream
        self.await_ = awaited(otpy.task.await_)
        self.await_many = awaited(otpy.task.await_many)
        self.completed = _functions.completed
        self.ignore = otpy.task.ignore
        self.shutdown = awaited(otpy.task.shutdown)
        self.yield_ = awaited(otpy.task.yield_)
        self.yield_many = awaited(otpy.task.yield_many)


class _TaskSupervisor:
    def __init__(self) -> None:
        self.async_ = linking(otpy.task_supervisor.async_)
        self.async_nolink = linking(otpy.task_supervisor.async_nolink)
        self.async_stream = streamed(otpy.task_supervisor.async_stream)
        self.async_stream_nolink = streamed(otpy.task_supervisor.async_stream_nolink)
        self.children = awaited(otpy.task_supervisor.children)
        self.start_child = awaited(otpy.task_supervisor.start_child)
        self.start_link = linking_on_node(otpy.task_supervisor.start_link)
        self.stop = awaited(otpy.task_supervisor.stop)
        self.terminate_child = awaited(otpy.task_supervisor.terminate_child)


class _Timer:
    def __init__(self) -> None:
        self.sleep = awaited(otpy.timer.sleep)


Node = _NodeClass()
agent = _module("agent", _Agent())
consumer_supervisor = _module("consumer_supervisor", _ConsumerSupervisor())
dynamic_supervisor = _module("dynamic_supervisor", _DynamicSupervisor())
erpc = _module("erpc", _Erpc())
gen_server = _module("gen_server", _GenServer())
gen_stage = _module("gen_stage", _GenStage())
gen_statem = _module("gen_statem", _GenStatem())
node = _module("node", _Node())
partition_supervisor = _module("partition_supervisor", _PartitionSupervisor())
process = _module("process", _Process())
registry = _module("registry", _Registry())
rpc = _module("rpc", _Rpc())
supervisor = _module("supervisor", _Supervisor())
sys = _module("sys", _Sys())
task = _module("task", _Task())
task_supervisor = _module("task_supervisor", _TaskSupervisor())
timer = _module("timer", _Timer())

# These import the whole cluster, so they are made when they are first used.
MADE_LATER: dict[str, Callable[[], Any]] = {
    "Cron": _CronClass,
    "Presence": _PresenceClass,
    "PubSub": _PubSubClass,
    "application": lambda: _module("application", _Application()),
    "beam": lambda: _module("beam", _Beam()),
    "cron": lambda: _module("cron", _Cron()),
    "election": lambda: _module("election", _Election()),
    "cluster_ready": lambda: awaited(otpy.cluster_ready),
    "ets": lambda: _module("ets", _Ets()),
    "global_": lambda: _module("global_", _Global()),
    "horde": lambda: _module("horde", _Horde()),
    "pg": lambda: _module("pg", _Pg()),
    "ra": lambda: _module("ra", _Ra()),
    "start_node": lambda: on_thread(otpy.start_node),
}
if TYPE_CHECKING:
    Cron = _CronClass()
    Presence = _PresenceClass()
    PubSub = _PubSubClass()
    application = _Application()
    beam = _Beam()
    cluster_ready = awaited(otpy.cluster_ready)
    cron = _Cron()
    election = _Election()
    ets = _Ets()
    global_ = _Global()
    horde = _Horde()
    pg = _Pg()
    ra = _Ra()
    start_node = on_thread(otpy.start_node)
