"""The order in which the hosts of a store, and the addresses of each host, are tried.

A new connection goes to the server whose latest failure is the oldest. So connections stay with a
server that works, and after a failure every other one gets its turn. The node keeps this knowledge,
because connections and the processes that make them come and go.

Names are resolved on a thread of their own, since the system's resolver takes no deadline. While
the resolver is slow or unavailable, a name has the addresses that it had last.
"""

import ipaddress
import itertools
import socket
import threading
from collections.abc import Hashable, Sequence

from otpy._stores.owner import shared_state
from otpy._system import clocks

REFRESH_WAIT = 0.1  # seconds for which a name with known addresses waits for the resolver
ASSUMED_ADDRESSES = 2  # addresses of a name that has not been resolved yet

Host = tuple[str, int]  # a name, an address or the path of a socket, and a port


class Name:
    def __init__(self, name: str) -> None:
        self.name = name
        self.is_literal = not _needs_resolver(name)
        self.known: list[str] = [name] if self.is_literal else []
        self._error: OSError | None = None  # the failure of the latest lookup
        self._lookup: threading.Thread | None = None
        self._lock = threading.Lock()

    def addresses(self, until: float) -> list[str]:
        """Return the addresses. Raises ``OSError``, which is a ``TimeoutError`` at ``until``."""
        if self.is_literal:
            return self.known
        with self._lock:
            lookup = self._lookup
            if lookup is None or not lookup.is_alive():
                lookup = threading.Thread(target=self._resolve, name="otpy-resolver", daemon=True)
                lookup.start()
                self._lookup = lookup
        left = max(0.0, until - clocks.monotonic())
        lookup.join(min(left / 2, REFRESH_WAIT) if self.known else left)
        if known := self.known:
            return known
        if self._error is None:
            raise TimeoutError("the name was not resolved in time")
        raise OSError(f"the name cannot be resolved: {self._error}")

    def _resolve(self) -> None:
        try:
            found = socket.getaddrinfo(self.name, None, 0, socket.SOCK_STREAM)
            self.known, self._error = list(dict.fromkeys(_address(one[4]) for one in found)), None
        except (OSError, UnicodeError) as error:
            self._error = OSError(str(error))
            if getattr(error, "errno", None) == socket.EAI_NONAME:
                self.known = []  # its addresses may belong to another server by now


class Route:
    """The hosts of one store, with their failures. Any thread may use it."""

    def __init__(self, hosts: Sequence[Host]) -> None:
        self._names = [Name(name) for name, _ in hosts]
        self._failed: dict[Hashable, int] = {}  # by host, and by host and address
        self._failures = itertools.count(1)

    @property
    def servers(self) -> int:
        return sum(len(name.known) or ASSUMED_ADDRESSES for name in self._names) or 1

    def hosts(self) -> list[int]:
        """Return the indexes of the hosts, the best one first."""
        return sorted(range(len(self._names)), key=lambda host: self._failed.get(host, 0))

    def addresses(self, host: int, until: float) -> list[str]:
        """Return the addresses of a host, the best one first. Raises as ``Name.addresses``."""
        found = self._names[host].addresses(until)
        for key in list(self._failed):
            if isinstance(key, tuple) and key[0] == host and key[1] not in found:
                self._failed.pop(key, None)  # pyright: ignore[reportUnknownArgumentType]
        return sorted(found, key=lambda address: self._failed.get((host, address), 0))

    def failed(self, host: int, address: str | None) -> None:
        """Put a host last, and among its addresses the one that has failed."""
        self._failed[host] = self._failed[host, address] = next(self._failures)

    def works(self, host: int, address: str | None) -> None:
        """Put a host first, and among its addresses the one that has answered."""
        if self._failed:
            self._failed[host] = self._failed[host, address] = -next(self._failures)


class Routes(dict[tuple[Host, ...], Route]):
    """The routes of one node."""


def route_to(hosts: Sequence[Host]) -> Route:
    routes, key = shared_state(Routes), tuple(hosts)
    return routes.get(key) or routes.setdefault(key, Route(key))


def is_socket_path(host: str) -> bool:
    """Return whether a host is a Unix socket; one that begins with "@" is an abstract one."""
    return host.startswith(("/", "@"))


def _needs_resolver(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return bool(host) and not is_socket_path(host)
    return False


def _address(socket_address: tuple[object, ...]) -> str:
    """Return the host of a socket address, with the scope of a link-local one."""
    scope = socket_address[3] if len(socket_address) == 4 else 0
    return f"{socket_address[0]}%{scope}" if scope else str(socket_address[0])
