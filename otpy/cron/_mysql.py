"""A ledger in MySQL or MariaDB: for several hosts.

Whether a slot is due is judged by the server's clock. A transaction begins by locking one row, so
the lock ends with it. While it lasts, ``wait_timeout`` is short: the server closes the connection
of a client that falls silent, and so frees its locks.
"""

import math
import threading
from collections.abc import Generator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from otpy._runtime.logger import logger
from otpy._stores.creation import ensure_table
from otpy._stores.mysql import IS_READ_ONLY, NO_RIGHT, NO_TABLE, NOW
from otpy._stores.mysql_driver import code_of, primary_of
from otpy._system import clocks
from otpy._system.dates import datetime, utc_time
from otpy.cron._database import (
    Database,
    Transaction,
    check_format,
    read_number,
    span,
    warn_of_risks,
)
from otpy.cron._mysql_dialect import tables, translated
from otpy.cron._tables import (
    ADDED_TABLES,
    MIGRATIONS,
    NOT_MIGRATED,
    SCHEMA,
    STATE_FORMAT,
    TABLES,
    Row,
)
from otpy.terms.errors import StoreError, StoreRefused
from otpy.terms.values import INFINITE

if TYPE_CHECKING:
    from otpy._stores.mysql_connection import Connection, Primary, Result

LOG = logger("otpy.cron")

# The server must drop an unresponsive lock holder before a node that waits for the lock gives up.
IDLE_TIMEOUT = 3  # seconds for which the server waits for the holder of the ledger's locks
CHECK_INTERVAL = 0.5  # seconds after its last reply for which a connection is reused unchecked
HEARTBEAT_INTERVAL = 1.0  # seconds between two signs of life in a job's transaction

MAX_UNSENT = 1 << 20  # characters of statements that wait for the next round trip
LIMITS = "SET SESSION wait_timeout = {0}, net_read_timeout = {0}, net_write_timeout = {0}"
BEGIN = (
    LIMITS.format(IDLE_TIMEOUT),
    "SET TRANSACTION ISOLATION LEVEL READ COMMITTED",
    "START TRANSACTION",
)
COMMIT = ("COMMIT", LIMITS.format("DEFAULT"))
COUNT_TABLES = f"""SELECT COUNT(*) FROM information_schema.tables
WHERE table_schema = DATABASE() AND table_name IN {TABLES}"""
GRANT = "GRANT SELECT, INSERT, UPDATE, DELETE ON {} TO {}"
GRANTS = "".join(GRANT.format(one, "...;\n") for one in TABLES + ADDED_TABLES)
CONNECTION_ENDED = (1053, 1927, 4031)  # numbers of errors


class MySQLTransaction(Transaction):
    """A transaction. Each round trip has a deadline of its own."""

    connection: "Connection"

    def __init__(
        self, connection: "Connection", timeout: float, unchecked: "Primary | None" = None
    ) -> None:
        self.connection, self.timeout = connection, timeout
        # If this is set, the first round trip also checks that the server is writable, because a
        # proxy may have routed the transaction to a replica.
        self.unchecked = unchecked
        self.unsent: list[str] = []

    def rows(self, sql: str, *values: Any) -> list[Row]:
        self.unsent.append(self.connection.bound(translated(sql), values))
        return self.send().rows

    def change(self, sql: str, *values: Any) -> int:
        self.unsent.append(self.connection.bound(translated(sql), values))
        return self.send().count

    def write(self, sql: str, *values: Any) -> None:
        self.unsent.append(self.connection.bound(translated(sql), values))
        if sum(map(len, self.unsent)) > MAX_UNSENT:
            self.send()

    def send(self) -> "Result":
        """Run the statements that wait; return the result of the last one."""
        message, self.unsent = ";\n".join(self.unsent), []
        until = clocks.monotonic() + self.timeout
        if self.unchecked is None:
            return self.connection.ask(message, until)[-1]
        *_, result, flags = self.connection.ask(f"{message};\n{IS_READ_ONLY}", until)
        self.unchecked.check(flags)
        self.unchecked = None
        return result


