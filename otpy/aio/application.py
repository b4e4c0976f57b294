"""The functions of ``otpy.application`` that wait, for coroutines."""

from otpy import application as _sync
from otpy.aio import _wrap

ensure_all_started = _wrap.awaited(_sync.ensure_all_started)
"""Start applications, each after those it needs; return the names that this call started."""

ensure_started = _wrap.awaited(_sync.ensure_started)
"""Start an application unless it runs."""

start = _wrap.awaited(_sync.start)
"""Load and start an application; return when its ``start`` and start phases have finished."""

stop = _wrap.awaited(_sync.stop)
"""Stop an application; return when it has ended."""

_wrap.export(globals())
