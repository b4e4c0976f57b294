"""The fence for a database of Django's ``DATABASES``.

It wraps methods of Django's classes for cursors and connections. ``execute_wrapper`` would not do,
because it reaches neither commits nor the connections that other threads have opened already.
"""

import os
import sys
from collections.abc import Callable, Generator
from contextlib import contextmanager
from functools import cache, partial, wraps
from typing import Any

from django import db
from django.conf import settings
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorWrapper

from otpy.behaviours.isolation import repeat_in_isolated_terms
from otpy.election._fence.guard import IDLE, Guard, Transaction, send_unprepared, unsupported
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown_address

Method = Callable[..., Any]
KEY = "otpy_fence"  # the attribute in which a Django connection stores its ``Transaction``
FENCED: set[str] = set()  # the fenced aliases; global, because ``DATABASES`` is global too


def check_alias(alias: str) -> None:
    """Raise ``BadArgument`` unless the alias names a database that can be fenced."""
    if not settings.configured and os.environ.get("DJANGO_SETTINGS_MODULE") in sys.modules:
        # Reading ``db.connections`` now would make Django cache the half-loaded settings.
        raise BadArgument(
            "election.fence cannot be called while Django loads its settings. Call it in the "
            "module that defines your leader, or in AppConfig.ready"
        )
    if alias not in db.connections:
        known = ", ".join(map(repr, db.connections))
        raise BadArgument(
            f"election.fence({shown_address(alias)}): expected an alias of DATABASES: {known}"
        )
    if (vendor := db.connections[alias].vendor) not in ("postgresql", "sqlite"):
        raise unsupported(vendor)


def fence_alias(alias: str) -> None:
    """Fence the connections of all threads, including the open ones."""
    _wrap_methods()
    FENCED.add(alias)
    repeat_in_isolated_terms(fence_alias, alias)


class DjangoGuard(Guard):
    """The fence for one thread's connection."""

    def __init__(self, database: Any) -> None:
        if not hasattr(database, KEY):
            setattr(database, KEY, Transaction())
        super().__init__(getattr(database, KEY), database.vendor == "sqlite")
        self.database = database
        self.driver = database.connection

    def is_idle(self) -> bool:
        return bool(self.driver.info.transaction_status == IDLE)

    def has_autocommit(self) -> bool:
        return bool(self.driver.autocommit)

    def send(self, statement: str) -> None:
        with self.database.wrap_database_errors:
            send_unprepared(self.driver, statement)

    def roll_back(self) -> None:
        self.database.rollback()  # this also discards the ``on_commit`` callbacks

    @contextmanager
    def explaining_errors(self) -> Generator[None, None, None]:
        """Turn a lost connection into ``LeaseLost`` if the leader's term is over."""
        try:
            yield
        except db.Error as error:
            is_broken = not self.is_sqlite and self.driver.closed
            if is_broken and (lost := self.explain_disconnect(error)):
                # Close the connection here, because ``atomic`` does so only for Django's errors.
                self.database.close()
                raise lost from error
            raise


@cache
def _wrap_methods() -> None:
    for cls, names, wrap in (
        (CursorWrapper, ("execute", "executemany", "callproc"), _executing),
        (BaseDatabaseWrapper, ("commit",), _committing),
        (BaseDatabaseWrapper, ("commit", "rollback", "connect"), _ending_transaction),
    ):
        for name in names:
            method = getattr(cls, name)
            setattr(cls, name, wraps(method)(wrap(method)))


def _is_fenced(database: Any) -> bool:
    return database.alias in FENCED and database.connection is not None


def _executing(method: Method) -> Method:
    def execute(cursor: Any, *args: Any, **named: Any) -> Any:
        run = partial(method, cursor, *args, **named)
        if not _is_fenced(cursor.db):
            return run()
        guard = DjangoGuard(cursor.db)
        with guard.explaining_errors():
            return guard.execute(args[0] if args else named.get("sql"), run)

    return execute


def _committing(method: Method) -> Method:
    def commit(database: Any) -> None:
        if not _is_fenced(database):
            method(database)
            return
        guard = DjangoGuard(database)
        with guard.explaining_errors():
            guard.commit(partial(method, database))

    return commit


def _ending_transaction(method: Method) -> Method:
    """Wrap a method that ends a transaction, so that the fence forgets the transaction's marks.

    This cannot wait for the next transaction, which may begin with a statement that the fence does
    not see, such as COPY.
    """

    def end(database: Any) -> None:
        try:
            method(database)
        finally:
            setattr(database, KEY, Transaction())

    return end
