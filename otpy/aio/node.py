"""The functions of ``otpy.node`` that wait, for coroutines."""

from otpy import node as _sync
from otpy.aio import _wrap

connect = _wrap.on_node(_sync.connect)
"""Connect to a node; return whether it is connected now."""

disconnect = _wrap.on_node(_sync.disconnect)
"""End the session with a node; return whether there was one."""

ping = _wrap.on_node(_sync.ping)
"""Test whether a node answers, and connect to it first if necessary."""

spawn = _wrap.on_node(_sync.spawn)
"""Start a process that runs ``fn(*args)`` on a node; return its pid."""

spawn_link = _wrap.on_node(_sync.spawn_link, links=True)
"""Start a process as ``spawn`` does, and link to it atomically."""

spawn_monitor = _wrap.on_node(_sync.spawn_monitor, links=True)
"""Start a process as ``spawn`` does, and monitor it atomically."""

start = _wrap.awaited(_sync.start)
"""Start the distribution of this running node under ``name``."""

stop = _wrap.awaited(_sync.stop)
"""Stop the distribution of this node, which runs on."""

view = _wrap.on_node(_sync.view)
"""Ask every connected node which nodes it sees; wait ``timeout`` seconds at most."""

_wrap.export(globals())
