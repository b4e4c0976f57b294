"""The functions of ``otpy.pg`` that wait, for coroutines."""

from otpy import pg as _sync
from otpy.aio import _wrap

join = _wrap.awaited(_sync.join)
"""Add a process of this node, or a list of such processes, to a group: ``pg:join/2,3``."""

leave = _wrap.awaited(_sync.leave)
"""Let processes of this node leave a group."""

start = _wrap.awaited(_sync.start)
"""Start a scope as ``start_link`` does, but without a link."""

start_link = _wrap.awaited(_sync.start_link, links=True)
"""Start a scope on this node, linked to the caller."""

_wrap.export(globals())
