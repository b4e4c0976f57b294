"""What the database under a ledger must provide. ``_tables.py`` has its tables."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager
from datetime import UTC, timedelta
from itertools import chain
from typing import TYPE_CHECKING, Any, ClassVar

from otpy._runtime._mistakes import warning_named
from otpy._runtime.logger import logger
from otpy._system.dates import datetime
from otpy.cron._tables import FORMAT, MOVED, Row
from otpy.terms.errors import BadArgument, StoreRefused
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy.cron._move import Move
    from otpy.cron._redis_history import History
    from otpy.cron._sqlite_lock import JobLock
    from otpy.election._fence.places import Place

LOG = logger("otpy.cron")
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
MICROSECOND = timedelta(microseconds=1)
NO_LIMIT = 2**62  # it stands for a time or a number of rows
MAX_VALUES = 950  # values in the list of one statement; SQLite before 3.32 takes 999 parameters
MAX_PARTS = 150  # parts of one compound query; SQLite limits their number


def micros(instant: datetime) -> int:
    return (instant - EPOCH) // MICROSECOND


def instant(number: int) -> datetime:
    return EPOCH + MICROSECOND * number


def span(seconds: float) -> int:
    """Return a duration in the ledger's unit."""
    return round(seconds * 1_000_000)


class Transaction(ABC):
    """A transaction of the database. Placeholders are ``?``."""

    connection: Any  # the driver's connection, for the statements of a job

    @abstractmethod
    def rows(self, sql: str, *values: Any) -> list[Row]:
        """Return the rows of a query."""

    @abstractmethod
    def change(self, sql: str, *values: Any) -> int:
        """Make a change, and return the number of rows."""

    def write(self, sql: str, *values: Any) -> None:
        """Make a change, which a server may get only with the next round trip."""
        self.change(sql, *values)

    def storable(self, text: str) -> str:
        """Return ``text``, escaped to ASCII if the database's encoding lacks a character of it."""
        return text


class Database(ABC):
    """A database that can hold a ledger. Its methods raise ``StoreError``."""

    needs_node: ClassVar[bool] = False  # whether only the nodes of a cluster can use it
    has_snapshots: ClassVar[bool] = False  # whether a job's transaction runs beside the ledger's
    is_lost = False  # whether the connection broke in the latest transaction of a job
    is_full = False  # whether the latest transaction was refused for lack of room
    request_timeout = 5.0  # seconds for a request to a store that may be out of reach
    idle_limit = 15.0  # seconds for which a server keeps the transaction of a silent program
    place: "Place | None" = None  # where the fence finds the slots once ``open`` has returned
    job_lock: "JobLock | None" = None  # only for SQLite; a server ends a dead job's transaction
    move: "Move | None" = None  # if this is the default ledger, and in the cluster's database

    @abstractmethod
    def open(self) -> None:
        """Connect, and create the tables if they are missing. It is called after each failure.

        Raises ``StoreRefused`` if that cannot succeed later either.
        """

    @abstractmethod
    def exists(self) -> bool:
        """Return whether the ledger has been created."""

    @abstractmethod
    def transaction(self, exclusive: bool = True) -> AbstractContextManager[Transaction]:
        """Return a transaction; two exclusive ones never run at the same time.

        One that is not exclusive is for the statements of a job.
        """

    def turn(self) -> AbstractContextManager[Transaction]:
        """Return an exclusive transaction that need not begin before its first query.

        If it has no query, a server gets it as one message, and is locked for no round trip.
        """
        return self.transaction()

    def overwriting(self) -> AbstractContextManager[Transaction]:
        """Return a ``turn`` that only stores whole rows, regardless of their earlier contents."""
        return self.turn()

    def reading(self) -> AbstractContextManager[Transaction]:
        """Return a transaction that only reads, and keeps no other one waiting if it can."""
        return self.transaction()

    def read(self, sql: str) -> list[Row]:
        """Return the rows of a query as ``reading`` does, but in one round trip."""
        with self.reading() as made:
            return made.rows(sql)

    @property
    def may_conflict(self) -> bool:
        """True while a job's transaction might fail if another one changed the row of its slot."""
        return False

    @property
    def locked_since(self) -> float | None:
        """The monotonic time since which a job's transaction keeps all others out, if it does."""
        return None if self.job_lock is None else self.job_lock.since

    def enforce_limit(self, is_abandoned: bool) -> None:
        """Roll back a job's transaction, from another thread, if its job is dead."""
        if is_abandoned and self.job_lock is not None:
            self.job_lock.revoke()

    def need[T](self, fetch: Callable[["History"], T]) -> T | None:  # noqa: B027 - SQL sees all rows
        """Let this transaction see finished slots, or stored entries that are over, in Redis."""

    def present_tables(self) -> set[str]:
        """Return the ledger's tables that exist now, if this database is one that has tables."""
        return set()

    def migration_scripts(self) -> list[str]:
        """Return the SQL of each migration, if this database has roles that may lack the right.

        Number 0 creates the tables of format 1, and is empty if they exist.
        """
        return []

    def in_schema(self, schema: object) -> "Database":
        raise BadArgument(f"schema={shown(schema)}; only a ledger in PostgreSQL has a schema")

    def of_cluster(self, name: str) -> "Database":
        """Return this database with separate tables for a named cluster, if it can have those."""
        return self

    @abstractmethod
    def now(self) -> datetime:
        """Return the time by which slots are due."""

    @abstractmethod
    def again(self) -> "Database":
        """Return the same database with a connection of its own, for another thread."""

    @abstractmethod
    def close(self) -> None:
        """Close the connection."""


