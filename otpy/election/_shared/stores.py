"""What the stores on shared connections have in common."""

import re
from abc import abstractmethod
from collections.abc import Callable, Hashable, Sequence
from typing import Any

from otpy._runtime._current import current
from otpy._runtime._mistakes import warn_once
from otpy._stores.address import Url
from otpy._system import clocks
from otpy.election._answers import Acquired, Lost, Row, Taken, Undecided
from otpy.election._messages import Send
from otpy.election._reports import LOG
from otpy.election._shared.client import Client, attempts
from otpy.election._shared.jobs import Busy, Job, Locked, Renewal, Run
from otpy.election._shared.pool import Link
from otpy.election.store import Now, RowStore, Store, StoreElection
from otpy.terms.errors import StoreRefused
from otpy.terms.pid import Pid

FORMAT = 1  # of the table in SQL
BUSY_PAUSE = 0.05  # seconds until a candidate asks again after its request has found no room


class SharedStore[L: Link](Store[int]):
    def __init__(
        self,
        election: StoreElection,
        open_link: Callable[[Url], L],
        url: Url,
        candidate: str,
        now: Now,
    ) -> None:
        self.name, self.ttl = election.name, election.seconds
        self.candidate, self.now = candidate, now
        self.client = Client(open_link, url, candidate)
        self.seen = 0  # the greatest token

    def acquire(self, session: int | None, timeout: float) -> Acquired[int] | Taken[int]:
        try:
            return self._acquire(clocks.monotonic() + timeout)
        except Busy:  # this is no outage, but many elections that need a leader at once
            return Undecided(BUSY_PAUSE)

    @abstractmethod
    def _acquire(self, until: float) -> Acquired[int] | Taken[int]:
        """Do what ``acquire`` does, by a deadline on the monotonic clock."""

    @abstractmethod
    def _renewal(self, token: int) -> tuple[Hashable, Run, Any]:
        """Return the batch of a renewal, the function that runs that batch, and its own value."""

    def _otpy_post_renewal(self, order: Send, elector: Pid, requester: Pid) -> bool:
        self.seen = max(self.seen, order.session)
        batch, run, value = self._renewal(order.session)
        request = requester, self.candidate, run, clocks.monotonic() + order.timeout, batch, value
        return self.client.post(Renewal(*request, is_renewal=True, elector=elector, order=order))

    def is_free(self, timeout: float) -> bool:
        return self.holder(timeout) is None

    def server_count(self) -> int:
        return self.client.server_count


class TableStore[L: Link](SharedStore[L], RowStore):
    """A store whose keys are the rows of an SQL table."""

    schema: str | None = None
    reads_first = False  # whether the next ``acquire`` expects another candidate to hold the row
    deletes_row = False  # whether a release deletes the row, so that a missing row is no lost data

    def _acquire(self, until: float) -> Acquired[int] | Taken[int]:
        # A follower only reads, which many can do in one statement. But its first request is a
        # write, so that a missing right shows at the start and not at the takeover.
        row = self.own_row(until) if self.reads_first else None
        if row is not None and row.candidate != self.candidate:
            self.seen = max(self.seen, row.token)
            return Taken(row.seconds_left, token=row.token or None)
        answer = self._take(until)
        self.reads_first = True
        return answer

    def _otpy_expect_free(self) -> None:
        self.reads_first = False

    def renew(self, session: int, timeout: float) -> float | Lost:
        until = clocks.monotonic() + timeout
        self.seen = max(self.seen, session)
        for _ in attempts(until):
            if (sent := self._renew(session, until)) is not None:
                return sent
            row = self.own_row(until)
            if row is None or row.token != session:
                return Lost("other_holder" if row and row.candidate else "key_gone")
        raise self.locked()

    def is_free(self, timeout: float) -> bool:
        return self.own_row(clocks.monotonic() + timeout) is None

    def read(self, names: Sequence[str], timeout: float) -> dict[str, Row]:
        rows = self._read_also_expired(names, timeout)
        return {name: row for name, row in rows.items() if row.seconds_left > 0}

    def last_row(self, timeout: float) -> Row | None:
        """Return the election's row, even if its time is up."""
        return self._read_also_expired([self.name], timeout).get(self.name)

    def _read_also_expired(self, names: Sequence[str], timeout: float) -> dict[str, Row]:
        until = clocks.monotonic() + timeout
        return self.client.ask_together(("read", self.schema), self._read_all, names, until)

    def _read_all(self, link: L, job: Job) -> list[dict[str, Row]]:
        requests = job.values
        rows = self._select(link, job, list({name: None for names in requests for name in names}))
        return [{name: rows[name] for name in names if name in rows} for names in requests]

    def own_row(self, until: float) -> Row | None:
        """Return the election's row, unless its time is up."""
        return self.read([self.name], until - clocks.monotonic()).get(self.name)

    def locked(self) -> Locked:
        """Return the error for a statement that has skipped the election's row."""
        return Locked("another transaction keeps the election's row in otpy_elections locked")

    @abstractmethod
    def purge(self, prefix: str, seconds: int, timeout: float) -> None:
        """Delete the rows that begin with ``prefix`` and have been free for ``seconds``."""

    @abstractmethod
    def _select(self, link: L, job: Job, names: list[str], /) -> dict[str, Row]:
        """Return the rows, expired or not, in the worker that has the connection."""

    @abstractmethod
    def _take(self, until: float) -> Acquired[int] | Taken[int]:
        """Try to take the row."""

    def _renew(self, token: int, until: float) -> float | None:
        """Return the time before the renewal, or None if the row is locked or lost."""
        sent: float | None = self.client.ask_together(*self._renewal(token), until, is_renewal=True)
        return sent


def warn_of_risks(risks: Sequence[str], server: str) -> None:
    for risk in risks:
        text = f"an election may have two leaders, because of {server}: {risk}"
        warn_once(current().node, "unsafe_election_database", text, LOG)


def check_format(comment: str) -> None:
    stated = re.match(r"otpy elections (\d+)", comment)
    if stated and int(stated[1]) > FORMAT:
        raise StoreRefused(
            f"a later version of otpy has made the table otpy_elections (format {stated[1]})"
        )
