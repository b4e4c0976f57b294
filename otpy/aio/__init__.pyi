# Generated from _modules.py by: python -m tests.typing.aio_stub
# The functions are attributes of instances, because in a class body they would count as methods.

import otpy
from otpy.aio import _functions as _functions
from otpy.aio import _keys as _keys
from otpy.aio import _run as _run
from otpy.aio import _stream as _stream
from otpy.aio import _types

__all__ = [
    "Cron", "Node", "Presence", "PubSub", "agent", "application", "attached", "beam", "blocking",
    "call", "cast", "cluster_ready", "connect", "consumer_supervisor", "cron", "disconnect",
    "dynamic_supervisor", "election", "enter_loop", "erpc", "ets", "gen_server", "gen_stage",
    "gen_statem", "global_", "horde", "multi_call", "node", "partition_supervisor", "peer", "pg",
    "ping", "pool", "process", "ra", "receive", "receive_response", "registry", "rpc", "sending",
    "sleep", "spawn", "spawn_link", "spawn_monitor", "start", "start_link", "start_monitor",
    "start_node", "stop", "supervisor", "sys", "task", "task_supervisor", "timer", "view",
    "wait_response"
]  # fmt: skip

class _Cron:
    def __init__(self) -> None:
        self.start_link = _types.on_node(otpy.Cron.start_link)

class _Node:
    def __init__(self) -> None:
        self.stop = _types.awaited(otpy.Node.stop)
        self.wait = _functions.wait_for_node

class _Presence:
    def __init__(self) -> None:
        self.start_link = _types.on_node(otpy.Presence.start_link)

class _PubSub:
    def __init__(self) -> None:
        self.start_link = _types.on_node(otpy.PubSub.start_link)

class _agent:
    def __init__(self) -> None:
        self.cast = otpy.agent.cast
        self.get = _types.awaited(otpy.agent.get)
        self.get_and_update = _types.awaited(otpy.agent.get_and_update)
        self.start = _types.on_node(otpy.agent.start)
        self.start_link = _types.on_node(otpy.agent.start_link)
        self.stop = _types.awaited(otpy.agent.stop)
        self.update = _types.awaited(otpy.agent.update)

class _application:
    def __init__(self) -> None:
        self.ensure_all_started = _types.awaited(otpy.application.ensure_all_started)
        self.ensure_started = _types.awaited(otpy.application.ensure_started)
        self.start = _types.awaited(otpy.application.start)
        self.stop = _types.awaited(otpy.application.stop)

class _beam:
    def __init__(self) -> None:
        self.global_ = _beam_global_()
        self.pg = _beam_pg()

class _beam_global_:
    def __init__(self) -> None:
        self.del_lock = _types.awaited(otpy.beam.global_.del_lock)
        self.register_name = _types.awaited(otpy.beam.global_.register_name)
        self.send = _types.awaited(otpy.beam.global_.send)
        self.set_lock = _types.awaited(otpy.beam.global_.set_lock)
        self.unregister_name = _types.awaited(otpy.beam.global_.unregister_name)
        self.whereis_name = _types.awaited(otpy.beam.global_.whereis_name)

class _beam_pg:
    def __init__(self) -> None:
        self.join = _types.awaited(otpy.beam.pg.join)
        self.leave = _types.awaited(otpy.beam.pg.leave)
        self.start_link = _types.awaited(otpy.beam.pg.start_link)

class _consumer_supervisor:
    def __init__(self) -> None:
        self.count_children = _types.awaited(otpy.consumer_supervisor.count_children)
        self.start_child = _types.awaited(otpy.consumer_supervisor.start_child)
        self.start_link = _types.on_node(otpy.consumer_supervisor.start_link)
        self.stop = _types.awaited(otpy.consumer_supervisor.stop)
        self.terminate_child = _types.awaited(otpy.consumer_supervisor.terminate_child)
        self.which_children = _types.awaited(otpy.consumer_supervisor.which_children)

