"""The functions of ``otpy.agent`` that wait, for coroutines."""

from otpy import agent as _sync
from otpy.agent import cast
from otpy.aio import _wrap

get = _wrap.awaited(_sync.get)
"""Return ``fn(state, *args)``."""

get_and_update = _wrap.awaited(_sync.get_and_update)
"""Call ``fn(state, *args)``, which returns ``(result, new state)``, and return the result."""

start = _wrap.on_node(_sync.start)
"""Start an agent as ``start_link`` does, without a link."""

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start an agent whose first state is ``fn(*args)``, linked to the caller."""

stop = _wrap.awaited(_sync.stop)
"""End an agent and wait for its end. Raises as ``gen_server.stop``."""

update = _wrap.awaited(_sync.update)
"""Set the state to ``fn(state, *args)``. Raises as ``get``."""

__all__ = ["cast", "get", "get_and_update", "start", "start_link", "stop", "update"]
_wrap.export(globals())
