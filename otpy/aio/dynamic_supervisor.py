"""The functions of ``otpy.dynamic_supervisor`` that wait, for coroutines."""

from otpy import dynamic_supervisor as _sync
from otpy.aio import _wrap

count_children = _wrap.awaited(_sync.count_children)
"""Return the numbers of children, live children, supervisors and workers."""

start_child = _wrap.awaited(_sync.start_child)
"""Start a child; return its pid, ``(pid, info)``, or None if it started no process."""

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start a dynamic supervisor with these flags, or a ``DynamicSupervisor`` class with ``arg``."""

stop = _wrap.awaited(_sync.stop)
"""Stop all children at once with "shutdown"; then the supervisor ends with ``reason``."""

terminate_child = _wrap.awaited(_sync.terminate_child)
"""Stop a child permanently. A child that is being restarted still has its previous pid here."""

which_children = _wrap.awaited(_sync.which_children)
"""Return a row for each child, the newest first; every id is "undefined"."""

_wrap.export(globals())
