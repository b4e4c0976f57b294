"""A ledger in an SQLite file: for one host, or for several with a shared disk that locks files.

No server stands between the programs, so nobody can take the lock from one that is frozen. Within
a program, ``Cron`` rolls back the transaction of a job that was killed.
"""

import os
import sqlite3
import time
import weakref
from collections.abc import Generator
from contextlib import contextmanager, suppress
from typing import Any

from otpy._runtime.logger import logger
from otpy._stores.sqlite import SqliteFile, SqliteMemory
from otpy._system import clocks
from otpy._system.dates import datetime, utc_time
from otpy.cron._database import Database, Transaction, check_format, read_number
from otpy.cron._sqlite_lock import JobLock
from otpy.cron._tables import ADDED_TABLES, MIGRATIONS, SCHEMA, STATE_FORMAT, TABLES, Row
from otpy.terms.errors import StoreRefused

LOG = logger("otpy.cron")
CREATION_TIME = 10.0  # seconds for which an empty file may be one that another program creates
MAX_CHECKED_BYTES = 8 << 20  # the largest file that is checked at the start; the check locks it


class SqliteTransaction(Transaction):
    connection: sqlite3.Connection

    def __init__(self, connection: sqlite3.Connection) -> None:
        self.connection = connection

    def rows(self, sql: str, *values: Any) -> list[Row]:
        return self.connection.execute(sql, values).fetchall()

    def change(self, sql: str, *values: Any) -> int:
        return self.connection.execute(sql, values).rowcount


class SqliteDatabase(SqliteFile, Database):
    """An SQLite file. Its clock is that of the machine."""

    lock_advice = "A job may be inside slot.transaction(). "

    def __init__(self, path: str) -> None:
        super().__init__(path)
        self.job_lock: JobLock = JobLock()  # pyright: ignore[reportIncompatibleVariableOverride]

    def open(self) -> None:
        folder = os.path.dirname(os.path.abspath(self.path))
        if not os.path.isdir(folder):
            raise StoreRefused(f"{self.path}: there is no folder {folder}")
        was_emptied = is_small = False
        with suppress(OSError):
            found = os.stat(self.path)
            was_emptied = not found.st_size and clocks.unix_time() - found.st_mtime > CREATION_TIME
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
        """Raise ``StoreRefused`` if the rows of slots do not match their indexes."""
        with self.transaction() as made:
            ((finding,), *_) = made.rows("PRAGMA integrity_check(otpy_cron_slot)")
        if finding != "ok":
            self.close()  # so that the next attempt checks again
            # If a page is unreadable, the dump ends with ROLLBACK, which would leave NEW empty.
            raise StoreRefused(
                f"{self.path} is damaged ({finding}), so cron could repeat or miss a slot. Save "
                "its readable rows with `sqlite3 OLD .dump | sed 's/^ROLLBACK;.*/COMMIT;/' | "
                "sqlite3 NEW`. If you restore an older copy instead, slots since then may run "
                "again, and newer stored entries are lost"
            )

    def exists(self) -> bool:
        return os.path.exists(self.path) and self._has_tables()

    def present_tables(self) -> set[str]:
        if not os.path.exists(self.path):
            return set()
        names = {name for (name,) in self.read("SELECT name FROM sqlite_master")}
        return names & {*TABLES, *ADDED_TABLES}

    def _has_tables(self) -> bool:
        with self.transaction() as made:
            return _has_tables(made)

    def _create(self) -> bool:
        with self.transaction() as made:
            is_new = not _has_tables(made)
            made.write(SCHEMA[-1])
            try:
                check_format(read_number(made, "format"))
            except StoreRefused as error:
                raise type(error)(f"{self.path}: {error}") from None
            for statement in (*SCHEMA, *MIGRATIONS, STATE_FORMAT):
                made.write(statement)
        return is_new

    @contextmanager
    def transaction(self, exclusive: bool = True) -> Generator[SqliteTransaction]:
        try:
            connection = self._connected()
            self._begin(connection)
        except sqlite3.Error as error:
            raise self._error(error) from error
        try:
            if exclusive:
                yield SqliteTransaction(connection)
            else:
                with self.job_lock.held(connection):
                    yield SqliteTransaction(connection)
            connection.execute("COMMIT")
        except BaseException as error:
            with suppress(sqlite3.Error):  # the connection may be closed, or the file gone
                connection.rollback()
            if exclusive and isinstance(error, sqlite3.Error):
                raise self._error(error) from error
            raise  # as the user's own statements raised it

    @contextmanager
    def reading(self) -> Generator[SqliteTransaction]:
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

    def now(self) -> datetime:
        # Unlike otpy's own clock, this one follows a test that freezes or moves the time.
        return utc_time(time.time())  # noqa: TID251

    def again(self) -> "SqliteDatabase":
        return SqliteDatabase(self.path)


class MemoryDatabase(SqliteMemory, SqliteDatabase):
    """A ledger in memory, for tests. Give ``Cron`` the option ``"ledger": MemoryLedger()``.

    Nodes share the ledger if you give them all the same object. A simulation does not need it,
    because it keeps every ledger in memory.
    """

    def __init__(self, path: str | None = None) -> None:
        super().__init__(path or f"file:otpy-cron-{id(self)}?mode=memory&cache=shared")
        # An open connection keeps the database alive. It is closed together with this object, so
        # that a later object with the same ``id`` starts with an empty database.
        if path is None:
            weakref.finalize(self, self._connect().close).atexit = False
        self._first: MemoryDatabase | None = None  # kept alive, so that its id names no other one

    @contextmanager
    def reading(self) -> Generator[SqliteTransaction]:
        with self.transaction() as made:  # in memory, a reader would make a writer fail at once
            yield made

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
