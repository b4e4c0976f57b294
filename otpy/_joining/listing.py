"""Discovers nodes through a database table, and decides which public keys may connect.

Rules. The secret key never leaves the node's memory. The table only adds connections: a session
never ends because of the table's contents, or because the table cannot be read.

A new node commits its row, and reads the other rows in a later transaction. So if two nodes start
together, at least one of them sees the other and waits for the connection.

The thread that starts the node uses the table first, and then hands it to the listing's own thread.
Each read replaces the roster as a whole, so the I/O thread needs no lock.
"""

import threading
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from itertools import count

from msgspec.structs import asdict, replace

from otpy._distribution._causes import misleading_name
from otpy._distribution._listing import KEY_REFUSED
from otpy._distribution._machines.dialing import Entry
from otpy._distribution._releases import IncompatibleNodeError
from otpy._distribution.cookie import TEST_PREFIX, signing_key
from otpy._distribution.mesh import Mesh
from otpy._distribution.strategies import OnFound
from otpy._distribution.transport import Transport
from otpy._distribution.zeromq import new_key_pair
from otpy._joining.meeting import READ_INTERVAL, RENEWAL_TIME, Meeting
from otpy._joining.roster import FRESH_TIME, KEPT_TIME, Apart, Roster, Row, proof_of
from otpy._joining.table import NodeTable, is_stopped_within, patiently
from otpy._runtime._role import Role
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._runtime.scheduler import start_thread
from otpy._system import clocks
from otpy.terms.errors import NodeError, StoreError
from otpy.terms.pid import Creation
from otpy.terms.texts import text_of

Answer = Callable[[str | None], None]
LOG = logger("otpy.discovery")
READ_PAUSE = 0.1  # minimum seconds between two reads, however many unknown keys arrive
QUESTION_INTERVAL = 0.5  # seconds to wait before each question to the peers about an unknown key
# How many times the peers are asked about an unknown key before it is refused. The refusal must
# come before the handshake times out.
QUESTIONS = 3
CLOSE_TIME = 3.0  # maximum seconds that a stopping node waits for its row to be deleted
MAX_NAMED = 3  # maximum number of nodes that one message lists by name
UNKNOWN_KEY = "its key is not in the table otpy_nodes of this cluster"
NO_ANSWER, ONE_WAY = "no answer", "it answers, but cannot connect back"
ON_LOOPBACK = "no answer; other hosts cannot reach a loopback address"
KEPT_AWAY = "one keeps away from the other, as when one cannot reach a third node"
# The causes that point to a network problem. Only these get ``REMEDIES`` added to the report.
OF_NETWORK = (NO_ANSWER, ONE_WAY, ON_LOOPBACK, KEPT_AWAY)
REMEDIES = (
    "Open these ports between the hosts in both directions, or correct an address with OTPY_HOST. "
    "Behind NAT, name the node app@OUTER_ADDRESS and give it the host 0.0.0.0 and a mapped port. "
    "If your platform lets no copies connect, set OTPY_CLUSTER=none in place of the database, or "
    'cluster="none" if your code passes cluster='
)