class _cron:
    def __init__(self) -> None:
        self.add = _types.awaited(otpy.cron.add)
        self.add_many = _types.awaited(otpy.cron.add_many)
        self.backfill = _types.awaited(otpy.cron.backfill)
        self.entries = _types.awaited(otpy.cron.entries)
        self.explain = _types.awaited(otpy.cron.explain)
        self.find = _types.awaited(otpy.cron.find)
        self.get = _types.awaited(otpy.cron.get)
        self.last_run = _types.awaited(otpy.cron.last_run)
        self.next_runs = _types.awaited(otpy.cron.next_runs)
        self.pause = _types.awaited(otpy.cron.pause)
        self.remove = _types.awaited(otpy.cron.remove)
        self.reschedule = _types.awaited(otpy.cron.reschedule)
        self.resume = _types.awaited(otpy.cron.resume)
        self.run_now = _types.awaited(otpy.cron.run_now)
        self.runs = _types.awaited(otpy.cron.runs)

class _dynamic_supervisor:
    def __init__(self) -> None:
        self.count_children = _types.awaited(otpy.dynamic_supervisor.count_children)
        self.start_child = _types.awaited(otpy.dynamic_supervisor.start_child)
        self.start_link = _types.on_node(otpy.dynamic_supervisor.start_link)
        self.stop = _types.awaited(otpy.dynamic_supervisor.stop)
        self.terminate_child = _types.awaited(otpy.dynamic_supervisor.terminate_child)
        self.which_children = _types.awaited(otpy.dynamic_supervisor.which_children)

class _election:
    def __init__(self) -> None:
        self.call = _types.on_node(otpy.election.call)
        self.leader = _types.awaited(otpy.election.leader)

class _erpc:
    def __init__(self) -> None:
        self.call = _types.calling_node(otpy.erpc.call)
        self.multicall = _types.on_node(otpy.erpc.multicall)
        self.receive_response = _types.awaited(otpy.erpc.receive_response)
        self.wait_response = _types.awaited(otpy.erpc.wait_response)

class _ets:
    def __init__(self) -> None:
        self.Table = _ets_Table()

class _ets_Table:
    def __init__(self) -> None:
        self.start_link = _types.on_node(otpy.ets.Table.start_link)

class _gen_server:
    def __init__(self) -> None:
        self.call = _types.call
        self.cast = otpy.gen_server.cast
        self.enter_loop = _functions.enter_loop
        self.multi_call = _types.multi_call
        self.receive_response = _types.awaited(otpy.gen_server.receive_response)
        self.start = _types.on_node(otpy.gen_server.start)
        self.start_link = _types.on_node(otpy.gen_server.start_link)
        self.start_monitor = _types.on_node(otpy.gen_server.start_monitor)
        self.stop = _types.on_node(otpy.gen_server.stop)
        self.wait_response = _types.awaited(otpy.gen_server.wait_response)

class _gen_stage:
    def __init__(self) -> None:
        self.call = _types.call
        self.demand = _types.awaited(otpy.gen_stage.demand)
        self.from_enumerable = _types.on_node(otpy.gen_stage.from_enumerable)
        self.start = _types.on_node(otpy.gen_stage.start)
        self.start_link = _types.on_node(otpy.gen_stage.start_link)
        self.stop = _types.on_node(otpy.gen_stage.stop)
        self.sync_subscribe = _types.awaited(otpy.gen_stage.sync_subscribe)

class _gen_statem:
    def __init__(self) -> None:
        self.call = _types.call_statem
        self.cast = otpy.gen_statem.cast
        self.enter_loop = _functions.enter_statem_loop
        self.receive_response = _types.awaited(otpy.gen_statem.receive_response)
        self.reply = otpy.gen_statem.reply
        self.start = _types.on_node(otpy.gen_statem.start)
        self.start_link = _types.on_node(otpy.gen_statem.start_link)
        self.start_monitor = _types.on_node(otpy.gen_statem.start_monitor)
        self.stop = _types.on_node(otpy.gen_statem.stop)
        self.wait_response = _types.awaited(otpy.gen_statem.wait_response)

