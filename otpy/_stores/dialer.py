"""Connections to a store that fail over, have a deadline, and end when their process is killed."""

import selectors
import socket
from collections.abc import Callable, Sequence
from functools import partial
from ssl import SSLContext
from typing import Any, Protocol

from otpy._stores.address import Changing
from otpy._stores.owner import own_socket
from otpy._stores.route import Host, Route, is_socket_path, route_to
from otpy._system import clocks
from otpy._system.polling import READABLE, new_poll
from otpy._system.sockets import set_tcp_option, unix_socket
from otpy.terms.errors import StoreError, StoreRefused

MIN_CONNECT_TIME = 2.0  # seconds that a server gets for a connection before the next one is tried
LEAST_TIMEOUT = 0.001  # seconds; a socket with a timeout of 0 would not block at all
# A connection that only listens must notice that the server's host has vanished.
KEEPALIVE = {"TCP_KEEPIDLE": 10, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}


class Closable(Protocol):
    def close(self) -> None:
        """Close it, also if it is closed already."""


class Dialer[A, C: Closable]:
    """A connection to one of several servers, which is kept between requests.

    Each address of each host is a server (``route.py``). ``dial(address, until)`` connects to one,
    and raises ``OSError`` or ``StoreError`` if it cannot be used. If the function that gives the
    URL has an attribute ``otpy_advice``, that text follows the error of a failed connection.
    """

    url: A  # as it was read last

    def __init__(self, title: str, url: A | Changing[A], dial: Callable[[str, float], C]) -> None:
        self.title, self._dial = title, dial
        self.hosts: Sequence[Host] = ()
        self.index = 0  # the position of the latest host
        self.connection: C | None = None
        self._address: str | None = None  # the address of the latest host
        self._guard: socket.socket | None = None  # the socket once more, which the process owns
        self._changing: Changing[A] | None = None
        if isinstance(url, Changing):
            self._changing = url
        else:
            self.url, self.hosts = url, self._hosts_of(url)

    def _hosts_of(self, url: Any) -> Sequence[Host]:
        return list(url.hosts)

    @property
    def route(self) -> Route:
        return route_to(self.hosts)

    @property
    def server_count(self) -> int:
        """The number of servers that a request may begin with."""
        return self.route.servers

    @property
    def is_connected(self) -> bool:
        """False before the first connection, and after one has been given up."""
        return self.connection is not None

    @property
    def is_open(self) -> bool:
        """False if there is no connection, or if the server has closed it."""
        return self._guard is not None and not has_ended(self._guard)

    @property
    def local_address(self) -> str | None:
        """The local IP address of the open connection, or None for a Unix socket."""
        end = self._socket()
        if end is None or end.family not in (socket.AF_INET, socket.AF_INET6):
            return None
        return str(end.getsockname()[0])

    def _socket(self) -> socket.socket | None:
        return self._guard

    def connected(self, until: float) -> C:
        """Return the connection, or a new one if the server has closed it.

        Raises ``StoreError`` if no server takes it, and ``StoreRefused`` if one has refused it.
        """
        if self.connection is None or not self.is_open:
            self.close()
            try:
                if self._changing is not None:
                    self.url = self._changing.read(until)
                    self.hosts, self.index = self._hosts_of(self.url), 0
                self.connection = self._connect(until)
            except StoreError as error:
                advice = getattr(self._changing and self._changing.function, "otpy_advice", "")
                raise type(error)(f"{error}{advice}") from None
            except BaseException:  # a greeting may be half done
                self.close()
                raise
        return self.connection

    def _connect(self, until: float) -> C:
        """Return the connection of the first server that takes it."""
        route, kind, failures = self.route, StoreError, list[str]()

        def share() -> float:
            now, servers = clocks.monotonic(), max(1, route.servers - len(failures))
            return min(until, now + max(MIN_CONNECT_TIME, (until - now) / servers))

        for index in route.hosts():
            self.index, self._address = index, None
            try:
                addresses = route.addresses(index, share())
            except OSError as error:
                addresses = []
                failures.append(self.failed(error))
            for address in addresses:
                self._address = address
                try:
                    connection = self._dial(address, share())
                except (OSError, StoreError) as error:
                    kind = StoreRefused if isinstance(error, StoreRefused) else kind
                    failures.append(self.failed(error))
                else:
                    route.works(index, address)
                    return connection
                if clocks.monotonic() >= until:
                    break
            if clocks.monotonic() >= until:
                break
        raise kind("; ".join(failures))

    def socket_to(
        self, address: str, until: float, tls: SSLContext | None = None, name: str | None = None
    ) -> socket.socket:
        """Return a connected socket, for ``dial``. TLS checks the ``name``, or else the host's."""
        host, port = self.hosts[self.index]
        is_local = is_socket_path(address)
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        plain = unix_socket() if is_local else socket.socket(family)
        try:
            self._guard = guard = plain.dup()
            own_socket(guard, partial(self._close_guarded, guard))
            plain.settimeout(seconds_until(until))
            if not is_local:
                _tune(plain)
            plain.connect(address if is_local else socket.getaddrinfo(address, port, family)[0][4])
            plain.settimeout(seconds_until(until))
            return plain if tls is None else tls.wrap_socket(plain, server_hostname=name or host)
        except BaseException:
            plain.close()
            raise

    def _close_guarded(self, guard: socket.socket) -> None:
        """Close a connection whose process has ended, unless a later one has replaced it."""
        if self._guard is guard:
            self.close()

    def close(self) -> None:
        kept, self.connection = self.connection, None
        guard, self._guard = self._guard, None
        if kept is not None:
            kept.close()
        if guard is not None:
            guard.close()

    def failed(self, why: object) -> str:
        """Close the connection and prefer the other servers; return what to say of this one."""
        self.route.failed(self.index, self._address)
        self.close()
        if isinstance(why, TimeoutError) and self._address is not None:
            why = "no answer in time"
        return f"{self.where}: {str(why).strip() or repr(why)}"

    @property
    def where(self) -> str:
        name, port = self.hosts[self.index]
        resolved = f" ({self._address})" if self._address and self._address != name else ""
        return self._described(name, resolved, port)

    def _described(self, name: str, resolved: str, port: int) -> str:
        where = f"{self.title} at {name or 'the local server'}{resolved}"
        return f"{where}, port {port}" if port else where


def seconds_until(until: float) -> float:
    """Return the timeout of a socket for a deadline by the monotonic clock."""
    return max(LEAST_TIMEOUT, until - clocks.monotonic())


def _tune(plain: socket.socket) -> None:
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in KEEPALIVE.items():
        set_tcp_option(plain, name, value)


def has_ended(guard: socket.socket) -> bool:
    """Return whether an idle connection is closed or has something to read, which is its end."""
    if guard.fileno() < 0:
        return True
    # poll needs one system call, and epoll three, at each of which another thread takes over.
    poll = new_poll()
    poll.register(guard.fileno(), READABLE)
    return bool(poll.poll(0))


def wait(descriptor: int, event: int, seconds: float) -> bool:
    with selectors.DefaultSelector() as selector:
        selector.register(descriptor, event)
        return bool(selector.select(max(0.0, seconds)))
