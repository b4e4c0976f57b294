"""Elections that MySQL or MariaDB decides: ``MySQL("warmer", "mysql://user@host/db")``.

Each election is a row of the table ``otpy_elections``, which says who holds it and until when.
These rules make it safe:

- Only the server's clock judges whether a term is over. Times are microseconds since the epoch.
- Each statement is a transaction, so a client that falls silent holds no lock on a row.
- A token is greater than the one in the row, than any that the candidate has seen, and at least
  the server's time. So tokens grow when the data is lost, too.
- If a candidate misses a row that it has seen, nobody is elected for one ttl.
- A statement sees the time at which it began, and a later renewal may overtake it while it waits
  for a lock. So taking or renewing a term only ever moves its end forward. After the clock was set
  back, another statement moves the end back, unless the row has changed since it was read.

MySQL has no notifications. Instead the leader holds a named lock, for which the others wait. The
lock only saves them from polling, and decides nothing.

In each ttl, a leader sends the server 7 requests, and a follower sends 3.
"""

import hashlib
import re
import time
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from otpy._stores.address import Url, plain_url
from otpy._stores.creation import ensure_table
from otpy._stores.databases import refuse_sqlite
from otpy._stores.mysql import NO_RIGHT, NO_TABLE, NOW
from otpy._stores.mysql_driver import code_of, primary_of
from otpy._stores.tables import report_vanished
from otpy._system import clocks
from otpy.election._lock import WithLock
from otpy.election._lock_sessions import MySQLLockSession
from otpy.election.store import (
    TTL,
    Acquired,
    Holder,
    Lost,
    Now,
    ServerElection,
    Store,
    Taken,
    Watch,
)
from otpy.runtime._mistakes import warning_named
from otpy.runtime.logger import logger
from otpy.terms.errors import StoreError, StoreRefused
from otpy.terms.values import Seconds

if TYPE_CHECKING:
    from otpy._stores.mysql_connection import Result

LOG = logger("otpy.election")
MICROSECONDS = 1_000_000
POLL_INTERVAL = 0.25  # seconds between two polls for a holder that has no named lock

FORMAT = 1
FORMAT_COMMENT = r"otpy elections (\d+)"
SCHEMA: Final = """CREATE TABLE IF NOT EXISTS otpy_elections (
    name VARBINARY(1000) PRIMARY KEY,
    candidate VARBINARY(1000) NOT NULL,
    token BIGINT NOT NULL,
    `until` BIGINT NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC COMMENT = 'otpy elections 1'"""
RIGHTS: Final = "GRANT SELECT, INSERT, UPDATE ON otpy_elections TO ..."
ADVICE = f"Its owner must run:\n{SCHEMA};\n{RIGHTS};"
INSPECT: Final = """SELECT table_comment FROM information_schema.tables
WHERE table_schema = DATABASE() AND table_name = 'otpy_elections'"""
HOLDER: Final = f"""SELECT candidate, token, `until` - {NOW}, `until` FROM otpy_elections
WHERE name = %(name)s AND `until` > {NOW}"""
# The end moves by at least a microsecond, so that ``SHORTEN`` notices every renewal.
NEXT_END: Final = f"GREATEST(`until` + 1, {NOW} + %(ttl)s)"
TAKE: Final = f"""
INSERT INTO otpy_elections VALUES (%(name)s, '', 0, IF(%(token)s, {NOW} + %(ttl)s, 0))
ON DUPLICATE KEY UPDATE name = name;
UPDATE otpy_elections SET
    candidate = %(candidate)s,
    token = GREATEST(token + 1, %(token)s + 1, {NOW}),
    `until` = {NEXT_END}
WHERE name = %(name)s AND (`until` <= {NOW} OR candidate = %(candidate)s);
{HOLDER}"""
RENEW: Final = f"""UPDATE otpy_elections SET `until` = {NEXT_END}
WHERE name = %(name)s AND token = %(token)s AND `until` > {NOW};
{HOLDER}"""
SHORTEN: Final = f"""UPDATE otpy_elections SET `until` = {NOW} + %(ttl)s
WHERE name = %(name)s AND token = %(token)s AND `until` = %(seen_end)s"""
LATEST: Final = f"SELECT token, `until` > {NOW} FROM otpy_elections WHERE name = %(name)s"
RELEASE: Final = "UPDATE otpy_elections SET `until` = 0 WHERE name = %(name)s AND token = %(token)s"
LOCK: Final = "DO GET_LOCK(%(lock)s, 0)"
UNLOCK: Final = "DO RELEASE_LOCK(%(lock)s)"
AWAIT_LOCK: Final = f"SELECT GET_LOCK(%(lock)s, %(seconds)s); {UNLOCK}"


