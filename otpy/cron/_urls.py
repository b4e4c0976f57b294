"""The ledger that a URL names, or that a crontab has without one."""

import os
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, closing
from typing import Any

from otpy._distribution._listing import CLUSTER_VARIABLE, cluster_options, is_none
from otpy._runtime._current import THREAD, current_or_none
from otpy._runtime._role import Role
from otpy._runtime.framework import JOINED
from otpy._stores.address import (
    Changing,
    is_function,
    plain_url,
    shown_unknown,
    sqlite_path,
    unquoted,
)
from otpy._stores.mysql import is_mysql_url
from otpy._stores.postgres import is_postgres_address
from otpy._stores.redis import is_redis_url
from otpy._system import clocks
from otpy._system.dates import datetime
from otpy.cron._database import Database, Transaction
from otpy.cron._default_ledger import DefaultDatabase
from otpy.cron._entry import Planned
from otpy.cron._move import Move
from otpy.cron._simulated import twins_of
from otpy.cron._sqlite import MemoryDatabase, SqliteDatabase
from otpy.terms.defaults import NO_CLUSTER_IN_TESTS
from otpy.terms.errors import BadArgument, StoreRefused

EXPECTED = (
    "sqlite:///FILE, such as sqlite:///jobs.db, postgresql://USER@HOST/DATABASE, "
    "mysql://USER@HOST/DATABASE, redis://HOST, raft, or raft://CLUSTER"
)
ON_EVERY_HOST = (
    'Cron has no "ledger", so with OTPY_CLUSTER=none each job would run on every host. Give it a '
    'database that all hosts share, such as {"ledger": "postgresql://USER@HOST/DATABASE"}'
)
IN_CLUSTER = "the database of OTPY_CLUSTER"
LEFT_BEHIND = (
    'with the app otpy.django, a Cron without a "ledger" would begin anew in Django\'s database, '
    "and leave the pauses, stored entries and history in {place} behind. To keep them, give Cron "
    '{keep}. To begin without them, give it {{"ledger": DatabaseLedger()}}'
)


def ledger_of(options: Mapping[str, Any], crontab: Mapping[str, Planned]) -> Database:
    """Return the database of a ``Cron`` with these options. Raises what ``open_database`` does."""
    ledger, schema = options.get("ledger"), options.get("schema")
    if ledger is None and JOINED.framework is not None:
        ledger = JOINED.framework.default_ledger(crontab)
    is_simulated = THREAD.sched is not None and THREAD.sched.simulated
    cluster = _cluster(crontab, is_simulated) if ledger is None else None
    if is_simulated and (ledger is None or _is_outside(ledger, schema)):
        return twins_of(THREAD.sched).connect(ledger, schema)
    if cluster is not None:
        return _in_cluster(*cluster, schema, crontab)
    database = _in_file(options, crontab) if ledger is None else open_database(ledger)
    if schema is not None:
        database = database.in_schema(schema)
    if JOINED.framework is not None and not isinstance(ledger, Database):
        database = JOINED.framework.instead_of(database)
    return database


def _cluster(crontab: Mapping[str, Planned], is_simulated: bool) -> tuple[object, str] | None:
    """Return the cluster's database on a server, and the cluster's name. Raises ``BadArgument``.

    The environment counts too, because a command or a script has no node in the cluster.
    """
    me = current_or_none()
    role = Role() if me is None else me.node.own(Role)
    if role.database is not None:
        return role.database, role.cluster_name
    setting = {} if is_simulated else cluster_options({})
    url = unquoted(setting.get("cluster", ""))
    if role.is_apart or is_none(url):
        file = None if is_simulated else _file_of(crontab)
        keep = f'. On a single host, {{"ledger": "{file.url}"}} keeps its file' if file else ""
        raise BadArgument(ON_EVERY_HOST + keep)
    if is_postgres_address(url) or is_mysql_url(url):
        return url, unquoted(setting["cluster_name"])
    return None


def _in_cluster(url: object, name: str, schema: object, crontab: Mapping[str, Planned]) -> Database:
    """Return the ledger in the cluster's database, into which this host's file will move."""
    database = open_database(url)
    database = database.of_cluster(name) if schema is None else database.in_schema(schema)
    database.move = Move(_file_of(crontab), database, name if schema is None else "")
    return database


