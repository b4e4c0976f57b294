"""Elections in an SQLite file, among the programs of one host.

The requests are in ``_sqlite_store.py``, because a build of Python may lack ``sqlite3``.
"""

from dataclasses import dataclass
from typing import Any

from otpy.election.store import TTL, Now, ServerElection, Store, Watch
from otpy.terms.values import Seconds


@dataclass(frozen=True, repr=False)
class SqliteElection(ServerElection):
    """An election in the SQLite file at ``path``.

    If ``in_test`` is true, a vanished table is not reported, because tests replace their database.
    """

    path: str
    ttl: Seconds = TTL
    in_test: bool = False

    def store(self, candidate: str, now: Now) -> Store[Any]:
        from otpy.election._sqlite_store import SqliteStore

        return SqliteStore(self.name, self.path, self.seconds, candidate, now, self.in_test)

    def watch(self, candidate: str, now: Now) -> Watch | None:
        return None