@dataclass(frozen=True, repr=False)
class MySQL(ServerElection, WithLock):
    """An election in MySQL or MariaDB: ``MySQL("warmer", "mysql://user:password@host/db")``.

    ``url`` is written as for SQLAlchemy, Celery or dj-database-url. Of several hosts, separated by
    commas, the first one that takes writes is used. Its options are ``unix_socket``, ``ssl_ca``,
    ``ssl_cert``, ``ssl_key`` and ``ssl_mode``. Without any, TLS is used if the server has it, and
    the certificate is not verified. ``url`` may also be SQLAlchemy's URL object, or a function that
    returns the URL for each connection.

    The table is created if it does not exist. This needs PyMySQL:
    ``pip install 'otpy-actors[mysql]'``.

    Take backups with ``mysqldump --single-transaction``. By default, ``mysqldump`` locks the table
    ``otpy_elections``, so no lease can be renewed, and nobody leads until the dump has finished.

    After a restore or a failover to an asynchronous replica, two processes may lead for up to a
    ``ttl``. If the election's row is deleted, candidates that have seen the row wait one ``ttl``,
    but a candidate that has only just started can be elected too early. Fencing tokens follow the
    database's clock, so they keep growing after a loss of data, unless that clock is set back.
    """

    url: Url = field(repr=False)  # it may have a password
    ttl: Seconds = TTL

    def __post_init__(self) -> None:
        super().__post_init__()
        vars(self).update(url=plain_url(self.url))
        refuse_sqlite("MySQL", self.url)
        primary_of(self.url)

    def store(self, candidate: str, now: Now) -> "MySQLStore":
        return MySQLStore(self, candidate, now)

    def watch(self, candidate: str, now: Now) -> "MySQLWatch":
        return MySQLWatch(MySQLStore(self, candidate, now))

    def _lock_session(self) -> MySQLLockSession:
        return MySQLLockSession(self.url, self.name)


