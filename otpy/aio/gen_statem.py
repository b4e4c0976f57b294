"""The functions of ``otpy.gen_statem`` that wait, for coroutines."""

from otpy import gen_statem as _sync
from otpy.aio import _wrap
from otpy.aio._functions import call_statem as call
from otpy.aio._functions import enter_statem_loop as enter_loop
from otpy.gen_statem import cast, reply

receive_response = _wrap.awaited(_sync.receive_response)
"""Wait for an answer."""

start = _wrap.on_node(_sync.start)
"""Start a machine as ``start_link`` does, without a link."""

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start a machine linked to the caller; return its pid after ``init``."""

start_monitor = _wrap.on_node(_sync.start_monitor, links=True)
"""Start and monitor a machine; return its pid and the monitor's reference."""

stop = _wrap.on_node(_sync.stop)
"""End a machine with ``reason``, through its ``terminate``; return when it has ended."""

wait_response = _wrap.awaited(_sync.wait_response)
"""Wait as ``receive_response``; after "timeout" the answer can still be received."""

__all__ = [
    "call",
    "cast",
    "enter_loop",
    "receive_response",
    "reply",
    "start",
    "start_link",
    "start_monitor",
    "stop",
    "wait_response",
]
_wrap.export(globals())
