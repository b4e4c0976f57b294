"""The fence for an engine of SQLAlchemy.

``hooks.py`` wraps methods of the engine's dialect, through which all connections reach their
driver. SQLAlchemy's events would not do, because they cannot surround a statement or undo a commit.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from typing import Any
from weakref import ref

from sqlalchemy import Connection, Engine
from sqlalchemy.engine import ExceptionContext
from sqlalchemy.util import await_only

from otpy._runtime._ending import origins
from otpy.election._fence.guard import SLOT_CONNECTION, Guard, Transaction, unsupported
from otpy.election._fence.leases import marks_of
from otpy.election._fence.places import PLACES, Place
from otpy.election._fence.statements import is_write
from otpy.terms.errors import BadArgument, LeaseLost

# Relies on internals of pg8000: a connection's ``_transaction_status``. Without that attribute, a
# leader's statements through that driver raise AttributeError. Check with
# tests/election/fence/test_engines.py.

DRIVERS = ("psycopg", "psycopg2", "asyncpg", "pg8000")
KEY = "otpy_fence"  # the key of the ``Transaction`` in a connection's ``info``


def address_of(engine: Engine) -> str:
    """Return what identifies an engine in an isolated child, which creates its own engines."""
    return engine.url.render_as_string(hide_password=True)


def check_engine(engine: Engine) -> None:
    name, driver = engine.dialect.name, engine.dialect.driver
    if name != "sqlite" and not (name == "postgresql" and driver in DRIVERS):
        raise unsupported(f"{name}+{driver}")


class DialectFence:
    """The fence for all connections of one dialect. Its methods surround those of the dialect."""

    def __init__(self, dialect: Any) -> None:
        self.dialect = dialect
        self.insists = False
        self.checked = set[Place]()  # the places for which the engine's rights have been checked
        # The open transactions that a guard has seen. Each statement tests this set.
        self.watched = set[ref[Transaction]]()

    def wrappers(self) -> dict[str, Callable[..., None]]:
        return {
            "do_begin": self._forgetting,
            "do_rollback": self._forgetting,
            "do_execute": self._execute,
            "do_executemany": self._execute,
            "do_execute_no_params": self._execute,
            "do_commit": self._commit,
            "do_begin_twophase": self._two_phases,
            "do_prepare_twophase": self._two_phases,
        }

    def _guard(self, pooled: Any) -> "EngineGuard | None":
        """Return the guard for a connection, or None if the calling code needs none."""
        if (info := _info_of(pooled)) is None:
            return None
        marks = origins.with_terms(marks_of)
        if not (marks or (self.insists and origins.with_terms(bool))):
            info.pop(KEY, None)  # the fence no longer knows what happens to the transaction
            return None
        if self.dialect.name != "sqlite" and self.dialect.driver not in DRIVERS:
            self._refuse_driver(pooled, {mark.place.database for mark in marks})
            return None
        transaction = info.setdefault(KEY, Transaction())
        self.watched.add(ref(transaction, self.watched.discard))
        return EngineGuard(self, pooled, transaction).wanting(marks)

    def _refuse_driver(self, pooled: Any, databases: set[str]) -> None:
        """Raise ``BadArgument`` if a driver that otpy does not know may lead to these databases."""
        with closing(pooled.dbapi_connection.cursor()) as cursor:
            cursor.execute("SELECT current_database()")
            if cursor.fetchone()[0] in databases:
                raise BadArgument(
                    "this code must be fenced in this database, which works with the drivers "
                    f"{', '.join(DRIVERS)}, but not with postgresql+{self.dialect.driver}. Use one "
                    "of them for this engine"
                )

    def _forgetting(self, method: Callable[..., None], pooled: Any) -> None:
        """Call a method that begins or ends a transaction."""
        method(pooled)
        if self.watched and (info := _info_of(pooled)) is not None:
            info.pop(KEY, None)

    def _execute(
        self, execute: Callable[..., None], cursor: Any, sql: str, *rest: Any, **named: Any
    ) -> None:
        must_check = len(self.checked) < len(PLACES)
        # Most statements of web requests end here, before their connection is looked up.
        if not (must_check or self.watched or origins.with_terms(bool)):
            execute(cursor, sql, *rest, **named)
            return
        pooled = (named.get("context") or rest[-1]).root_connection.connection
        if must_check:
            self._check_rights(pooled)
        if guard := self._guard(pooled):
            guard.execute(sql, partial(execute, cursor, sql, *rest, **named))
        else:
            execute(cursor, sql, *rest, **named)

    def _check_rights(self, pooled: Any) -> None:
        if self.dialect.name == "sqlite" or self.dialect.driver not in DRIVERS:
            self.checked.update(PLACES)
        elif _info_of(pooled) is not None:
            EngineGuard(self, pooled, Transaction()).check_rights(self.checked)

    def _commit(self, commit: Callable[..., None], pooled: Any) -> None:
        if guard := self._guard(pooled):
            guard.commit(partial(self._forgetting, commit, pooled))
        else:
            commit(pooled)

    def _two_phases(self, step: Callable[..., None], connection: Connection, xid: Any) -> None:
        if guard := self._guard(connection.connection):
            guard.refuse_two_phases()
        step(connection, xid)

    def explain_error(self, context: ExceptionContext) -> LeaseLost | None:
        """Return ``LeaseLost`` for a lost connection if the term is over, or else None."""
        connection = context.connection
        error = context.sqlalchemy_exception or context.original_exception
        if connection is None or connection.closed or connection.invalidated:
            return None
        if not (context.is_disconnect and isinstance(error, Exception)):
            return None
        guard = self._guard(connection.connection) if self.dialect.driver in DRIVERS else None
        return None if guard is None else guard.explain_disconnect(error)


def _info_of(pooled: Any) -> dict[str, Any] | None:
    """Return a connection's ``info``, or None while a new engine initializes itself."""
    try:
        info: dict[str, Any] = pooled.info
    except NotImplementedError:
        return None
    return info


