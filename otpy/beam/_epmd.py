"""Finding BEAM nodes by EPMD, and being found. These functions block."""

import ipaddress
import os
import socket
from collections.abc import Callable

from otpy.beam._machines import epmd
from otpy.terms.errors import NodeError, NodeNameTaken
from otpy.terms.secrets import trimmed

CONNECTION_TIMEOUT = 5.0  # seconds for each connection
DEFAULT_PORT = 4369
MAX_ANSWER_BYTES = 2048  # bytes of an answer
LOCAL = "127.0.0.1"  # where a node registers
Address = tuple[str, int]
Connect = Callable[[Address], socket.socket]


class Unreachable(Exception):
    """A node cannot be reached; the text completes the sentence "the node ..."."""


def epmd_port(given: int | None) -> int:
    """Return the port of EPMD: the given one, that of ``ERL_EPMD_PORT``, or 4369."""
    text = trimmed(os.environ.get("ERL_EPMD_PORT", ""))
    if given is None and text.isdecimal():
        return int(text)
    return DEFAULT_PORT if given is None else given


def is_loopback(address: str) -> bool:
    return ipaddress.ip_address(address.partition("%")[0]).is_loopback


def connect(address: Address) -> socket.socket:
    return socket.create_connection(address, CONNECTION_TIMEOUT)


class Places:
    """The addresses of BEAM nodes, and the port at which EPMD gives them.

    It leads to loopback addresses only, unless TLS or plain TCP is enabled. ``connect`` opens all
    connections; tests replace it.
    """

    def __init__(self, port: int, plain_tcp: bool, connect: Connect = connect) -> None:
        self.port = port
        self._plain_tcp = plain_tcp
        self._connect = connect

    def address(self, host: str) -> str:
        """Return an address of a host that may be used. Raises ``Unreachable``."""
        try:
            found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:
            raise Unreachable(f"has an unknown host: {error}") from None
        # IPv4 first, because a BEAM listens there by default.
        addresses = [str(entry[4][0]) for entry in sorted(found, key=lambda entry: entry[0])]
        usable = [one for one in addresses if self._plain_tcp or is_loopback(one)]
        if not usable:
            raise Unreachable(
                f"is on another machine ({addresses[0]}), and a cookie must not travel over plain "
                "TCP; expected a loopback address, or Beam(allow_plain_tcp=True)"
            )
        return usable[0]

    def open(self, node: str) -> socket.socket:
        """Open a connection to a node. Raises ``Unreachable``."""
        name, _, host = node.partition("@")
        address = self.address(host)
        try:
            with self._connect((address, self.port)) as sock:
                sock.sendall(epmd.question(name))
                place = epmd.answered(_whole(sock))
        except (OSError, epmd.Malformed) as error:
            raise Unreachable(f"cannot be looked up at EPMD, port {self.port}: {error}") from None
        if place is None:
            raise Unreachable("is not registered")
        if place.otpy:
            raise Unreachable("is a node of otpy, and not in the mesh of this one")
        try:
            return self._connect((address, place.port))
        except OSError as error:
            raise Unreachable(f"does not accept connections: {error}") from None

    def register(self, node: str, port: int) -> tuple[socket.socket, int]:
        """Register a node that listens on ``port``; return its creation and the connection to keep.

        Raises ``NodeNameTaken``, and ``NodeError`` without an EPMD.
        """
        name = node.partition("@")[0]
        try:
            sock = self._connect((LOCAL, self.port))
        except OSError as error:
            raise NodeError(
                f"no EPMD answers on port {self.port} of this machine ({error}); start a BEAM node "
                "first, or run: epmd -daemon"
            ) from None
        try:
            sock.sendall(epmd.registration(name, port))
            answer, found = b"", None
            while found is None:
                more = sock.recv(MAX_ANSWER_BYTES)
                if not more:
                    raise NodeError(f"EPMD did not register {node}")
                answer += more
                found = epmd.registered(answer)
            if found.creation is None:
                raise NodeNameTaken(f"EPMD has another node called {name} already")
        except (OSError, epmd.Malformed) as error:
            sock.close()
            raise NodeError(f"EPMD did not register {node}: {error}") from None
        except BaseException:
            sock.close()
            raise
        return sock, found.creation


def _whole(sock: socket.socket) -> bytes:
    """Return all that arrives until the other side closes the connection."""
    answer = b""
    while len(answer) < MAX_ANSWER_BYTES and (more := sock.recv(MAX_ANSWER_BYTES)):
        answer += more
    return answer
