"""The functions of ``otpy.consumer_supervisor`` that wait, for coroutines."""

from otpy import consumer_supervisor as _sync
from otpy.aio import _wrap

count_children = _wrap.awaited(_sync.count_children)
"""Return the numbers of children, live children, supervisors and workers."""

start_child = _wrap.awaited(_sync.start_child)
"""Start a child with ``args`` in place of an event; it does not count towards the demand."""

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start a supervisor, linked to the caller; its children are those of its events."""

stop = _wrap.awaited(_sync.stop)
"""Stop all children at once with "shutdown"; then the supervisor ends with ``reason``."""

terminate_child = _wrap.awaited(_sync.terminate_child)
"""Stop a child permanently. A child that is being restarted still has its previous pid here."""

which_children = _wrap.awaited(_sync.which_children)
"""Return a row for each child, the newest first; every id is "undefined"."""

_wrap.export(globals())
