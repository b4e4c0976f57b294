"""The functions of ``otpy.timer`` that wait, for coroutines."""

from otpy import timer as _sync
from otpy.aio import _wrap

sleep = _wrap.awaited(_sync.sleep)
"""Wait ``seconds`` (``float("inf")`` forever); messages stay in the mailbox."""

_wrap.export(globals())
