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

from typing import Any

from otpy.aio._modules import MADE_LATER, NAMES, make

__all__ = [*NAMES]  # pyright: ignore[reportUnsupportedDunderAll]  # type checkers read the stub

for _name, _path in NAMES.items():
    if _name not in MADE_LATER:
        _module = _path.rpartition(".")[0]
        globals()[_name] = getattr(globals()[_module], _name) if _module else make(_name)


def __getattr__(name: str) -> Any:
    if name not in MADE_LATER:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return globals().setdefault(name, make(name))
