"""What the rows of the table mean to one node: whom to admit, to dial and to report.

Rules. A node admits the key of every row that has its cookie's signature, or that has none if the
node has no cookie. A killed node leaves its row behind, and its successor may have the same name or
address. So among such rows only the one that was written last is dialed.

A service is *apart* if it keeps writing its row and is not connected. Each has its own timer, or a
series of starts would add up. Time passes only with reads, since rows say nothing in between.
"""

import hmac
import re
from collections import Counter
from collections.abc import Callable, Iterable

from otpy.distribution._machines.dialing import MAX_NODES, Entry, tcp, wrong

FORMAT = 1
FRESH_TIME = 10.0  # seconds after its last write for which a row is dialed
KEPT_TIME = 600.0  # seconds after its last write at which a row is deleted
KEY = re.compile(r"[0-9a-f]{64}")


class Row(Entry, frozen=True):
    """A listed node. ``Entry`` cannot have these fields, because older releases read its files."""

    key: str = ""
    script: bool = False
    proof: str = ""
    format: int = FORMAT
    age: float = 0.0  # seconds since its last write, when it was read

    @property
    def address(self) -> str:
        """``tcp://host:port#key``."""
        return f"{tcp(self.host, self.port)}#{self.key}"

    @property
    def place(self) -> str:
        """``host:port``."""
        return tcp(self.host, self.port).removeprefix("tcp://")

    @property
    def is_fresh(self) -> bool:
        """True if its node has written it lately."""
        return self.age < FRESH_TIME


def proof_of(row: Row, cluster: str, signing_key: bytes | None) -> str:
    """Return the signature of a row by the cookie; an empty str without a cookie."""
    if signing_key is None:
        return ""
    signed = "\0".join([cluster, row.name, row.address])
    return hmac.digest(signing_key, signed.encode(), "sha256").hex()


class Roster:
    """The other nodes, as one read of the table at the time ``read_at`` has shown them."""

    def __init__(
        self, me: Row, rows: Iterable[Row], proof: Callable[[Row], str], read_at: float
    ) -> None:
        self.read_at = read_at
        self.keys: set[str] = set()  # those that are admitted
        self.peers: dict[str, Row] = {}  # the rows that may be dialed, by name
        self.services: list[Row] = []  # all that run, whether they may be dialed or not
        self.obstacles: dict[str, str] = {}  # why a row may not be dialed, by its key
        places = {me.place}
        by_age = sorted(rows, key=lambda row: row.age)
        for row in by_age[:MAX_NODES]:
            if row.key == me.key or wrong(row) or not KEY.fullmatch(row.key):
                continue
            if row.is_fresh and not (row.script or row.hidden):
                self.services.append(row)
            if row.format > FORMAT:
                self.obstacles[row.key] = "it runs a later version of otpy; upgrade this node"
                continue
            if not hmac.compare_digest(row.proof.encode(), proof(row).encode()):
                self.obstacles[row.key] = (
                    "it has another cookie, or only one of the two has a cookie; give all nodes "
                    "the same OTPY_COOKIE"
                )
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
        # The names of the visible nodes, with those for whose rows the roster has no room.
        self.listed = {
            row.name for row in (*self.peers.values(), *by_age[MAX_NODES:]) if not row.hidden
        }

    def strangers(self) -> list[Row]:
        """Return the running services that are not admitted."""
        return [row for row in self.services if row.key not in self.keys]

    def running(self) -> list[Row]:
        """Return the rows to dial, with services and young rows first."""
        rows = [row for row in self.peers.values() if row.is_fresh and not row.hidden]
        return sorted(rows, key=lambda row: row.script)

    def stale(self) -> list[Row]:
        """Return the stale rows in the order in which a start tries them.

        Services and young rows come first. The hosts take turns, because one lost host may have
        left most of the rows.
        """
        rows = [row for row in self.peers.values() if not (row.is_fresh or row.hidden)]
        counts = Counter[tuple[str, bool]]()
        turns: dict[str, int] = {}
        for row in rows:
            turns[row.name] = counts[row.host, row.script]
            counts[row.host, row.script] += 1
        return sorted(rows, key=lambda row: (row.script, turns[row.name]))

    def scripts(self) -> set[str]:
        """Return the names of the visible nodes that are no services."""
        return {row.name for row in self.peers.values() if row.script and not row.hidden}


class Apart:
    """The times since which services have been apart. They are reported after ``grace`` s."""

    def __init__(self, grace: float) -> None:
        self.grace = grace
        self.since: dict[str, float] = {}

    def overdue(self, unconnected: list[Row], read_at: float, now: float) -> list[Row]:
        """Take the services that are not connected now, and return those to report."""
        self.since = {row.key: self.since.get(row.key, now) for row in unconnected}
        return [row for row in unconnected if read_at - self.since[row.key] >= self.grace]
