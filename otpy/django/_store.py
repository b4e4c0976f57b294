"""The table of a horde's keys in a database of ``DATABASES``."""

from collections.abc import Callable, Generator
from contextlib import closing, contextmanager
from dataclasses import dataclass

from django.db import DEFAULT_DB_ALIAS

from otpy.django._databases import Address, address_of
from otpy.django._rollback import database_of_test
from otpy.django._settings import is_testing
from otpy.django._shared_memory import SharedMemory
from otpy.horde._rows.row import Row
from otpy.horde._rows.user_table import UserTable
from otpy.horde._storage.sql import Dialect, MySQL, Postgres
from otpy.horde._storage.sqlite import Memory, Sqlite
from otpy.horde._storage.table import Table
from otpy.runtime._current import current
from otpy.runtime._mistakes import warn_once
from otpy.terms.errors import StoreRefused


@dataclass(frozen=True)
class DatabaseStore:
    """Lets a horde save its durable servers in one of Django's databases.

    ::

        horde.child_spec(name="orders", store=DatabaseStore())

    ``using`` is an alias from ``DATABASES``. The horde opens its own connections, so rolling back a
    view's transaction does not undo a save.
    """

    using: str = DEFAULT_DB_ALIAS

    def _otpy_table(self, horde: str) -> Table:
        if is_testing():
            table = _TableOfTest(horde, self._of_test, self.using)
            table.risks = None  # the database of a test need not survive a crash
            return table
        return Table(horde, lambda: _dialect(address_of(self.using)))

    def _of_test(self) -> Dialect:
        if not is_testing():
            raise StoreRefused("the horde has outlived the tests that started it")
        memory = database_of_test(self.using, Table)
        try:
            return _RolledBack(memory.path) if memory else _dialect(address_of(self.using))
        except Exception as error:  # each test runner forbids the database in its own way
            raise StoreRefused(str(error)) from error


class _RolledBack(Memory):
    """The database of a ``TestCase``, which lacks the tables of the models."""

    vendor = None


class _TableOfTest(Table):
    """A table that keeps no connection, because each test may replace or drop the database."""

    def __init__(self, horde: str, new_dialect: Callable[[], Dialect], using: str) -> None:
        super().__init__(horde, new_dialect, 1)
        self._using = using
        self._found: dict[tuple[Row, bool], UserTable] = {}  # apart for tests that are rolled back

    @contextmanager
    def _request(self) -> Generator[Dialect, None, None]:
        self._seen.clear()
        with closing(self), super()._request() as dialect:
            yield dialect

    def user_table(self, row: Row) -> UserTable:
        is_rolled_back = database_of_test(self._using, Table) is not None
        if (found := self._found.get((row, is_rolled_back))) is None:
            found = super().user_table(row)
            self._found[row, found.vendor is None] = found
            self.user_tables.clear()  # the next test may be of the other kind
        if found.vendor is None:
            warn_once(
                current().node,
                f"{row!r} writes no rows in a TestCase, because its rollback could not undo them. "
                "To query the table, use TransactionTestCase, or django_db(transaction=True)",
            )
        return found


def _dialect(address: Address) -> Dialect:
    if address.vendor != "sqlite":
        return (MySQL if address.vendor == "mysql" else Postgres)(address)
    if (name := str(address.name)) == ":memory:":
        raise StoreRefused(f"DATABASES[{address.alias!r}] is in memory; give it a file")
    return SharedMemory(name) if name.startswith("file:") else Sqlite(name)