class JobTransaction(MySQLTransaction):
    """The transaction of a job. While the job's program runs, it does not count as idle."""

    def __init__(self, connection: "Connection", timeout: float, idle_limit: float) -> None:
        super().__init__(connection, timeout)
        self.unsent = [f"SET SESSION wait_timeout = {math.ceil(idle_limit)}", "START TRANSACTION"]
        self._stopped = threading.Event()
        self._heartbeat = threading.Thread(
            target=self._beat, args=(idle_limit,), name="otpy-cron-heartbeat", daemon=True
        )

    def begin(self) -> None:
        """Begin the transaction, whose statements may take any time."""
        self.send()
        self.connection.limit(None)
        self._heartbeat.start()

    def end_heartbeat(self) -> None:
        """Let the server end the transaction soon if this program falls silent."""
        if self._heartbeat.is_alive():
            self._stopped.set()
            self._heartbeat.join()
            self.unsent.insert(0, f"SET SESSION wait_timeout = {IDLE_TIMEOUT}")

    def send(self) -> "Result":
        self.end_heartbeat()  # what the ledger writes locks the row of the slot, and others wait
        statements, self.unsent = self.unsent, []
        until = clocks.monotonic() + self.timeout
        return [self.connection.ask(one, until) for one in statements][-1][-1]

    def _beat(self, idle_limit: float) -> None:
        while not self._stopped.wait(HEARTBEAT_INTERVAL) and self.connection.open:
            self.connection.keep_alive(clocks.monotonic() + idle_limit)