class EngineGuard(Guard):
    def __init__(self, fence: DialectFence, pooled: Any, transaction: Transaction) -> None:
        super().__init__(pooled.driver_connection, transaction, fence.dialect.name, fence.insists)
        self.dialect = fence.dialect
        self.connection = pooled.dbapi_connection  # an async driver comes in a blocking adapter
        self.takes_scripts = self.dialect.driver != "asyncpg"

    def is_idle(self) -> bool:
        if self.dialect.driver == "asyncpg":
            return not (self.driver.is_closed() or self.driver.is_in_transaction())
        if self.dialect.driver == "pg8000":
            return bool(self.driver._transaction_status in (None, b"I"))
        return super().is_idle()

    def has_autocommit(self) -> bool:
        return bool(self.connection.autocommit)

    def send(self, statement: str) -> Sequence[Any]:
        if self.dialect.driver != "psycopg":
            # asyncpg begins the transaction only if SQLAlchemy's cursor sends the statement.
            with closing(self.connection.cursor()) as cursor:
                cursor.execute(statement)
                return cursor.fetchone() if cursor.description else ()
        if self.dialect.is_async:
            return self.send_async(statement, await_only)
        return super().send(statement)

    def check_statement(self, text: str) -> None:
        block = SLOT_CONNECTION.get()
        if block is not None and block is not self.driver and is_write(text):
            raise BadArgument(
                "this write is inside slot.transaction(), but on another connection, so it would "
                "commit by itself and be repeated by another attempt. Write through the "
                "connection that the block gives you, or move the write out of the block"
            )

    def roll_back(self) -> None:
        self.connection.rollback()

    undo = roll_back

    def wait_for[T](self, function: Callable[..., T], *args: Any) -> T:
        call = partial(super().wait_for, function, *args)
        return await_only(asyncio.to_thread(call)) if self.dialect.is_async else call()
