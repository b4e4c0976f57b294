"""A ledger in an SQLite file: for one host, or for several with a shared disk that locks files.

The file may be the application's own, so its header and its journal mode are left alone.

No server stands between the programs, so nobody can take the lock from one that is frozen. Within
a program, ``Cron`` rolls back the transaction of a job that was killed.

``MemoryDatabase`` is the twin in memory, for simulations.
"""

import os
import re
import sqlite3
import time
from collections.abc import Generator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from otpy.cron._migrations import MIGRATIONS
from otpy.cron._sqlite_lock import LOCKED, JobLock
from otpy.cron.database import SCHEMA, STATE_FORMAT, Database, Row, check_format, stored_format
from otpy.runtime import resources
from otpy.runtime._current import current_or_none
from otpy.runtime.logger import logger
from otpy.runtime.marks import may_use_files
from otpy.terms.errors import OtpyError, StoreError, StoreRefused

LOG = logger("otpy.cron")
LASTING = (  # errors that do not pass by themselves
    sqlite3.SQLITE_CANTOPEN,
    sqlite3.SQLITE_CORRUPT,
    sqlite3.SQLITE_NOTADB,
    sqlite3.SQLITE_PERM,
    sqlite3.SQLITE_READONLY,
)
LOCK_PAUSE = 0.002  # seconds until a transaction tries again to begin
CREATION_TIME = 10.0  # seconds for which an empty file may be one that another program creates
MAX_CHECKED_BYTES = 8 << 20  # of a file that is checked at the start, which keeps it locked


class SqliteTransaction:
    """A transaction."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self.connection = connection

    def rows(self, sql: str, *values: Any) -> list[Row]:
        """Return the rows of a query."""
        return self.connection.execute(sql, values).fetchall()

    def change(self, sql: str, *values: Any) -> int:
        """Make a change, and return the number of rows."""
        return self.connection.execute(sql, values).rowcount

    def write(self, sql: str, *values: Any) -> None:
        """Make a change."""
        self.connection.execute(sql, values)


class SqliteDatabase(Database):
    """An SQLite file. Its clock is that of the machine."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._connection: sqlite3.Connection | None = None
        self._file: tuple[int, int] | None = None  # the device and the inode of the connection's
        self._job_lock = JobLock()

    def open(self) -> None:
        folder = os.path.dirname(os.path.abspath(self.path))
        if not os.path.isdir(folder):
            raise StoreRefused(f"{self.path}: there is no folder {folder}")
        was_emptied = is_small = False
        with suppress(OSError):
            found = os.stat(self.path)
            was_emptied = not found.st_size and time.time() - found.st_mtime > CREATION_TIME
            is_small = found.st_size <= MAX_CHECKED_BYTES
        is_checked, is_new = self._connection is not None, self._create()
        if not is_new:
            if is_small and not is_checked:
                self._check_integrity()
        elif was_emptied:
            LOG.warning("%s was empty, so cron begins a new ledger without earlier runs", self.path)
        else:
            LOG.info("cron has created a new ledger in %s", self.path)

    def _check_integrity(self) -> None:
        """Warn if the rows of slots do not match their indexes."""
        with self.transaction() as made:
            ((finding,), *_) = made.rows("PRAGMA integrity_check(otpy_cron_slot)")
        if finding != "ok":
            LOG.warning(
                "%s is damaged (%s), so cron may repeat or miss a slot; restore the file, or "
                "rebuild it with the command .recover of sqlite3",
                self.path,
                finding,
            )

    def exists(self) -> bool:
        return os.path.exists(self.path) and self._has_tables()

    def _has_tables(self) -> bool:
        with self.transaction() as made:
            return _has_tables(made)

    def _create(self) -> bool:
        """Create what is missing; return whether the ledger is new."""
        with self.transaction() as made:
            is_new = not _has_tables(made)
            made.write(SCHEMA[-1])
            try:
                check_format(stored_format(made))
            except StoreRefused as error:
                raise StoreRefused(f"{self.path}: {error}") from None
            for statement in (*SCHEMA, *MIGRATIONS, STATE_FORMAT):
                made.write(statement)
        return is_new

    def _connect(self) -> sqlite3.Connection:
        connection = sqlite3.connect(
            self.path, timeout=self.request_timeout, isolation_level=None, check_same_thread=False
        )
        try:
            # Otherwise a power cut could undo the claim of a job that has begun.
            connection.execute("PRAGMA synchronous = EXTRA")
            connection.execute("PRAGMA fullfsync = ON")
        except BaseException:
            connection.close()
            raise
        return connection

    def _identity(self) -> tuple[int, int] | None:
        try:
            found = os.stat(self.path)
        except OSError:
            return None
        return found.st_dev, found.st_ino

    def _connected(self) -> sqlite3.Connection:
        """Return a connection to the file that has the path now, as others who open it do."""
        if self._connection is None or self._identity() != self._file:
            self.close()
            self._connection = self._connect()
            self._file = self._identity()
            if current_or_none() is not None:
                resources.own(self._connection)
        return self._connection

    @contextmanager
    def transaction(self, exclusive: bool = True) -> Generator[SqliteTransaction, None, None]:
        try:
            connection = self._connected()
            self._begin(connection)
        except sqlite3.Error as error:
            raise self._error(error) from error
        try:
            if exclusive:
                yield SqliteTransaction(connection)
            else:
                with self._job_lock.held(connection):
                    yield SqliteTransaction(connection)
            connection.execute("COMMIT")
        except BaseException as error:
            with suppress(sqlite3.Error):  # the connection may be closed, or the file gone
                connection.rollback()
            if exclusive and isinstance(error, sqlite3.Error):
                raise self._error(error) from error
            raise  # as the user's own statements raised it

    @contextmanager
    def reading(self) -> Generator[SqliteTransaction, None, None]:
        try:
            connection = self._connected()
            try:
                connection.execute("BEGIN")
                self._begin(connection, "PRAGMA schema_version")  # this takes the shared lock
                yield SqliteTransaction(connection)
            finally:
                connection.rollback()
        except sqlite3.Error as error:
            raise self._error(error) from error

    def _begin(self, connection: sqlite3.Connection, statement: str = "BEGIN IMMEDIATE") -> None:
        """Begin a transaction, after those of other connections.

        SQLite's own waiting tries too seldom to find the gaps that a busy node leaves.
        """
        until = time.monotonic() + self.request_timeout
        self._wait_for_locks(connection, 0.0)
        try:
            while True:
                try:
                    connection.execute(statement)
                    return
                except sqlite3.OperationalError as error:
                    if _code(error) not in LOCKED or time.monotonic() > until:
                        raise
                time.sleep(LOCK_PAUSE)
        finally:
            self._wait_for_locks(connection, self.request_timeout)

    def _wait_for_locks(self, connection: sqlite3.Connection, seconds: float) -> None:
        connection.execute(f"PRAGMA busy_timeout = {round(seconds * 1000)}")

    @property
    def locked_since(self) -> float | None:
        return self._job_lock.since

    def enforce_limit(self, is_abandoned: bool) -> None:
        if is_abandoned:
            self._job_lock.revoke()

    def _error(self, error: sqlite3.Error) -> StoreError:
        code = _code(error)
        if code in LOCKED:
            holders = " or ".join(map(str, self._lock_holders()))
            who = f"the OS process {holders}" if holders else "another connection"
            return StoreError(
                f"{self.path}: {error}: {who} does not end its transaction. A job may be inside "
                "slot.transaction(). If that program is frozen, let it continue or kill it"
            )
        return (StoreRefused if code in LASTING else StoreError)(f"{self.path}: {error}")

    def _lock_holders(self) -> list[int]:
        """Return the other programs that have locked the file, where Linux tells."""
        found: set[int] = set()
        for path in (self.path, f"{self.path}-shm"):
            with suppress(OSError):
                lock = rf"POSIX +ADVISORY +\w+ +(\d+) +\w+:\w+:{os.stat(path).st_ino} "
                found.update(map(int, re.findall(lock, Path("/proc/locks").read_text())))
        return sorted(found - {os.getpid()})

    def now(self) -> datetime:
        return datetime.fromtimestamp(time.time(), UTC)

    def again(self) -> "SqliteDatabase":
        return SqliteDatabase(self.path)

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            with suppress(OtpyError):  # it may belong to no process, or to another one
                if current_or_none() is not None:
                    resources.disown(connection)
            connection.close()


