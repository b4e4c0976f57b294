"""The functions of ``otpy.process`` that wait, for coroutines."""

from otpy import process as _sync
from otpy.aio import _wrap
from otpy.aio._functions import receive
from otpy.aio._run import blocking

await_coroutine = _wrap.awaited(_sync.await_coroutine)
"""Run a coroutine on the node's asyncio loop while the current process waits."""

sleep = _wrap.awaited(_sync.sleep)
"""Wait ``seconds`` (``float("inf")`` forever); messages stay in the mailbox."""

__all__ = ["await_coroutine", "blocking", "receive", "sleep"]
_wrap.export(globals())
