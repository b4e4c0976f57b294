"""The mesh: the router of a node, which keeps a session with every node that it knows.

It decides which nodes to connect to. ``connection.py`` does the rest for each of them.

| reason not to dial a node                                       | decided by                |
|-----------------------------------------------------------------|---------------------------|
| it was cut off, or this node has excluded it; it is also        | ``Mesh.is_blocked``       |
| refused when it dials                                           |                           |
| it drained, or this node drains                                 | ``_machines/dialing.py``  |
| ``auto_connect`` forbids it                                     | ``_machines/dialing.py``  |
| one of the two is hidden, and nothing waits for a session       | ``Connection``            |
| too many handshakes are under way, and nothing waits            | ``HandshakeQueue``        |
"""

import os
from collections.abc import Callable
from typing import TYPE_CHECKING

from otpy import __version__
from otpy._distribution import handshake
from otpy._distribution._exits import Exits
from otpy._distribution._machines.base_names import Named, short_name
from otpy._distribution._machines.dialing import AutoConnecting, Dialing, Entry, tcp
from otpy._distribution._machines.handshake_queue import HandshakeQueue
from otpy._distribution._outages import Outages
from otpy._distribution._releases import Releases
from otpy._distribution.codec.format import Buffer
from otpy._distribution.connection import Connection
from otpy._distribution.membership import Membership
from otpy._distribution.renaming import latest_incarnation, routing_of
from otpy._distribution.strategies import Finding
from otpy._distribution.transport import Handler, Link, Transport
from otpy._runtime.connections import is_of
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.ports import NodeType
from otpy._runtime.remote_limits import HAS_LIMITS
from otpy.terms.signals import Signal

if TYPE_CHECKING:
    from otpy._distribution.start import MeshOptions

LOG = logger("otpy.mesh")
# Fractions of net_ticktime: between ticks, between checks of the sessions, and of silence. The
# second check in a row that finds such silence ends the session, so within 14/16 of net_ticktime.
TICK_SHARE, CHECK_SHARE, SILENCE_SHARE = 1 / 4, 1 / 16, 3 / 4


