"""A ledger in an SQLite file: for one host, or for several with a shared disk that locks files.

``MemoryDatabase`` is its twin in memory, for simulations.
"""

import os
import sqlite3
import time
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any

from otpy.cron.ledger import FORMAT, SCHEMA, Database
from otpy.runtime import resources
from otpy.runtime._current import current_or_none
from otpy.runtime.marks import may_use_files
from otpy.terms.errors import StoreError, StoreRefused

APPLICATION_ID = 0x6F747079  # "otpy", which marks the file; see PRAGMA application_id
LASTING = (  # errors that do not pass by themselves
    sqlite3.SQLITE_CANTOPEN,
    sqlite3.SQLITE_CORRUPT,
    sqlite3.SQLITE_NOTADB,
    sqlite3.SQLITE_PERM,
    sqlite3.SQLITE_READONLY,
)
LOCK_TIMEOUT = 5.0  # seconds that a transaction waits for those of other programs
LOCK_PAUSE = 0.001  # seconds until a transaction in memory tries again


class SqliteTransaction:
    """A transaction."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self.connection = connection

    def rows(self, sql: str, *values: Any) -> list[tuple[Any, ...]]:
        """Return the rows of a query."""
        return self.connection.execute(sql, values).fetchall()

    def change(self, sql: str, *values: Any) -> int:
        """Make a change, and return the number of rows."""
        return self.connection.execute(sql, values).rowcount

    def each(self, sql: str, values: Sequence[tuple[Any, ...]]) -> None:
        """Make a change for each tuple of values."""
        self.connection.executemany(sql, values)


class SqliteDatabase(Database):
    """An SQLite file. Its clock is that of the machine."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._connection: sqlite3.Connection | None = None

    def open(self) -> None:
        folder = os.path.dirname(os.path.abspath(self.path))
        if not os.path.isdir(folder):
            raise StoreRefused(f"{self.path}: there is no folder {folder}")
        self._create()

    def exists(self) -> bool:
        return os.path.exists(self.path) and self._has_tables()

    def _has_tables(self) -> bool:
        with self.transaction() as made:
            return bool(made.rows("SELECT 1 FROM sqlite_master WHERE name = 'otpy_cron_slot'"))

    def _create(self) -> None:
        with self.transaction() as made:
            ((application,),) = made.rows("PRAGMA application_id")
            ((version,),) = made.rows("PRAGMA user_version")
            if application == APPLICATION_ID and version > FORMAT:
                raise StoreRefused(
                    f"{self.path}: a later version of otpy wrote this ledger (format {version})"
                )
            for statement in SCHEMA:
                made.change(statement)
            if application == 0 and version == 0:  # else the file also serves something else
                made.change(f"PRAGMA application_id = {APPLICATION_ID}")
                made.change(f"PRAGMA user_version = {FORMAT}")

    def _connect(self) -> sqlite3.Connection:
        return sqlite3.connect(
            self.path, timeout=LOCK_TIMEOUT, isolation_level=None, check_same_thread=False
        )

    @contextmanager
    def transaction(self, exclusive: bool = True) -> Generator[SqliteTransaction, None, None]:
        try:
            if self._connection is None:
                self._connection = self._connect()
                if current_or_none() is not None:
                    resources.own(self._connection)
            connection = self._connection
            self._begin(connection)
        except sqlite3.Error as error:
            raise self._error(error) from error
        try:
            yield SqliteTransaction(connection)
            connection.execute("COMMIT")
        except BaseException as error:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            if exclusive and isinstance(error, sqlite3.Error):
                raise self._error(error) from error
            raise  # as the user's own statements raised it

    def _begin(self, connection: sqlite3.Connection) -> None:
        """Begin a transaction, after those of other connections."""
        connection.execute("BEGIN IMMEDIATE")

    def _error(self, error: sqlite3.Error) -> StoreError:
        primary = getattr(error, "sqlite_errorcode", 0) & 0xFF
        return (StoreRefused if primary in LASTING else StoreError)(f"{self.path}: {error}")

    def now(self) -> datetime:
        return datetime.fromtimestamp(time.time(), UTC)

    def again(self) -> "SqliteDatabase":
        return SqliteDatabase(self.path)

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()


class MemoryDatabase(SqliteDatabase):
    """A ledger in memory, which the nodes of one simulation share: ``MemoryLedger()``."""

    def __init__(self, path: str | None = None) -> None:
        super().__init__(path or f"file:otpy-cron-{id(self)}?mode=memory&cache=shared")
        self._kept = self._connect() if path is None else None  # without any, the data is gone

    @may_use_files
    def _connect(self) -> sqlite3.Connection:
        return sqlite3.connect(self.path, isolation_level=None, check_same_thread=False, uri=True)

    def _begin(self, connection: sqlite3.Connection) -> None:
        until = time.monotonic() + LOCK_TIMEOUT
        while True:
            try:
                return super()._begin(connection)
            except sqlite3.OperationalError as error:  # SQLite itself waits only for files
                locked = error.sqlite_errorcode & 0xFF == sqlite3.SQLITE_LOCKED
                if not locked or time.monotonic() > until:
                    raise
                time.sleep(LOCK_PAUSE)

    def open(self) -> None:
        self._create()

    def exists(self) -> bool:
        return self._has_tables()

    def again(self) -> "MemoryDatabase":
        return MemoryDatabase(self.path)
