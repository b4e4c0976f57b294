"""The functions of ``otpy.horde`` that wait, for coroutines."""

from otpy import horde as _sync
from otpy.aio import _wrappers
from otpy.aio._keys import call
from otpy.aio.horde import dynamic_supervisor, registry
from otpy.horde import cast

_wrap = _wrappers.Wrappers("horde")

stop = _wrap.on_node(_sync.stop)
"""Stop the process of a key, if it has one, after the caller's earlier requests."""

__all__ = ["call", "cast", "dynamic_supervisor", "registry", "stop"]


def __dir__() -> list[str]:
    return __all__
