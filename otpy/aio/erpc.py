"""The functions of ``otpy.erpc`` that wait, for coroutines."""

from otpy import erpc as _sync
from otpy.aio import _wrap

call = _wrap.calling_node(_sync.call)
"""Run ``fn(*args)`` on a node and return its value: ``erpc:call/2-5``."""

multicall = _wrap.on_node(_sync.multicall)
"""``call`` on each node at once, within one timeout: ``erpc:multicall/2-5``."""

receive_response = _wrap.awaited(_sync.receive_response)
"""Wait for the value of a request."""

wait_response = _wrap.awaited(_sync.wait_response)
"""Wait as ``receive_response``; after the timeout the caller can wait again."""

_wrap.export(globals())