class _global_:
    def __init__(self) -> None:
        self.add_member = _types.awaited(otpy.global_.add_member)
        self.del_lock = _types.awaited(otpy.global_.del_lock)
        self.disconnect = _types.awaited(otpy.global_.disconnect)
        self.members = _types.awaited(otpy.global_.members)
        self.re_register_name = _types.awaited(otpy.global_.re_register_name)
        self.register_name = _types.awaited(otpy.global_.register_name)
        self.remove_member = _types.awaited(otpy.global_.remove_member)
        self.set_lock = _types.awaited(otpy.global_.set_lock)
        self.start = _types.awaited(otpy.global_.start)
        self.sync = _types.awaited(otpy.global_.sync)
        self.trans = _types.awaited(otpy.global_.trans)
        self.unregister_name = _types.awaited(otpy.global_.unregister_name)

class _horde:
    def __init__(self) -> None:
        self.call = _keys.call
        self.cast = otpy.horde.cast
        self.dynamic_supervisor = _horde_dynamic_supervisor()
        self.registry = _horde_registry()
        self.stop = _types.on_node(otpy.horde.stop)

class _horde_dynamic_supervisor:
    def __init__(self) -> None:
        self.redistribute = _types.awaited(otpy.horde.dynamic_supervisor.redistribute)
        self.restart_child = _types.awaited(otpy.horde.dynamic_supervisor.restart_child)
        self.set_members = _types.awaited(otpy.horde.dynamic_supervisor.set_members)
        self.start_child = _types.awaited(otpy.horde.dynamic_supervisor.start_child)
        self.start_link = _types.on_node(otpy.horde.dynamic_supervisor.start_link)
        self.stop = _types.awaited(otpy.horde.dynamic_supervisor.stop)
        self.terminate_child = _types.awaited(otpy.horde.dynamic_supervisor.terminate_child)
        self.wait_for_quorum = _types.awaited(otpy.horde.dynamic_supervisor.wait_for_quorum)

class _horde_registry:
    def __init__(self) -> None:
        self.start_link = _types.on_node(otpy.horde.registry.start_link)
        self.stop = _types.awaited(otpy.horde.registry.stop)

class _node:
    def __init__(self) -> None:
        self.connect = _types.on_node(otpy.node.connect)
        self.disconnect = _types.on_node(otpy.node.disconnect)
        self.ping = _types.on_node(otpy.node.ping)
        self.spawn = _types.on_node(otpy.node.spawn)
        self.spawn_link = _types.on_node(otpy.node.spawn_link)
        self.spawn_monitor = _types.on_node(otpy.node.spawn_monitor)
        self.start = _types.awaited(otpy.node.start)
        self.stop = _types.awaited(otpy.node.stop)
        self.view = _types.on_node(otpy.node.view)

class _partition_supervisor:
    def __init__(self) -> None:
        self.count_children = _types.awaited(otpy.partition_supervisor.count_children)
        self.resize = _types.awaited(otpy.partition_supervisor.resize)
        self.start_link = _types.on_node(otpy.partition_supervisor.start_link)
        self.stop = _types.awaited(otpy.partition_supervisor.stop)
        self.which_children = _types.awaited(otpy.partition_supervisor.which_children)

class _peer:
    def __init__(self) -> None:
        self.call = _types.on_node(otpy.peer.call)
        self.os_pid = _types.awaited(otpy.peer.os_pid)
        self.start = _types.awaited(otpy.peer.start)
        self.start_link = _types.on_node(otpy.peer.start_link)
        self.stop = _types.awaited(otpy.peer.stop)

