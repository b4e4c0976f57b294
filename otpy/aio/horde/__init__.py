"""The functions of ``otpy.horde`` that wait, for coroutines."""

from otpy import horde as _sync
from otpy.aio import _wrap
from otpy.aio._horde import call, stored_states, watch
from otpy.aio.horde import dynamic_supervisor, registry
from otpy.horde import (
    after_save,
    cancel_task,
    cast,
    get_alarm,
    set_alarm,
    start_task,
    task_id,
    task_options,
    tell,
)

stop = _wrap.on_node(_sync.stop)
"""Stop the process of a key, if it has one, after the caller's earlier requests."""

delete = _wrap.on_node(_sync.delete)
"""Remove a key with its stored state and its alarm, after the caller's earlier requests."""

stored_keys = _wrap.on_node(_sync.stored_keys)
"""Return a page of the keys of a class that the horde's ``store`` has."""

refresh_rows = _wrap.on_node(_sync.refresh_rows)
"""Write the ``Row`` of every stored key of a class from its saved state."""

__all__ = [
    "after_save",
    "call",
    "cancel_task",
    "cast",
    "delete",
    "dynamic_supervisor",
    "get_alarm",
    "refresh_rows",
    "registry",
    "set_alarm",
    "start_task",
    "stop",
    "stored_keys",
    "stored_states",
    "task_id",
    "task_options",
    "tell",
    "watch",
]
_wrap.export(globals())
