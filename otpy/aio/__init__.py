"""The functions of otpy that wait, for coroutines: put ``await aio.`` in front.

``await aio.gen_server.call(...)`` is ``gen_server.call(...)``, ``await aio.cluster_ready(...)`` is
``cluster_ready(...)``. The functions of ``gen_server``, ``process`` and ``node`` also have short
names: ``await aio.call(...)``. Functions that do not wait are used as they are.

They work in async processes and in any other task. A task without a process gets one for the
length of the call: on ``node=`` if given, else on the node of the surrounding process, task or
event loop, else on the default node. A link, a monitor, a send or ``self_pid()`` makes the task a
process until it ends. ``async with aio.attached()`` makes it one for a block.

``start_link``, ``start_monitor``, ``spawn_link``, ``spawn_monitor``, ``global_.set_lock`` and
``aio.task.async_`` make the task a process, too. It ends with "normal" if the coroutine returns,
and with "shutdown" if it is cancelled, which also ends linked processes. If a start is cancelled or
times out, the new process is killed and its name is free. If an event loop is closed, its processes
end with "killed", at the latest when something is sent to them.

Classes that are ready-made children follow the same rule: ``await aio.PubSub.start_link(...)``.
Start a subclass of one through a supervisor. ``node.wait()`` and ``node.stop()`` raise no
``WouldBlockLoop`` but block the event loop, as does the end of ``with node:``. Use ``await
aio.Node.wait(node)`` and ``await aio.Node.stop(node)``.

A function that you pass in, as to ``await aio.global_.trans(lock, fn)``, may be async, or may call
otpy without ``await aio.``. The event loop runs other tasks while it waits.

``aio.task.async_`` links a task to the calling coroutine. The task ends if the coroutine raises or
is cancelled, and continues if it returns.

In a notebook, plain code works as at a prompt, and what a cell starts is still there in the next. A
cell with an ``await`` is a process of its own, so a tree that it starts with ``start_link`` ends
with the cell, unless you call ``process.unlink(tree)``.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from otpy.aio import (
    agent,
    dynamic_supervisor,
    erpc,
    gen_server,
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
from otpy.aio._functions import sending
from otpy.aio._node import Node
from otpy.aio._run import attached
from otpy.aio.gen_server import (
    call,
    cast,
    enter_loop,
    multi_call,
    receive_response,
    start,
    start_link,
    start_monitor,
    stop,
    wait_response,
)
from otpy.aio.node import connect, disconnect, ping, spawn, spawn_link, spawn_monitor, view
from otpy.aio.process import blocking, receive, sleep

# The others load a subject or the whole cluster, so they are imported when they are first used.
_HOMES = {
    "Cron": "_cron",
    "Presence": "_presence",
    "PubSub": "_pubsub",
    "cluster_ready": "_cluster",
    "start_node": "_cluster",
}
_ELSEWHERE = {"beam": "otpy.beam._aio"}  # modules in the folder of their subject

if TYPE_CHECKING:
    from otpy.aio import (
        application,
        consumer_supervisor,
        cron,
        election,
        ets,
        gen_stage,
        global_,
        horde,
        peer,
        pg,
        pool,
        ra,
    )
    from otpy.aio._cluster import cluster_ready, start_node
    from otpy.aio._cron import Cron
    from otpy.aio._presence import Presence
    from otpy.aio._pubsub import PubSub
    from otpy.beam import _aio as beam
else:

    def __getattr__(name):
        if name in _HOMES:
            value = getattr(import_module(f"{__name__}.{_HOMES[name]}"), name)
            return globals().setdefault(name, value)
        if name in __all__:
            return import_module(_ELSEWHERE.get(name, f"{__name__}.{name}"))
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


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
    "peer",
    "pg",
    "ping",
    "pool",
    "process",
    "ra",
    "receive",
    "receive_response",
    "registry",
    "rpc",
    "sending",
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
__dir__ = __all__.copy  # ``dir()`` lists only the public names