class _pg:
    def __init__(self) -> None:
        self.join = _types.awaited(otpy.pg.join)
        self.leave = _types.awaited(otpy.pg.leave)
        self.start = _types.awaited(otpy.pg.start)
        self.start_link = _types.awaited(otpy.pg.start_link)

class _pool:
    def __init__(self) -> None:
        self.start_link = _types.on_node(otpy.pool.start_link)
        self.status = _types.awaited(otpy.pool.status)
        self.stop = _types.awaited(otpy.pool.stop)

class _process:
    def __init__(self) -> None:
        self.await_coroutine = _types.awaited(otpy.process.await_coroutine)
        self.blocking = _run.blocking
        self.receive = _functions.receive
        self.sleep = _types.awaited(otpy.process.sleep)

class _ra:
    def __init__(self) -> None:
        self.add_member = _types.awaited(otpy.ra.add_member)
        self.aux_command = _types.awaited(otpy.ra.aux_command)
        self.consistent_query = _types.awaited(otpy.ra.consistent_query)
        self.delete_cluster = _types.awaited(otpy.ra.delete_cluster)
        self.fail_command = _types.awaited(otpy.ra.fail_command)
        self.force_delete_server = _types.awaited(otpy.ra.force_delete_server)
        self.force_shrink_to = _types.awaited(otpy.ra.force_shrink_to)
        self.key_metrics = _types.awaited(otpy.ra.key_metrics)
        self.leader_query = _types.awaited(otpy.ra.leader_query)
        self.leave_and_delete_server = _types.awaited(otpy.ra.leave_and_delete_server)
        self.local_query = _types.awaited(otpy.ra.local_query)
        self.members = _types.awaited(otpy.ra.members)
        self.members_info = _types.awaited(otpy.ra.members_info)
        self.process_command = _types.awaited(otpy.ra.process_command)
        self.remove_member = _types.awaited(otpy.ra.remove_member)
        self.replace_member = _types.awaited(otpy.ra.replace_member)
        self.restart_server = _types.awaited(otpy.ra.restart_server)
        self.start = _types.awaited(otpy.ra.start)
        self.start_cluster = _types.awaited(otpy.ra.start_cluster)
        self.start_link = _types.awaited(otpy.ra.start_link)
        self.stop_server = _types.awaited(otpy.ra.stop_server)
        self.transfer_leadership = _types.awaited(otpy.ra.transfer_leadership)
        self.trigger_election = _types.awaited(otpy.ra.trigger_election)

class _registry:
    def __init__(self) -> None:
        self.dispatch = _types.awaited(otpy.registry.dispatch)
        self.start_link = _types.on_node(otpy.registry.start_link)

class _rpc:
    def __init__(self) -> None:
        self.block_call = _types.calling_node(otpy.rpc.block_call)
        self.call = _types.calling_node(otpy.rpc.call)
        self.multicall = _types.on_node(otpy.rpc.multicall)
        self.nb_yield = _types.awaited(otpy.rpc.nb_yield)
        self.yield_ = _types.awaited(otpy.rpc.yield_)

class _supervisor:
    def __init__(self) -> None:
        self.count_children = _types.awaited(otpy.supervisor.count_children)
        self.delete_child = _types.awaited(otpy.supervisor.delete_child)
        self.get_callback_module = _types.awaited(otpy.supervisor.get_callback_module)
        self.get_childspec = _types.awaited(otpy.supervisor.get_childspec)
        self.restart_child = _types.awaited(otpy.supervisor.restart_child)
        self.start_child = _types.awaited(otpy.supervisor.start_child)
        self.start_link = _types.on_node(otpy.supervisor.start_link)
        self.stop = _types.awaited(otpy.supervisor.stop)
        self.terminate_child = _types.awaited(otpy.supervisor.terminate_child)
        self.which_children = _types.awaited(otpy.supervisor.which_children)

