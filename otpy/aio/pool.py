"""The functions of ``otpy.pool`` that wait, for coroutines."""

from otpy import pool as _sync
from otpy.aio import _wrap

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start a pool of servers, linked to the caller; return when each has run ``init(arg)``."""

status = _wrap.awaited(_sync.status)
"""Return the pool's ``size``, the pids of its ``workers``, and four numbers."""

stop = _wrap.awaited(_sync.stop)
"""Stop a pool once its workers have handled the waiting casts. Calls that still wait fail."""

_wrap.export(globals())
