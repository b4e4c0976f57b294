"""Unix sockets for busy links within one host, which bypass libzmq's threads and its encryption.

ZeroMQ still opens, authenticates, watches and ends the session. Each direction switches separately:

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
from typing import TYPE_CHECKING, Any

from otpy._distribution import handshake
from otpy._distribution.transport import MAX_FRAME, READ_TURN_TIME
from otpy._runtime.logger import logger
from otpy._system import packet_sockets
from otpy._system.polling import READABLE, WRITABLE
from otpy._system.sockets import NO_SIGPIPE, Ends

if TYPE_CHECKING:
    from otpy._distribution.zeromq import Wire, ZeroLink

LOG = logger("otpy.mesh")
SWITCH = b"X"
SECRET_BYTES = 32
MAX_CALLERS = 16  # maximum connections to an offered socket that have not sent the secret yet
# Seconds to wait for a peer's goodbye through ZeroMQ after the peer has closed the Unix socket.
GOODBYE_TIMEOUT = 0.25
PEEK = int(socket.MSG_PEEK)
NO_ROOM = (errno.EAGAIN, errno.ENOBUFS, errno.ENOMEM)


def _receive(sock: socket.socket) -> bytes | None:
    """Return a short packet, None if none has arrived yet, or ``b""`` if the socket has failed."""
    try:
        return sock.recv(SECRET_BYTES)
    except BlockingIOError:
        return None
    except OSError:
        return b""


class Listener:
    """Offers a Unix socket for a link, and listens until the peer connects or the offer expires."""

    def __init__(self, link: "ZeroLink", ends: Ends) -> None:
        self.link, self.wire = link, link.wire
        self.offer = handshake.Offer(os.urandom(16).hex(), os.urandom(SECRET_BYTES), ends)
        self.sockets: list[socket.socket] = []  # the listening socket, then the accepted ones
        try:
            self._poll(packet_sockets.listen(self.offer.name), self._accept)
        except OSError as error:
            self._give_up(error)
        else:
            link.control(handshake.frame(b"U", self.offer))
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
        except BlockingIOError, PermissionError:
            pass  # keep listening, so that another user's connection cannot cancel the offer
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
    """The sending end of a socket. ``send`` raises ``full`` if the socket cannot take a frame."""

    def __init__(self, link: "ZeroLink", sock: socket.socket, full: type[Exception]) -> None:
        self.link, self.wire, self.sock, self.full = link, link.wire, sock, full
        self.is_open = True
        self._send = packet_sockets.libc().send
        self._await_end()

    def send(self, frame: bytes) -> None:
        """Send a whole frame or nothing, from any thread. The caller must hold the link's lock."""
        if self._send(self.sock.fileno(), frame, len(frame), NO_SIGPIPE) < 0:
            if ctypes.get_errno() not in NO_ROOM and self.is_open:
                self.wire.soon(self._fail)
            raise self.full

    def _await_end(self) -> None:
        self.wire.poll_for(self.sock.fileno(), READABLE, self._on_input)

    def _on_input(self) -> None:
        """Give up the link. The peer never writes here, so input means that it closed its end."""
        # If there is nothing to read, the event was for an earlier socket with the same descriptor.
        if _receive(self.sock) is not None:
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
        # Wait before giving up the link. A stopping peer closes this socket at once, while its last
        # frames and its goodbye may still be on their way through ZeroMQ.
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
    """The receiving ends of a node's Unix sockets, which are read in turn, one frame at a time."""

    def __init__(self, wire: "Wire") -> None:
        self.wire = wire
        self.sockets: dict[bytes, socket.socket] = {}  # by the id of the link
        # The ids of the links that have switched, by descriptor.
        self.switched: dict[int, bytes] = {}
        # The switched links that may have a frame waiting, in the order in which to read them.
        self.ready: dict[int, bytes] = {}
        # The buffer is allocated at the first switch, because most nodes never need it.
        self.buffer: Any = ctypes.create_string_buffer(0)

    def take_offer(self, rid: bytes, data: bytes) -> None:
        """Connect to the socket that a link offers, unless there is a proxy in between."""
        offer = handshake.read(data, handshake.Offer)
        if not packet_sockets.ARE_SUPPORTED:
            return
        self.close(rid)  # a new offer means that any earlier offer of this link has expired
        if Ends(offer.ends.remote, offer.ends.local) in self.wire.refusals.connections.values():
            try:
                self.sockets[rid] = packet_sockets.connect(offer.name, offer.secret)
            except OSError as error:
                LOG.debug("a link from %s stays on ZeroMQ: %s", offer.ends.local[0], error)

    def switch(self, rid: bytes) -> None:
        """Start reading a link's Unix socket, now that its last ZeroMQ frame has arrived."""
        if (sock := self.sockets.get(rid)) is not None:
            if len(self.buffer) == 0:
                self.buffer = ctypes.create_string_buffer(MAX_FRAME + 1)
            self.switched[sock.fileno()] = rid
            self.wire.events.register(sock.fileno(), READABLE)

    def read(self, events: Iterable[tuple[int, int]]) -> bool:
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
                # Check for another frame before delivering this one, because the delivery may wake
                # a thread that needs the GIL.
                if recv(fd, buffer, 0, PEEK) == 0:
                    ready[fd] = rid
                wire.serving.catch_up()
                wire.handler.on_inbound(rid, buffer[:size])
                if ready and wire.clock.now() > until:
                    return False
            elif size >= 0 or ctypes.get_errno() != errno.EAGAIN:
                self.close(rid)  # the sender notices the closed socket, and ends the session
        return True

    def read_rest(self, rid: bytes) -> None:
        """Deliver all frames that have arrived on the socket of a link whose session ends."""
        sock = self.sockets.get(rid)
        if sock is not None and sock.fileno() in self.switched:
            with suppress(OSError):
                # Refuse new frames, so that a fast sender cannot keep the loop below running.
                sock.shutdown(socket.SHUT_RD)
            is_empty = False
            while rid in self.sockets and not is_empty:
                is_empty = self.read([(sock.fileno(), READABLE)])

    def close(self, rid: bytes) -> None:
        if (sock := self.sockets.pop(rid, None)) is not None:
            self.ready.pop(sock.fileno(), None)
            if self.switched.pop(sock.fileno(), None) is not None:
                self.wire.events.unregister(sock.fileno())
            packet_sockets.close(sock)
