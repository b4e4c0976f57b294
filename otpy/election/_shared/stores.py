"""The base of the stores on shared connections, which make their requests through a pool."""

import re
from abc import abstractmethod
from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import partial
from typing import Any

from otpy import process
from otpy._runtime._current import current
from otpy._runtime._mistakes import warn_once
from otpy._stores.address import Url, url_key
from otpy._system import clocks
from otpy.election._answers import Acquired, Lost, Row, Taken, Undecided
from otpy.election._reports import LOG
from otpy.election._shared.jobs import Job, Request
from otpy.election._shared.pool import Link, Locked, Pool
from otpy.election._shared.service import Services, ask_service
from otpy.election.store import Now, RowStore, Store, StoreElection
from otpy.terms._doubling import Doubling
from otpy.terms.errors import ReceiveTimeout, StoreError, StoreRefused

FORMAT = 1  # of the table in SQL
BUSY_PAUSE = 0.05  # seconds until a candidate asks again after its request has found no room
LOCK_PAUSES = Doubling(0.002, 0.25)  # seconds until a request that has met a lock is repeated
# A caller waits a little longer than its worker, whose error says more than a timeout would.
GRACE_SHARE = 0.2
LONGEST_GRACE = 0.2  # seconds


class Busy(StoreError):
    """A request was not sent in time, because others came first. The server does answer."""


def attempts(until: float) -> Iterator[None]:
    """Yield for each attempt to get past a lock, with growing pauses, while there is time."""
    pause = 0.0
    while True:
        yield
        pause = LOCK_PAUSES.after(pause)
        if clocks.monotonic() + 2 * pause >= until:
            return
        process.sleep(pause)


def running_pool(open_link: Callable[[Url], Link], url: Url) -> Pool | None:
    pool = current().node.own(Services).running.get((open_link, url_key(url)))
    return pool if isinstance(pool, Pool) else None


class Client[L: Link]:
    """The requests of one candidate. ``open_link(url)`` returns a connection that is not open."""

    def __init__(self, open_link: Callable[[Url], L], url: Url, candidate: str) -> None:
        self.open_link, self.url, self.candidate = open_link, url, candidate
        self.address = open_link, url_key(url)

    @property
    def server_count(self) -> int:
        pool = running_pool(self.open_link, self.url)
        return max(self.open_link(self.url).server_count, 1 if pool is None else pool.server_count)

    def ask[T](self, run: Callable[[L, Job], T], until: float) -> T:
        """Have a worker call ``run`` with its connection, and return the result.

        Raises what ``run`` raises, and ``StoreError`` if there is no answer by ``until``.
        """
        return self.ask_together(None, lambda link, job: [run(link, job)], None, until)

    def ask_together[T](
        self,
        batch: Hashable,
        run: Callable[[L, Job], Sequence[T | StoreError]],
        value: Any,
        until: float,
        is_renewal: bool = False,
    ) -> T:
        """Do what ``ask`` does, but together with the waiting requests of the same ``batch``.

        The worker calls the ``run`` of any one of them, which returns a result or an error for each
        of the job's ``values``.
        """
        result: Any = None
        for _ in attempts(until):
            request = Request(current().pid, self.candidate, run, until, batch, value, is_renewal)
            result = self._result(request)
            if not isinstance(result, Locked):
                break
        if isinstance(result, StoreError):  # the callers of a batch must not share one traceback
            raise type(result)(*result.args) from result.__cause__
        if isinstance(result, Exception):
            raise result
        return result  # type: ignore[no-any-return]

    def _result(self, request: Request) -> object:
        make = partial(Pool, self.address, partial(self.open_link, self.url))
        grace = min(LONGEST_GRACE, GRACE_SHARE * request.timeout)
        try:
            return ask_service(self.address, make, request, request.until + grace)
        except ReceiveTimeout:
            pool = running_pool(self.open_link, self.url)
            if request.is_sent or pool is None or pool.jobs.answered_at < request.began:
                return StoreError("no answer in time")
            return Busy("the requests of other elections have left no time for this one")


class SharedStore[L: Link](Store[int]):
    """The requests of one candidate; its session is the token."""

    _otpy_needs_thread = False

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

    def is_free(self, timeout: float) -> bool:
        return self.holder(timeout) is None

    def server_count(self) -> int:
        return self.client.server_count


class TableStore[L: Link](SharedStore[L], RowStore):
    """A store whose keys are the rows of an SQL table."""

    schema: str | None = None
    has_asked = False  # whether the server has accepted a request for the row
    deletes_row = False  # whether a release deletes the row, so that a missing row is no lost data

    def _acquire(self, until: float) -> Acquired[int] | Taken[int]:
        # A follower only reads, which many can do in one statement. But its first request is a
        # write, so that a missing right shows at the start and not at the takeover.
        row = self.own_row(until) if self.has_asked else None
        if row is not None and row.candidate != self.candidate:
            self.seen = max(self.seen, row.token)
            return Taken(row.seconds_left, token=row.token or None)
        answer = self._take(until)
        self.has_asked = True
        return answer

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
    def purge(self, prefix: str, timeout: float) -> None:
        """Delete the rows that begin with ``prefix`` and have been free for a ``ttl``."""

    @abstractmethod
    def _select(self, link: L, job: Job, names: list[str], /) -> dict[str, Row]:
        """Do what ``read`` does, in the worker that has the connection."""

    @abstractmethod
    def _take(self, until: float) -> Acquired[int] | Taken[int]:
        """Try to take the row."""

    @abstractmethod
    def _renew(self, token: int, until: float) -> float | None:
        """Return the time before the renewal, or None if the row is locked or lost."""


def warn_of_risks(risks: Sequence[str], server: str) -> None:
    for risk in risks:
        text = f"an election may have two leaders, because of {server}: {risk}"
        warn_once(current().node, "unsafe_election_database", text, LOG)


def check_format(comment: str) -> None:
    """Raise ``StoreRefused`` if the table's comment names a later format."""
    stated = re.match(r"otpy elections (\d+)", comment)
    if stated and int(stated[1]) > FORMAT:
        raise StoreRefused(
            f"a later version of otpy has made the table otpy_elections (format {stated[1]})"
        )
