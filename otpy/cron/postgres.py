"""A ledger in PostgreSQL: for several hosts.

Whether a slot is due is judged by the server's clock, so a node whose clock is fast runs nothing
early. A transaction begins with a lock that all ledgers of the database share. The lock ends with
the transaction, so a pooler may stand between.
"""

import time
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from otpy.cron.ledger import FORMAT, SCHEMA, Database
from otpy.election.postgres import NO_RIGHT, database_of
from otpy.terms.errors import StoreError, StoreRefused
from otpy.terms.values import INFINITE

if TYPE_CHECKING:
    from otpy.election._postgres_connection import Connection

REQUEST_TIMEOUT = 5.0  # seconds that each request may take
LOCK_NUMBER = 0x6F747079  # "otpy": the number of the advisory lock
# A slot that a crash of the server could set back to "waiting" would run twice.
BEGIN = f"""
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
SET LOCAL synchronous_commit = on;
SET LOCAL statement_timeout = '{REQUEST_TIMEOUT:g}s';
SELECT pg_advisory_xact_lock({LOCK_NUMBER});
"""


class PostgresTransaction:
    """A transaction."""

    def __init__(self, connection: "Connection") -> None:
        self.connection = connection

    def rows(self, sql: str, *values: Any) -> list[tuple[Any, ...]]:
        """Return the rows of a query."""
        return self.connection.execute(_query(sql), values).fetchall()

    def change(self, sql: str, *values: Any) -> int:
        """Make a change, and return the number of rows."""
        return self.connection.execute(_query(sql), values).rowcount

    def each(self, sql: str, values: Sequence[tuple[Any, ...]]) -> None:
        """Make a change for each tuple of values."""
        if values:
            with self.connection.cursor() as cursor:
                cursor.executemany(_query(sql), values)


def _has_tables(made: PostgresTransaction) -> bool:
    return made.rows("SELECT to_regclass('otpy_cron_number') IS NOT NULL") == [(True,)]


def _check_format(made: PostgresTransaction) -> None:
    found = made.rows("SELECT value FROM otpy_cron_number WHERE name = 'format'")
    if found and found[0][0] > FORMAT:
        raise StoreRefused(f"a later version of otpy made this ledger (format {found[0][0]})")


def _query(sql: str) -> bytes:
    return sql.replace("?", "%s").encode()


class PostgresDatabase(Database):
    """A PostgreSQL database. Raises ``BadArgument`` if libpq cannot understand the URL."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._connections = database_of(url)
        self._ahead: float | None = None  # seconds from the monotonic clock to the server's

    def open(self) -> None:
        with self.transaction() as made:
            if _has_tables(made):
                _check_format(made)
                return  # without the right to create them, the statements would fail all the same
            try:
                for statement in SCHEMA:
                    made.change(statement)
                made.change("INSERT INTO otpy_cron_number VALUES ('format', ?)", FORMAT)
            except Exception as error:
                if getattr(error, "sqlstate", None) != NO_RIGHT:
                    raise
                schema = ";\n".join(SCHEMA)
                raise StoreRefused(f"{error}. Its owner must run:\n{schema};") from None

    def exists(self) -> bool:
        with self.transaction() as made:
            return _has_tables(made)

    @contextmanager
    def transaction(self, exclusive: bool = True) -> Generator[PostgresTransaction, None, None]:
        import psycopg

        connection = self._connected()
        try:
            with connection.transaction():
                if exclusive:
                    connection.execute(BEGIN.encode())
                else:
                    connection.until = INFINITE  # the user's statements may take any time
                yield PostgresTransaction(connection)
                connection.until = time.monotonic() + REQUEST_TIMEOUT
        except BaseException as error:
            if connection.pgconn.transaction_status != psycopg.pq.TransactionStatus.IDLE:
                self._connections.close()
            if exclusive and isinstance(error, (psycopg.Error, TimeoutError)):
                raise StoreError(f"PostgreSQL: {str(error).strip()}") from error
            raise  # as the user's own statements raised it

    def _connected(self) -> "Connection":
        """Return a connection that works, and compare the clocks."""
        ask = "SELECT extract(epoch FROM clock_timestamp())::float8"
        (((server,),),) = self._connections.ask(ask, {}, REQUEST_TIMEOUT)
        self._ahead = server - time.monotonic()
        connection = self._connections.connected(time.monotonic() + REQUEST_TIMEOUT)
        connection.until = time.monotonic() + REQUEST_TIMEOUT
        return connection

    def now(self) -> datetime:
        if self._ahead is None:
            self._connected()
        return datetime.fromtimestamp(time.monotonic() + (self._ahead or 0.0), UTC)

    def again(self) -> "PostgresDatabase":
        return PostgresDatabase(self._url)

    def close(self) -> None:
        self._connections.close()
