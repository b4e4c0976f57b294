"""The election for the ticks under a ``Global`` name, in the cluster's database.

A program may use any number of names over time, so a row is deleted when its lease is given back.
Tokens do not depend on the row: PostgreSQL draws them from a sequence, and MySQL from its clock.
"""

import hashlib
import re
from collections.abc import Hashable
from dataclasses import dataclass, field, replace
from typing import Any

from otpy._runtime._role import Role
from otpy._runtime.node import Node
from otpy.election._answers import Undecided
from otpy.election._in_database import election_at
from otpy.election._messages import Send
from otpy.election._shared.jobs import Busy
from otpy.election._shared.stores import BUSY_PAUSE, TableStore
from otpy.election._stand_ins import StandInStore
from otpy.election._ticks.rivals import Rivals
from otpy.election.store import TTL, Acquired, Holder, Lost, Now, Store, StoreElection, Taken
from otpy.terms._doubling import Doubling
from otpy.terms.pid import Pid

PREFIX = "otpy ticks "  # of the names of these rows
# A row has a digest in place of a long name, and of one such as a URL, which may contain a secret.
LONGEST_TEXT = 200
PLAIN = re.compile(r"[\w .,'()-]+")
# Seconds between two reads of a row that another candidate holds. A candidate waits only in a
# takeover or a split, which does not justify a connection that listens for notices.
PAUSES = Doubling(0.01, 0.25)
# Seconds for which an expired row is kept, because after an outage it shows that nobody has ticked.
KEPT_TIME = 86_400


def election_of(node: Node, name: Any, rivals: Rivals | None = None) -> "TickElection":
    """Return the election for a global name. All releases must compute the same row."""
    role = node.own(Role)
    text = f"{PREFIX}{name!a}" + (f" in {role.cluster_name!a}" if role.cluster_name else "")
    if len(text) > LONGEST_TEXT or not PLAIN.fullmatch(text):
        text = PREFIX + hashlib.sha256(text.encode()).hexdigest()
    # The URL does not lead to SQLite, so no folder is needed.
    return TickElection(text, election_at(text, role.database, "", TTL, None, None), rivals)


@dataclass(frozen=True, repr=False)
class TickElection(StoreElection):
    _otpy_needs_thread = False
    election: StoreElection
    rivals: Rivals | None = field(compare=False)

    @property
    def seconds(self) -> float:
        return self.election.seconds

    @property
    def _otpy_kind(self) -> str:
        return self.election._otpy_kind

    @property
    def _otpy_address(self) -> Hashable:
        return self.election._otpy_address

    def store(self, candidate: str, now: Now) -> "TickStore":
        store: Any = self.election.store(candidate, now)
        return TickStore(store, self.rivals)

    def watch(self, candidate: str, now: Now) -> None:
        return None


class TickStore(Store[int]):
    """The requests of one candidate, which polls while another one holds the row."""

    def __init__(self, store: "TableStore[Any] | StandInStore", rivals: Rivals | None) -> None:
        self.store = store
        self.rivals = rivals
        self.pause = 0.0
        self.table: TableStore[Any] | None = None  # a simulation has none
        if isinstance(store, TableStore):
            self.table = store
            self.table.deletes_row = True

    def acquire(self, session: int | None, timeout: float) -> Acquired[int] | Taken[int]:
        answer = self._read_and_take(session, timeout)
        if type(answer) is not Taken:
            self.pause = 0.0
            return answer
        self.pause = PAUSES.after(self.pause)
        return replace(answer, again=min(answer.again, self.pause))

    def _read_and_take(self, session: int | None, timeout: float) -> Acquired[int] | Taken[int]:
        if self.rivals is None:
            return self.store.acquire(session, timeout)
        asked_at = self.store.now()
        try:
            row = self.store.last_row(timeout)
        except Busy:  # this is no outage, but many elections that need a leader at once
            return Undecided(BUSY_PAUSE)
        self.rivals.note(row, asked_at)
        if row is not None and row.seconds_left > 0 and row.candidate != self.store.candidate:
            return Taken(row.seconds_left, token=row.token or None)
        self.store._otpy_expect_free()
        return self.store.acquire(session, asked_at + timeout - self.store.now())

    def renew(self, session: int, timeout: float) -> float | Lost:
        return self.store.renew(session, timeout)

    def _otpy_post_renewal(self, order: Send, elector: Pid, requester: Pid) -> bool:
        return self.store._otpy_post_renewal(order, elector, requester)

    def release(self, session: int, timeout: float) -> None:
        self.store.release(session, timeout)

    def holder(self, timeout: float) -> Holder | None:
        return self.store.holder(timeout)

    def server_count(self) -> int:
        return self.store.server_count()

    def purge(self, timeout: float) -> None:
        """Delete the rows of all names whose holders have vanished."""
        if self.table is not None:
            self.table.purge(PREFIX, KEPT_TIME, timeout)
