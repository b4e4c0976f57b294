"""The functions of ``otpy.horde.dynamic_supervisor`` that wait, for coroutines."""

from otpy.aio import _wrap
from otpy.horde import dynamic_supervisor as _sync

count_children = _wrap.awaited(_sync.count_children)
"""Return the numbers of children, running children, supervisors and workers of all nodes."""

redistribute = _wrap.awaited(_sync.redistribute)
"""Move the children of this node that belong on others, now that these have joined."""

restart_child = _wrap.awaited(_sync.restart_child)
"""Start a child again that was given up, with any unused hand-off; return its pid."""

set_members = _wrap.awaited(_sync.set_members)
"""Let only these nodes have children; None stands for all that run the supervisor."""

start_child = _wrap.awaited(_sync.start_child)
"""Start a child and return its pid, or None if it started no process."""

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start this node's part of a dynamic supervisor, linked to the caller."""

stop = _wrap.awaited(_sync.stop)
"""Stop the supervisor of this node. Its children move to the others."""

terminate_child = _wrap.awaited(_sync.terminate_child)
"""Stop a child permanently, on whatever node it runs, or remove one that does not run."""

wait_for_quorum = _wrap.awaited(_sync.wait_for_quorum)
"""Return when children may run on this node. Raises ``CallTimeout``."""

which_children = _wrap.awaited(_sync.which_children)
"""Return a row for each child of all nodes; every id is "undefined"."""

_wrap.export(globals())
