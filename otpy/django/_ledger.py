"""The ledger of cron in a database of ``DATABASES``."""

import os
import re
from collections.abc import Generator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any

from django import db
from django.db import transaction

from otpy._runtime.logger import logger
from otpy._stores.tables import TABLES
from otpy._system.dates import datetime
from otpy.cron import _mysql as mysql
from otpy.cron import _postgres as postgres
from otpy.cron._database import Database, Transaction
from otpy.cron._entry import Planned
from otpy.cron._mysql_dialect import translated
from otpy.cron._redis import RedisDatabase
from otpy.cron._row_copy import no_tables_of_jobs
from otpy.cron._sqlite import MemoryDatabase, SqliteDatabase
from otpy.cron._sqlite_lock import JobLock
from otpy.cron._tables import Row
from otpy.cron._urls import check_nothing_is_left
from otpy.django._databases import Address, address_of
from otpy.django._rollback import database_of_test
from otpy.django._settings import TEST_DATABASES, is_testing
from otpy.terms.errors import BadArgument, StoreError

LOG = logger("otpy.cron")
# What the ledger writes in a job's transaction locks the row of the slot, for which others wait.
# So from then on the server must not wait long for a job whose program is frozen.
IDLE_LIMITS = {
    "postgresql": "SET LOCAL idle_in_transaction_session_timeout = "
    f"{round(postgres.IDLE_TIMEOUT * 1000)}",
    "mysql": f"SET SESSION wait_timeout = {mysql.IDLE_TIMEOUT}",
}
# SQLite does not wait for the lock if a transaction has read before it writes.
LOCK_FILE = "UPDATE otpy_cron_number SET value = value WHERE FALSE"


class DatabaseLedger(Database):
    """Cron's record of its runs, kept in one of Django's databases.

    ``using`` is an alias from ``DATABASES``. A ``Cron`` that names no ledger already uses
    "default", so you need this class mainly for another database, as in
    ``{"ledger": DatabaseLedger("jobs")}``.

    With this ledger, ``slot.transaction()`` opens a ``transaction.atomic()`` block in the same
    database, so the transaction covers your changes to models. With a URL as the ledger, a write to
    your models inside that block raises ``BadArgument``.
    """

    has_snapshots = True

    def __init__(self, using: str = db.DEFAULT_DB_ALIAS) -> None:
        self.using = using
        self._schema: object = None
        self._own: Database | None = None  # otpy's connection
        self._origin: DatabaseLedger | None = None  # its clock serves until this ledger connects
        self._in_memory: MemoryDatabase | None = None  # what stands in for the database in a test
        self.job_lock: JobLock = JobLock()  # pyright: ignore[reportIncompatibleVariableOverride]
        self._default_of: Mapping[str, Planned] | None = None  # a crontab that names no ledger

    def __repr__(self) -> str:
        return f"DatabaseLedger({self.using!r})"

    def _resolved(self) -> Database:
        """Return otpy's connection, a new one in tests, which replace the database."""
        memory = database_of_test(self.using, self._schema)
        if memory is not self._in_memory:
            self.close()
            self._own, self._in_memory = memory and memory.again(), memory
        if self._own is None or (memory is None and is_testing()):
            self.close()
            own = _database(address_of(self.using))
            self._own = own if self._schema is None else own.in_schema(self._schema)
        return self._own

    @property
    def _inner(self) -> Database:
        if database_of_test(self.using, self._schema) is not self._in_memory:
            self.open()  # another test has begun
        inner = self._own or self._resolved()
        inner.request_timeout = self.request_timeout
        return inner

    def open(self) -> None:
        own = self._resolved()
        own.open()
        self.place = own.place
        if self._default_of is not None and not (is_testing() or TEST_DATABASES in os.environ):
            check_nothing_is_left(self, self._default_of)
            self._default_of = None  # a running ``Cron`` must go on if its ledger is emptied

    def exists(self) -> bool:
        return self._inner.exists()

    def present_tables(self) -> set[str]:
        return set() if is_testing() else self._inner.present_tables()  # tests replace them

    def migration_scripts(self) -> list[str]:
        return self._inner.migration_scripts()

    def transaction(self, exclusive: bool = True) -> AbstractContextManager[Transaction]:
        return self._briefly(self._inner.transaction()) if exclusive else self._of_job()

    def turn(self) -> AbstractContextManager[Transaction]:
        return self._briefly(self._inner.turn())

    def reading(self) -> AbstractContextManager[Transaction]:
        return self._briefly(self._inner.reading())

    def read(self, sql: str) -> list[Row]:
        return super().read(sql) if is_testing() else self._inner.read(sql)

    @contextmanager
    def _briefly(self, made: AbstractContextManager[Transaction]) -> Generator[Transaction]:
        """Keep no connection in a test, because its database could not be dropped."""
        try:
            with made as opened:
                yield opened
        finally:
            if is_testing():
                self.close()

    @contextmanager
    def _of_job(self) -> Generator["JobTransaction"]:
        """Return a transaction on Django's connection of this thread, and raise Django's errors."""
        connection: Any = db.connections[self.using]
        if database_of_test(self.using, self._schema) is not None:
            raise BadArgument(
                "slot.transaction() must commit, but this test is rolled back; use the mark "
                "django_db(transaction=True), or a TransactionTestCase"
            )
        if connection.in_atomic_block:
            raise BadArgument(
                "slot.transaction() must commit, so it cannot be inside transaction.atomic(); "
                "put it around that block, or in its place"
            )
        connection.close_if_unusable_or_obsolete()
        made = JobTransaction(connection, self._source._inner)
        has_begun, committed = False, list[None]()
        self.is_lost = False
        try:
            with transaction.atomic(self.using):
                if connection.vendor == "sqlite":
                    made.write(LOCK_FILE)
                has_begun, driver = True, connection.connection
                transaction.on_commit(lambda: committed.append(None), self.using)
                with self.job_lock.held(driver) if connection.vendor == "sqlite" else nullcontext():
                    yield made
        except Exception as error:
            if committed:
                LOG.exception("a function of on_commit has failed after slot.transaction()")
            elif not isinstance(error, db.Error):
                raise
            elif not has_begun:
                raise StoreError(f"DATABASES[{self.using!r}]: {error}") from error
            else:  # Django gives up a connection on which it cannot roll back
                self.is_lost = connection.connection is not driver  # pyright: ignore[reportPossiblyUnboundVariable]
                raise
        finally:
            if made.is_limited and connection.vendor == "mysql":
                connection.close()  # its short limit belongs to the session

    @property
    def may_conflict(self) -> bool:
        return True  # the settings may ask for repeatable read

    def in_schema(self, schema: object) -> "DatabaseLedger":
        other = self.again()
        other._schema = schema
        return other

    @property
    def _source(self) -> "DatabaseLedger":
        """This ledger, or the one that it was made from if only that has been connected."""
        origin = self._origin
        return origin if self._own is None and origin is not None and origin._own else self

    def now(self) -> datetime:
        return self._source._inner.now()

    def again(self) -> "DatabaseLedger":
        other = DatabaseLedger(self.using)
        other._schema, other._origin = self._schema, self
        other._default_of = self._default_of
        return other

    def close(self) -> None:
        if self._own is not None:
            self._own.close()


