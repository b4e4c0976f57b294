"""The functions of ``otpy.gen_stage`` that wait, for coroutines."""

from otpy import gen_stage as _sync
from otpy.aio import _wrap
from otpy.aio._functions import call

demand = _wrap.awaited(_sync.demand)
"""Pause or resume a producer, or return its current mode."""

from_enumerable = _wrap.on_node(_sync.from_enumerable, links=True)
"""Start a producer, linked to the caller, that emits the items of an iterable."""

start = _wrap.on_node(_sync.start)
"""Start a stage as ``start_link`` does, without a link."""

start_link = _wrap.on_node(_sync.start_link, links=True)
"""Start a stage linked to the caller, as ``gen_server.start_link`` starts a server."""

stop = _wrap.on_node(_sync.stop)
"""Stop a server with ``reason``, through its ``terminate``; return when it has ended."""

sync_subscribe = _wrap.awaited(_sync.sync_subscribe)
"""Subscribe the consumer ``stage`` to the producer ``to``, and return the subscription."""

__all__ = ["call", "demand", "from_enumerable", "start", "start_link", "stop", "sync_subscribe"]
_wrap.export(globals())
