"""Sockets to Redis or MySQL that have a deadline, and end when their process is killed."""

import selectors
import socket
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Generic, Protocol, TypeVar

from otpy._stores.route import Route, is_socket_path, route_to
from otpy._stores.server_url import Host
from otpy.runtime import resources

LEAST_TIMEOUT = 0.001  # seconds; a socket with a timeout of 0 would not block at all
# A connection that only listens must notice that the server's host has vanished.
KEEPALIVE = {"TCP_KEEPIDLE": 10, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}


class Closable(Protocol):
    """The connection of a driver."""

    def close(self) -> None:
        """Close it, also if it is closed already."""


C = TypeVar("C", bound=Closable)


class Dialer(Generic[C]):
    """A connection to one of several servers, which is kept between requests.

    ``greet(socket, host, until)`` makes the connection of a socket. It raises ``OSError`` or
    ``StoreError`` if this server cannot be used.
    """

    def __init__(
        self, title: str, hosts: Sequence[Host], greet: Callable[[socket.socket, str, float], C]
    ) -> None:
        self.title, self.hosts, self._greet = title, list(hosts), greet
        self.connection: C | None = None
        self._guard: socket.socket | None = None  # the socket once more, which the process owns
        self._server: tuple[int, str | None] = (0, None)  # the latest host and its address

    @property
    def route(self) -> Route:
        """The order in which the current node tries the servers."""
        return route_to(self.hosts)

    def connected(self, until: float) -> C:
        """Return the connection, or a new one if the server has closed it.

        Raises ``StoreError`` if no server takes it, and ``StoreRefused`` if one has refused it.
        """
        if self.connection is None or self._guard is None or _has_ended(self._guard):
            self.close()
            self.connection = self.route.connect(until, self._dial, self._give_up)
        return self.connection

    def _give_up(self, host: int, address: str | None, error: Exception) -> str:
        self._server = (host, address)
        return self.failed(error)

    def _dial(self, host: int, address: str, until: float) -> C:
        self._server = (host, address)
        name, port = self.hosts[host]
        is_local = is_socket_path(address)
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        plain = socket.socket(socket.AF_UNIX if is_local else family)
        try:
            self._guard = guard = plain.dup()
            resources.own(guard, partial(self._close_guarded, guard))
            plain.settimeout(seconds_until(until))
            if not is_local:
                _tune(plain)
            plain.connect(address if is_local else (address, port))
            return self._greet(plain, name, until)
        except BaseException:
            plain.close()
            raise

    def _close_guarded(self, guard: socket.socket) -> None:
        """Close a connection whose process has ended, unless a later one has replaced it."""
        if self._guard is guard:
            self.close()

    def close(self) -> None:
        """Close the connection."""
        kept, self.connection = self.connection, None
        guard, self._guard = self._guard, None
        if kept is not None:
            kept.close()
        if guard is not None:
            guard.close()

    def failed(self, why: object) -> str:
        """Close the connection and prefer the other servers; return what to say of this one."""
        self.route.failed(*self._server)
        self.close()
        return f"{self.where}: {why}"

    @property
    def where(self) -> str:
        """The latest server, for messages."""
        host, address = self._server
        name, port = self.hosts[host]
        if is_socket_path(name):
            return f"{self.title} at {name}"
        resolved = f" ({address})" if address and address != name else ""
        return f"{self.title} at {name}{resolved}, port {port}"


def seconds_until(until: float) -> float:
    """Return the timeout of a socket for a deadline by the monotonic clock."""
    return max(LEAST_TIMEOUT, until - time.monotonic())


def _tune(plain: socket.socket) -> None:
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in KEEPALIVE.items():
        if hasattr(socket, name):
            plain.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def _has_ended(guard: socket.socket) -> bool:
    """Return whether an idle connection is closed or has something to read, which is its end."""
    if guard.fileno() < 0:
        return True
    with selectors.DefaultSelector() as selector:
        selector.register(guard, selectors.EVENT_READ)
        return bool(selector.select(0.0))
