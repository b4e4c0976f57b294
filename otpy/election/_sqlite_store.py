"""The store for elections in SQLite. It works like ``_mysql.py``, but uses the host's clock.

SQLite has one write lock for the whole file, which the application needs too. A long transaction,
such as the leader's own migration, must not end the term, because each new leader would then repeat
that transaction. These rules keep the term alive:

- Followers only read, until the term in the row is over.
- A leader that cannot get the lock writes its renewal to an *extension*, a small file beside the
  database. A term lasts until the later of the two times. The next renewal in the row removes the
  extension.
- A candidate reads the clock first, and then the extension. The elector ignores a renewal that is
  answered after the end of the term, so the candidate sees each extension that counts.
- Each term has its own extension, so a former leader cannot overwrite that of its successor.

Nothing can interrupt a wait for the disk, so a request that was given up may resume at any line,
beside the candidate's later requests. These rules keep it from shortening their term:

- A request computes the end of a term only while it has the lock of the row, or of the extension.
  So it never overwrites a later renewal.
- A renewal removes only the extension that it has read before it computed the end in the row.
- A request that was given up takes no key, because the new token would have no extension.

If the host boots with an earlier time, the term of its dead leader lasts until the clock has caught
up. The term of a live leader with a long ttl looks the same, because the database does not record
the ttl. So a follower reports a term that ends far in the future only if no renewal comes:

- A live leader renews after a fifth of its ttl, and may wait another fifth for the write lock. So
  it has always renewed before half of the remaining time has passed.
- If the term contradicts the clock, the remaining time says nothing about the ttl. A follower that
  has seen no renewal yet then waits only for its own ttl.
"""

import hashlib
import os
import re
import sqlite3
from collections.abc import Callable, Generator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from otpy._runtime._current import check_thread
from otpy._stores.sqlite import SqliteFile, SqliteMemory, is_locked
from otpy._stores.tables import report_vanished
from otpy._system import clocks
from otpy.election._answers import Acquired, Holder, Lost, Taken, Unrenewed
from otpy.election._machine import DEADLINES_PER_TTL, RENEWALS_PER_TTL
from otpy.election.store import Now, Store
from otpy.terms.errors import StoreError

POLL_INTERVAL = 0.25  # seconds between a follower's attempts to get elected
# The fraction of a renewal's timeout that may be spent waiting for the write lock. The wait then
# ends just when the next renewal is due.
LOCK_SHARE = DEADLINES_PER_TTL / RENEWALS_PER_TTL
FAR_TTLS = 2  # a term ends far in the future if more than so many of the follower's ttls are left
RENEWAL_SHARE = 0.5  # the share of a term's remaining time within which a live leader renews it
# An extension file holds this prefix, and then the end of the term in microseconds since the epoch.
EXTENSION_FORMAT = b"otpy extension 1 "

SCHEMA = """CREATE TABLE IF NOT EXISTS otpy_elections (
    name TEXT PRIMARY KEY, candidate TEXT NOT NULL, token BIGINT NOT NULL, until BIGINT NOT NULL)"""
EXISTS = "SELECT 1 FROM sqlite_master WHERE name = 'otpy_elections'"
LATEST = "SELECT candidate, token, until FROM otpy_elections WHERE name = ?"
HOLD = "INSERT OR REPLACE INTO otpy_elections VALUES (?, ?, ?, ?)"
RELEASE = "UPDATE otpy_elections SET until = 0 WHERE name = ? AND token = ?"


@dataclass(frozen=True, slots=True)
class Latest:
    """The latest term of an election. ``holder`` is None if that term is over."""

    holder: str | None
    token: int
    until: int = 0  # the end of the term according to the row
    extended_until: int = 0  # the end according to the extension, or 0 if there is none

    def loss_of(self, token: int) -> Lost | None:
        """Return why the term with this token is over, or None if it lasts."""
        if self.holder is None:
            return Lost("key_gone")
        return None if token == self.token else Lost("other_holder")


