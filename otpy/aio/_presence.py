"""``aio.Presence``."""

from otpy import presence
from otpy.aio import _wrap


class Presence:
    """The methods of ``otpy.Presence`` that wait, for coroutines."""

    start_link = _wrap.on_node(presence.Presence.start_link, links=True)
    """Start this node's part of the tracker, linked to the caller; return a supervisor's pid."""


_wrap.export(globals())
