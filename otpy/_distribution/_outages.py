"""The warnings about nodes that the discovery finds, and that this node cannot reach.

Rules. An *outage* is the time in which a node is found and not connected. It gets one warning,
when it has lasted ``net_ticktime`` and an attempt to connect has failed. It ends when the node
connects, or has not been found for a while, so names that never return take no memory.

Time does not count while one of the two nodes stays away on purpose. An outage gets no warning if
the log already has a refusal that explains it. After ``MAX_WARNINGS`` warnings in a minute, further
nodes are only listed in one summary line.

Finding the cause may block, so a thread of its own does that. The rest runs on the I/O thread.
"""

import threading
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Literal

import msgspec

from otpy._distribution._causes import Listener, explain
from otpy._distribution._machines.dialing import Entry, Failure
from otpy._runtime.logger import logger
from otpy._runtime.scheduler import start_thread
from otpy.terms.errors import NodeError

if TYPE_CHECKING:
    from otpy._distribution.mesh import Mesh

LOG = logger("otpy.mesh")
MAX_WARNINGS = 10  # maximum number of detailed warnings per ``WARNING_INTERVAL``
WARNING_INTERVAL = 60.0  # seconds
MAX_NAMES = 20  # maximum number of nodes that the summary line lists by name
# An outage is remembered for this many ``net_ticktime`` periods after the discovery last found the
# node, because DNS may return different addresses in each answer.
KEPT_TICKS = 6


class Outage(msgspec.Struct):
    """A period in which the discovery finds a node, but the node is not connected."""

    entry: Entry
    found_at: float  # the time of the latest poll that found the node
    seconds: float = 0.0  # how long the node has been found without being connected
    state: Literal["new", "examined", "deferred", "logged"] = "new"


class Outages:
    def __init__(self, mesh: "Mesh") -> None:
        self.mesh = mesh
        self.outages: dict[str, Outage] = {}
        self.polled_at = float("-inf")
        self.warnings = 0  # the number of warnings logged in the current interval
        self.interval_ends = float("inf")
        self.is_examining = False

    def update(self, entries: list[Entry]) -> None:
        """Compare the nodes that the discovery has just found with those that are connected."""
        mesh, now = self.mesh, self.mesh.node.clock.now()
        for entry in entries:
            if not (entry.hidden or entry.name == mesh.node.name or entry.name in mesh.connected):
                self._count(entry, now)
        self.polled_at = now
        if self.outages:
            self._end_outages(entries, now)
            self._examine_due(entries)
        if now >= self.interval_ends:
            self._end_interval()

    def _count(self, entry: Entry, now: float) -> None:
        outage = self.outages.setdefault(entry.name, Outage(entry, now))
        if self._is_deliberate(entry.name):
            outage.seconds = 0.0
        elif outage.found_at == self.polled_at:
            outage.seconds += now - self.polled_at
        outage.entry = entry
        outage.found_at = now

    def _is_deliberate(self, name: str) -> bool:
        mesh = self.mesh
        connection = mesh.connections.get(name)
        has_declined = connection is not None and connection.failure == "declined"
        return has_declined or not mesh.may_open(name) or not mesh.auto.may(name)

    def _end_outages(self, entries: list[Entry], now: float) -> None:
        mesh = self.mesh
        names = {entry.address: entry.name for entry in entries}
        for name, outage in list(self.outages.items()):
            reached = name
            if outage.found_at != now and name not in mesh.connected:
                # The node at this address may have answered with a name other than the guessed one.
                reached = names.get(outage.entry.address, name)
            if reached in mesh.connected:
                del self.outages[name]
                if outage.state == "logged":
                    LOG.info("%s has now reached %s", mesh.node.name, reached)
            elif now - outage.found_at > KEPT_TICKS * mesh.tick:
                del self.outages[name]

    def _unexplained_failure(self, name: str) -> Failure | None:
        """Return how the latest attempt failed, or None if the reason has already been logged."""
        connection = self.mesh.connections.get(name)
        if connection is None or connection.complaints or name in self.mesh.turned_away:
            return None
        return connection.failure

    def _examine_due(self, entries: list[Entry]) -> None:
        if self.is_examining:
            return
        due: list[tuple[Outage, Failure]] = []
        for name, outage in self.outages.items():
            is_found = outage.found_at == self.polled_at
            is_due = is_found and outage.state == "new" and outage.seconds >= self.mesh.tick
            if is_due and (failure := self._unexplained_failure(name)):
                due.append((outage, failure))
        if not due:
            return
        name = f"otpy-outages-{self.mesh.node.name}"
        thread = threading.Thread(target=self._examine, args=(due, entries), name=name, daemon=True)
        with suppress(NodeError):  # if the thread cannot start, the next poll retries
            start_thread(thread)
            self.is_examining = True

    def _examine(self, due: list[tuple[Outage, Failure]], entries: list[Entry]) -> None:
        """Find the cause of each outage. This runs on its own thread, because it may block."""
        mesh = self.mesh
        try:
            me = Listener(Entry(mesh.node.name, mesh.announced, mesh.port), mesh.host, entries)
            for outage, failure in due:
                if mesh.stopped:
                    return
                entry = outage.entry
                has_answered = entry.name in mesh.dialing.incarnations
                is_duplicate = not has_answered and me.is_duplicate(entry)
                text = None if is_duplicate else explain(me, entry, failure)
                mesh.wire.soon(partial(self._warn, outage, text))
        finally:
            mesh.wire.soon(self._end_examination)

    def _end_examination(self) -> None:
        self.is_examining = False

    def _warn(self, outage: Outage, text: str | None) -> None:
        name = outage.entry.name
        is_over = self.outages.get(name) is not outage or name in self.mesh.connected
        if is_over or self._is_deliberate(name):
            return
        if text is None:
            outage.state = "examined"
        elif self.warnings >= MAX_WARNINGS:
            outage.state = "deferred"
        else:
            outage.state = "logged"
            if not self.warnings:
                self.interval_ends = self.mesh.node.clock.now() + WARNING_INTERVAL
            self.warnings += 1
            LOG.warning("%s", text)

    def _end_interval(self) -> None:
        self.warnings = 0
        self.interval_ends = float("inf")
        deferred = [outage for outage in self.outages.values() if outage.state == "deferred"]
        if not deferred:
            return
        for outage in deferred:
            outage.state = "logged"
        names = [outage.entry.name for outage in deferred[:MAX_NAMES]]
        LOG.warning(
            "%s cannot reach %d more of the nodes that it has discovered: %s%s",
            self.mesh.node.name,
            len(deferred),
            ", ".join(names),
            ", ..." if len(deferred) > MAX_NAMES else "",
        )