class Extensions:
    """The renewals of one election that were made while its database was locked.

    An extension is written to a *draft*, which is then renamed. As in Git, the draft also serves as
    a lock: only the request that has created it may change the extension. A draft that a crash
    leaves behind blocks nobody, because its term is never renewed again.
    """

    def __init__(self, database: str, name: str) -> None:
        digest = hashlib.sha256(name.encode()).hexdigest()[:16]
        self._prefix = f"{os.path.realpath(database)}-otpy-{digest}"

    def _path(self, token: int) -> Path:
        return Path(f"{self._prefix}-{token}")

    def _draft(self, token: int) -> Path:
        return Path(f"{self._path(token)}.new")

    def _lock(self, token: int) -> Path:
        """Create the draft and return it. Raises ``FileExistsError`` if another request has it."""
        draft = self._draft(token)
        try:
            draft.touch(exist_ok=False)
        except FileExistsError:
            raise FileExistsError(f"an earlier renewal is still writing {draft}") from None
        return draft

    def until(self, token: int) -> int:
        try:
            return int(self._path(token).read_bytes().removeprefix(EXTENSION_FORMAT))
        except FileNotFoundError, ValueError:  # a power cut may leave an empty file
            return 0

    def write(self, token: int, next_end: Callable[[], int]) -> None:
        """Extend a term until the time that ``next_end`` returns."""
        draft = self._lock(token)
        try:
            draft.write_bytes(EXTENSION_FORMAT + b"%d" % next_end())
            draft.chmod(0o644)  # the other candidates may run as other users
            draft.replace(self._path(token))
        except OSError:
            draft.unlink(missing_ok=True)
            raise

    def remove_if_unchanged(self, token: int, until: int) -> None:
        """Remove the extension of a term that goes on, if the extension still has this end."""
        with suppress(OSError):  # the next renewal tries again
            draft = self._lock(token)
            try:
                if self.until(token) == until:
                    self._path(token).unlink()
            finally:
                draft.unlink()

    def remove(self, token: int) -> None:
        for path in (self._draft(token), self._path(token)):
            with suppress(OSError):
                path.unlink()


