"""Reports of reachable nodes as digests, so that nodes which agree send no lists.

A node's *view* is the set of its own name and the nodes that are reachable for it (see
``overlapping_partitions.py``). Whenever the view changes, the node sends its digest to each peer.
The digest is the XOR of the hashes of the names, so the receiver also recognizes its own view
without one node, which is what a death or one failed link leaves.

| the digest is that of                                    | the receiver                       |
|----------------------------------------------------------|------------------------------------|
| its own view, or a list that it has got from any peer    | takes that as the peer's report    |
| its own view without one node                            | the same                           |
| nothing that it knows, and still is a whole round later  | asks one such peer for its list    |

Until then the peer is in ``unknown`` and its earlier report stands, as if the new one was delayed.
Peers with the same view share one table.
"""

from collections.abc import Iterable
from hashlib import blake2b

import msgspec

DIGEST_BYTES = 8
MAX_QUESTIONS = 10  # lists that are asked for in one round

Table = dict[str, None]
Report = tuple[str, Table]  # a peer and its view


def _hash(text: str) -> int:
    return int.from_bytes(blake2b(text.encode(), digest_size=DIGEST_BYTES).digest())


def digest_of(texts: Iterable[str]) -> int:
    """Return the digest of distinct strings, whatever their order."""
    digest = 0
    for text in texts:
        digest ^= _hash(text)
    return digest


class Question(msgspec.Struct):
    due: bool = False  # a round has passed since the peer's digest became unknown
    asked: bool = False


class Digests(msgspec.Struct):
    own: int | None = None  # the digest of the view that this node has announced
    names: dict[int, str] = {}  # those of that view, by hash
    tables: dict[int, Table] = {}  # by digest
    reported: dict[str, int] = {}  # the latest digest of each peer
    unknown: dict[str, Question] = {}  # the peers whose digest has no table, the oldest first

    def announce(self, view: Iterable[str]) -> list[Report]:
        """Set this node's view; return the reports that can be read now."""
        self.names = {_hash(name): name for name in view}
        self.own = digest_of(self.names.values())
        return self._learn(self.own, self.names.values())

    def on_digest(self, peer: str, digest: int) -> list[Report]:
        """Handle a peer's digest; return its report if the view is known."""
        self.reported[peer] = digest
        self.unknown.setdefault(peer, Question())
        return self._read([peer])

    def on_list(self, peer: str, reachable: Iterable[str]) -> list[Report]:
        """Handle a peer's list; return its report, and those of the peers with the same view."""
        view = dict.fromkeys((peer, *reachable))
        self.reported[peer] = digest = digest_of(view)
        self.unknown.setdefault(peer, Question())
        return self._learn(digest, view)

    def forget(self, peer: str) -> None:
        """Remove a peer that is down or reports no more."""
        self.reported.pop(peer, None)
        self.unknown.pop(peer, None)

    def questions(self) -> list[str]:
        """Return the peers to ask for their lists in this round, one for each unknown view.

        A peer that has been asked may never answer, so the next round asks another one.
        """
        chosen: dict[int, str] = {}
        for peer, question in self.unknown.items():
            digest = self.reported[peer]
            is_wanted = question.due and not question.asked and digest not in chosen
            if is_wanted and len(chosen) < MAX_QUESTIONS:
                chosen[digest], question.asked = peer, True
            question.due = True
        return list(chosen.values())

    def _learn(self, digest: int, view: Iterable[str]) -> list[Report]:
        used = {self.own, *self.reported.values()}
        self.tables = {key: table for key, table in self.tables.items() if key in used}
        if digest not in self.tables:
            self.tables[digest] = dict.fromkeys(view)
        return self._read(list(self.unknown))

    def _read(self, peers: list[str]) -> list[Report]:
        reports: list[Report] = []
        for peer in peers:
            table = self._table(self.reported[peer])
            if table is not None:
                del self.unknown[peer]
                reports.append((peer, table))
        return reports

    def _table(self, digest: int) -> Table | None:
        if digest not in self.tables and self.own is not None:
            lacking = self.names.get(digest ^ self.own)
            if lacking is not None:
                self.tables[digest] = {
                    name: None for name in self.names.values() if name != lacking
                }
        return self.tables.get(digest)