class TableListing:
    """The ``Listing`` of one node. ``until`` is the startup deadline for reaching the database."""

    mesh: Mesh

    def __init__(self, table: NodeTable, cookie: str, until: float) -> None:
        self.secret, self.key = new_key_pair()
        self.table = table
        self._until = until
        self._is_of_test = cookie.startswith(TEST_PREFIX)  # parallel tests may share a database
        self._proof = partial(proof_of, cluster=table.cluster, signing_key=signing_key(cookie))
        # For each unknown public key, the callbacks of the handshakes that wait for a decision.
        self._unknown: dict[str, list[Answer]] = {}
        self.is_starting = True
        self._wanted = threading.Event()  # set to make the thread read the table early
        self._ending = threading.Event()
        self.thread = threading.Thread(target=self._keep_row, name="otpy-listing", daemon=True)

    # The ``Finding`` protocol.

    def open(self, here: Entry, incarnation: Creation, wire: Transport, on_found: OnFound) -> None:
        """Record the node's address, which ``meet`` publishes once the node is ready for peers."""
        unsigned = Row(**asdict(here), key=self.key)
        self._me = replace(unsigned, proof=self._proof(unsigned))
        self._on_found = on_found
        self._apart = Apart(self.mesh.timings.apart_grace)
        self.roster = Roster(self._me, [], self._proof, 0.0)

    def get(self, name: str) -> Entry | None:
        row = self.roster.peers.get(name)
        return row if row is not None and row.is_fresh else None

    def first(self, seconds: float) -> list[Entry]:
        """Return the running nodes, except for scripts that are out of reach."""
        connected = self.mesh.connected
        return [row for row in self.roster.running() if not row.script or row.name in connected]

    def set_name(self, address: str, name: str | None) -> None:
        """Do nothing, because the table has the real names."""

    def leave(self) -> None:
        """Keep the row, because a draining node still holds names that a new node must learn."""

    def close(self) -> None:
        """Remove the row and close the connection. Do not wait if the database is failing."""
        self._ending.set()
        self._wanted.set()
        if self.thread.ident is None:
            self.table.close()
            return
        if not self._problem("cluster_table").is_open:
            # Wait for the deletion only after the node has stopped. Waiting here would keep the
            # node's processes running after it has said goodbye to its peers.
            self.mesh.node.after_stop(self._await_deletion)
        for kind in ("cluster_table", "cluster_apart"):
            self._problem(kind).clear(f"{self._me.name} has left its cluster")

    def _await_deletion(self, _reason: object) -> None:
        self.thread.join(min(CLOSE_TIME, self.mesh.node.deadline.time_left() / 2))

    # Starting the node.

    def meet(self, seconds: float) -> None:
        """Publish this node's row, and wait for the other listed nodes. Raises ``NodeError``."""
        # This deletes nothing, because no row has the key yet. It checks the DELETE privilege, so
        # that a role without it fails when the node starts rather than when it stops.
        patiently(partial(self.table.delete, self.key), self._until)
        if not self.mesh.inspects:
            patiently(self.table.close_to_api, self._until)
        refuses_strangers = not (self.mesh.hidden or self._is_of_test)
        if refuses_strangers:
            self._outwait_strangers()
        patiently(self._renew, self._until)
        meeting = None
        if seconds > 0:
            meeting = Meeting(self.mesh, lambda: self.roster, self._wanted.set)
        start_thread(self.thread)
        self.mesh.wire.soon(self._on_read)
        if refuses_strangers and (fresh := [row for row in self.roster.strangers if row.is_fresh]):
            raise self._refusal(fresh)  # they are starting at the same moment
        missing = [] if meeting is None else meeting.wait(seconds)
        late = [row for row in self.roster.peers.values() if row.name in missing and not row.script]
        if late and not (self.mesh.hidden or self.mesh.releases.conflict):
            if why := misleading_name(self.mesh.host, [row.host for row in late]):
                raise NodeError(f"{self._me.name} cannot join {late[0].name}, because {why}")
            LOG.warning("the start goes on after %g s: %s", seconds, self._apart_text(late))
        self.is_starting = False

    def _outwait_strangers(self) -> None:
        """Return once the services with another cookie are known to be dead. Raises ``NodeError``.

        Only a renewal shows that a node is alive: a killed one leaves a fresh row, and after an
        outage of the database all rows are stale. This node has no row yet, so a node with a wrong
        cookie does not keep the right ones from starting.
        """
        ages: dict[str, float] = {}
        for turn in count():
            patiently(self._read, self._until)
            strangers = self.roster.strangers
            if live := [row for row in strangers if row.age < ages.get(row.key, 0.0)]:
                raise self._refusal(live)
            waited, fresh = turn * READ_INTERVAL, [row for row in strangers if row.is_fresh]
            if not strangers or (waited >= RENEWAL_TIME and not fresh):
                return
            # The wait has a limit, because a node in a crash loop writes a new row at each start.
            if waited > 2 * FRESH_TIME or is_stopped_within(READ_INTERVAL):
                raise self._refusal(fresh or strangers)
            ages = {row.key: row.age for row in strangers}

    def _refusal(self, strangers: list[Row]) -> NodeError:
        return IncompatibleNodeError(
            f"this node cannot join {self._named(strangers)}, so both would run the same jobs"
        )

    # Renewing the row and reading the table, on the listing's thread.

    def _keep_row(self) -> None:
        due = clocks.monotonic() + self.mesh.timings.row_interval
        with closing(self.table):
            while True:
                self._wanted.wait(due - clocks.monotonic())
                self._wanted.clear()
                if self._ending.is_set():
                    break
                is_due = clocks.monotonic() >= due
                if is_due:
                    due = clocks.monotonic() + self.mesh.timings.row_interval
                self._refresh(is_due)
                self._ending.wait(READ_PAUSE)
            self.table.creates = False
            with suppress(StoreError):
                self.table.delete(self.key)

    def _refresh(self, writes: bool) -> None:
        problem = self._problem("cluster_table")
        try:
            if writes:
                self._renew()
                problem.clear(f"{self._me.name} can use the table otpy_nodes again")
            else:
                self._read()
        except Exception as error:  # noqa: BLE001 - without this thread the row would go stale
            if not self._ending.is_set():
                problem.report(
                    f"{self._me.name} cannot use the table otpy_nodes. Its connections stay up, "
                    f"but new nodes may not find it: {text_of(error)}",
                    after=self.mesh.timings.table_grace,
                )
        self.mesh.wire.soon(self._on_read)

    def _renew(self) -> None:
        self.table.write(replace(self._me, script=not self.mesh.node.own(Role).is_service))
        rows = self._read()
        if self.mesh.inspects:
            return
        if not any(row.key == self.key for row in rows):
            raise StoreError(
                "the node cannot read the row that it has just written to otpy_nodes; the URL "
                "must not lead to a proxy that sends reads to replicas"
            )
        if not self.is_starting and any(row.age > KEPT_TIME for row in rows):
            self.table.purge()

    def _read(self) -> list[Row]:
        rows = self.table.read()
        self.roster = Roster(self._me, rows, self._proof, clocks.monotonic())
        return rows

    # Checking public keys, on the I/O thread.

    def admits(self, key: str) -> bool:
        """Return whether a key is in the table, or an admitted node has told this node about it."""
        if key in self.roster.keys:
            return True
        return any(one.address.endswith(f"#{key}") for one in self.mesh.connections.values())

    def check_key(self, key: str, answer: Answer) -> None:
        """Admit a known key. Before refusing an unknown key, reread the table and ask the peers.

        The peers are asked because a node that cannot read the table would otherwise refuse every
        new node.
        """
        if self.admits(key):
            answer(None)
        elif key in self._unknown:
            self._unknown[key].append(answer)
        else:
            self._unknown[key] = answers = [answer]
            self._wanted.set()
            self.mesh.wire.later(QUESTION_INTERVAL, partial(self._ask, key, answers, QUESTIONS))

    def _ask(self, key: str, answers: list[Answer], questions: int) -> None:
        if self._unknown.get(key) is not answers:
            return
        if questions == 0:
            self._decide(key, UNKNOWN_KEY)
            return
        # Read the table again, because the first read may have failed on a closed connection.
        self._wanted.set()
        self.mesh.membership.ask_about(key)
        self.mesh.wire.later(QUESTION_INTERVAL, partial(self._ask, key, answers, questions - 1))

    def on_vouched(self, key: str) -> None:
        self._decide(key, None)

    def _decide(self, key: str, refusal: str | None) -> None:
        for answer in self._unknown.pop(key, ()):
            answer(refusal)

    # Dialing and reports.

    def _on_read(self) -> None:
        if self.mesh.stopped:
            return
        for key in self.roster.keys & self._unknown.keys():
            self._decide(key, None)
        self._dial_running()
        if self.mesh.hidden:
            return
        problem = self._problem("cluster_apart")
        if overdue := self._apart.overdue(
            self._unconnected(), self.roster.read_at, clocks.monotonic()
        ):
            problem.report(self._apart_text(overdue))
        else:
            problem.clear(f"{self._me.name} misses no node of its cluster any more")

    def _dial_running(self) -> None:
        """Dial the nodes that have fresh rows.

        The most recently written rows go first, because an older row may belong to a killed node.
        """
        rows = self.roster.running()
        self.mesh.drop_unknown_from_queue()
        self._on_found([*rows])
        queue = self.mesh.handshakes
        queued = [row.name for row in rows if queue.is_queued(row.name)]
        queue.prefer(queued[: queue.limit])

    def _unconnected(self) -> list[Row]:
        """Return the running services that are not connected, unless that is on purpose."""
        return [row for row in self.roster.services if self._is_missed(row)]

    def _is_missed(self, row: Row) -> bool:
        mesh = self.mesh
        if mesh.dialing.draining or not mesh.auto.may(row.name):
            return False
        connection = mesh.connections.get(row.name)
        if connection is None or not connection.address.endswith(row.key):
            return True
        return not (self._drains(row) or row.name in mesh.connected)

    def _drains(self, row: Row) -> bool:
        connection = self.mesh.connections.get(row.name)
        has_declined = connection is not None and connection.failure == "declined"
        return has_declined and row.name in self.mesh.dialing.left

    def _apart_text(self, rows: list[Row]) -> str:
        text = (
            f"{self._me.name} at {self._me.place} has no connection to {self._named(rows)}. They "
            "run with the same database, and each side may have its own holder of a Global name"
        )
        is_network = any(self._cause(row) in OF_NETWORK for row in rows)
        return f"{text}. {REMEDIES}" if is_network else text

    def _named(self, rows: list[Row]) -> str:
        first = sorted(rows, key=lambda row: row.name)[:MAX_NAMED]
        text = ", ".join(f"{row.name} at {row.place} ({self._cause(row)})" for row in first)
        return f"{text} and {len(rows) - MAX_NAMED} more" if len(rows) > MAX_NAMED else text

    def _cause(self, row: Row) -> str:
        if obstacle := self.roster.obstacles.get(row.key):
            return obstacle
        if self._drains(row):
            return "it drains, and takes no new connections"
        connection = self.mesh.connections.get(row.name)
        failure = None if connection is None else connection.failure
        if failure is None and row.name in self.mesh.turned_away:
            return self.mesh.turned_away[row.name]
        if failure == "declined" or self.mesh.is_blocked(row.name):
            return KEPT_AWAY
        if failure == "one_way":
            return ONE_WAY
        if connection is not None and KEY_REFUSED in connection.complaints:
            return KEY_REFUSED
        if {row.host, self._me.host} & {"127.0.0.1", "::1", "localhost"}:
            return ON_LOOPBACK
        return NO_ANSWER

    def why_alone(self) -> str:
        """Explain why a command such as ``otpy ls`` could not connect to any node."""
        if rows := self._unconnected():
            return (
                f"no connection to {self._named(rows)}. The nodes must also be able to connect to "
                f"this command at {self._me.place}; OTPY_HOST and OTPY_PORT change that address"
            )
        return (
            f"no running node is listed in {self.table.dialer.where}, with OTPY_CLUSTER_NAME="
            f"{self.table.cluster!r}. In PostgreSQL, connect with the role or the search_path of "
            'your nodes. A web application is a node only with node="web". To look at nodes that '
            "run without OTPY_CLUSTER, unset it"
        )

    def _problem(self, kind: str) -> Problem:
        return Problem(self.mesh.node, LOG, kind, "otpy_nodes", outlives=True)
