"""Connections to SQLite. A file may be the application's own, so its journal mode is left alone."""

import os
import sqlite3
import time
from abc import ABC
from contextlib import suppress

from otpy._runtime import resources
from otpy._runtime._current import current_or_none
from otpy._runtime.marks import may_use_files
from otpy._system import clocks
from otpy._system.kernel import lock_holders
from otpy.terms.errors import OtpyError, StoreError, StoreRefused

LOCKED = (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED)
LASTING = (  # errors that do not pass by themselves
    sqlite3.SQLITE_CANTOPEN,
    sqlite3.SQLITE_CORRUPT,
    sqlite3.SQLITE_NOTADB,
    sqlite3.SQLITE_PERM,
    sqlite3.SQLITE_READONLY,
)
LOCK_PAUSE = 0.002  # seconds until a transaction tries again to begin


class SqliteFile(ABC):  # cron's UnknownDatabase can only become a class with this base
    """The base class of a store in a file, with a connection that the current process owns."""

    request_timeout: float  # seconds for which a statement waits for a lock
    lock_advice = ""  # a sentence about who may have the lock

    def __init__(self, path: str) -> None:
        self.path = path
        self._connection: sqlite3.Connection | None = None
        self._file: tuple[int, int] | None = None  # the device and the inode of the connection's

    def _connect(self) -> sqlite3.Connection:
        connection = sqlite3.connect(
            self.path, timeout=self.request_timeout, isolation_level=None, check_same_thread=False
        )
        try:
            # Otherwise a power cut could undo a commit.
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

    def _begin(self, connection: sqlite3.Connection, statement: str = "BEGIN IMMEDIATE") -> None:
        """Begin a transaction, after those of other connections.

        SQLite's own waiting tries too seldom to find the gaps that a busy node leaves.
        """
        until = clocks.monotonic() + self.request_timeout
        self._wait_for_locks(connection, 0.0)
        try:
            while True:
                try:
                    connection.execute(statement)
                    return
                except sqlite3.OperationalError as error:
                    if not is_locked(error) or clocks.monotonic() > until:
                        raise
                time.sleep(LOCK_PAUSE)
        finally:
            self._wait_for_locks(connection, self.request_timeout)

    def _wait_for_locks(self, connection: sqlite3.Connection, seconds: float) -> None:
        connection.execute(f"PRAGMA busy_timeout = {round(seconds * 1000)}")

    def _error(self, error: sqlite3.Error) -> StoreError:
        code = _code(error)
        if code in LOCKED:
            pids = lock_holders(self.path) | lock_holders(f"{self.path}-shm")  # only Linux tells
            holders = " or ".join(map(str, sorted(pids - {os.getpid()})))
            who = f"the OS process {holders}" if holders else "another connection"
            return StoreError(
                f"{self.path}: {error}: {who} does not end its transaction. {self.lock_advice}"
                "If that program is frozen, let it continue or kill it"
            )
        folder = os.path.dirname(self.path)
        if code == sqlite3.SQLITE_CANTOPEN and folder and not os.path.exists(folder):
            return StoreRefused(f"{self.path}: {error}; create the folder {folder} first")
        return (StoreRefused if code in LASTING else StoreError)(f"{self.path}: {error}")

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            with suppress(OtpyError):  # it may belong to no process, or to another one
                if current_or_none() is not None:
                    resources.disown(connection)
            connection.close()


class SqliteMemory(SqliteFile):
    @may_use_files
    def _connect(self) -> sqlite3.Connection:
        return sqlite3.connect(self.path, isolation_level=None, check_same_thread=False, uri=True)

    def _wait_for_locks(self, connection: sqlite3.Connection, seconds: float) -> None:
        pass  # SQLite waits only for files, and the statement itself could meet a lock here

    def _identity(self) -> None:
        return None


def is_locked(error: BaseException | None) -> bool:
    return isinstance(error, sqlite3.Error) and _code(error) in LOCKED


def _code(error: sqlite3.Error) -> int:
    return getattr(error, "sqlite_errorcode", 0) & 0xFF
