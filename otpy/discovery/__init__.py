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

## When a node cannot be reached

If a node has been found for ``net_ticktime`` and still cannot be reached, one warning gives the two
addresses and the likely cause:

- If a host name resolves to loopback, give the node its real address.
- If the other node's host name does not resolve, correct the name, or add it to DNS.
- If nothing answers at the port, start the node, or open the port in the firewall.
- If the other node answers but cannot connect back, open this node's port too, because each node
  dials the other.

Discovery cannot tell an unreachable node from a node that you have stopped. For example, a spare
host in a ``Static`` list causes the warning too. That is why the warning is not a lasting problem,
and does not fail the probe ``/problemz``.

You get one warning for each outage, and a line at the level ``INFO`` when the nodes connect. After
ten warnings in a minute, one further line names the remaining nodes. otpy does not warn about a
node that stays away on purpose, or whose refusal is already in the log.

## Read-only containers

By default, the nodes on one machine find each other through a shared folder, and keep their cookie
in your home directory. With a read-only root file system, they can write to neither. If
``OTPY_CLUSTER`` names a PostgreSQL or MySQL database, you have nothing to do, because the nodes
then use neither place.

Without ``OTPY_CLUSTER`` or ``--discovery``, the node runs alone, which is enough for cron and for
elections in a database. If it also has no home directory and no cookie, it is a local node, which
refuses ``Global`` names and hordes.

To use ``otpy ls``, ``--nodes`` or ``--discovery local`` in such a container, mount a writable
``/tmp`` and set ``OTPY_COOKIE``. ``--state-dir`` always needs a writable volume.
"""

from otpy._distribution._machines.dialing import Entry
from otpy._distribution.strategies import Here, LocalDirectory, Opened, Opens, Static, Strategy
from otpy.discovery._dns import Dns
from otpy.discovery._gossip import Gossip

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