class StandInLedger(DatabaseLedger):
    """The ledger that a test gets in place of the one that a URL names.

    It is in the test database. ``slot.transaction()`` behaves as with the real one, so that a job
    does not pass its test and fail in production.
    """

    def __init__(self, real: Database) -> None:
        super().__init__()
        self._real = real

    def transaction(self, exclusive: bool = True) -> AbstractContextManager[Transaction]:
        if not exclusive and isinstance(self._real, RedisDatabase):
            raise no_tables_of_jobs("Redis")
        return self._briefly(self._inner.transaction(exclusive))

    def again(self) -> "StandInLedger":
        other = StandInLedger(self._real)
        other._origin = self
        return other


class JobTransaction(Transaction):
    def __init__(self, connection: Any, database: Database) -> None:
        self.connection = connection
        self.is_limited = False
        self._database = database

    def rows(self, sql: str, *values: Any) -> list[Row]:
        with self._executed(sql, values) as cursor:
            return list(cursor.fetchall())

    def change(self, sql: str, *values: Any) -> int:
        with self._executed(sql, values) as cursor:
            return int(cursor.rowcount)

    @contextmanager
    def _executed(self, sql: str, values: tuple[Any, ...]) -> Generator[Any]:
        vendor = self.connection.vendor
        if isinstance(self._database, postgres.PostgresDatabase):
            sql = self._database.qualified(sql)
        with self.connection.cursor() as cursor:
            if vendor in IDLE_LIMITS and not self.is_limited:
                self.is_limited = True
                cursor.execute(IDLE_LIMITS[vendor])
            text = sql.replace("%", "%%").replace("?", "%s")
            cursor.execute(translated(sql) if vendor == "mysql" else text, values)
            yield cursor


def _database(address: Address) -> Database:
    if address.vendor == "postgresql":
        return postgres.PostgresDatabase(address)
    if address.vendor == "mysql":
        return mysql.MySQLDatabase(address)
    name = str(address.name)
    return MemoryDatabase(name) if re.match(r"file:|:memory:$", name) else SqliteDatabase(name)


def empty_stores(using: str) -> None:
    """Remove otpy's rows from a test database, when Django has removed those of the models."""
    connection = db.connections[using]
    with connection.cursor() as cursor:
        for table in TABLES.keys() & {*connection.introspection.table_names(cursor)}:
            cursor.execute(f"DELETE FROM {table}")
