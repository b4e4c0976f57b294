"""The functions of ``otpy.gen_server`` that wait, for coroutines."""

from otpy import gen_server as _sync
from otpy.aio import _wrap
from otpy.aio._functions import call, enter_loop, multi_call
from otpy.gen_server import cast

receive_response = _wrap.awaited(_sync.receive_response)
"""Wait for an answer."""

start = _wrap.on_node(_sync.start)
"""Start a server as ``start_link`` does, without a link."""

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start a server linked to the caller; return its pid after ``init``."""

start_monitor = _wrap.on_node(_sync.start_monitor, links=True)
"""Start and monitor a server; return its pid and the monitor's reference."""

stop = _wrap.on_node(_sync.stop)
"""Stop a server with ``reason``, through its ``terminate``; return when it has ended."""

wait_response = _wrap.awaited(_sync.wait_response)
"""Wait as ``receive_response``; after "timeout" the answer can still be received."""

__all__ = [
    "call",
    "cast",
    "enter_loop",
    "multi_call",
    "receive_response",
    "start",
    "start_link",
    "start_monitor",
    "stop",
    "wait_response",
]
_wrap.export(globals())
