"""The connections of a node with BEAM nodes, beside its own mesh.

A node's name decides which way a signal takes: a node that the mesh knows is reached by the mesh,
any other by Erlang's distribution protocol, if EPMD knows it.
"""

import socket
from collections.abc import Callable
from errno import EADDRINUSE
from functools import partial
from typing import Any

from otpy._behaviours._published import PublishedFunctions
from otpy._distribution.mesh import Mesh
from otpy._distribution.zeromq import Wire
from otpy._runtime.connections import is_of
from otpy._runtime.logger import logger
from otpy._runtime.ports import NodeType
from otpy._system.thread_locks import RLock
from otpy.beam._connection import BeamConnection
from otpy.beam._epmd import Places, Unreachable, epmd_port
from otpy.beam._functions import Published
from otpy.beam._greeting import Greeting
from otpy.beam._machines.etf import Codec, LocalNode
from otpy.beam._machines.handshake import Answering, Dialing, Here, Peer, Standing
from otpy.beam._machines.link import FRAGILE
from otpy.beam._options import Beam, ports_of
from otpy.beam._sockets import PlainSockets
from otpy.beam._tls import Contexts, Tls, failure
from otpy.terms.errors import BadArgument, NodeError
from otpy.terms.names import At
from otpy.terms.pid import Creation, Pid
from otpy.terms.signals import CastSignal, Message, Signal
from otpy.terms.values import in_seconds

LOG = logger("otpy.beam")
DIAL_AGAIN = 0.25  # seconds until a node dials again that has given way
MAX_LOGGED_REFUSALS = 1000  # nodes whose latest refusal is remembered, so that it is logged once
TICKS, CHECKS = 4, 16  # ticks and checks in one ``net_ticktime``
REGISTER_AGAIN = 1.0  # seconds between attempts after EPMD has ended
ACCEPT_AGAIN = 1.0  # seconds until connections are accepted again after a failure


