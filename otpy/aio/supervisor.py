"""The functions of ``otpy.supervisor`` that wait, for coroutines."""

from otpy import supervisor as _sync
from otpy.aio import _wrap

count_children = _wrap.awaited(_sync.count_children)
"""Return the numbers of child specs, live children, supervisors and workers."""

delete_child = _wrap.awaited(_sync.delete_child)
"""Delete a stopped child. Raises ``ChildError``: "running", "restarting" or "not_found"."""

get_callback_module = _wrap.awaited(_sync.get_callback_module)
"""Return the supervisor's class; ``Supervisor`` itself if it was started with a list."""

get_childspec = _wrap.awaited(_sync.get_childspec)
"""Return a child's specification. Raises ``ChildError("not_found")``."""

restart_child = _wrap.awaited(_sync.restart_child)
"""Start a stopped child; the result is that of ``start_child``."""

start_child = _wrap.awaited(_sync.start_child)
"""Add and start a child; return its pid, ``(pid, info)``, or None if it started no process."""

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start a supervisor with these children, or a ``Supervisor`` class with ``arg``."""

stop = _wrap.awaited(_sync.stop)
"""Stop the children with "shutdown"; then the supervisor ends with ``reason``."""

terminate_child = _wrap.awaited(_sync.terminate_child)
"""Stop a child; its spec stays, unless it is temporary. Raises ``ChildError("not_found")``."""

which_children = _wrap.awaited(_sync.which_children)
"""Return a row for each child, the newest first."""

_wrap.export(globals())
