"""The functions of otpy that wait, for coroutines: put ``await aio.`` in front.

``await aio.gen_server.call(...)`` is ``gen_server.call(...)``, ``await aio.cluster_ready(...)`` is
``cluster_ready(...)``. The functions of ``gen_server``, ``process`` and ``node`` also have short
names: ``await aio.call(...)``. Functions that do not wait are used as they are.

They work in async processes and in any other task. A task without a process gets one for the
length of the call: on ``node=`` if given, else on the node of the surrounding process, task or
event loop, else on the default node. A link, a monitor, a send or ``self_pid()`` makes the task a
process until it ends. ``async with aio.attached()`` makes it one for a block.
"""

from typing import Any

from otpy.bridges.aio._modules import NAMES, make

__all__ = [*NAMES]  # pyright: ignore[reportUnsupportedDunderAll]  # type checkers read the stub


def __getattr__(name: str) -> Any:
    # A name is made when it is first used, because some of them import the whole cluster.
    if name not in NAMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    module, _, _ = NAMES[name].rpartition(".")
    return globals().setdefault(name, getattr(__getattr__(module), name) if module else make(name))


def __dir__() -> list[str]:
    return __all__
