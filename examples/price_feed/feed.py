"""Exactly one node listens to a feed of prices, and passes them on to all nodes.

The supplier allows one connection. ``listen`` is an ordinary coroutine: ``election=`` runs it on
the node that leads, cancels it when the term ends, and starts it again after a pause if the
connection closes. Run this on each node:

    FEED_URL=ws://... DATABASE_URL=postgresql://... otpy run examples.price_feed.feed:Prices
"""

import os
from functools import partial
from typing import Any

from websockets.asyncio.client import connect

from otpy import Supervisor, Task, election, pubsub, supervisor


async def listen(url: str) -> None:
    """Broadcast each price with the term's token, by which receivers can tell a former leader."""
    lease = election.lease()
    async with connect(url) as feed:
        async for price in feed:
            if not lease.valid():
                return
            pubsub.broadcast("prices", "all", (lease.token, price))


def children(url: str, decided_by: election.Election) -> list[Any]:
    """Return the children of every node."""
    listener = supervisor.child_spec((Task, partial(listen, url)), election=decided_by)
    return [(pubsub.PubSub, {"name": "prices"}), listener]


class Prices(Supervisor):
    """The tree for production, in which the database decides."""

    def init(self, arg: None) -> supervisor.Flags:
        decided_by = election.in_database("price feed", os.environ["DATABASE_URL"])
        return supervisor.init(children(os.environ["FEED_URL"], decided_by))
