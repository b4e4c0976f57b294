"""The table ``otpy_keys`` in SQLite: in a file, or in memory for tests and simulations."""

import re
import sqlite3
import weakref
from collections.abc import Generator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from otpy._stores.sqlite import SqliteFile, SqliteMemory
from otpy._system import clocks
from otpy._system.dates import utc_time
from otpy.horde._rows.change import Statement
from otpy.horde._rows.vendors import SqliteVendor, Vendor
from otpy.horde._storage.sql import (
    INDEX,
    MATCHES,
    TABLE,
    TIMEOUT,
    Change,
    Dialect,
    RowRefused,
    Rows,
    UserRows,
)
from otpy.terms.errors import StoreRefused

# Matches the table's name in a statement that selects rows by id and has no index hint yet.
TABLE_WITH_IDS = re.compile(r"otpy_keys(?= +(SET|WHERE) [^;]*?\bid IN \(')")
# Matches errors about a missing table or column, which a migration can mend.
MISSING = re.compile("no such|has no column")


class Sqlite(SqliteFile, Dialect):
    schema = TABLE.format(bytes="BLOB", hex="TEXT", time="TEXT", end=INDEX)
    columns = "SELECT name, dflt_value FROM pragma_table_info('otpy_keys')"
    unix_time = "CAST(strftime('%s', CURRENT_TIMESTAMP) AS REAL)"
    comment = f"SELECT sql, {unix_time} FROM sqlite_master WHERE name = 'otpy_keys'"
    has_own_clock = False
    after_save = "datetime(saved_at, '+{} seconds')"
    request_timeout = TIMEOUT
    can_lend = True
    vendor: Vendor | None = SqliteVendor()
    # A covering index for reading tags. In a row the tag comes after the state, so without the
    # index SQLite would read all pages of the state to reach the tag.
    TAG_INDEX = "otpy_keys_tag"

    def __init__(self, path: str) -> None:
        super().__init__(path)
        # The busy timeout that was set last, with its connection, to avoid setting it again.
        self._busy_timeout: tuple[sqlite3.Connection, float] | None = None

    def _wait_for_locks(self, connection: sqlite3.Connection, seconds: float) -> None:
        if self._busy_timeout != (connection, seconds):
            super()._wait_for_locks(connection, seconds)
            self._busy_timeout = connection, seconds

    def check(self, may_create: bool) -> None:
        super().check(may_create)
        with suppress(StoreRefused):  # a file that cannot be written is read without the index
            if not self.ask(f"SELECT 1 FROM sqlite_master WHERE name = '{self.TAG_INDEX}'"):
                self.ask(f"CREATE INDEX IF NOT EXISTS {self.TAG_INDEX} ON otpy_keys (id, tag)")
            self.by_tag = f"INDEXED BY {self.TAG_INDEX}"

    def create(self, comment: str) -> None:
        self.ask(self.schema.replace("(", f"( /* {comment} */", 1))

    @contextmanager
    def _transaction(
        self, only_reads: bool, has_rows: bool = False
    ) -> Generator[sqlite3.Connection]:
        try:
            with self._connected() as connection:
                connection.text_factory = partial(bytes.decode, errors="replace")
                if has_rows:
                    # Enforce foreign keys, as Django does. The pragma works only before BEGIN.
                    connection.execute("PRAGMA foreign_keys = ON")
                # An in-memory database takes the write lock even for reads, because there a
                # concurrent reader would make a writer fail at once.
                if only_reads and not isinstance(self, SqliteMemory):
                    connection.execute("BEGIN")
                    self._begin(connection, "PRAGMA schema_version")  # this takes the shared lock
                else:
                    self._begin(connection)
                yield connection
        except sqlite3.IntegrityError as error:
            raise RowRefused(str(error)) from None
        except sqlite3.Error as error:
            raise self._error(error) from error

    def ask(self, sql: str, **values: Any) -> Rows:
        # Name the index. If the table was small at the last ANALYZE, SQLite would otherwise scan
        # the whole table for a list of ids.
        sql = TABLE_WITH_IDS.sub(f"otpy_keys {self.by_tag}", sql)
        with self._transaction(sql.startswith("SELECT")) as connection:
            try:
                return [connection.execute(one, values).fetchall() for one in sql.split(";")][-1]
            except sqlite3.OperationalError as error:
                if f"no such index: {self.TAG_INDEX}" not in str(error):
                    raise
            # A backup without the index was restored. Do without the index until the next
            # connection creates it.
            return connection.execute(sql.replace(self.by_tag, ""), values).fetchall()

    def look_up(self, query: str) -> Rows:
        rows = self.try_look_up(query) if self.can_lend else None
        return self.ask(query) if rows is None else rows

    def try_look_up(self, query: str) -> Rows | None:
        connection = self._connection
        if connection is None or self._identity() != self._file:
            return None
        try:
            self._wait_for_locks(connection, 0.0)
            return connection.execute(query).fetchall()
        except sqlite3.Error:
            # The caller falls back to ``ask``, which waits for locks and reports other errors.
            return None

    def write(self, changes: list[Change]) -> list[str]:
        with self._transaction(False) as connection:
            return [one.id for one in changes if _make(connection, one)]

    def write_with_rows(self, changes: list[Change], rows: UserRows) -> list[str]:
        with self._transaction(False, has_rows=True) as connection:
            done = [one.id for one in changes if _make(connection, one)]
            for id_ in done:
                for statement in rows[id_].statements():
                    _write_row(connection, statement)
        return done


