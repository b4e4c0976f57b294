"""The functions of ``otpy.election`` that wait, for coroutines."""

from otpy import election as _sync
from otpy.aio import _wrap
from otpy.election._fence.api import fence_async

call = _wrap.on_node(_sync.call)
"""Call whichever process leads, and return its reply."""

fence = fence_async
"""Fence one transaction of psycopg's ``AsyncConnection``."""

leader = _wrap.offloaded(_sync.leader)
"""Return the pid of the current leader, or None if nobody leads."""

__all__ = ["call", "fence", "leader"]
_wrap.export(globals())
