"""``aio.start_node`` and ``aio.cluster_ready``."""

from otpy._cluster import ready, start
from otpy.aio import _wrap

cluster_ready = _wrap.awaited(ready.cluster_ready)
"""Wait for a cluster of at least ``min_nodes``, including this node; return its sorted nodes."""

start_node = _wrap.on_thread(start.start_node)
"""Start a node with its mesh and the cluster's names: ``elixir --name NAME --cookie COOKIE``."""

_wrap.export(globals())