def _make(connection: sqlite3.Connection, change: Change) -> bool:
    """Apply ``change`` if its row has the expected tag, and return whether that was the case."""
    values = change._asdict()
    if change.only_locks:
        # A plain read is enough, because the transaction has locked the whole database.
        return bool(connection.execute(f"SELECT 1 FROM otpy_keys {MATCHES}", values).fetchall())
    is_new = " WHERE NOT EXISTS (SELECT 1 FROM otpy_keys WHERE id = :id)"
    sql = change.statement() + (is_new if change.expected is None else "")
    return connection.execute(sql, values).rowcount > 0


def _write_row(connection: sqlite3.Connection, statement: Statement) -> None:
    sql, parameters = statement
    try:
        connection.execute(sql % (("?",) * len(parameters)), parameters)
    except sqlite3.OperationalError as error:
        if error.sqlite_errorcode != sqlite3.SQLITE_ERROR:
            raise
        raise (StoreRefused if MISSING.search(str(error)) else RowRefused)(str(error)) from None


class Memory(SqliteMemory, Sqlite):
    """A database in memory that somebody else keeps open, as Django does in tests."""

    can_lend = False  # in memory, even a read may have to wait for the write lock

    def risks(self) -> list[str]:
        is_in_memory = "mode=memory" in self.path or self.path.startswith("file::memory:")
        risk = "it is in memory, so all states are lost when the program ends; give it a file"
        return [risk] if is_in_memory else []


class Twin(Memory):
    """The in-memory database of a simulation.

    All simulated nodes can share one connection, because no request yields to the scheduler.
    ``CURRENT_TIMESTAMP`` shows the simulated time, so that receipts expire in a simulation too.
    """

    vendor = None

    def __init__(self) -> None:
        super().__init__(":memory:")
        self._connection = self._connect()
        self._connection.create_function("current_timestamp", 0, _current_timestamp)
        weakref.finalize(self, self._connection.close)

    def close(self) -> None:
        pass


def _current_timestamp() -> str:
    return f"{utc_time(clocks.unix_time()):%Y-%m-%d %H:%M:%S}"


def twin_of(scheduler: Any) -> Twin:
    twins: dict[type, Twin] = scheduler.twins
    return twins.get(Twin) or twins.setdefault(Twin, Twin())
