"""The functions of ``otpy.beam.global_`` that wait, for coroutines."""

from otpy.aio import _wrap
from otpy.beam import global_ as _sync

del_lock = _wrap.awaited(_sync.del_lock)
"""Release a lock of the current process: ``global:del_lock/2``. Raises as ``set_lock``."""

register_name = _wrap.awaited(_sync.register_name)
"""Give a process of this node a name on all BEAM nodes."""

send = _wrap.awaited(_sync.send)
"""Send a message to the process with this name and return its pid."""

set_lock = _wrap.awaited(_sync.set_lock, links=True)
"""Take the lock ``(resource, requester)`` on BEAM nodes."""

unregister_name = _wrap.awaited(_sync.unregister_name)
"""Free a name on all BEAM nodes, whoever has it."""

whereis_name = _wrap.awaited(_sync.whereis_name)
"""Return the process that has a name in ``global``, or None."""

_wrap.export(globals())
