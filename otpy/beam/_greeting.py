"""The greeting of two nodes on one socket, until a ``BeamConnection`` takes over.

Over TLS the encryption comes first. After the handshake this node asks for the release of the other
one. ``beam/_machines/handshake.py`` decides, and this file moves the bytes, on the I/O thread.
"""

import socket
import ssl
from typing import TYPE_CHECKING

from otpy.beam._connection import BeamConnection
from otpy.beam._machines.frames import Frames
from otpy.beam._machines.handshake import Accepted, Answering, Dialing, Peer, Refused, Step, Yielded
from otpy.beam._machines.release import NEWEST_RELEASE, Question
from otpy.beam._tls import TlsSocket, failure, has_ended

if TYPE_CHECKING:
    from otpy.beam._mesh import Beams

MAX_GREETING_BYTES = 1024  # bytes of a message of the handshake
MAX_READ_BYTES = 64 * 1024  # bytes that are read at once
MAX_EARLY_BYTES = 4 << 20  # bytes kept until the answer comes, or ``max_message`` if that is more
TLS_TAGS = (21, 22)  # first bytes of what TLS sends: an alert, or a part of its handshake
TLS_HERE = "speaks TLS, and this node does not; expected Beam(tls=...) here, or a node without TLS"
NO_PROTOCOL = "does not speak the distribution protocol"


