"""The functions of ``otpy.election`` that wait, for coroutines."""

from otpy import election as _sync
from otpy.aio import _wrappers
from otpy.election._fence.api import fence_async

_wrap = _wrappers.Wrappers("election")

call = _wrap.on_node(_sync.call)
"""Call whichever process leads, and return its reply."""

fence = fence_async
"""Fence one transaction of psycopg's ``AsyncConnection``."""

leader = _wrap.offloaded(_sync.leader)
"""Return the pid of the current leader, or None if nobody leads."""

__all__ = ["call", "fence", "leader"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
