"""A BEAM node that a test plays by itself, byte by byte, on a socket of loopback."""

import socket

from otpy.beam import Atom
from otpy.beam._machines import epmd as protocol
from otpy.beam._machines.etf import Codec, LocalNode
from otpy.beam._machines.fragments import HEADER, PIECES, Assembly
from otpy.beam._machines.handshake import (
    ALIAS,
    FLAGS,
    FRAGMENTS,
    MANDATORY_25_DIGEST,
    V4_NC,
    Accepted,
    Dialing,
    Here,
)
from otpy.terms.pid import Creation, Pid
from tests.beam.nodes import COOKIE, STEP_TIMEOUT

TICK = b"\0\0\0\0"
PLAIN = FLAGS & ~FRAGMENTS
OTP_23 = FLAGS & ~(V4_NC | ALIAS | MANDATORY_25_DIGEST)
FRAGMENT = "a fragment that completes no frame"


def port_of(epmd, name):
    """Ask an EPMD for a node's place."""
    with socket.create_connection(("127.0.0.1", epmd.port), STEP_TIMEOUT) as sock:
        sock.sendall(protocol.question(name.partition("@")[0]))
        answer = b""
        while more := sock.recv(1000):
            answer += more
    return protocol.answered(answer)


class Peer:
    """A node that has connected to ``node``. Its frames are read and written by the test."""

    def __init__(
        self,
        epmd,
        node,
        name="fake@127.0.0.1",
        creation=7,
        cookie=COOKIE,
        asked=True,
        tls=None,
        flags=PLAIN,
    ):
        self.codec = Codec(LocalNode(Creation(1, name, 1), name, creation))
        self.name = name
        self.fragments = bool(flags & FRAGMENTS)
        self.assembly = Assembly(1 << 30)
        self.me = Pid(1, name, 1, 100)
        self.sock = socket.create_connection(("127.0.0.1", port_of(epmd, node).port), STEP_TIMEOUT)
        self.width = 2  # bytes of a length in the handshake
        if tls is not None:
            self.sock, self.width = tls.wrap_socket(self.sock, server_hostname="127.0.0.1"), 4
        self.statuses = []
        side = Dialing(Here(name, creation, cookie, flags), node, 1234, lambda _: "none")
        self._greet(side.begin())
        self.verdict = None
        while self.verdict is None:
            try:
                message = self.read(int.from_bytes(self.read(self.width), "big"))
            except EOFError:
                return  # the node has ended the handshake
            self.statuses.append(message)
            step = side.take(message)
            self.verdict = step.verdict
            for answer in step.send:
                self._greet(answer)
        if self.accepted and asked:
            self.tell_release()

    @property
    def accepted(self):
        return isinstance(self.verdict, Accepted)

    def tell_release(self):
        """Answer the first question of a node of otpy."""
        self.receive()  # a monitor
        _, (caller, tag), _ = self.receive()[1]
        self.send((2, Atom(""), caller), (tag, [50, 56]))
        self.receive()  # the end of the monitor

    def _greet(self, message):
        self.sock.sendall(len(message).to_bytes(self.width, "big") + message)

    def read(self, size):
        data = b""
        while len(data) < size:
            more = self.sock.recv(size - len(data))
            if not more:
                raise EOFError(f"closed after {len(data)} of {size} bytes")
            data += more
        return data

    def frame(self, *terms):
        """The bytes of a control message and its message."""
        parts = [self.codec.encode(term) for term in terms]
        if self.fragments:  # no term has a byte for the version
            data = HEADER + b"".join(part[1:] for part in parts)
        else:
            data = b"p" + b"".join(parts)
        return len(data).to_bytes(4, "big") + data

    def send(self, *terms):
        self.sock.sendall(self.frame(*terms))

    def send_to(self, name, message):
        self.send((6, self.me, Atom(""), Atom(name)), message)

    def receive(self):
        """Return the terms of the next frame; none for a tick, and only ``FRAGMENT`` for one."""
        data = self.read(int.from_bytes(self.read(4), "big"))
        if data.startswith(PIECES):
            data, _ = self.assembly.take(data)
            if not data:
                return [FRAGMENT]
        terms, at = [], len(HEADER) if self.fragments else 1
        term_at = self.codec.term_at if self.fragments else self.codec.decode_at
        while at < len(data):
            term, at = term_at(data, at)
            terms.append(term)
        return terms

    def close(self):
        self.sock.close()
