"""Strategies by which nodes find each other, for ``start_node(..., discovery=[...])``.

``LocalDirectory`` (nodes of this machine and user, the default), ``Static`` (names with hosts
and ports), ``Dns`` (a headless service), ``Gossip`` (datagrams on the local network). They can be
combined. If several find the same node, the address from the first one is used. A custom strategy
needs a single method::

    class Consul:
        def found(self) -> list[Entry]:
            return [Entry("a@10.0.0.2", "10.0.0.2", 9100)]

A thread of the node calls ``found`` of each strategy, one after the other, every 0.25 s. The node
then connects to the found nodes that are not connected. ``found`` may block, which delays the other
strategies. If it raises, the error is logged once and its last result stays valid. A node that is
no longer found is not dialed any more, but an existing connection stays.

``otpy run --discovery`` replaces the search on the same machine. If web workers or other nodes on
that machine should still find the node, also pass ``--discovery local``.

``start_node`` waits for the first poll of all strategies, which takes 0.6 s with ``Gossip``. A node
dials eight others at a time, and at most 1,000 of those that were found; a message or
``node.connect`` does not wait for its turn. A wrong address costs only attempts to connect, because
the node there must have the cookie and the expected name.

If a node has been found for ``net_ticktime`` and still cannot be reached, one warning gives the two
addresses and the likely cause.

You get one warning for each outage, and a line at the level ``INFO`` when the nodes connect. After
ten warnings in a minute, one further line names the remaining nodes. otpy does not warn about a
node that stays away on purpose, or whose refusal is already in the log.
"""

from otpy.discovery._dns import Dns
from otpy.discovery._gossip import Gossip
from otpy.distribution._machines.dialing import Entry
from otpy.distribution.strategies import Here, LocalDirectory, Opened, Opens, Static, Strategy

__all__ = [
    "Dns",
    "Entry",
    "Gossip",
    "Here",
    "LocalDirectory",
    "Opened",
    "Opens",
    "Static",
    "Strategy",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