class Beams:
    def __init__(self, mesh: "MeshWithBeams", options: Beam) -> None:
        node = mesh.node
        self.mesh = mesh
        self.node = node
        self.tick = float(in_seconds(options.net_ticktime))
        self.max_message = options.max_message
        self.timings = options.timings
        self.published = Published(options.functions)
        node.own(PublishedFunctions).by_name = self.published.by_name  # for agents
        self.codec = Codec()
        self.fragile = dict(FRAGILE)  # with the scopes of ``pg`` that run here, by their names
        if not isinstance(mesh.wire, Wire):
            raise BadArgument("beam= and network=: BEAM nodes are reached by real sockets only")
        self.sockets = PlainSockets(mesh.wire)
        self.connections: dict[str, BeamConnection] = {}
        self.closed = False  # true once the node drains: no connection begins any more
        # Called on the I/O thread when a connection has ended, with what the BEAM has monitored.
        self.on_end: Callable[[frozenset[Pid]], None] = lambda monitored: None
        self._options = options
        self._tls = None if options.tls is None else Contexts(options.tls)
        anywhere = options.allow_plain_tcp or options.tls is not None
        self._places = Places(epmd_port(options.epmd_port), anywhere)
        self._here = Here(node.name, 0, "")
        self._lock = RLock()  # a session begins and ends under it
        self._listener: socket.socket | None = None
        self._registration: socket.socket | None = None
        self._greetings: dict[Greeting, None] = {}  # the handshakes that other nodes have begun
        self._dialed: dict[BeamConnection, Greeting] = {}  # those that this node has begun
        self._complaints: dict[str, str] = {}

    # Starting and stopping.

    def start(self) -> None:
        """Listen, and register with EPMD. Raises ``NodeError``, and leaves nothing open then."""
        try:
            self._listener = listener = self._open()
            listener.setblocking(False)
            self._registration, from_epmd = self._register()
            # A BEAM learns the creation in the handshake. The other otpy nodes know these bits, so
            # they recognize the pids of this node that a BEAM passes on.
            creation = self.node.original_identity.bits or from_epmd
            self._here = Here(self.node.name, creation, self._options.cookie)
            self.codec.local = LocalNode(self.node.original_identity, self.node.name, creation)
            self.codec.peers = self.node.connections.peers
            self.sockets.soon(self._begin)
        except BaseException:
            self.stop()
            raise
        if self._options.allow_plain_tcp:
            LOG.warning(
                "%s speaks to BEAM nodes without encryption (allow_plain_tcp): who reads the "
                "network can take over every one of them",
                self.node.name,
            )

    def _open(self) -> socket.socket:
        """Listen at the host in the node's name, on the first free port that is allowed."""
        try:
            address = self._places.address(self.node.name.partition("@")[2])
        except Unreachable as error:
            raise NodeError(f"{self.node.name} cannot accept BEAM nodes: it {error}") from None
        ports = ports_of(self._options.port)
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        for port in ports:
            try:
                return socket.create_server((address, port), family=family)
            except OSError as error:
                if error.errno != EADDRINUSE or port == ports[-1]:
                    place = f"{address}, port {port}" if port else address
                    raise NodeError(
                        f"{self.node.name} cannot accept BEAM nodes at {place}: {error}"
                    ) from None
        raise AssertionError("there is always a port to try")

    def _begin(self) -> None:
        if self._listener is not None and self._registration is not None:
            self.sockets.watch(self._listener, self._accept)
            self.sockets.watch(self._registration, self._epmd_ended)
        self._ticks()
        self._check_silence()
        if self._options.tls is not None:
            self._renew_later(self._options.tls)

    def _later_on_pool(self, seconds: float, job: Callable[[], None]) -> None:
        """Run a job that may block after some seconds, unless the node drains already."""

        def submit() -> None:
            try:
                self.node.pool.submit(job)
            except RuntimeError:  # the system has no more threads
                self._later_on_pool(seconds, job)

        if not self.closed:
            self.sockets.later(seconds, submit)

    def _renew_later(self, files: Tls) -> None:
        """Read the certificates again after a while, for connections that begin then."""

        def renew() -> None:
            try:
                self._tls = Contexts(files)
            except BadArgument as error:
                LOG.error("%s keeps its certificates for BEAM nodes: %s", self.node.name, error)
            self.sockets.soon(lambda: self._renew_later(files))

        self._later_on_pool(self.timings.renewal_interval, renew)

    def _register(self) -> tuple[socket.socket, int]:
        assert self._listener is not None
        port: int = self._listener.getsockname()[1]
        sock, creation = self._places.register(self.node.name, port)
        sock.setblocking(False)
        return sock, creation

    def stop(self) -> None:
        self.closed = True
        self.sockets.stop(self._close)

    def _close(self) -> None:
        for connection in list(self.connections.values()):
            connection.end("stopped")
        for greeting in list(self._greetings):
            greeting.close()
        for sock in (self._listener, self._registration):
            if sock is not None:
                self.sockets.forget(sock)
                sock.close()

    def _epmd_ended(self) -> None:
        """Register again when EPMD has ended, with the creation that the node's pids have."""
        registration, self._registration = self._registration, None
        if registration is None:
            return
        self.sockets.forget(registration)
        registration.close()
        LOG.warning("%s: EPMD has ended; BEAM nodes cannot find this node", self.node.name)
        self._register_later()

    def _register_later(self) -> None:
        def register() -> None:
            try:
                sock, _ = self._register()
            except NodeError, OSError:
                self.sockets.soon(self._register_later)
            else:
                self.sockets.soon(lambda: self._registered(sock))

        self._later_on_pool(REGISTER_AGAIN, register)

    def _registered(self, sock: socket.socket) -> None:
        if self.closed:
            sock.close()
            return
        LOG.info("%s is registered with EPMD again", self.node.name)
        self._registration = sock
        self.sockets.watch(sock, self._epmd_ended)

    def _ticks(self) -> None:
        self.sockets.later(self.tick / TICKS, self._ticks)
        for connection in self._up():
            connection.tick()

    def _check_silence(self) -> None:
        self.sockets.later(self.tick / CHECKS, self._check_silence)
        now = self.node.clock.now()
        for connection in self._up():
            connection.check_silence(now, self.tick)

    # From any thread.

    def _up(self) -> list[BeamConnection]:
        return [one for one in self.connections.copy().values() if one.state == "up"]

    def names(self) -> list[str]:
        return [one.name for one in self._up()]

    def visible(self) -> list[str]:
        return [one.name for one in self._up() if one.visible]

    def silent(self, seconds: float) -> list[frozenset[Pid]]:
        """For each BEAM node that has been silent for so long, return the pids that it monitors."""
        since = self.node.clock.now() - seconds
        return [one.link.monitored() for one in self._up() if one.heard < since]

    def to(self, name: str) -> BeamConnection | None:
        """Return the connection with a node, begun if necessary; None if the node drains."""
        connection = self.connections.get(name)
        if connection is not None or self.closed:
            return connection
        with self._lock:
            connection = self.connections.get(name)
            if connection is None:
                connection = self.connections[name] = BeamConnection(self, name)
                self.sockets.soon(lambda: self._dial(connection))
        return connection

    # On the I/O thread: opening.

    def _dial(self, connection: BeamConnection) -> None:
        """Look a node up and connect to it, on a thread that may wait."""

        def dial() -> None:
            try:
                sock = self._places.open(connection.name)
            except Unreachable as error:
                why = str(error)
                self.sockets.soon(lambda: self._not_found(connection, why))
                return
            if self.closed:
                sock.close()
            else:
                self.sockets.soon(lambda: self._greet(connection, sock))

        connection.attempt = "finding"
        if not connection.expires:
            connection.expires = True
            timeout = self.timings.handshake_timeout
            self.sockets.later(timeout, lambda: self._expire(connection))
        try:
            self.node.pool.submit(dial)
        except RuntimeError as error:  # the system has no more threads
            self._not_found(connection, f"cannot be looked up: {error}")

    def _not_found(self, connection: BeamConnection, why: str) -> None:
        if connection.state == "opening":
            self.log_refusal(connection.name, why)
            connection.end("not_found")

    def _greet(self, connection: BeamConnection, sock: socket.socket) -> None:
        """Begin the handshake, unless the other node has connected in the meantime."""
        if not self.may_introduce(connection):
            sock.close()
            return
        if self._tls is not None:
            try:
                sock = self._tls.wrap(sock, connection.name.partition("@")[2])
            except OSError as error:
                sock.close()
                self._not_found(connection, failure(error))
                return
        side = Dialing(self._here, connection.name, self._challenge(), self._standing)
        greeting = self._dialed[connection] = Greeting(self, sock, side, connection)
        greeting.begin()

    def may_introduce(self, connection: BeamConnection) -> bool:
        """Return whether this node may introduce itself to another one, which it has dialed.

        Two connections at a time would end each other. If the handshake of the other node fails,
        ``greeted`` dials again.
        """
        if connection.state != "opening" or self.closed or self.is_greeting(connection.name):
            connection.attempt = "none"
            return False
        return True

    def is_greeting(self, name: str) -> bool:
        """Return whether a node has begun a handshake that this one has agreed to."""
        sides = [greeting.side for greeting in self._greetings]
        return any(side.peer is not None and side.peer.name == name for side in sides)

    def _expire(self, connection: BeamConnection) -> None:
        if connection.state == "opening":
            greeting = self._dialed.get(connection)
            why = "has not completed the handshake in time"
            if greeting is not None and greeting.encrypts:
                why += "; a node without TLS does not answer this one"
            self.log_refusal(connection.name, why)
            connection.end("no answer")

    def _challenge(self) -> int:
        return self.node.entropy.getrandbits(32)

    def _standing(self, name: str) -> Standing:
        if name == self.node.name or self.mesh.knows(name):
            return "taken"  # a node without ``beam=`` is unknown to EPMD, so its name seems free
        if any(greeting.proved == name for greeting in self._greetings):
            return "connected"  # for the other node it is up already
        connection = self.connections.get(name)
        if connection is None:
            return "none"
        if connection.state == "up":
            return "connected"
        return "dialing" if connection.attempt == "greeting" else "none"

    def _accept(self) -> None:
        assert self._listener is not None
        try:
            sock, (host, *_) = self._listener.accept()
        except BlockingIOError:
            return  # the other side has given up
        except OSError as error:  # no more files may be open: a pause, or this would be tried on
            LOG.error("%s cannot accept a BEAM node: %s", self.node.name, error)
            self.sockets.forget(self._listener)
            self.sockets.later(ACCEPT_AGAIN, self._listen)
            return
        if self.closed:
            sock.close()
            return
        try:
            if self._tls is not None:
                sock = self._tls.wrap(sock)
            side = Answering(self._here, self._challenge(), self._standing)
            greeting = Greeting(self, sock, side, host=host)
        except OSError:  # the other side has given up
            sock.close()
            return
        self._greetings[greeting] = None
        if len(self._greetings) >= self.timings.handshakes:
            self.sockets.forget(self._listener)  # the others wait in the queue of the system

    def _listen(self) -> None:
        if self._listener is not None and not self.closed:
            self.sockets.watch(self._listener, self._accept)

    def replace(self, name: str) -> None:
        """Close a connection that a node had opened just before it opened the current one."""
        for greeting in [one for one in self._greetings if one.proved == name]:
            greeting.close()

    def greeted(self, greeting: "Greeting") -> None:
        """Forget a handshake that another node began, and dial it if that is still necessary."""
        if greeting not in self._greetings:
            return
        del self._greetings[greeting]
        if len(self._greetings) == self.timings.handshakes - 1:
            self._listen()
        peer = greeting.side.peer
        connection = None if peer is None else self.connections.get(peer.name)
        if connection is not None and connection.state == "opening":
            self.sockets.soon(lambda: self._dial_again(connection))

    def gave_way(self, connection: BeamConnection) -> None:
        """Wait for the connection that the other node opens, and dial again if none comes.

        The other node may have meant a connection that was just ending.
        """
        connection.attempt = "none"
        self.sockets.later(DIAL_AGAIN, lambda: self._dial_again(connection))

    def _dial_again(self, connection: BeamConnection) -> None:
        if connection.state == "opening" and connection.attempt == "none":
            self._dial(connection)

    def accepted(self, sock: socket.socket, peer: Peer, release: int, early: bytes) -> None:
        """Begin a session with a node that has proved that it knows the cookie."""
        before = self.connections.get(peer.name)
        if before is not None and before.state == "up":
            before.end("restarted")
        if self.closed:
            sock.close()
            return
        with self._lock:
            connection = self.connections.get(peer.name)
            if connection is None:
                connection = self.connections[peer.name] = BeamConnection(self, peer.name)
        self._complaints.pop(peer.name, None)
        LOG.info("%s: the BEAM node %s is up", self.node.name, peer.name)
        connection.begin(sock, peer, release)
        self.node.connections.peer_up(Creation(0, peer.name, peer.creation), hidden=True)
        connection.read(early)
        connection.notify(True)

    def log_refusal(self, name: str, why: str) -> None:
        if self._complaints.get(name) != why:
            if len(self._complaints) >= MAX_LOGGED_REFUSALS:
                self._complaints.clear()
            self._complaints[name] = why
            LOG.warning("%s: the node %s %s", self.node.name, name, why)

    # On the I/O thread: ending.

    def ended(self, connection: BeamConnection, reason: str) -> None:
        """End a connection, or an attempt: all that waits for it fails."""
        name, node = connection.name, self.node
        if connection.state == "over":
            return
        greeting = self._dialed.pop(connection, None)
        if greeting is not None:
            greeting.close()  # else the other node would take the connection for one that is up
        was_up = connection.state == "up"
        if was_up:
            node.connections.monitors.end(name)
        with self._lock:
            if self.connections.get(name) is connection:
                del self.connections[name]
            if was_up:
                node.connections.sessions.end(name)
        connection.close()
        if was_up:
            LOG.info("%s: the BEAM node %s is down (%s)", node.name, name, reason)
            node.connections.peer_down(Creation(0, name, connection.creation), reason)
            self.on_end(connection.link.monitored())
        self.mesh.routing.free(name)
        connection.notify(False)