def _file_of(crontab: Mapping[str, Planned]) -> DefaultDatabase | None:
    try:
        file = DefaultDatabase(crontab.values())
    except StoreRefused:  # there is no home directory
        return None
    return file if os.path.exists(file.path) else None


def _in_file(options: Mapping[str, Any], crontab: Mapping[str, Planned]) -> Database:
    """Return the default file. Raises ``BadArgument`` if stored entries would be lost with it."""
    file = DefaultDatabase(crontab.values())
    # A test cannot tell whether its program has ``OTPY_CLUSTER`` in production.
    if options.get("jobs") and os.environ.get(CLUSTER_VARIABLE) != NO_CLUSTER_IN_TESTS:
        file.make_folder()  # the URL that the error suggests needs this folder
        raise BadArgument(
            'Cron has "jobs" but no "ledger". Its default file belongs to the folder of your code, '
            "so a release in a new folder would lose all stored entries. Set OTPY_CLUSTER to the "
            f'URL of PostgreSQL or MySQL, or keep that file with {{"ledger": "{file.url}"}}'
        )
    return file


def check_nothing_is_left(ledger: Database, crontab: Mapping[str, Planned]) -> None:
    """Raise ``StoreRefused`` if Django's ``ledger`` is new, and the crontab has an earlier one.

    The rows do not move, because nothing tells a project's real database from a scratch one.
    """
    if _was_used(ledger):
        return
    if (file := _file_of(crontab)) is not None:
        keep = f'{{"ledger": "{file.url}"}}'
        raise StoreRefused(LEFT_BEHIND.format(place=file.path, keep=keep))
    try:
        cluster = _cluster(crontab, is_simulated=False)
    except BadArgument:  # with ``OTPY_CLUSTER=none``
        return
    if cluster is None:
        return
    url, name = cluster
    with closing(open_database(url).of_cluster(name)) as earlier:
        # The two may be the same ledger, which another node has joined meanwhile.
        if _was_used(earlier) and not _was_used(ledger):
            schema = getattr(earlier, "schema", None)
            keep = 'its URL as "ledger"' + (f' and "schema": "{schema}"' if schema else "")
            raise StoreRefused(LEFT_BEHIND.format(place=IN_CLUSTER, keep=keep))


def _was_used(ledger: Database) -> bool:
    query = "SELECT 1 FROM otpy_cron_number WHERE name = 'id'"
    return ledger.exists() and bool(ledger.read(query))


def _is_outside(ledger: object, schema: object) -> bool:
    """Return whether a ledger is in a file or on a server, without loading a driver.

    The result is False for options that are wrong, so that a simulation refuses them as well.
    """
    if isinstance(ledger, Database):
        return not (isinstance(ledger, MemoryDatabase) or ledger.needs_node)
    given = plain_url(ledger)
    url = unquoted(given)
    if is_function(ledger) or is_postgres_address(url):
        return True
    is_file = sqlite_path(given) is not None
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
    url = unquoted(ledger)
    scheme, found, rest = url.partition("://")
    has_password = ":" in rest.rpartition("@")[0]
    if is_postgres_address(url):
        from otpy.cron._postgres import PostgresDatabase

        return PostgresDatabase(function or url)
    elif is_mysql_url(url):
        from otpy.cron._mysql import MySQLDatabase

        return MySQLDatabase(function or url)
    elif is_redis_url(url):
        from otpy.cron._redis import RedisDatabase

        return RedisDatabase(function or url)
    elif scheme.lower() == "raft" and bool(found) == bool(rest) and not has_password:
        from otpy.cron._raft import CLUSTER, RaftDatabase

        return RaftDatabase(rest or CLUSTER)
    raise BadArgument(f"ledger={shown_unknown(ledger)}; expected {EXPECTED}")


class UnknownDatabase(Database):
    """A ledger whose function has not returned a URL yet. It then becomes that kind of database."""

    def __init__(
        self, function: Callable[[], object], schema: object = None, cluster: str = ""
    ) -> None:
        self._function, self._schema, self._cluster = function, schema, cluster

    def _at(self, url: object) -> Database:
        found = _database_at(url, self._function).of_cluster(self._cluster)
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

    def of_cluster(self, name: str) -> Database:
        return UnknownDatabase(self._function, cluster=name)

    def again(self) -> Database:
        return UnknownDatabase(self._function, self._schema, self._cluster)

    def close(self) -> None:
        pass