class MySQLStore(Store[int]):
    """The requests of one candidate; its session is the token."""

    def __init__(self, election: MySQL, candidate: str, now: Now) -> None:
        self.primary = primary_of(election.url)
        self.name, self.ttl = election.name, election.seconds
        self.candidate, self.now = candidate, now
        self.seen = 0  # the greatest token
        self._locked: tuple[object, int] | None = None  # the connection and token of the lock
        self._is_checked = False

    def acquire(self, session: int | None, timeout: float) -> Acquired[int] | Taken[int]:
        until = clocks.monotonic() + timeout
        try:
            if not self._is_checked:
                self._check(until)
            sent = self.now()
            _, taken, found = self.ask(TAKE, until, self.seen)
        except StoreError as error:
            self._is_checked = self._is_checked and code_of(error) != NO_TABLE
            if code_of(error) in NO_RIGHT:
                raise StoreRefused(f"{error}. {ADVICE}") from None
            raise
        holder, token, left = found.rows[0][:3] if found.rows else (b"", 0, 0)
        self.seen = max(self.seen, token)
        if taken.count and holder == self.candidate.encode():
            self._lock(token, until)
            return Acquired(sent, token, token)
        return Taken(left / MICROSECONDS, token=token or None)

    def renew(self, session: int, timeout: float) -> float | Lost:
        sent, until = self.now(), clocks.monotonic() + timeout
        self.seen = max(self.seen, session)
        results = self.ask_unless_missing(RENEW, until, session)
        if results and results[0].count:
            left, end = results[-1].rows[0][2:] if results[-1].rows else (0, 0)
            if left > self.ttl * MICROSECONDS:  # the clock was set back
                self.ask(SHORTEN, until, session, seen_end=end)
            self._lock(session, until)
            return sent
        return Lost("other_holder" if _holder(results) else "key_gone")

    def release(self, session: int, timeout: float) -> None:
        until = clocks.monotonic() + timeout
        self.ask_unless_missing(RELEASE, until, session)
        if self._locked is not None:
            (_, token), self._locked = self._locked, None
            self._if_possible(UNLOCK, until, token)

    def holder(self, timeout: float) -> Holder | None:
        return _holder(self.ask_unless_missing(HOLDER, clocks.monotonic() + timeout))

    def server_count(self) -> int:
        return self.primary.dialer.route.servers

    def ask(self, statements: str, until: float, token: int = 0, **more: Any) -> "list[Result]":
        """Return the result of each statement."""
        self.primary.dialer.connected(until)  # this reads the URL
        # Named locks belong to the whole server, and their names are short.
        lock = hashlib.sha256(repr((self.primary.dialer.url.database, self.name, token)).encode())
        values = {
            "name": self.name,
            "candidate": self.candidate,
            "ttl": round(self.ttl * MICROSECONDS),
            "token": token,
            "lock": f"otpy {lock.hexdigest()[:40]}",
        }
        try:
            return self.primary.ask(statements, values | more, until)
        except StoreError as error:
            if code_of(error) == NO_TABLE and token:  # a token has come from the table
                report_vanished("otpy_elections")
            raise

    def ask_unless_missing(self, statements: str, until: float, token: int = 0) -> "list[Result]":
        """Return what ``ask`` returns, or no results if the table does not exist."""
        try:
            return self.ask(statements, until, token)
        except StoreError as error:
            if code_of(error) != NO_TABLE:
                raise
            return []

    def _if_possible(self, statement: str, until: float, token: int) -> None:
        try:
            self.ask(statement, until, token)
        except StoreError:
            pass  # Galera has no named locks; without one the followers poll

    def _lock(self, token: int, until: float) -> None:
        if self._locked != (locked := (self.primary.dialer.connection, token)):
            self._locked = locked
            self._if_possible(LOCK, until, token)

    def _check(self, until: float) -> None:
        """Create the table if it is missing, check its format, and warn of risky settings."""
        ensure_table(partial(self._exists, until), partial(self.ask, SCHEMA, until), ADVICE)
        for risk in self.primary.risks(until):
            where = self.primary.dialer.where
            LOG.warning(
                "two may lead in %r, because of %s: %s",
                self.name,
                where,
                risk,
                extra=warning_named("unsafe_election_database"),
            )
        self._is_checked = True

    def _exists(self, until: float) -> bool:
        (found,) = self.ask(INSPECT, until)
        stated = re.match(FORMAT_COMMENT, found.rows[0][0]) if found.rows else None
        if stated and int(stated[1]) > FORMAT:
            raise StoreRefused(
                f"a later version of otpy has made the table otpy_elections (format {stated[1]})"
            )
        return bool(found.rows)


class MySQLWatch(Watch):
    """The wait for the named lock of the holder, or else a poll."""

    def __init__(self, store: MySQLStore) -> None:
        self.store = store
        self.seen: object = None  # the latest token, and whether its term lasted

    def wait(self, seconds: float) -> bool:
        store, until = self.store, clocks.monotonic() + seconds
        is_unlocked = False
        while True:
            found = store.ask_unless_missing(LATEST, clocks.monotonic() + store.ttl)
            token, is_held = latest = found[0].rows[0] if found and found[0].rows else (0, False)
            is_news, self.seen = latest != self.seen, latest
            if is_news and not is_held:
                return True
            left = min(until - clocks.monotonic(), store.ttl)
            if left <= 0:
                return False
            if is_held and (is_news or not is_unlocked):
                is_unlocked = self._await_lock(token, left)
            else:
                time.sleep(min(POLL_INTERVAL, left))
                is_unlocked = False

    def _await_lock(self, token: int, seconds: float) -> bool:
        """Return True as soon as the lock of a term is free, or if the server has no locks."""
        store, whole = self.store, max(1, round(seconds))
        try:
            until = clocks.monotonic() + whole + store.ttl
            found = store.ask(AWAIT_LOCK, until, token, seconds=whole)
        except StoreError:
            if store.primary.dialer.connection is None:
                raise
            return True
        return bool(found[0].rows[0][0] != 0)


def _holder(results: "list[Result]") -> Holder | None:
    """Return the holder from results that end with that of ``HOLDER``."""
    if not (results and results[-1].rows):
        return None
    ((candidate, token, *_),) = results[-1].rows
    return Holder(candidate.decode(errors="replace"), token) if candidate else None
