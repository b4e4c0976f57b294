"""Decides from the table's rows which nodes to admit, to dial and to report as unreachable.

Rules. A node admits the key of every row that is signed with the node's cookie. A killed node
leaves its row behind, and its successor may have the same name or address. So among such rows only
the one that was written last is dialed.

A service is *apart* if it keeps writing its row but is not connected. Each service has its own
timer, so that the short delays of several starting nodes do not add up. A timer advances only when
the table is read, because the service may have ended since the last read.
"""

import hmac
import re
from collections import Counter
from collections.abc import Callable, Iterable

from otpy._distribution._machines.dialing import MAX_NODES, Entry, tcp, wrong

FORMAT = 1
FRESH_TIME = 10.0  # a node is dialed for this many seconds after it last wrote its row
KEPT_TIME = 600.0  # a row is deleted this many seconds after its last write
KEY = re.compile(r"[0-9a-f]{64}")
OTHER_COOKIE = (
    "it has another cookie; give all nodes the same OTPY_COOKIE, or each application its own "
    "OTPY_CLUSTER_NAME"
)
NO_COOKIE = "it has no cookie; stop all nodes, and start them with the same OTPY_COOKIE"


class Row(Entry, frozen=True):
    """A node's row in the table.

    The extra fields cannot go into ``Entry``, because entries are also written to files that older
    releases read.
    """

    key: str = ""
    script: bool = False
    proof: str = ""
    format: int = FORMAT
    age: float = 0.0  # seconds between the last write of the row and this read

    @property
    def address(self) -> str:
        return f"{tcp(self.host, self.port)}#{self.key}"

    @property
    def place(self) -> str:
        return tcp(self.host, self.port).removeprefix("tcp://")

    @property
    def is_fresh(self) -> bool:
        return self.age < FRESH_TIME


def proof_of(row: Row, cluster: str, signing_key: bytes) -> str:
    signed = "\0".join([cluster, row.name, row.address])
    return hmac.digest(signing_key, signed.encode(), "sha256").hex()


def _refusal(row: Row, proof: Callable[[Row], str]) -> str | None:
    """Return why a row's node is not admitted, or None if it is."""
    if row.format > FORMAT:
        return "it runs a later version of otpy; upgrade this node"
    if hmac.compare_digest(row.proof.encode(), proof(row).encode()):
        return None
    return OTHER_COOKIE if row.proof else NO_COOKIE


class Roster:
    """The other nodes, according to the rows that were read at the time ``read_at``."""

    def __init__(
        self, me: Row, rows: Iterable[Row], proof: Callable[[Row], str], read_at: float
    ) -> None:
        self.read_at = read_at
        self.keys: set[str] = set()  # the public keys that may connect
        self.peers: dict[str, Row] = {}  # the rows that may be dialed, by name
        self.services: list[Row] = []  # all running services, even those that may not be dialed
        self.strangers: list[Row] = []  # the services that are not admitted, also with stale rows
        self.obstacles: dict[str, str] = {}  # why a row may not be dialed, by its key
        places = {me.place}
        by_age = sorted(rows, key=lambda row: row.age)
        for row in by_age[:MAX_NODES]:
            if row.key == me.key or wrong(row) or not KEY.fullmatch(row.key):
                continue
            is_service = not (row.script or row.hidden)
            if is_service and row.is_fresh:
                self.services.append(row)
            if refusal := _refusal(row, proof):
                self.obstacles[row.key] = refusal
                if is_service:
                    self.strangers.append(row)
                continue
            self.keys.add(row.key)
            if row.name == me.name or row.name in self.peers:
                self.obstacles[row.key] = "two nodes have the same name; give each its own"
            elif row.place in places:
                self.obstacles[row.key] = (
                    "two nodes have the same address, as behind NAT; give each a name with its "
                    "outer address"
                )
            else:
                self.peers[row.name] = row
                places.add(row.place)
        # The names of the visible nodes, including those beyond the first ``MAX_NODES`` rows.
        self.listed = {
            row.name for row in (*self.peers.values(), *by_age[MAX_NODES:]) if not row.hidden
        }

    def running(self) -> list[Row]:
        """Return the rows to dial: services before scripts, and then the latest writes first."""
        rows = [row for row in self.peers.values() if row.is_fresh and not row.hidden]
        return sorted(rows, key=lambda row: row.script)

    def stale(self) -> list[Row]:
        """Return the stale rows in the order in which a starting node dials them.

        Services and recently written rows come first. The order alternates between hosts, because a
        single dead host may have left most of the rows.
        """
        rows = [row for row in self.peers.values() if not (row.is_fresh or row.hidden)]
        counts = Counter[tuple[str, bool]]()
        turns: dict[str, int] = {}
        for row in rows:
            turns[row.name] = counts[row.host, row.script]
            counts[row.host, row.script] += 1
        return sorted(rows, key=lambda row: (row.script, turns[row.name]))


class Apart:
    """Tracks how long each service has been unconnected, to report it after ``grace`` seconds."""

    def __init__(self, grace: float) -> None:
        self.grace = grace
        self.since: dict[str, float] = {}

    def overdue(self, unconnected: list[Row], read_at: float, now: float) -> list[Row]:
        self.since = {row.key: self.since.get(row.key, now) for row in unconnected}
        return [row for row in unconnected if read_at - self.since[row.key] >= self.grace]
