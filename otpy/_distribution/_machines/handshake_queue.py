"""The order in which a node dials others, so that only a few handshakes are under way at a time.

A handshake costs both nodes processor time, and is given up after some seconds. If all nodes of a
large cluster dialed each other at once on busy machines, all handshakes would be too slow together,
and would be repeated.

Rules. Every link takes a place while it is being opened. Only a dial that nobody waits for queues
for a place: a node answers a hello, and dials for a signal or a caller, at once. So two nodes never
wait for each other's places. A node that has never been dialed comes before one that is tried
again.

A node whose first dial had to wait is *postponed* until that attempt ends. It counts as reachable,
because otherwise the peers would take the wait for an overlapping partition.

An attempt to reach a silent host frees its place, but still holds four file descriptors. So only
the latest ``MAX_SILENT`` of these attempts stay open.
"""

from collections.abc import Sequence

import msgspec

# The maximum number of open connection attempts to hosts that have not answered. With the default
# of eight handshakes at a time, this gives each host more than a second to answer.
MAX_SILENT = 32


class HandshakeQueue(msgspec.Struct):
    limit: int
    under_way: dict[str, None] = {}
    first: dict[str, None] = {}  # waiting, and never dialed before
    again: dict[str, None] = {}  # waiting for another attempt
    postponed: dict[str, None] = {}
    # Unanswered attempts that are still open but no longer count toward ``limit``, oldest first.
    silent: dict[str, None] = {}

    def is_queued(self, name: str) -> bool:
        return name in self.first or name in self.again

    def prefer(self, names: Sequence[str]) -> None:
        """Move these nodes to the front of the queue, because they are likely to answer."""
        self.first = {name: None for name in names if name in self.first} | self.first
        self.again = {name: None for name in names if name in self.again} | self.again

    def fell_silent(self, name: str) -> str | None:
        """Stop counting an unanswered attempt toward ``limit``.

        If there are now too many such attempts, return the node whose attempt should be cancelled.
        """
        self.release(name)
        self.silent[name] = None
        if len(self.silent) <= MAX_SILENT:
            return None
        oldest = next(iter(self.silent))
        del self.silent[oldest]
        return oldest

    def admits(self, name: str, is_first: bool) -> bool:
        """Return whether a node may be dialed now; if not, queue it."""
        if len(self.under_way) < self.limit:
            return True
        if is_first:
            self.first[name] = self.postponed[name] = None
        else:
            self.again[name] = None
        return False

    def began(self, name: str) -> None:
        """Give a place to a link that is being opened."""
        self.release(name)
        self.under_way[name] = None

    def release(self, name: str) -> None:
        """Free the place of a node, or take it out of the queue."""
        for names in (self.under_way, self.first, self.again, self.silent):
            names.pop(name, None)

    def ended(self, name: str) -> None:
        """Handle the end of an attempt, with or without a session."""
        self.release(name)
        self.postponed.pop(name, None)

    def next(self) -> str | None:
        """Take the next node to dial out of the queue; None if there is none, or no place."""
        waiting = self.first or self.again
        if not waiting or len(self.under_way) >= self.limit:
            return None
        name = next(iter(waiting))
        del waiting[name]
        return name