class Greeting:
    """The handshake on one socket, and the question for the release of the other node.

    The messages have their length in front of them: with two bytes, or four over TLS, and always
    with four after the handshake.
    """

    def __init__(
        self,
        beams: "Beams",
        sock: socket.socket,
        side: Dialing | Answering,
        connection: BeamConnection | None = None,
        host: str = "",
    ) -> None:
        self.beams = beams
        self.sock = sock
        self.side = side
        self.connection = connection  # the connection for which this node has dialed
        self._host = host  # the host that has dialed this node
        self.over = False
        self._tls = sock if isinstance(sock, TlsSocket) else None  # until its own handshake is over
        self._width = 2 if self._tls is None else 4  # bytes of a length
        self._unread = bytearray()
        self._question: Question | None = None  # once the handshake is over
        self._peer: Peer | None = None  # who has proved that it knows the cookie
        self._frames = Frames(beams.codec)  # in the form that the other node knows
        self._early = bytearray()  # frames that have arrived before the answer
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        beams.sockets.watch(sock, self._readable)
        beams.sockets.later(beams.timings.handshake_timeout, self.close)

    def begin(self) -> None:
        """Introduce this node to the one that it has dialed; over TLS, encrypt first."""
        if self._tls is not None:
            self._encrypt(self._tls)
        elif self.connection is not None and isinstance(self.side, Dialing):
            self.connection.attempt = "greeting"
            self._take(Step((self.side.begin(),)))

    def send(self, messages: tuple[bytes, ...]) -> None:
        """Send messages of the handshake, which always fit into the buffer of the socket."""
        for message in messages:
            self.sock.sendall(len(message).to_bytes(self._width, "big") + message)

    @property
    def encrypts(self) -> bool:
        return self._tls is not None

    @property
    def proved(self) -> str | None:
        """The name of the other node, once it has proved that it knows the cookie."""
        return None if self._peer is None else self._peer.name

    def close(self) -> None:
        """End the handshake without a connection."""
        if not self.over:
            self._finish()
            self.sock.close()

    def _finish(self) -> None:
        self.over = True
        self.beams.sockets.forget(self.sock)
        self.beams.greeted(self)

    def _encrypt(self, sock: TlsSocket) -> None:
        try:
            sock.do_handshake()
        except ssl.SSLWantReadError:
            return
        except ssl.SSLWantWriteError:
            self.beams.sockets.when_writable(sock, self._readable)
            return
        except OSError as error:
            if self.connection is None and has_ended(error):
                self.close()  # for example because both nodes have dialed
            else:
                self._fail(failure(error))
            return
        self._tls = None
        if self.connection is None or self.beams.may_introduce(self.connection):
            self.begin()
        else:
            self.close()

    def _readable(self) -> None:
        if self._tls is not None:
            self._encrypt(self._tls)
            return
        try:
            data = self.sock.recv(MAX_READ_BYTES)
        except BlockingIOError:
            return
        except ssl.SSLError as error:  # the other node does not accept the certificate
            self._fail(failure(error))
            return
        except OSError:
            data = b""
        if not data and self._question is not None:
            # For the other node the connection was up, so what it has sent is delivered.
            self._begin(NEWEST_RELEASE)
            return
        if not data:
            self._fail(self.side.closed())
            return
        self._unread += data
        if self._question is not None:
            self._read_frames()
            if len(self._early) + len(self._unread) > max(MAX_EARLY_BYTES, self.beams.max_message):
                self._begin(NEWEST_RELEASE)  # the connection has limits for what arrives
            return
        start = self._width
        while not self.over and self._question is None and len(self._unread) >= start:
            end = start + int.from_bytes(self._unread[:start], "big")
            if end > MAX_GREETING_BYTES:
                self._fail(TLS_HERE if self._unread[0] in TLS_TAGS else NO_PROTOCOL)
            elif len(self._unread) < end:
                return
            else:
                message = bytes(self._unread[start:end])
                del self._unread[:end]
                self._take(self.side.take(message))

    def _take(self, step: Step) -> None:
        try:
            self.send(step.send)
        except OSError:
            self._fail(self.side.closed())
            return
        match step.verdict:
            case Accepted(peer):
                self._accept(peer)
            case Refused(why):
                self._fail(why)
            case Yielded():  # the other connection with the node counts
                if self.connection is not None:
                    self.beams.gave_way(self.connection)
                self.close()
            case None:
                pass

    def _accept(self, peer: Peer) -> None:
        self.beams.replace(peer.name)
        self._peer = peer
        self._frames = Frames(self.beams.codec, peer.fragments)
        self._question = question = Question(self.beams.node.original_identity, peer.name)
        try:
            self.sock.sendall(self._frames.pack(question.frames()))
        except OSError:
            self._fail("has closed the connection after the handshake")
            return
        timeout = self.beams.timings.release_timeout
        self.beams.sockets.later(timeout, lambda: self._begin(NEWEST_RELEASE))
        self._read_frames()

    def _read_frames(self) -> None:
        """Read frames until one of them has the answer; keep the others."""
        question = self._question
        assert question is not None
        while not self.over and len(self._unread) >= 4:
            end = 4 + int.from_bytes(self._unread[:4], "big")
            if len(self._unread) < end:
                return
            frame = bytes(self._unread[:end])
            del self._unread[:end]
            release = None
            if 4 < end <= MAX_GREETING_BYTES:  # neither a tick nor longer than the answer
                release = question.answered(*self._frames.unpack(frame[4:]))
            if release is None:
                self._early += frame
            else:
                self._begin(release)

    def _begin(self, release: int) -> None:
        if self.over or self._peer is None or self._question is None:
            return
        if self.connection is not None and self.connection.state != "opening":
            self.close()  # the other node has connected in the meantime
            return
        self._finish()
        try:
            self.sock.sendall(self._frames.pack(self._question.end()))
        except OSError:
            pass  # the connection notices that
        early = bytes(self._early + self._unread)
        self._early.clear()  # the timers keep this object for a while
        self._unread.clear()
        self.beams.accepted(self.sock, self._peer, release, early)

    def _fail(self, why: str) -> None:
        self.close()
        connection = self.connection
        if connection is not None:
            if self.beams.is_greeting(connection.name):
                connection.attempt = "none"  # if that handshake fails, ``greeted`` dials again
            elif connection.state == "opening":
                self.beams.log_refusal(connection.name, why)
                connection.end("refused")
        elif self.side.peer is not None:
            self.beams.log_refusal(self.side.peer.name, why)
        elif self._tls is not None or why in (TLS_HERE, NO_PROTOCOL):
            self.beams.log_refusal(f"at {self._host}", why)
