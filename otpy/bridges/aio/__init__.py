"""The functions of otpy that wait, for coroutines: put ``await aio.`` in front.

``await aio.gen_server.call(...)`` is ``gen_server.call(...)``, ``await aio.cluster_ready(...)`` is
``cluster_ready(...)``. The functions of ``gen_server``, ``process`` and ``node`` also have short
names: ``await aio.call(...)``. Functions that do not wait are used as they are.

They work in async processes and in any other task. A task without a process gets one for the
length of the call: on ``node=`` if given, else on the node of the surrounding process, task or
event loop, else on the default node. A link, a monitor, a send or ``self_pid()`` makes the task a
process until it ends. ``async with aio.attached()`` makes it one for a block.
"""

from typing import TYPE_CHECKING, Any

from otpy.bridges.aio._modules import (
    MADE_LATER,
    Node,
    agent,
    consumer_supervisor,
    dynamic_supervisor,
    erpc,
    gen_server,
    gen_stage,
    gen_statem,
    node,
    partition_supervisor,
    process,
    registry,
    rpc,
    supervisor,
    sys,
    task,
    task_supervisor,
    timer,
)
from otpy.bridges.aio._run import attached, blocking

if TYPE_CHECKING:
    from otpy.bridges.aio._modules import (
        Cron,
        Presence,
        PubSub,
        application,
        beam,
        cluster_ready,
        cron,
        election,
        ets,
        global_,
        horde,
        pg,
        ra,
        start_node,
    )
else:  # hidden from type checkers, which would accept any name, even a misspelt one

    def __getattr__(name: str) -> Any:
        if name not in MADE_LATER:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        value = globals()[name] = MADE_LATER[name]()
        return value


call = gen_server.call
cast = gen_server.cast
enter_loop = gen_server.enter_loop
multi_call = gen_server.multi_call
receive_response = gen_server.receive_response
start = gen_server.start
start_link = gen_server.start_link
start_monitor = gen_server.start_monitor
stop = gen_server.stop
wait_response = gen_server.wait_response

connect = node.connect
disconnect = node.disconnect
ping = node.ping
spawn = node.spawn
spawn_link = node.spawn_link
spawn_monitor = node.spawn_monitor
view = node.view

receive = process.receive
sleep = process.sleep

__all__ = [
    "Cron",
    "Node",
    "Presence",
    "PubSub",
    "agent",
    "application",
    "attached",
    "beam",
    "blocking",
    "call",
    "cast",
    "cluster_ready",
    "connect",
    "consumer_supervisor",
    "cron",
    "disconnect",
    "dynamic_supervisor",
    "election",
    "enter_loop",
    "erpc",
    "ets",
    "gen_server",
    "gen_stage",
    "gen_statem",
    "global_",
    "horde",
    "multi_call",
    "node",
    "partition_supervisor",
    "pg",
    "ping",
    "process",
    "ra",
    "receive",
    "receive_response",
    "registry",
    "rpc",
    "sleep",
    "spawn",
    "spawn_link",
    "spawn_monitor",
    "start",
    "start_link",
    "start_monitor",
    "start_node",
    "stop",
    "supervisor",
    "sys",
    "task",
    "task_supervisor",
    "timer",
    "view",
    "wait_response",
]
