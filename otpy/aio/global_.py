"""The functions of ``otpy.global_`` that wait, for coroutines."""

from otpy import global_ as _sync
from otpy.aio import _wrap

add_member = _wrap.awaited(_sync.add_member)
"""Add a node to the quorum of a name, so that the node counts towards the majority."""

del_lock = _wrap.awaited(_sync.del_lock)
"""Release a lock, even if this process has set it several times."""

disconnect = _wrap.awaited(_sync.disconnect)
"""End the sessions with all visible nodes; return these nodes."""

members = _wrap.awaited(_sync.members)
"""Return the nodes in the quorum of a name, or an empty list if the quorum is a number."""

re_register_name = _wrap.awaited(_sync.re_register_name)
"""Register ``pid`` in place of the present holder."""

register_name = _wrap.awaited(_sync.register_name)
"""Give a process a name on all connected nodes, and return whether that has succeeded."""

remove_member = _wrap.awaited(_sync.remove_member)
"""Remove a node from the quorum of a name."""

set_lock = _wrap.awaited(_sync.set_lock, links=True)
"""Take a lock on several nodes, and return whether that has succeeded."""

start = _wrap.on_thread(_sync.start)
"""Start the global name server of a node."""

sync = _wrap.awaited(_sync.sync)
"""Return when this node and every connected one know each other's names."""

trans = _wrap.awaited(_sync.trans, links=True)
"""Take a lock, call ``fun()``, release the lock, and return the function's result."""

unregister_name = _wrap.awaited(_sync.unregister_name)
"""Release a name; an unknown name is ignored."""

_wrap.export(globals())