class MemoryDatabase(SqliteDatabase):
    """A ledger in memory, which the nodes of one simulation share: ``MemoryLedger()``."""

    def __init__(self, path: str | None = None) -> None:
        super().__init__(path or f"file:otpy-cron-{id(self)}?mode=memory&cache=shared")
        self._kept = self._connect() if path is None else None  # without any, the data is gone
        self._first: MemoryDatabase | None = None  # kept alive, so that its id names no other one

    @may_use_files
    def _connect(self) -> sqlite3.Connection:
        return sqlite3.connect(self.path, isolation_level=None, check_same_thread=False, uri=True)

    def _wait_for_locks(self, connection: sqlite3.Connection, seconds: float) -> None:
        pass  # SQLite waits only for files, and the statement itself could meet a lock here

    @contextmanager
    def reading(self) -> Generator[SqliteTransaction, None, None]:
        with self.transaction() as made:  # in memory, a reader would make a writer fail at once
            yield made

    def _identity(self) -> None:
        return None

    def _lock_holders(self) -> list[int]:
        return []

    def open(self) -> None:
        self._create()

    def exists(self) -> bool:
        return self._has_tables()

    def again(self) -> "MemoryDatabase":
        other = MemoryDatabase(self.path)
        other._first = self._first or self
        return other


def _has_tables(made: SqliteTransaction) -> bool:
    return bool(made.rows("SELECT 1 FROM sqlite_master WHERE name = 'otpy_cron_slot'"))


def _code(error: sqlite3.Error) -> int:
    """Return the primary result code of an error."""
    return getattr(error, "sqlite_errorcode", 0) & 0xFF