class LedgerMoved(StoreRefused):
    """The rows of this file have moved to the cluster's database."""


def check_format(version: int | None) -> None:
    """Raise ``StoreRefused`` for a ledger of a later format, or one that has moved."""
    if version == MOVED:
        raise LedgerMoved(
            "the rows of this ledger have moved to the database of OTPY_CLUSTER. Set that variable "
            'here too, or give that database as "ledger". For an empty ledger, delete the file'
        )
    if version is not None and version > FORMAT:
        raise StoreRefused(f"a later version of otpy made this ledger (format {version})")


def read_number(made: Transaction, name: str) -> int | None:
    found = made.rows("SELECT value FROM otpy_cron_number WHERE name = ?", name)
    return int(found[0][0]) if found else None


def warn_of_risks(server: str, risks: Iterable[str]) -> None:
    """Log the settings of a server that only its operator can change."""
    for risk in risks:
        text = "cron may repeat or lose slots, because of %s: %s"
        LOG.warning(text, server, risk, extra=warning_named("unsafe_cron_database"))


# Statements about many rows. Each has ``{}`` in the place of a list.


def chunks[T](items: Sequence[T], size: int = MAX_VALUES) -> list[Sequence[T]]:
    return [items[at : at + size] for at in range(0, len(items), size)]


def _places(count: int) -> str:
    return ", ".join("?" * count)


def insert_all(made: Transaction, sql: str, rows: Sequence[Row]) -> None:
    """Insert rows, of which no two have the same key."""
    if rows:
        one = f"({_places(len(rows[0]))})"
        for part in chunks(rows, MAX_VALUES // len(rows[0])):
            values = [value for row in part for value in row]
            made.write(sql.format(", ".join([one] * len(part))), *values)


def update_all(made: Transaction, sql: str, rows: Iterable[Row]) -> None:
    """Make a change for each row of values, whose last one is a name in the statement's list.

    Rows that differ only in the name share a statement.
    """
    groups: dict[Row, list[str]] = {}
    for row in rows:
        groups.setdefault(row[:-1], []).append(row[-1])
    for values, names in groups.items():
        for part in chunks(names):
            made.write(sql.format(_places(len(part))), *values, *part)


def select_each(made: Transaction, sql: str, rows: Sequence[Row]) -> list[Row]:
    """Return the rows of a query for each row of values, in few round trips."""
    if not rows:
        return []
    one = f"SELECT * FROM ({sql}) AS part"
    return [
        row
        for part in chunks(rows, MAX_PARTS)
        for row in made.rows(" UNION ALL ".join([one] * len(part)), *chain.from_iterable(part))
    ]


def select_all(made: Transaction, sql: str, names: Sequence[str]) -> list[Row]:
    return [
        row for part in chunks(names) for row in made.rows(sql.format(_places(len(part))), *part)
    ]
