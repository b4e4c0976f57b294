"""Elections in a database of ``DATABASES``."""

import time
from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from django.db import DEFAULT_DB_ALIAS

from otpy._stores.tables import report_vanished
from otpy.cron.database import Transaction, span
from otpy.django._databases import address_of
from otpy.django._ledger import sqlite_database
from otpy.django._settings import is_testing
from otpy.election import MySQL, Postgres
from otpy.election._lock import LockSession, WithLock
from otpy.election.store import (
    TTL,
    Acquired,
    Holder,
    Lost,
    Now,
    ServerElection,
    Store,
    StoreElection,
    Taken,
    Watch,
)
from otpy.terms.errors import StoreRefused
from otpy.terms.values import Seconds

POLL_INTERVAL = 0.25  # seconds between two attempts of a follower in SQLite
SCHEMA = """CREATE TABLE IF NOT EXISTS otpy_elections (
    name TEXT PRIMARY KEY, candidate TEXT NOT NULL, token BIGINT NOT NULL, until BIGINT NOT NULL)"""


@dataclass(frozen=True, repr=False)
class DatabaseElection(ServerElection, WithLock):
    """An election that is held in one of Django's databases.

    ::

        class Mailer(Leader, election=DatabaseElection("mailer"), every=60): ...

    ``using`` is an alias from ``DATABASES``. The election works like ``Postgres`` or ``MySQL``, and
    reads the address from your settings each time it connects. With SQLite, as in development, only
    the programs on one host take part.
    """

    using: str = DEFAULT_DB_ALIAS
    ttl: Seconds = TTL

    def store(self, candidate: str, now: Now) -> Store[Any]:
        return self._resolved().store(candidate, now)

    def watch(self, candidate: str, now: Now) -> Watch | None:
        try:
            return self._resolved().watch(candidate, now)
        except StoreRefused:
            return None  # the requests of the candidate report it

    def _lock_session(self) -> LockSession | None:
        resolved = self._resolved()
        return resolved._lock_session() if isinstance(resolved, WithLock) else None

    def _resolved(self) -> StoreElection:
        address = address_of(self.using)
        if address.vendor == "sqlite":
            return SqliteElection(self.name, str(address.name), self.seconds)
        return (MySQL if address.vendor == "mysql" else Postgres)(self.name, address, self.seconds)


@dataclass(frozen=True, repr=False)
class SqliteElection(StoreElection):
    """An election in an SQLite file, by the rules of ``election/mysql.py`` and the host's clock."""

    path: str
    ttl: float

    def store(self, candidate: str, now: Now) -> "SqliteStore":
        return SqliteStore(self, candidate, now)

    def watch(self, candidate: str, now: Now) -> None:
        return None


class SqliteStore(Store[int]):
    """The requests of one candidate; its session is the token."""

    def __init__(self, election: SqliteElection, candidate: str, now: Now) -> None:
        self.database = sqlite_database(election.path)
        self.name, self.ttl = election.name, span(election.seconds)
        self.candidate, self.now = candidate, now
        self._must_exist = False  # whether a missing table is a problem

    @contextmanager
    def _row(self, timeout: float) -> Generator[tuple[Transaction, str, int], None, None]:
        """Begin a transaction; return it with the holder, "" if there is none, and the token."""
        self.database.request_timeout = timeout
        try:
            with self.database.transaction() as made:
                if self._must_exist and not self.database.may_use(made, "otpy_elections"):
                    report_vanished("otpy_elections")
                made.write(SCHEMA)
                sql = "SELECT candidate, token, until FROM otpy_elections WHERE name = ?"
                holder, token, until = (made.rows(sql, self.name) or [("", 0, 0)])[0]
                yield made, holder if until > span(time.time()) else "", token
            # Tests replace their database, and one in memory ends with each connection.
            self._must_exist = not is_testing() and self.database.path != ":memory:"
        finally:
            self.database.close()  # a connection belongs to the thread that has made it

    def _hold(self, made: Transaction, token: int) -> None:
        values = self.name, self.candidate, token, span(time.time()) + self.ttl
        made.write("INSERT OR REPLACE INTO otpy_elections VALUES (?, ?, ?, ?)", *values)

    def acquire(self, session: int | None, timeout: float) -> Acquired[int] | Taken[int]:
        sent = self.now()
        with self._row(timeout) as (made, holder, token):
            if holder not in ("", self.candidate):
                return Taken(POLL_INTERVAL, token=token)
            token = max(token + 1, span(time.time()))
            self._hold(made, token)
        return Acquired(sent, token, token)

    def renew(self, session: int, timeout: float) -> float | Lost:
        sent = self.now()
        with self._row(timeout) as (made, holder, token):
            if not holder or token != session:
                return Lost("other_holder" if holder else "key_gone")
            self._hold(made, token)
        return sent

    def release(self, session: int, timeout: float) -> None:
        with self._row(timeout) as (made, _, _):
            sql = "UPDATE otpy_elections SET until = 0 WHERE name = ? AND token = ?"
            made.write(sql, self.name, session)

    def holder(self, timeout: float) -> Holder | None:
        with self._row(timeout) as (_, holder, token):
            return Holder(holder, token) if holder else None