class SqliteStore(Store[int]):
    """Runs one candidate's requests in SQLite. The fencing token serves as the session."""

    def __init__(
        self, name: str, path: str, ttl: float, candidate: str, now: Now, in_test: bool
    ) -> None:
        self.name = name
        self.ttl = _microseconds(ttl)
        self.candidate = candidate
        self.now = now
        is_uri = re.match(r"file:|:memory:$", path)
        self.file = SqliteMemory(path) if is_uri else SqliteFile(path)
        self._extensions: Extensions | None = None if is_uri else Extensions(path, name)
        # Whether the table is expected to persist. A test may replace its database, and a
        # ":memory:" database is lost whenever its connection closes.
        self._keeps_table = not in_test and path != ":memory:"
        self._has_seen_table = False
        self._seen: Latest | None = None  # the term of another candidate at the latest read
        self._renewal_due = 0.0  # the monotonic time by which a live leader has renewed that term

    def acquire(self, session: int | None, timeout: float) -> Acquired[int] | Taken[int]:
        sent = self.now()
        deadline = clocks.monotonic() + timeout
        latest = self._read(timeout)
        if latest.holder not in (None, self.candidate):
            return self._taken(latest)
        with self._transaction("BEGIN IMMEDIATE", deadline - clocks.monotonic()) as connection:
            # If the request is given up after this check, the next one must wait for the lock.
            check_thread()
            connection.execute(SCHEMA)
            latest = self._latest(connection)
            if latest.holder not in (None, self.candidate):
                return self._taken(latest)
            token = max(latest.token + 1, _microseconds(clocks.unix_time()))
            connection.execute(HOLD, (self.name, self.candidate, token, self._next_end()))
        self._has_seen_table = True
        self._remove_extension(latest.token)
        return Acquired(sent, token, token, fence="sqlite")

    def renew(self, session: int, timeout: float) -> float | Lost:
        sent = self.now()
        try:
            # With BEGIN IMMEDIATE, the commit would hold the write lock while it waits for the
            # application's readers. SQLite would then fail any reader that tried to write.
            with self._transaction("BEGIN EXCLUSIVE", timeout * LOCK_SHARE) as connection:
                latest = self._latest(connection)
                if lost := latest.loss_of(session):
                    return lost
                connection.execute(HOLD, (self.name, self.candidate, session, self._next_end()))
        except StoreError as error:
            if self._extensions is None or not is_locked(error.__cause__):
                raise
            return self._extend(self._extensions, session)
        if self._extensions is not None and latest.extended_until:
            self._extensions.remove_if_unchanged(session, latest.extended_until)
        return sent

    def release(self, session: int, timeout: float) -> None:
        self._remove_extension(session)
        with self._transaction("BEGIN IMMEDIATE", timeout) as connection:
            if self._latest(connection).token == session:
                connection.execute(RELEASE, (self.name, session))

    def holder(self, timeout: float) -> Holder | None:
        latest = self._read(timeout)
        return None if latest.holder is None else Holder(latest.holder, latest.token)

    def _taken(self, latest: Latest) -> Taken[int]:
        """Return the answer to a candidate that has to wait for the end of another's term."""
        left = max(latest.until, latest.extended_until) / 1_000_000 - clocks.unix_time()
        now, ttl = clocks.monotonic(), self.ttl / 1_000_000
        is_far = left > FAR_TTLS * ttl
        if latest != self._seen:
            is_misleading = self._seen is None and is_far and self._contradicts_clock(latest)
            self._renewal_due = now + (ttl if is_misleading else left * RENEWAL_SHARE)
            self._seen = latest
        if is_far and now > self._renewal_due:
            return Unrenewed(POLL_INTERVAL, token=latest.token, seconds_left=left)
        return Taken(POLL_INTERVAL, token=latest.token)

    def _contradicts_clock(self, latest: Latest) -> bool:
        """Return whether a term cannot be that of a live leader on a host with a steady clock.

        That is so if it began before the host booted or in the future, or if the file was written
        in the future. A difference of up to one ttl does not count.
        """
        before_boot = _microseconds(clocks.unix_time() - clocks.boottime()) - self.ttl
        future = self._next_end()
        # A token is the time at which its term began, unless an earlier token was greater.
        if latest.token < before_boot or future < latest.token <= latest.until:
            return True
        try:
            return future < _microseconds(os.stat(self.file.path).st_mtime)
        except OSError:  # a URI names no file
            return False

    def _extend(self, extensions: Extensions, token: int) -> float | Lost:
        """Renew a term without the write lock."""
        # Skip this check if the read fails, because a large transaction blocks readers too.
        with suppress(StoreError):
            if lost := self._read(0.0).loss_of(token):
                return lost
        sent = self.now()
        with self._store_errors():
            extensions.write(token, self._next_end)
        return sent

    def _remove_extension(self, token: int) -> None:
        if self._extensions is not None:
            self._extensions.remove(token)

    def _next_end(self) -> int:
        return _microseconds(clocks.unix_time()) + self.ttl

    def _read(self, timeout: float) -> Latest:
        # In an in-memory database, a query fails instead of waiting for a lock. So the transaction
        # takes the lock at its start.
        begin = "BEGIN IMMEDIATE" if isinstance(self.file, SqliteMemory) else "BEGIN"
        with self._transaction(begin, timeout) as connection:
            latest = self._latest(connection)
        self._has_seen_table |= latest.token > 0
        return latest

    def _latest(self, connection: sqlite3.Connection) -> Latest:
        now = _microseconds(clocks.unix_time())
        if not connection.execute(EXISTS).fetchall():
            if self._has_seen_table and self._keeps_table:
                report_vanished("otpy_elections")
            return Latest(None, 0)
        rows = connection.execute(LATEST, (self.name,)).fetchall()
        candidate, token, until = rows[0] if rows else (None, 0, 0)
        extended_until = self._extensions.until(token) if self._extensions and until > 0 else 0
        lasts = max(until, extended_until) > now
        return Latest(candidate if lasts else None, token, until, extended_until)

    @contextmanager
    def _transaction(self, begin: str, timeout: float) -> Generator[sqlite3.Connection]:
        deadline = clocks.monotonic() + timeout
        self.file.request_timeout = max(0.0, timeout)
        with self._store_errors(), closing(self.file):
            connection = self.file._connected()  # connecting may also wait for the lock
            self.file.request_timeout = max(0.0, deadline - clocks.monotonic())
            self.file._begin(connection, begin)
            yield connection
            connection.execute("COMMIT")

    @contextmanager
    def _store_errors(self) -> Generator[None]:
        try:
            yield
        except sqlite3.Error as error:
            raise self.file._error(error) from error
        except OSError as error:
            raise StoreError(f"{self.file.path}: {error}") from error


def _microseconds(seconds: float) -> int:
    return round(seconds * 1_000_000)
