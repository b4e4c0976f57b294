"""The functions of ``otpy.task_supervisor`` that wait, for coroutines."""

from otpy import task_supervisor as _sync
from otpy.aio import _wrap

async_ = _wrap.awaited(_sync.async_, links=True)
"""Start a task as ``task.async_`` does, but as a temporary child of ``supervisor``."""

async_nolink = _wrap.awaited(_sync.async_nolink, links=True)
"""Start a task as ``async_`` does, but without a link to the caller."""

async_stream = _wrap.streamed(_sync.async_stream)
"""Return the iterator of ``task.async_stream``, with the tasks as children of ``supervisor``."""

async_stream_nolink = _wrap.streamed(_sync.async_stream_nolink)
"""Return the iterator of ``async_stream``, without links between the tasks and the caller."""

children = _wrap.awaited(_sync.children)
"""Return the pids of the supervisor's tasks."""

start_child = _wrap.awaited(_sync.start_child)
"""Start ``fn(*args)`` as a child that sends no reply; return its pid."""

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start a supervisor of tasks, linked to the caller."""

stop = _wrap.awaited(_sync.stop)
"""Stop a task supervisor, and all its tasks at once."""

terminate_child = _wrap.awaited(_sync.terminate_child)
"""Stop a task. Raises ``ChildError("not_found")``."""

_wrap.export(globals())