class _sys:
    def __init__(self) -> None:
        self.change_code = _types.awaited(otpy.sys.change_code)
        self.get_state = _types.awaited(otpy.sys.get_state)
        self.get_status = _types.awaited(otpy.sys.get_status)
        self.install = _types.awaited(otpy.sys.install)
        self.log = _types.awaited(otpy.sys.log)
        self.log_to_file = _types.awaited(otpy.sys.log_to_file)
        self.no_debug = _types.awaited(otpy.sys.no_debug)
        self.remove = _types.awaited(otpy.sys.remove)
        self.replace_state = _types.awaited(otpy.sys.replace_state)
        self.resume = _types.awaited(otpy.sys.resume)
        self.statistics = _types.awaited(otpy.sys.statistics)
        self.suspend = _types.awaited(otpy.sys.suspend)
        self.terminate = _types.awaited(otpy.sys.terminate)
        self.trace = _types.awaited(otpy.sys.trace)

class _task:
    def __init__(self) -> None:
        self.async_ = _types.async_
        self.async_stream = _stream.async_stream
        self.await_ = _types.awaited(otpy.task.await_)
        self.await_many = _types.awaited(otpy.task.await_many)
        self.completed = _functions.completed
        self.ignore = otpy.task.ignore
        self.shutdown = _types.awaited(otpy.task.shutdown)
        self.yield_ = _types.awaited(otpy.task.yield_)
        self.yield_many = _types.awaited(otpy.task.yield_many)

class _task_supervisor:
    def __init__(self) -> None:
        self.async_ = _types.awaited(otpy.task_supervisor.async_)
        self.async_nolink = _types.awaited(otpy.task_supervisor.async_nolink)
        self.async_stream = _stream.streamed(otpy.task_supervisor.async_stream)
        self.async_stream_nolink = _stream.streamed(otpy.task_supervisor.async_stream_nolink)
        self.children = _types.awaited(otpy.task_supervisor.children)
        self.start_child = _types.awaited(otpy.task_supervisor.start_child)
        self.start_link = _types.on_node(otpy.task_supervisor.start_link)
        self.stop = _types.awaited(otpy.task_supervisor.stop)
        self.terminate_child = _types.awaited(otpy.task_supervisor.terminate_child)

class _timer:
    def __init__(self) -> None:
        self.sleep = _types.awaited(otpy.timer.sleep)

Cron = _Cron()
Node = _Node()
Presence = _Presence()
PubSub = _PubSub()
agent = _agent()
application = _application()
beam = _beam()
consumer_supervisor = _consumer_supervisor()
cron = _cron()
dynamic_supervisor = _dynamic_supervisor()
election = _election()
erpc = _erpc()
ets = _ets()
gen_server = _gen_server()
gen_stage = _gen_stage()
gen_statem = _gen_statem()
global_ = _global_()
horde = _horde()
node = _node()
partition_supervisor = _partition_supervisor()
peer = _peer()
pg = _pg()
pool = _pool()
process = _process()
ra = _ra()
registry = _registry()
rpc = _rpc()
supervisor = _supervisor()
sys = _sys()
task = _task()
task_supervisor = _task_supervisor()
timer = _timer()
attached = _run.attached
cluster_ready = _types.awaited(otpy.cluster_ready)
sending = _functions.sending
start_node = _types.awaited(otpy.start_node)
connect = node.connect
disconnect = node.disconnect
ping = node.ping
spawn = node.spawn
spawn_link = node.spawn_link
spawn_monitor = node.spawn_monitor
start = gen_server.start
stop = gen_server.stop
view = node.view
call = gen_server.call
cast = gen_server.cast
enter_loop = gen_server.enter_loop
multi_call = gen_server.multi_call
receive_response = gen_server.receive_response
start_link = gen_server.start_link
start_monitor = gen_server.start_monitor
wait_response = gen_server.wait_response
blocking = process.blocking
receive = process.receive
sleep = process.sleep