class Mesh:
    """The router of a node. Made by ``start_mesh``."""

    def __init__(
        self,
        node: Node,
        options: "MeshOptions",
        announced: str,
        discovery: Finding,
        transport: Callable[[Handler], Transport],
    ) -> None:
        self.node = node
        self.named = Named(node.name, options.base_name or short_name(node.name))
        self.host = options.host or ""
        self.announced = announced  # the host for other nodes, which cannot connect to "0.0.0.0"
        self.port = 0
        self.discovery = discovery
        self.listing = options.listing  # the same as ``discovery``, if the nodes are in a table
        self.timings = options.timings
        self.dialing = Dialing(node.name, dial_again=self.timings.dial_again)
        self.auto = AutoConnecting(options.auto_connect)
        self.handshakes = HandshakeQueue(self.timings.handshakes)
        self.tick = options.net_ticktime
        self.hidden = options.hidden
        # True if this node only inspects others. They then log its connection at debug level.
        self.inspects = options.inspects
        self.serves = options.is_service
        self.connections: dict[str, Connection] = {}  # with all nodes that this one knows, by name
        self.connected: dict[str, Connection] = {}  # those whose session is up
        self.by_rid: dict[bytes, Connection] = {}  # by the id of the other node's link
        self.refused: dict[str, None] = {}  # the nodes that were cut off
        self.turned_away: dict[str, str] = {}  # the reason last logged for refusing a node's hello
        self.releases = Releases(self)
        # An in-memory network needs no warnings, because only tests disconnect it. If the nodes are
        # in a table, the listing reports unreachable nodes itself.
        self.outages = Outages(self) if options.network is None and self.listing is None else None
        self.stopped = False
        self.checked_at = float("inf")  # when ``_check_silence`` last ran
        self.wire = transport(self)
        self.routing, self.inward = routing_of(self)
        self.route, self.stream = self.routing.route, self.routing.stream
        self.stream_from_thread = self.routing.stream_from_thread
        self.send_now, self.when_free = self.routing.send_now, self.routing.when_free
        # A node that does not connect by itself takes no part, because it would look like half of
        # a broken pair.
        takes_part = options.prevent_overlapping_partitions and options.auto_connect == "always"
        self.membership = Membership(self, self.tick / 2 if takes_part else None)
        self.exits = Exits(self)
        self.views = self.membership.views.ask

    @property
    def address(self) -> str:
        place = tcp(self.announced, self.port)
        return place if self.listing is None else f"{place}#{self.listing.key}"

    # The ``Router`` protocol, from any thread. Its other methods are those of ``routing``.

    def nodes(self, which: NodeType = "visible") -> list[str]:
        connected = list(self.connected.items())  # copied, because the I/O thread changes it
        return sorted(name for name, connection in connected if is_of(which, connection.hidden))

    def understands(self, node: str, word: str) -> bool:
        """Return whether a connected node has ``word`` in its hello: see ``handshake.py``."""
        connection = self.connected.get(node)
        return connection is not None and word in connection.understood

    def is_otpy(self, node: str) -> bool:
        return node in self.connected

    def reach(self, node: str, done: Callable[[bool], None], asked: bool = False) -> None:
        """Connect to a known node and call ``done`` with whether it is connected.

        ``asked`` means that the user asked for the connection, so ``auto_connect`` is ignored.
        """

        def begin() -> None:
            if node == self.node.name or node in self.connected:
                done(True)
                return
            connection = self._known(node)
            may = self.may_open(node) and (asked or self.auto.may(node))
            if connection is None or not may:
                done(False)
                return
            if asked:
                self.auto.ask(node)
            connection.reach(done)

        self.wire.soon(begin)

    def join(self, node: str, address: str) -> None:
        """Stay connected to a node at ``tcp://host:port`` that the discovery does not find."""

        def begin() -> None:
            connection = self._connection(node, address)
            connection.mentioned_until = float("inf")
            self.auto.ask(node)
            connection.open()

        self.wire.soon(begin)

    def leave(self, node: str, done: Callable[[bool], None]) -> None:
        """End the session until the next message, and call ``done`` with whether there was one."""

        def end() -> None:
            had = node in self.connected
            connection = self.connections.get(node)
            if connection is not None:
                connection.end("disconnect")
            done(had)

        self.wire.soon(end)

    def cut(self, node: str) -> None:
        """End the session and refuse the node until ``heal``. For tests and demos."""

        def end() -> None:
            self.refused[node] = None
            connection = self.connections.get(node)
            if connection is not None:
                connection.end("cut")

        self.wire.soon(end)

    def heal(self, node: str) -> None:
        """Undo ``cut``."""

        def begin() -> None:
            self.refused.pop(node, None)
            connection = self._known(node)
            if connection is not None and self.auto.may(node):
                connection.open_now()

        self.wire.soon(begin)

    def drain(self) -> None:
        """Open and accept no more connections. Sessions that are up stay up."""

        def begin() -> None:
            self.dialing.draining = True
            self.membership.leave()
            for connection in self.connections.values():
                if connection.link is None:
                    connection.fail_waiting()

        self.discovery.leave()
        self.wire.soon(begin)

    def stop(self, drains: bool = True) -> None:
        """Send a goodbye to every peer and close. Signals routed after that are unreachable.

        With ``drains``, the goodbye says that this incarnation of the node does not come back.
        """
        if self.stopped:
            return
        self.discovery.leave()

        def end() -> None:
            self.stopped = True
            self.dialing.draining = self.dialing.draining or drains
            for connection in list(self.connections.values()):
                connection.end("stopped")

        self.wire.stop(end)
        self.discovery.close()  # after the goodbye, because it may wait for a look-up
        self.stopped = True
        self.routing.close()

    def crash(self) -> None:
        """Close every connection without a goodbye, as if the OS process was killed. For tests."""
        self.stopped = True
        self.discovery.close()
        self.wire.stop()

    # On the I/O thread.

    def start(self, port: int) -> None:
        """Listen, start the discovery and connect. Raises any exception of the discovery.

        The caller then closes the transport and the discovery.
        """
        self.port = self.wire.bind(self.host, port)
        here = Entry(self.node.name, self.announced, self.port, os.getpid(), self.hidden)
        self.discovery.open(here, latest_incarnation(self.node), self.wire, self._found)
        self.wire.soon(self._ticks)
        self.wire.soon(self._check_silence)
        self.wire.soon(self.membership.start)
        self.wire.start(self.node.name)

    def _ticks(self) -> None:
        self.wire.later(self.tick * TICK_SHARE, self._ticks)
        for connection in self.connected.values():
            connection.control(b"T")

    def _check_silence(self) -> None:
        self.wire.later(self.tick * CHECK_SHARE, self._check_silence)
        self._report_pause()
        now = self.node.clock.now()
        for connection in list(self.connected.values()):
            connection.check_silence(now, self.tick * SILENCE_SHARE)

    def _report_pause(self) -> None:
        """Log that this node did not run for so long that the others have taken it for dead."""
        now = self.node.clock.boottime()
        paused = now - self.checked_at - self.tick * CHECK_SHARE
        self.checked_at = now
        if paused > self.tick * SILENCE_SHARE:
            LOG.warning(
                "%s: this program did not run for %.0f s, because it or its host was suspended or "
                "blocked; other nodes may have taken over its work",
                self.node.name,
                paused,
            )

    # Which nodes to connect to.

    def is_blocked(self, name: str) -> bool:
        """Return whether a node is neither dialed nor accepted."""
        return name in self.refused or self.membership.is_excluded(name)

    def may_open(self, name: str) -> bool:
        return not (self.is_blocked(name) or self.dialing.draining or self.stopped)

    def may_dial(self, name: str) -> bool:
        """Return whether a node may be dialed: not for a while after it has drained.

        This does not consider ``auto_connect``.
        """
        return self.may_open(name) and self.dialing.may(name, self.node.clock.now())

    def _connection(self, name: str, address: str) -> Connection:
        connection = self.connections.get(name)
        if connection is None:
            self._forget_departed()
            connection = self.connections[name] = Connection(self, name, address)
        connection.address = address
        return connection

    def connection_to(self, entry: Entry) -> Connection:
        return self.connections.get(entry.name) or self._connection(entry.name, entry.address)

    def _known(self, name: str) -> Connection | None:
        """The connection with a node that is known by now or found; None for an unknown node."""
        connection = self.connections.get(name)
        if connection is not None:
            return connection
        entry = self.discovery.get(name)
        if entry is None or name == self.node.name:
            return None
        return self._connection(name, entry.address)

    def forget(self, name: str) -> None:
        """Remove a node that does not come back: each command that inspects nodes is a new one."""
        self.connections.pop(name, None)
        self.attempt_ended(name)
        self.dialing.forget(name)
        self.wire.exit_watch.forget(name)
        self.node.counts.traffic.pop(name, None)
        self.node.connections.sessions.forget_node(name)

    def _forget_departed(self) -> None:
        """Keep only the nodes that left last, because names such as those of pods never return."""
        kept = self.timings.departed_nodes
        if len(self.connections) - len(self.connected) > kept:
            departed = [one for one in self.connections.values() if one.has_departed()]
            for one in sorted(departed, key=lambda one: -one.ended_at)[kept:]:
                self.forget(one.name)

    def _found(self, entries: list[Entry]) -> None:
        if self.hidden:
            return
        for entry in self.dialing.wanted(entries, self.connected, self.node.clock.now()):
            if self.auto.may(entry.name):
                self._connection(entry.name, entry.address).dial()
        if self.outages is not None:
            self.outages.update(entries)

    def seek(self, name: str, address: str | None) -> None:
        """Connect to a node that another node has named.

        ``address`` is None if the reason is that this node no longer excludes it.
        """
        if name == self.node.name or name in self.connected or not self.may_dial(name):
            return
        connection = self.connections.get(name)
        joined = connection is not None and connection.mentioned_until == float("inf")
        if address and not joined:  # the user knows the address of a joined node better
            connection = self._connection(name, address)
        if connection is None:
            return
        connection.mention()
        if not self.auto.may(name):
            return
        if address is None:
            connection.open_now()
        else:
            connection.dial()

    def dial_queued(self) -> None:
        """Dial the nodes that wait in the queue of handshakes, as far as there are places."""
        while (name := self.handshakes.next()) is not None:
            connection = self.connections[name]
            if self.auto.may(name):
                connection.open()
            if connection.link is None:
                self.attempt_ended(name)

    def drop_unknown_from_queue(self) -> None:
        """Cancel the queued dials to nodes that are no longer discovered, mentioned or awaited."""
        for name in self.handshakes.first | self.handshakes.again:
            connection = self.connections[name]
            if connection.is_mentioned or connection.is_awaited or self.discovery.get(name):
                continue
            if connection.dialed:
                self.attempt_ended(name)
            else:
                self.forget(name)

    def attempt_ended(self, name: str) -> None:
        """Take a node out of the queue of handshakes, with or without a session."""
        if name in self.handshakes.postponed:
            self.membership.changed()
        self.handshakes.ended(name)

    # For the routing.

    def route_later(self, name: str, signal: Signal, buffers: list[Buffer]) -> None:
        """Send a signal that found no session, or keep it until there is one."""
        connection = self._known(name)
        may = name in self.connected or (self.may_dial(name) and self.auto.may(name))
        if connection is None or not may:
            self.node.delivery.unreachable(signal)
        else:
            connection.send(signal, buffers)

    def overloaded(self, name: str) -> None:
        """End the session with a node that reads more slowly than this one sends.

        Otpy's own processes never wait for a busy peer, so their messages would pile up.
        """
        # Each message above the limit causes a call, and the first one ends the session.
        connection = self.connected.get(name)
        if connection is not None:
            self.node.events.emit("peer_overloaded", peer=name)
            LOG.warning("%s: %s reads too slowly, session ended", self.node.name, name)
            connection.end("overloaded")

    # The ``Handler`` protocol of the transport.

    def on_inbound(self, rid: bytes, data: bytes) -> None:
        kind = data[:1]
        connection = self.by_rid.get(rid)
        if kind == b"H":
            self._on_hello(rid, data[1:])
        elif connection is None:
            self.wire.answer(rid, b"B")
        else:
            try:
                connection.on_inbound(rid, kind, data)
            except handshake.Malformed as error:
                LOG.warning("%s sent no proper frame %r: %s", connection.name, kind, error)

    def _on_hello(self, rid: bytes, data: bytes) -> None:
        hello = handshake.read_hello(data, self.node.name, self.routing.barred_start)
        if isinstance(hello, handshake.Refusal):
            self._turn_away(rid, hello)
        elif self.is_blocked(hello.name) or self.dialing.draining:
            self.wire.answer(rid, self.goodbye())
        elif not self.releases.refuses(rid, hello):
            self.dialing.heard(hello.creation)
            self.exits.on_hello(hello)
            self._connection(hello.name, hello.address).on_hello(rid, hello)

    def hello(self, wanted: str) -> bytes:
        """The frame that opens a link to the node ``wanted``."""
        me = self.node.creation
        facts = {
            handshake.INSPECTS: self.inspects,
            HAS_LIMITS: self.node.delivery.remote_limits.has_limits,
            handshake.SERVES: self.serves,
            handshake.STARTS: self.listing is not None and self.listing.is_starting,
        }
        hello = handshake.Hello(
            handshake.PROTOCOL,
            me.node,
            me.started,
            me.bits,
            self.address,
            wanted,
            self.hidden,
            (*handshake.UNDERSTOOD, *(word for word, applies in facts.items() if applies)),
            self.named.base_name,
            self.wire.exit_watch.identity,
            __version__,
        )
        return handshake.frame(b"H", hello)

    def goodbye(self) -> bytes:
        """The frame that refuses a link or ends a session."""
        if not self.dialing.draining:
            return b"B"
        me = self.node.creation
        return handshake.frame(b"B", handshake.Goodbye(me.started, me.bits))

    def _turn_away(self, rid: bytes, refusal: handshake.Refusal) -> None:
        hello = refusal.misdirected
        if hello is not None and (own := self._own_attempt(rid, hello.wanted)):
            own.reached_itself()
            return
        if hello is not None:
            self.wire.answer(rid, handshake.frame(b"I", self.named))
        else:
            self.wire.answer(rid, b"R" + refusal.why.encode())
        if hello is not None and self.named.is_namesake(Named(hello.name, hello.base_name)):
            self.discovery.set_name(hello.address, hello.name)
        elif self.turned_away.get(refusal.name) != refusal.why:
            self.turned_away[refusal.name] = refusal.why
            LOG.warning("%s refused %s: %s", self.node.name, refusal.name, refusal.why)
            self.on_refusal(refusal.name, 1, refusal.why)

    def _own_attempt(self, rid: bytes, wanted: str) -> Connection | None:
        """Return the outgoing connection behind link ``rid``, if this node has dialed itself.

        That happens when ``wanted`` is this node's name with a different host after the ``@``.
        """
        connection = self.connections.get(wanted)
        is_own = connection and connection.link and connection.link.rid == rid
        return connection if is_own and short_name(wanted) == short_name(self.node.name) else None

    def on_reply(self, link: Link, data: bytes) -> None:
        connection = self._with(link)
        if connection is not None:
            try:
                connection.on_reply(data[:1], data[1:])
            except handshake.Malformed:
                connection.end("malformed")

    def on_refusal(self, hosts: str, count: int, why: str) -> None:
        self.node.events.emit("connection_refused", hosts=hosts, reason=why, count=count)

    def closed(self, link: Link, refused: str) -> None:
        connection = self._with(link)
        if connection is None:
            link.close()
        else:
            connection.closed(refused)

    def _with(self, link: Link) -> Connection | None:
        return next((found for found in self.connections.values() if found.link is link), None)
