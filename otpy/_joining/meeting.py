"""Makes a starting node wait until it is connected to the nodes that were listed before it.

The table may hold hundreds of rows of killed nodes, and each attempt to connect takes four file
descriptors. So the start does not dial all rows at once.

| node                            | is dialed                       | is awaited                |
|---------------------------------|---------------------------------|---------------------------|
| a service with a fresh row      | through the queue of handshakes | while its row is fresh    |
| a script with a fresh row       | as one of ``MAX_SCRIPTS``       | briefly, if it is silent  |
| any node with a stale row       | as one of ``MAX_STALE``         | the same                  |
| a node that a peer has named    | at once                         | the same                  |

A node that connects, or whose port is closed, frees its place for the next row. Some rows may
remain untried, and their nodes may be alive, as after an outage of the database. The start then
waits for a peer that has finished its own start, because that peer names all others. Without such a
peer, the start waits until every node that can use the table has had time to renew its row.

Everything but ``wait`` runs on the I/O thread. That thread measures time by counting its polls, so
a node does not take its own stall for a peer's silence.
"""

import threading
from collections.abc import Callable
from math import inf

from otpy._distribution._listing import KEY_REFUSED
from otpy._distribution.connection import Connection
from otpy._distribution.handshake import STARTS
from otpy._distribution.mesh import Mesh
from otpy._joining.roster import Roster, Row
from otpy._joining.table import TIMEOUT

MAX_STALE = 16  # maximum number of nodes with stale rows that a starting node dials at a time
MAX_SCRIPTS = 8  # maximum number of scripts with fresh rows that it dials at a time
# Seconds to wait for a script, or a node with a stale row, to accept the TCP connection.
ACCEPT_TIME = 0.3
# Seconds to wait for a node with a stale row while no node is connected, as after a database
# outage.
STALE_TIME = 2.0
NAMING_TIME = 0.3  # seconds to wait for a new peer to send its list of the other nodes
POLL_INTERVAL = 0.01  # seconds between two checks of the connections
READ_INTERVAL = 0.5  # seconds between two reads of the table
# Seconds after a database outage by which a live node's row should have been renewed and read.
RENEWAL_TIME = TIMEOUT + READ_INTERVAL


class Meeting:
    """Tracks the nodes that a starting node still waits for.

    ``roster`` returns the result of the latest read of the table. ``read`` requests a new read.
    """

    def __init__(self, mesh: Mesh, roster: Callable[[], Roster], read: Callable[[], None]) -> None:
        self._mesh = mesh
        self._roster = roster
        self._read = read
        first = roster()
        # The nodes that are neither connected nor known to have ended.
        self._pending = {name for name in first.listed if self._may_connect(name)}
        self._scripts = [row for row in first.running() if row.script]
        self._stale = first.stale()
        # The nodes that bypass the handshake queue, with the time at which each was first tried.
        self._tried_at: dict[str, float] = {}
        self._missing = [row.name for row in first.running() if row.name in self._pending]
        self._waited = 0.0
        self._read_at = 0.0
        # The time at which this node first connected to a peer that had finished starting.
        self._joined_at = inf
        self._over = threading.Event()
        mesh.wire.soon(self._poll)

    def wait(self, seconds: float) -> list[str]:
        """Block the starting thread, and return the nodes that are still awaited at the end."""
        self._over.wait(seconds)
        self._over.set()
        return self._missing

    def _poll(self) -> None:
        if self._over.is_set():
            return
        self._note_results()
        self._choose()
        awaited = [one for one in self._connections() if self._is_awaited(one)]
        for connection in awaited:
            self._dial(connection)
        self._missing = [connection.name for connection in awaited]
        if self._mesh.releases.conflict or not (awaited or self._may_find_more()):
            self._over.set()
            return
        self._waited += POLL_INTERVAL
        if self._waited >= self._read_at + READ_INTERVAL:
            self._read_at = self._waited
            self._read()
        self._mesh.wire.later(POLL_INTERVAL, self._poll)

    def _connections(self) -> list[Connection]:
        return [one for name, one in self._mesh.connections.items() if name in self._pending]

    def _may_connect(self, name: str) -> bool:
        return self._mesh.may_open(name) and self._mesh.auto.may(name)

    def _note_results(self) -> None:
        connected = self._mesh.connected
        self._pending &= self._roster().listed
        for connection in self._connections():
            if connection.name in connected or connection.is_absent:
                self._pending.remove(connection.name)
            elif connection.is_mentioned:
                self._tried_at.setdefault(connection.name, self._waited)
        visible = [one for name, one in connected.items() if name in self._roster().listed]
        if any(STARTS not in one.understood for one in visible):
            self._joined_at = min(self._joined_at, self._waited)

    def _choose(self) -> None:
        for row in self._roster().running():
            if row.name in self._pending:
                self._mesh.connection_to(row)
        self._try_first(self._scripts, MAX_SCRIPTS)
        if self._joined_at == inf or self._waited == 0:
            self._try_first(self._stale, MAX_STALE)

    def _try_first(self, rows: list[Row], count: int) -> None:
        pending = [row for row in rows if row.name in self._pending]
        for row in pending[:count]:
            self._mesh.connection_to(row)
            self._tried_at.setdefault(row.name, self._waited)

    def _dial(self, connection: Connection) -> None:
        if not self._mesh.may_dial(connection.name):
            return
        if connection.name in self._tried_at:
            connection.open()
        elif not self._mesh.handshakes.is_queued(connection.name):
            connection.dial()

    def _is_awaited(self, connection: Connection) -> bool:
        if not self._may_connect(connection.name):
            return False
        row = self._roster().peers.get(connection.name)
        is_script = row is not None and row.script
        is_fresh = row is not None and row.is_fresh
        # Keep waiting for a node that refuses this node's key. That node is running, and may not
        # have reconnected to the database yet.
        if not is_script and (is_fresh or KEY_REFUSED in connection.complaints):
            return True
        waited = self._waited - self._tried_at.get(connection.name, 0.0)
        if connection.link is not None and connection.link.accepted:
            return waited < self._mesh.timings.handshake_timeout
        return waited < (ACCEPT_TIME if is_script or self._mesh.connected else STALE_TIME)

    def _may_find_more(self) -> bool:
        """Return whether a node that has not been dialed may yet turn out to be alive."""
        untried = self._pending - {one.name for one in self._connections() if one.dialed}
        return bool(untried) and self._waited < min(self._joined_at + NAMING_TIME, RENEWAL_TIME)
