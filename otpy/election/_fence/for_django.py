"""The fence for the databases of Django's ``DATABASES``.

``hooks.py`` wraps methods of Django's classes for cursors and connections. ``execute_wrapper``
would not do, because it reaches neither commits nor the connections of other threads.
"""

import os
import sys
from collections import defaultdict
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from django import db
from django.conf import settings

from otpy._runtime._ending import origins
from otpy.election._fence.guard import Guard, Transaction, unsupported
from otpy.election._fence.leases import marks_of
from otpy.election._fence.places import PLACES, Place
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown_address

Method = Callable[..., Any]
KEY = "otpy_fence"  # the attribute in which a Django connection stores its ``Transaction``
# These two are global, because ``DATABASES`` is global too.
INSISTED = set[str]()  # the aliases for which the program has called ``election.fence``
_CHECKED = defaultdict[str, set[Place]](set)  # the places for which an alias's rights are checked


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


class DjangoGuard(Guard):
    def __init__(self, database: Any, transaction: Transaction) -> None:
        insists = database.alias in INSISTED
        super().__init__(database.connection, transaction, database.vendor, insists)
        self.database = database

    def send(self, statement: str) -> Sequence[Any]:
        with self.database.wrap_database_errors:
            return super().send(statement)

    def roll_back(self) -> None:
        self.database.rollback()  # this also discards the ``on_commit`` callbacks

    @contextmanager
    def explaining_errors(self) -> Generator[None]:
        """Turn a lost connection into ``LeaseLost`` if the term is over."""
        try:
            yield
        except (db.Error, self.database.Database.Error) as error:  # COPY has the driver's errors
            is_broken = not self.is_sqlite and self.driver.closed
            if is_broken and (lost := self.explain_disconnect(error)):
                # Close the connection here, because ``atomic`` does so only for Django's errors.
                self.database.close()
                raise lost from error
            raise


def _guard(database: Any) -> DjangoGuard | None:
    insists = database.alias in INSISTED
    if database.connection is None or not (insists or database.vendor == "postgresql"):
        return None
    marks = origins.with_terms(marks_of)
    if not (marks or (insists and origins.with_terms(bool))):
        # The fence no longer knows what happens to the transaction.
        database.__dict__.pop(KEY, None)
        return None
    return DjangoGuard(database, database.__dict__.setdefault(KEY, Transaction())).wanting(marks)


def execute(method: Method, cursor: Any, *args: Any, **named: Any) -> Any:
    database = cursor.db
    if database.vendor == "postgresql" and len(checked := _CHECKED[database.alias]) < len(PLACES):
        DjangoGuard(database, Transaction()).check_rights(checked)
    if (guard := _guard(database)) is None:
        return method(cursor, *args, **named)
    with guard.explaining_errors():
        statement = args[0] if args else named.get("sql")
        return guard.execute(statement, partial(method, cursor, *args, **named))


@contextmanager
def _copying(database: Any) -> Generator[None]:
    if (guard := _guard(database)) is None:
        yield
        return
    with guard.explaining_errors(), guard.copying():
        yield


@contextmanager
def _copy_rows(database: Any, copy: Method, /, *args: Any, **named: Any) -> Generator[Any]:
    with _copying(database), copy(*args, **named) as rows:
        yield rows


def _copy_file(database: Any, copy: Method, /, *args: Any, **named: Any) -> Any:
    with _copying(database):
        return copy(*args, **named)


# The methods with which the cursors of psycopg and psycopg2 can write through COPY.
COPY_METHODS: dict[str, Method] = {
    "copy": _copy_rows,
    "copy_expert": _copy_file,
    "copy_from": _copy_file,
}


def get_attribute(method: Method, cursor: Any, name: str) -> Any:
    """Return an attribute that Django's cursor takes from the driver's, with a fence for COPY."""
    found = method(cursor, name)
    if name in COPY_METHODS and cursor.db.vendor == "postgresql":
        return partial(COPY_METHODS[name], cursor.db, found)
    return found


def copy_with_debug(name: str, method: Method, cursor: Any, /, *args: Any, **named: Any) -> Any:
    """Call one of ``COPY_METHODS`` on the cursor that Django uses with ``DEBUG``."""
    return COPY_METHODS[name](cursor.db, partial(method, cursor), *args, **named)


def commit(method: Method, database: Any) -> None:
    if (guard := _guard(database)) is None:
        method(database)
        return
    with guard.explaining_errors():
        guard.commit(partial(end_transaction, method, database))


def end_transaction(method: Method, database: Any) -> None:
    """Call a method that ends a transaction, and forget the transaction's marks.

    This cannot wait for the next transaction, which may begin with a statement that the fence does
    not see, because it is sent on the driver's own connection.
    """
    try:
        method(database)
    finally:
        database.__dict__.pop(KEY, None)
