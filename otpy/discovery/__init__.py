"""Strategies by which nodes find each other, for ``start_node(..., discovery=[...])``.

The default is ``LocalDirectory``. If you combine strategies and several find the same node, the
address from the first one is used. A custom strategy needs a single method::

    class Consul:
        def found(self) -> list[Entry]:
            return [Entry("a@10.0.0.2", "10.0.0.2", 9100)]

A thread of the node calls ``found`` of each strategy in turn, every 0.25 s, and the node connects
to at most 1,000 of the results. If ``found`` raises, the error is logged once and its last result
stays valid. A node that is no longer found keeps its connection.

``otpy run --discovery`` replaces the search on the same machine. If web workers or other nodes on
that machine should still find the node, also pass ``--discovery local``.

## When a node cannot be reached

If a node has been found for ``net_ticktime`` and still cannot be reached, one warning gives the two
addresses and the likely cause: a host name that resolves to loopback or not at all, or a closed
port. Each node dials the other, so both ports must be open.

A node that you have stopped causes the same warning, so it does not fail the probe ``/problemz``.

## Read-only containers

By default, the nodes on one machine find each other through a shared folder, and keep their cookie
in your home directory. They need neither if ``OTPY_CLUSTER`` names a PostgreSQL or MySQL database.

Otherwise, a node on a read-only file system runs alone unless it has ``--discovery``. That is
enough for cron and for elections in a database. If the node also has no home directory and no
cookie, it refuses ``Global`` names and hordes. To use ``otpy ls`` or ``--nodes`` in such a
container, mount a writable ``/tmp`` and set ``OTPY_COOKIE``.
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
