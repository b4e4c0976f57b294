"""The functions of ``otpy.beam.pg`` that wait, for coroutines."""

from otpy.aio import _wrap
from otpy.beam import pg as _sync

join = _wrap.awaited(_sync.join)
"""Let processes of this node join a group."""

leave = _wrap.awaited(_sync.leave)
"""Let processes of this node leave a group."""

start_link = _wrap.awaited(_sync.start_link, links=True)
"""Start a scope on this node, linked to the caller."""

_wrap.export(globals())
