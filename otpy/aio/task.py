"""The functions of ``otpy.task`` that wait, for coroutines."""

from otpy import task as _sync
from otpy.aio import _wrap
from otpy.aio._functions import async_, completed
from otpy.aio._stream import async_stream
from otpy.task import ignore

await_ = _wrap.awaited(_sync.await_)
"""Wait for the result of a task and return it; only once for each task."""

await_many = _wrap.awaited(_sync.await_many)
"""Return the results in the order of the tasks; ``timeout`` is for all of them together."""

shutdown = _wrap.awaited(_sync.shutdown)
"""Unlink a task and end it with "shutdown", or with "kill" after ``timeout`` seconds."""

yield_ = _wrap.awaited(_sync.yield_)
"""Return ``Done(result)``, ``Exited(reason)``, or None if it still runs after ``timeout``."""

yield_many = _wrap.awaited(_sync.yield_many)
"""Return ``(task, result of yield_)`` for each task, after at most ``timeout`` seconds."""

__all__ = [
    "async_",
    "async_stream",
    "await_",
    "await_many",
    "completed",
    "ignore",
    "shutdown",
    "yield_",
    "yield_many",
]
_wrap.export(globals())
