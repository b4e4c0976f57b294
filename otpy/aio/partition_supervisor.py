"""The functions of ``otpy.partition_supervisor`` that wait, for coroutines."""

from otpy import partition_supervisor as _sync
from otpy.aio import _wrap

count_children = _wrap.awaited(_sync.count_children)
"""Return the numbers of partitions, live partitions, supervisors and workers."""

resize = _wrap.awaited(_sync.resize)
"""Stop or start partitions until there are ``wanted``; return the previous number."""

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start a supervisor of ``partitions`` children, by default one for each CPU."""

stop = _wrap.awaited(_sync.stop)
"""Stop the supervisor and its partitions; its name is free afterwards."""

which_children = _wrap.awaited(_sync.which_children)
"""Return a row for each partition, the last one first; the ids are the partitions' numbers."""

_wrap.export(globals())