class MySQLDatabase(Database):
    """A database of MySQL or MariaDB. Raises ``BadArgument`` for a bad URL."""

    has_snapshots = True

    def __init__(self, url: object) -> None:
        self.url = url
        self._primary = primary_of(url)
        self._ahead: float | None = None  # seconds from the monotonic clock to the server's
        self._checked_at = -INFINITE  # when the server last told the time
        self._is_checked = False  # whether what only deserves a warning has been looked at

    def _tables(self, schema: tuple[str, ...]) -> list[str]:
        server: str = self._connected().get_server_info()  # type: ignore[no-untyped-call,unused-ignore]
        return tables("mariadb" in server.lower(), schema)

    def open(self) -> None:
        schema, added = self._tables(SCHEMA), self._tables(MIGRATIONS)
        script = "".join(f"{statement};\n" for statement in schema + added) + GRANTS
        advice = f"Its owner must run:\n{script}"
        if ensure_table(self._sees_tables, lambda: [*map(self._ask, schema)], advice):
            LOG.info("cron has created its tables in MySQL")
        try:
            with self.turn() as made:
                for table in TABLES:
                    _use_every_right(made, table)
            with self.reading() as made:
                check_format(read_number(made, "format"))
        except StoreRefused as error:
            if code_of(error) not in NO_RIGHT:
                raise
            raise StoreRefused(f"{error}. {advice}") from None
        if not all(map(self._migrate, ADDED_TABLES, added)):
            raise StoreRefused(NOT_MIGRATED.format(";\n".join(self.migration_scripts()[1:])))
        if not self._is_checked:
            risks = self._primary.risks(clocks.monotonic() + self.request_timeout)
            warn_of_risks(self._primary.where, risks)
            self._is_checked = True

    def _migrate(self, table: str, statement: str) -> bool:
        if not self._ask(f"SHOW TABLES LIKE '{table}'"):
            with suppress(StoreRefused):
                self._ask(statement)
        with self.reading() as made:
            return self._may_use(made, table)

    def _may_use(self, made: Transaction, table: str) -> bool:
        import pymysql

        made.rows("SELECT 1")  # the error of an earlier statement must not be caught below
        try:
            _use_every_right(made, table)
            return bool(made.rows("SELECT 1"))
        except pymysql.Error as error:
            if error.args[0] not in (NO_TABLE, *NO_RIGHT):
                raise
            return False

    def migration_scripts(self) -> list[str]:
        ((user,),) = self._ask("SELECT CURRENT_USER()")
        account = "`{}`@`{}`".format(*user.replace("`", "``").rsplit("@", 1))
        steps = zip(self._tables(MIGRATIONS), ADDED_TABLES, strict=True)
        first = [*self._tables(SCHEMA), *(GRANT.format(table, account) for table in TABLES)]
        later = [f"{create};\n{GRANT.format(table, account)}" for create, table in steps]
        return ["" if self._sees_tables() else ";\n".join(first), *later]

    def exists(self) -> bool:
        return self._sees_tables() or self._has(*TABLES)

    def present_tables(self) -> set[str]:
        return {name for name in TABLES + ADDED_TABLES if self._has(name)}

    def _has(self, *names: str) -> bool:
        try:
            self._ask(f"SELECT 1 FROM {', '.join(names)} WHERE FALSE")
        except StoreError as error:
            if code_of(error) == NO_TABLE:
                return False
            if code_of(error) not in NO_RIGHT:
                raise
        return True  # or the server hides from this user whether they do; reading them says so

    def _sees_tables(self) -> bool:
        return bool(self._ask(COUNT_TABLES) == [(len(TABLES),)])

    @contextmanager
    def transaction(self, exclusive: bool = True) -> Generator[MySQLTransaction]:
        if not exclusive:
            with self._of_job() as of_job:
                yield of_job
            return
        with self.turn() as made:
            made.send()
            yield made

    @contextmanager
    def turn(self) -> Generator[MySQLTransaction]:
        with self.reading() as made:
            made.write(STATE_FORMAT)  # this locks its row, also if the table was emptied
            yield made

    @contextmanager
    def reading(self) -> Generator[MySQLTransaction]:
        import pymysql

        made = MySQLTransaction(self._connected(), self.request_timeout, self._primary)
        made.unsent += BEGIN
        try:
            yield made
            made.unsent += COMMIT
            made.send()
        except BaseException as error:
            failure = self._primary.error(error) if isinstance(error, pymysql.Error) else None
            self.close()
            if failure is None:
                raise
            raise failure from error

    def read(self, sql: str) -> list[Row]:
        return self._ask_with_time(translated(sql))[0]

    @contextmanager
    def _of_job(self) -> Generator[JobTransaction]:
        """Return a transaction on a connection of its own, and raise PyMySQL's errors."""
        import pymysql

        primary = primary_of(self.url, for_jobs=True)
        connection = primary.connected(clocks.monotonic() + self.request_timeout)
        made = JobTransaction(connection, self.request_timeout, self.idle_limit)
        self.is_lost = False
        try:
            try:
                made.begin()
            except pymysql.Error as error:
                raise primary.error(error) from error
            try:
                yield made
                made.change("COMMIT")
            except pymysql.Error as error:
                self.is_lost = connection.is_lost or error.args[0] in CONNECTION_ENDED
                raise
        finally:
            made.end_heartbeat()
            primary.close()  # the server rolls back what is not committed

    @property
    def may_conflict(self) -> bool:
        return True  # at repeatable read, MariaDB refuses to change a row that is newer

    def _ask(self, statement: str) -> list[Row]:
        return self._primary.ask(statement, {}, clocks.monotonic() + self.request_timeout)[0].rows

    def _connected(self) -> "Connection":
        """Return a connection to a server that takes writes, and compare the clocks."""
        if (
            self._primary.connection is None
            or clocks.monotonic() > self._checked_at + CHECK_INTERVAL
        ):
            self._ask_with_time()
        return self._primary.connected(clocks.monotonic() + self.request_timeout)

    def _ask_with_time(self, *queries: str) -> list[list[Row]]:
        """Return the rows of each query, and compare the clocks in the same round trip."""
        message = "; ".join([*queries, f"SELECT {NOW}"])
        *results, clock = self._primary.ask(message, {}, clocks.monotonic() + self.request_timeout)
        self._checked_at = clocks.monotonic()
        self._ahead = clock.rows[0][0] / span(1.0) - self._checked_at
        return [result.rows for result in results]

    def now(self) -> datetime:
        if self._ahead is None:
            self._connected()
        return utc_time(clocks.monotonic() + (self._ahead or 0.0))

    def again(self) -> "MySQLDatabase":
        other = MySQLDatabase(self.url)
        other._ahead = self._ahead
        return other

    def close(self) -> None:
        self._primary.close()


def _use_every_right(made: Transaction, table: str) -> None:
    column = "holder" if table == "otpy_cron_node" else "name"
    made.write(f"INSERT INTO {table} SELECT * FROM {table} WHERE FALSE")
    made.write(f"UPDATE {table} SET {column} = {column} WHERE FALSE")
    made.write(f"DELETE FROM {table} WHERE FALSE")
