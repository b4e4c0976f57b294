"""The ledger that a URL names, or that a crontab has without one."""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from typing import Any

from otpy._stores.address import (
    Changing,
    is_function,
    plain_url,
    shown_unknown,
    sqlite_path,
    unquoted,
)
from otpy._stores.mysql import is_mysql_url
from otpy._stores.postgres import CONNINFO, is_postgres_url
from otpy._stores.redis import is_redis_url
from otpy._system import clocks
from otpy._system.dates import datetime
from otpy.cron._simulated import twins_of
from otpy.cron.database import Database, Transaction
from otpy.cron.default_ledger import DefaultDatabase
from otpy.cron.entry import Planned
from otpy.cron.sqlite import MemoryDatabase, SqliteDatabase
from otpy.runtime._current import THREAD
from otpy.runtime.framework import JOINED
from otpy.terms.errors import BadArgument

EXPECTED = (
    "sqlite:///FILE, such as sqlite:///jobs.db, postgresql://USER@HOST/DATABASE, "
    "mysql://USER@HOST/DATABASE, redis://HOST, raft, or raft://CLUSTER"
)


def ledger_of(options: Mapping[str, Any], crontab: Mapping[str, Planned]) -> Database:
    """Return the database of a ``Cron`` with these options. Raises what ``open_database`` does."""
    ledger, schema = options.get("ledger"), options.get("schema")
    if ledger is None and JOINED.framework is not None:
        ledger = JOINED.framework.default_ledger()
    if THREAD.sched is not None and THREAD.sched.simulated and _is_outside(ledger, schema):
        return twins_of(THREAD.sched).connect(ledger, schema)
    database = DefaultDatabase(crontab.values()) if ledger is None else open_database(ledger)
    if schema is not None:
        database = database.in_schema(schema)
    if JOINED.framework is not None and not isinstance(ledger, Database):
        database = JOINED.framework.instead_of(database)
    return database


def _is_outside(ledger: object, schema: object) -> bool:
    """Return whether a ledger is in a file or on a server, without loading a driver.

    The result is False for options that are wrong, so that a simulation refuses them as well.
    """
    if isinstance(ledger, Database):
        return not (isinstance(ledger, MemoryDatabase) or ledger.needs_node)
    url = unquoted(given) if isinstance(given := plain_url(ledger), str) else ""
    if is_function(ledger) or CONNINFO.match(url) or is_postgres_url(url):
        return True
    is_file = ledger is None or sqlite_path(given) is not None
    return schema is None and (is_file or is_mysql_url(url) or is_redis_url(url))


def open_database(ledger: object) -> Database:
    """Return the database of a ledger, not yet connected. Raises ``BadArgument``.

    Raises ``StoreRefused`` if the package for that database is missing.
    """
    if isinstance(ledger, Database):
        return ledger.again()  # the nodes of a simulation are given the same one
    return UnknownDatabase(ledger) if is_function(ledger) else _database_at(plain_url(ledger))


def _database_at(ledger: object, function: object = None) -> Database:
    """Return the database at a URL. One on a server gets later URLs from ``function``, if any."""
    if path := sqlite_path(ledger):
        return SqliteDatabase(path)
    url = unquoted(ledger) if isinstance(ledger, str) else ""
    scheme, found, rest = url.partition("://")
    if CONNINFO.match(url) or is_postgres_url(url):
        from otpy.cron.postgres import PostgresDatabase

        return PostgresDatabase(function or url)
    elif is_mysql_url(url):
        from otpy.cron.mysql import MySQLDatabase

        return MySQLDatabase(function or url)
    elif is_redis_url(url):
        from otpy.cron.redis import RedisDatabase

        return RedisDatabase(function or url)
    elif scheme.lower() == "raft" and bool(found) == bool(rest) and not _has_password(rest):
        from otpy.cron.raft import CLUSTER, RaftDatabase

        return RaftDatabase(rest or CLUSTER)
    raise BadArgument(f"ledger={shown_unknown(ledger)}; expected {EXPECTED}")


def _has_password(name: str) -> bool:
    return ":" in name.rpartition("@")[0]


class UnknownDatabase(Database):
    """A ledger whose function has not returned a URL yet. It then becomes that kind of database."""

    def __init__(self, function: Callable[[], object], schema: object = None) -> None:
        self._function, self._schema = function, schema

    def _at(self, url: object) -> Database:
        found = _database_at(url, self._function)
        return found if self._schema is None else found.in_schema(self._schema)

    def _known(self) -> Database:
        found = Changing(self._function, self._at).read(clocks.monotonic() + self.request_timeout)
        vars(self).update(vars(found))
        object.__setattr__(self, "__class__", type(found))
        return self

    def open(self) -> None:
        self._known().open()

    def exists(self) -> bool:
        return self._known().exists()

    def transaction(self, exclusive: bool = True) -> AbstractContextManager[Transaction]:
        return self._known().transaction(exclusive)

    def migration_scripts(self) -> list[str]:
        return self._known().migration_scripts()

    def now(self) -> datetime:
        return self._known().now()

    def in_schema(self, schema: object) -> Database:
        return UnknownDatabase(self._function, schema)

    def again(self) -> Database:
        return self.in_schema(self._schema)

    def close(self) -> None:
        pass
