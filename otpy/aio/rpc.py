"""The functions of ``otpy.rpc`` that wait, for coroutines."""

from otpy import rpc as _sync
from otpy.aio import _wrap

block_call = _wrap.calling_node(_sync.block_call)
"""Run ``fn(*args)`` on a node, one ``block_call`` at a time."""

call = _wrap.calling_node(_sync.call)
"""Run ``fn(*args)`` on a node; return its value or a ``BadRpc``."""

multicall = _wrap.on_node(_sync.multicall)
"""``call`` on each node at once."""

nb_yield = _wrap.awaited(_sync.nb_yield)
"""Wait for the value of an ``async_call`` for a limited time."""

yield_ = _wrap.awaited(_sync.yield_)
"""Wait for the value, or a ``BadRpc``, of an ``async_call``."""

_wrap.export(globals())
