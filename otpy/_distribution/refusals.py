"""The log of refused connections, limited to a line now and then.

Rules. A refusal is logged after ``pause`` seconds, unless the same host has been accepted by then:
a node that has the cookie in another spelling is refused before it is accepted. After a line,
refusals are only counted for ``LINE_INTERVAL`` seconds, and the next line reports them.
"""

from collections.abc import Callable

from otpy._runtime.logger import logger
from otpy._system.sockets import Ends, ends_of

LOG = logger("otpy.mesh")
LINE_INTERVAL = 60.0  # seconds between two lines of the log
MAX_HOSTS = 5  # hosts that a line names
UNKNOWN = "an unknown host"  # its connection was closed before its address was read
Later = Callable[[float, Callable[[], None]], None]
Report = Callable[[str, int, str], None]  # hosts, the number of connections, and why


class Refusals:
    """The refusals of one node, used only on its I/O thread. ``later`` is the transport's.

    ``report`` gets what a line of the log says.
    """

    def __init__(self, later: Later, pause: float, report: Report) -> None:
        self.node = "a node that starts"
        self._later = later
        self._pause = pause
        self._report = report
        # The endpoints of accepted connections, by descriptor.
        self.connections: dict[int, Ends] = {}
        self._why: str | None = None  # reason of the refusal whose connection is closed next
        self._waiting: dict[str, dict[str, int]] = {}  # refusals to log, by reason and host
        self._due = self._logged = False  # a flush is scheduled; the last flush logged something

    def accepted(self, descriptor: int, port: int) -> None:
        """Record the endpoints of an incoming connection, which may already have been closed."""
        ends = ends_of(descriptor)
        if ends is not None and ends.local[1] == port:
            self.connections[descriptor] = ends

    def failed(self, why: str) -> None:
        """Store the reason of a failed handshake. The next ``closed`` is for its connection."""
        self._why = why

    def closed(self, descriptor: int) -> None:
        ends = self.connections.pop(descriptor, None)
        if self._why is not None:
            self.refused(UNKNOWN if ends is None else ends.remote[0], self._why)
            self._why = None

    def refused(self, host: str, why: str) -> None:
        hosts = self._waiting.setdefault(why, {})
        hosts[host] = hosts.get(host, 0) + 1
        if not self._due:
            self._due = True
            self._later(self._pause, self._flush)

    def let_in(self, host: str) -> None:
        for hosts in self._waiting.values():
            hosts.pop(host, None)
            hosts.pop(UNKNOWN, None)

    def _flush(self) -> None:
        self._due = self._logged = self._log_waiting()
        if self._due:
            self._later(LINE_INTERVAL, self._flush)

    def end(self) -> None:
        """Log the refusals that would have been logged soon, because the node stops."""
        if not self._logged:
            self._log_waiting()

    def _log_waiting(self) -> bool:
        waiting, self._waiting = self._waiting, {}
        refused = {why: hosts for why, hosts in waiting.items() if hosts}
        for why, hosts in refused.items():
            count = sum(hosts.values())
            known = [host for host in hosts if host != UNKNOWN] or [UNKNOWN]
            more = len(known) - MAX_HOSTS
            others = f" and {more} other hosts" if more > 0 else ""
            named = ", ".join(known[:MAX_HOSTS]) + others
            connections = "a connection" if count == 1 else f"{count} connections"
            LOG.warning("%s refused %s from %s: %s", self.node, connections, named, why)
            self._report(named, count, why)
        return bool(refused)
