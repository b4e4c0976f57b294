"""Unix sockets for busy links within one host, which bypass libzmq's threads and its encryption.

ZeroMQ still opens, authenticates, watches and ends the session. Each direction moves by itself:

1. The sender of a busy link listens under a random name, and sends an ``Offer`` through ZeroMQ.
2. The receiver connects and sends the secret of the offer. Each side checks the other's user.
3. The sender sends ``SWITCH`` as its last frame through ZeroMQ, and all later frames through the
   socket. The receiver reads the socket only after that frame, which keeps the order.

If one of the first two steps fails, the link stays on ZeroMQ. If the socket fails later, the link
is lost. Everything but ``Writer.send`` runs on the I/O thread.
"""

import ctypes
import errno
import hmac
import os
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

from otpy._system import packet_sockets
from otpy._system.polling import READABLE, WRITABLE, Poll
from otpy._system.sockets import NO_SIGPIPE, Ends
from otpy.distribution import handshake
from otpy.distribution.refusals import Refusals
from otpy.distribution.serving import Serving
from otpy.distribution.transport import MAX_FRAME, READ_TURN_TIME, Handler
from otpy.runtime.logger import logger
from otpy.runtime.ports import Clock

LOG = logger("otpy.mesh")
SWITCH = b"X"
SECRET_BYTES = 32
MAX_CALLERS = 16  # connections to one offer that have not sent a secret yet
GOODBYE_TIMEOUT = 0.25  # seconds that ZeroMQ gets to say why the peer has closed a socket
PEEK = int(socket.MSG_PEEK)
NO_ROOM = (errno.EAGAIN, errno.ENOBUFS, errno.ENOMEM)


class Wire(Protocol):
    """The part of ``zeromq.Wire`` that this module uses."""

    clock: Clock
    events: Poll
    handler: Handler
    handshake_timeout: float
    refusals: Refusals
    serving: Serving

    def soon(self, job: Callable[[], None]) -> None: ...
    def later(self, seconds: float, job: Callable[[], None]) -> None: ...
    def poll_for(self, fd: int, events: int, work: Callable[[], Any]) -> None: ...
    def poll_no_more(self, fd: int) -> None: ...
    def read_link(self, link: Any) -> None: ...
    def lose(self, link: Any) -> None: ...


class Link(Protocol):
    """The part of ``zeromq.ZeroLink`` that this module uses."""

    address: str
    lock: Any

    @property
    def wire(self) -> Wire: ...
    def control(self, data: bytes) -> None: ...
    def send_controls(self) -> None: ...
    def push(self) -> None: ...
    def switch_to(self, socket: Any) -> None: ...


def _receive(sock: socket.socket) -> bytes | None:
    """Return a short packet, None if there is none yet, or no bytes if the socket has failed."""
    try:
        return sock.recv(SECRET_BYTES)
    except BlockingIOError:
        return None
    except OSError:
        return b""


class Listener:
    """The offer of a link, until the receiver has taken it or the time for a handshake is over."""

    def __init__(self, link: Link, ends: Ends) -> None:
        self.link, self.wire = link, link.wire
        self.offer = handshake.Offer(os.urandom(16).hex(), os.urandom(SECRET_BYTES), ends)
        self.sockets: list[socket.socket] = []  # the one that listens, and then its connections
        try:
            self._poll(packet_sockets.listen(self.offer.name), self._accept)
        except OSError as error:
            self._give_up(error)
        else:
            link.control(handshake.offer(self.offer))
            self.wire.later(self.wire.handshake_timeout, self._expire)

    def _poll(self, sock: socket.socket, read: Callable[[socket.socket], None]) -> None:
        self.sockets.append(sock)
        self.wire.poll_for(sock.fileno(), READABLE, partial(read, sock))

    def _release(self, sock: socket.socket) -> socket.socket:
        self.sockets.remove(sock)
        self.wire.poll_no_more(sock.fileno())
        return sock

    def _accept(self, listener: socket.socket) -> None:
        try:
            self._poll(packet_sockets.accept(listener, MAX_FRAME), self._check_secret)
        except (BlockingIOError, PermissionError):
            pass  # a stranger must not spoil the offer
        except OSError as error:
            self._give_up(error)
        if len(self.sockets) > 1 + MAX_CALLERS:
            packet_sockets.close(self._release(self.sockets[1]))

    def _check_secret(self, sock: socket.socket) -> None:
        if (secret := _receive(sock)) is None:
            return
        self._release(sock)
        if hmac.compare_digest(secret, self.offer.secret):
            self.close()
            self.link.switch_to(sock)
            LOG.debug("the link to %s moves to a Unix socket", self.link.address)
        else:
            packet_sockets.close(sock)

    def _expire(self) -> None:
        if self.sockets:
            self._give_up("the peer has not connected; it may be busy, or behind a proxy")

    def _give_up(self, why: OSError | str) -> None:
        LOG.debug("the link to %s stays on ZeroMQ: %s", self.link.address, why)
        self.close()

    def close(self) -> None:
        """Withdraw the offer. A second call does nothing."""
        while self.sockets:
            packet_sockets.close(self._release(self.sockets[0]))