class MeshWithBeams(Mesh):
    def __init__(self, beam: Beam, *args: Any) -> None:
        super().__init__(*args)
        self.beams = Beams(self, beam)
        self._route = self.route
        self.route = self._route_either
        self.stream = partial(self._stream_either, self.stream)
        self.stream_from_thread = partial(self._stream_either, self.stream_from_thread)

    def _way(self, name: str) -> BeamConnection | None:
        """Return the connection for a signal to a node; None if the mesh leads there."""
        connection = self.beams.connections.get(name)
        if connection is not None:
            return connection
        return None if self.knows(name) else self.beams.to(name)

    def knows(self, name: str) -> bool:
        return name in self.connections or self.discovery.get(name) is not None

    def _route_either(self, node: str, signal: Signal, session: int | None = None) -> None:
        connection = self.beams.connections.get(node) or self._way(node)
        if connection is None:
            if self.knows(node):
                self._route(node, signal, session)
            else:  # the node drains; signals for a BEAM may have no form for the mesh
                self.node.delivery.unreachable(signal)
            return
        over = session is not None and session != connection.session
        if self.routing.unnotified and not over:
            over = self.routing.is_late(node, getattr(signal, "sender", None))
        if over:  # its sender is notified of the end of that session by a ``NodeGone``
            self.node.events.emit("send_unreachable", signal=type(signal).__name__)
        else:
            connection.send(signal)

    def _stream_either(
        self, by_mesh: Callable[..., None], sender: Pid, dest: Pid | At, cast: bool, body: Any
    ) -> None:
        if self._way(dest.node) is None and self.knows(dest.node):
            by_mesh(sender, dest, cast, body)
        else:
            self._route_either(dest.node, (CastSignal if cast else Message)(sender, dest, body))

    def nodes(self, which: NodeType = "visible") -> list[str]:
        """The connected nodes, by name. BEAM nodes have hidden connections."""
        found = super().nodes(which)
        return sorted(found + self.beams.names()) if is_of(which, True) else found

    def reach(self, node: str, done: Callable[[bool], None], asked: bool = False) -> None:
        connection = None if node == self.node.name else self._way(node)
        if connection is None:
            super().reach(node, done, asked)
            return

        def begin() -> None:
            if connection.state == "opening":
                connection.callers.append(done)
            else:
                done(connection.state == "up")

        self.beams.sockets.soon(begin)

    def leave(self, node: str, done: Callable[[bool], None]) -> None:
        connection = self.beams.connections.get(node)
        if connection is None:
            super().leave(node, done)
            return

        def end() -> None:
            was_up = connection.state == "up"
            connection.end("disconnect")
            done(was_up)

        self.beams.sockets.soon(end)

    def start(self, port: int) -> None:
        super().start(port)
        try:
            self.beams.start()
        except BaseException:
            self.wire.stop()
            raise

    def drain(self) -> None:
        self.beams.closed = True
        super().drain()

    def crash(self) -> None:
        self.beams.stop()
        super().crash()

    def stop(self, drains: bool = True) -> None:
        if not self.stopped:
            self.beams.stop()
        super().stop(drains)
