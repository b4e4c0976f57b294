"""The functions of ``otpy.horde.registry`` that wait, for coroutines."""

from otpy.aio import _wrap
from otpy.horde import registry as _sync

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start this node's part of a registry, linked to the caller."""

stop = _wrap.awaited(_sync.stop)
"""Stop this node's part of a registry. The processes stay registered on the other nodes."""

_wrap.export(globals())