class Writer:
    """The sending end of a socket. ``full`` is the error for a frame that it cannot take now."""

    def __init__(self, link: Link, sock: socket.socket, full: type[Exception]) -> None:
        self.link, self.wire, self.sock, self.full = link, link.wire, sock, full
        self.is_open = True
        self._send = packet_sockets.libc().send
        self._await_end()

    def send(self, frame: bytes) -> None:
        """Send a whole frame or nothing, from any thread. The link's lock is held."""
        if self._send(self.sock.fileno(), frame, len(frame), NO_SIGPIPE) < 0:
            if ctypes.get_errno() not in NO_ROOM and self.is_open:
                self.wire.soon(self._fail)
            raise self.full

    def _await_end(self) -> None:
        self.wire.poll_for(self.sock.fileno(), READABLE, self._on_input)

    def _on_input(self) -> None:
        """Give the link up, because the only thing that the peer does is to close its end."""
        if _receive(self.sock) is not None:  # else the event was for an earlier socket's descriptor
            self._fail()

    def await_room(self) -> None:
        """Let the link send again as soon as the socket has room."""
        if self.is_open:
            self.wire.poll_for(self.sock.fileno(), READABLE | WRITABLE, self._on_room)

    def _on_room(self) -> None:
        self._await_end()
        self.link.send_controls()
        self.link.push()

    def _fail(self) -> None:
        # A peer that stops closes this socket at once, while its last frames and its goodbye may
        # still be on their way through ZeroMQ.
        if self.is_open:
            self.close()
            self.wire.later(GOODBYE_TIMEOUT, self._lose)

    def _lose(self) -> None:
        self.wire.read_link(self.link)
        self.wire.lose(self.link)

    def close(self) -> None:
        """Close the socket. The peer can still read what has been sent."""
        with self.link.lock:
            if self.is_open:
                self.is_open = False
                self.wire.poll_no_more(self.sock.fileno())
                packet_sockets.close(self.sock)


class Readers:
    """The receiving ends of all sockets of a node. They take turns, frame by frame."""

    def __init__(self, wire: Wire) -> None:
        self.wire = wire
        self.sockets: dict[bytes, socket.socket] = {}  # by the id of the link
        self.switched: dict[int, bytes] = {}  # the ids of the links that are read, by descriptor
        self.ready: dict[int, bytes] = {}  # those of them that may have a frame, in their order
        self.buffer: Any = ctypes.create_string_buffer(0)  # most nodes never need it

    def take_offer(self, rid: bytes, data: bytes) -> None:
        """Connect to the socket that a link offers, unless there is a proxy in between."""
        offer = handshake.read(data, handshake.Offer)
        if isinstance(offer, str) or not packet_sockets.ARE_SUPPORTED:
            return
        self.close(rid)  # an earlier offer has expired
        if Ends(offer.ends.remote, offer.ends.local) in self.wire.refusals.connections.values():
            try:
                self.sockets[rid] = packet_sockets.connect(offer.name, offer.secret)
            except OSError as error:
                LOG.debug("a link from %s stays on ZeroMQ: %s", offer.ends.local[0], error)

    def switch(self, rid: bytes) -> None:
        """Read the socket of a link, because its last frame has arrived through ZeroMQ."""
        if (sock := self.sockets.get(rid)) is not None:
            if len(self.buffer) == 0:
                self.buffer = ctypes.create_string_buffer(MAX_FRAME + 1)
            self.switched[sock.fileno()] = rid
            self.wire.events.register(sock.fileno(), READABLE)

    def read(self, events: Iterable[tuple[int, int]]) -> bool:
        """Deliver frames for about ``READ_TURN_TIME``. Return whether none is left."""
        wire, ready, buffer = self.wire, self.ready, self.buffer
        for fd, _ in events:
            if fd in self.switched:
                ready[fd] = self.switched[fd]
        recv = packet_sockets.libc().recv
        until = wire.clock.now() + READ_TURN_TIME
        while ready:
            fd = next(iter(ready))
            rid = ready.pop(fd)
            size = recv(fd, buffer, MAX_FRAME + 1, 0)
            if 0 < size <= MAX_FRAME:
                # Look for more now, because the frame may wake a thread that needs the interpreter.
                if recv(fd, buffer, 0, PEEK) == 0:
                    ready[fd] = rid
                wire.serving.catch_up()
                wire.handler.on_inbound(rid, buffer[:size])
                if ready and wire.clock.now() > until:
                    return False
            elif size >= 0 or ctypes.get_errno() != errno.EAGAIN:
                self.close(rid)  # the sender notices that, and ends the session
        return True

    def read_rest(self, rid: bytes) -> None:
        """Deliver all frames that have arrived on the socket of a link whose session ends."""
        sock = self.sockets.get(rid)
        if sock is not None and sock.fileno() in self.switched:
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RD)  # otherwise a fast sender could keep this loop going
            is_empty = False
            while rid in self.sockets and not is_empty:
                is_empty = self.read([(sock.fileno(), READABLE)])

    def close(self, rid: bytes) -> None:
        """Close the socket of a link, if it has one."""
        if (sock := self.sockets.pop(rid, None)) is not None:
            self.ready.pop(sock.fileno(), None)
            if self.switched.pop(sock.fileno(), None) is not None:
                self.wire.events.unregister(sock.fileno())
            packet_sockets.close(sock)
