"""The fence for an engine of SQLAlchemy.

It wraps methods of the engine's dialect, through which all connections reach their driver.
SQLAlchemy's events would not do, because they cannot surround a statement or undo a commit.
"""

import asyncio
from collections.abc import Callable
from contextlib import closing
from functools import partial
from typing import Any, TypeVar

from sqlalchemy import Connection, Engine, event
from sqlalchemy.engine import ExceptionContext
from sqlalchemy.util import await_only

from otpy.behaviours.isolation import repeat_in_isolated_terms
from otpy.election._fence.guard import IDLE, Guard, Transaction, send_unprepared, unsupported
from otpy.terms.errors import LeaseLost

T = TypeVar("T")
DRIVERS = ("psycopg", "psycopg2", "asyncpg")
# The key of the ``Transaction`` in a connection's ``info``. An attribute with the same name shows
# that a dialect is already fenced.
KEY = "otpy_fence"


def fence_engine(engine: Engine) -> None:
    """Fence all connections of an engine, including the open ones. Raises ``BadArgument``."""
    dialect = engine.dialect
    if dialect.name != "sqlite" and not (
        dialect.name == "postgresql" and dialect.driver in DRIVERS
    ):
        raise unsupported(f"{dialect.name}+{dialect.driver}")
    if hasattr(dialect, KEY):
        return
    for name, wrapper in WRAPPERS.items():
        setattr(dialect, name, partial(wrapper, dialect, getattr(dialect, name)))
    event.listen(engine, "handle_error", _explain_error, retval=True)
    setattr(dialect, KEY, True)
    repeat_in_isolated_terms(fence_engines_at, _address(engine))


def fence_engines_at(address: str) -> None:
    """Fence each engine that connects to ``address``.

    This runs in an isolated child, which creates its own engines instead of sharing its parent's.
    """

    def connected(connection: Connection) -> None:
        if _address(connection.engine) == address:
            fence_engine(connection.engine)

    event.listen(Engine, "engine_connect", connected)


def _address(engine: Engine) -> str:
    return engine.url.render_as_string(hide_password=True)


class EngineGuard(Guard):
    """The fence for a connection from an engine's pool."""

    def __init__(self, dialect: Any, pooled: Any) -> None:
        if KEY not in pooled.info:
            pooled.info[KEY] = Transaction()
        super().__init__(pooled.info[KEY], dialect.name == "sqlite")
        self.dialect = dialect
        self.connection = pooled.dbapi_connection  # an async driver comes in a blocking adapter
        self.driver = pooled.driver_connection

    def is_idle(self) -> bool:
        if self.dialect.driver == "asyncpg":
            return not (self.driver.is_closed() or self.driver.is_in_transaction())
        return bool(self.driver.info.transaction_status == IDLE)

    def has_autocommit(self) -> bool:
        return bool(self.connection.autocommit)

    def send(self, statement: str) -> None:
        if not self.dialect.is_async:
            send_unprepared(self.driver, statement)
        elif self.dialect.driver == "psycopg":
            await_only(self.driver.execute(statement, prepare=False))
        else:  # asyncpg begins the transaction only if SQLAlchemy's cursor sends the statement
            with closing(self.connection.cursor()) as cursor:
                cursor.execute(statement)

    def roll_back(self) -> None:
        self.connection.rollback()

    def wait_for(self, function: Callable[..., T], *args: Any) -> T:
        call = partial(super().wait_for, function, *args)
        return await_only(asyncio.to_thread(call)) if self.dialect.is_async else call()


def _guard_of(dialect: Any, connection: Connection) -> EngineGuard | None:
    """Return the guard for a connection, or None while a new engine initializes itself.

    The engine's own queries, such as for the server's version, need no fence.
    """
    try:
        return EngineGuard(dialect, connection.connection)
    except NotImplementedError:  # the connection has no ``info`` yet
        return None


def _begin(_dialect: Any, begin: Callable[..., None], pooled: Any) -> None:
    pooled.info.pop(KEY, None)
    begin(pooled)


def _execute(
    dialect: Any, execute: Callable[..., None], cursor: Any, sql: str, *rest: Any, **named: Any
) -> None:
    context = named.get("context") or rest[-1]
    run = partial(execute, cursor, sql, *rest, **named)
    if guard := _guard_of(dialect, context.root_connection):
        guard.execute(sql, run)
    else:
        run()


def _commit(dialect: Any, commit: Callable[..., None], pooled: Any) -> None:
    EngineGuard(dialect, pooled).commit(partial(commit, pooled))


def _two_phases(dialect: Any, step: Callable[..., None], connection: Connection, xid: Any) -> None:
    EngineGuard(dialect, connection.connection).refuse_two_phases()
    step(connection, xid)


WRAPPERS: dict[str, Callable[..., None]] = {
    "do_begin": _begin,
    "do_execute": _execute,
    "do_executemany": _execute,
    "do_execute_no_params": _execute,
    "do_commit": _commit,
    "do_begin_twophase": _two_phases,
    "do_prepare_twophase": _two_phases,
}


def _explain_error(context: ExceptionContext) -> LeaseLost | None:
    """Return ``LeaseLost`` for a lost connection if the leader's term is over, or else None."""
    connection = context.connection
    error = context.sqlalchemy_exception or context.original_exception
    if connection is None or connection.closed or connection.invalidated:
        return None
    if not (context.is_disconnect and isinstance(error, Exception)):
        return None
    guard = _guard_of(context.dialect, connection)
    return None if guard is None else guard.explain_disconnect(error)
