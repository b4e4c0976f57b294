"""``aio.PubSub``."""

from otpy import pubsub
from otpy.aio import _wrap


class PubSub:
    """The methods of ``otpy.PubSub`` that wait, for coroutines."""

    start_link = _wrap.on_node(pubsub.PubSub.start_link, links=True)
    """Start this node's part of a pubsub, linked to the caller; return a supervisor's pid."""


_wrap.export(globals())
