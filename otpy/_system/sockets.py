"""The options, families and timing of sockets."""

import errno
import socket
import struct
import sys
from typing import NamedTuple

# Seconds in which a connection to a port without a listener fails. After a later failure the host
# was out of reach. Windows repeats a refused attempt for two seconds.
REFUSAL_TIME = 2.9 if sys.platform == "win32" else 1.0
LINGER = struct.Struct("HH" if sys.platform == "win32" else "ii")
NO_SIGPIPE: int = getattr(socket, "MSG_NOSIGNAL", 0)  # a flag of ``send``


class Ends(NamedTuple):
    """The host and the port at each end of a TCP connection."""

    local: tuple[str, int]
    remote: tuple[str, int]


def plain_host(address: str) -> str:
    """The usual form of an address: IPv4 without the prefix of IPv4-mapped IPv6."""
    return address.removeprefix("::ffff:")


def ends_of(descriptor: int) -> Ends | None:
    """Return both addresses of a descriptor's TCP connection, or None if it is not connected."""
    try:
        connection = socket.socket(fileno=descriptor)
    except OSError:
        return None
    try:
        if connection.family not in (socket.AF_INET, socket.AF_INET6):
            return None
        local, remote = connection.getsockname(), connection.getpeername()
        return Ends((plain_host(local[0]), local[1]), (plain_host(remote[0]), remote[1]))
    except OSError:
        return None
    finally:
        connection.detach()  # the descriptor belongs to the library and must stay open


def source_address(host: str) -> str:
    """Return the address from which this machine reaches a host. Raises ``OSError``."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((host, 9))  # connecting a UDP socket sends nothing, so any port will do
        return str(probe.getsockname()[0])


def set_tcp_option(sock: socket.socket, name: str, value: int) -> None:
    if hasattr(socket, name):
        try:
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        except OSError as error:
            if error.errno != errno.ENOPROTOOPT:  # Python may know more options than the system
                raise


def lingers(sock: socket.socket) -> bool:
    """Return whether ``close`` blocks until the data that was sent has arrived."""
    try:
        option = sock.getsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER.size)
    except OSError:
        return False  # it is closed, or its family has no such option
    on, seconds = LINGER.unpack(option)
    return bool(on and seconds)


def unix_socket() -> socket.socket:
    """Return a socket that connects to a path. Raises ``OSError``."""
    if sys.platform == "win32":
        raise OSError(errno.EAFNOSUPPORT, "Windows has no Unix sockets; give a host and a port")
    return socket.socket(socket.AF_UNIX)


def bind_to_group(sock: socket.socket, address: str, port: int) -> None:
    """Bind to a multicast or broadcast address, so that only datagrams for it arrive.

    Windows binds only to its own addresses, so there all datagrams for the port arrive.
    """
    sock.bind(("" if sys.platform == "win32" else address, port))
