"""The functions of ``otpy.peer`` that wait, for coroutines."""

from otpy import peer as _sync
from otpy.aio import _wrap

call = _wrap.on_node(_sync.call)
"""Run ``fn(*args)`` in a new process of the peer and return its result: ``peer:call``."""

os_pid = _wrap.awaited(_sync.os_pid)
"""Return the id of the peer's OS process. Raises ``CallExit``."""

start = _wrap.on_node(_sync.start)
"""Start a peer as ``start_link`` does, without a link."""

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start a peer; return the process that controls it, which is linked to the caller."""

stop = _wrap.awaited(_sync.stop)
"""Stop the peer's node gracefully, and return when its OS process has ended."""

_wrap.export(globals())
