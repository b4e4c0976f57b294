"""The functions of ``otpy.registry`` that wait, for coroutines."""

from otpy import registry as _sync
from otpy.aio import _wrap

dispatch = _wrap.offloaded(_sync.dispatch)
"""Call ``fn([(pid, value), ...])`` in the caller for each partition that has ``key``."""

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start a registry linked to the caller; return its supervisor's pid."""

_wrap.export(globals())
