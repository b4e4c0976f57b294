"""``election.in_database``: the election in the database that a URL names.

An election is usually made at import, when nobody knows yet whether it will run in production, in a
simulation or in a test. So the classes here decide that each time a candidate needs its store.
They are named after their databases, because listings and messages show an election's class.
"""

import os
from abc import abstractmethod
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from pathlib import PurePath
from typing import Any, ClassVar

from otpy._stores.address import Changing, Url, UrlObject, is_function, plain_url, unquoted, url_key
from otpy._stores.databases import database_at
from otpy._stores.mysql_driver import primary_of
from otpy._stores.postgres_driver import database_of
from otpy._system import clocks
from otpy.election import _mysql as mysql
from otpy.election import _postgres as postgres
from otpy.election._lock import WithLock
from otpy.election._machine import DEADLINES_PER_TTL
from otpy.election._shared.client import running_pool
from otpy.election._spread.bids import check_spread
from otpy.election._sqlite import SqliteElection
from otpy.election._stand_ins import full_name, stand_in
from otpy.election.store import TTL, Now, ServerElection, StoreElection
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import Seconds


def in_database(
    name: str,
    url: str | PurePath | UrlObject | Callable[[], str | PurePath | UrlObject],
    ttl: Seconds = TTL,
    *,
    direct: Url | None = None,
    schema: str | None = None,
    spread: bool = False,
) -> StoreElection:
    """Return an election in your database, whether that is PostgreSQL, MySQL or SQLite.

    ::

        class Billing(Leader, election=election.in_database("billing", URL), every=60): ...

    ``url`` is what you give to a horde's ``store=``: a URL, SQLAlchemy's URL object, a connection
    string of libpq, the ``Path`` of an SQLite file, or a function that returns one of these. otpy
    connects only when a candidate starts, so you can call this function at import. A leader that
    fails to renew its lease for ``ttl`` seconds is replaced.

    **With PostgreSQL and MySQL**, the election works like ``Postgres`` or ``MySQL``, and competes
    for the same row.

    **With SQLite**, only the programs on one host take part. A relative path starts at the working
    directory of this call. A leader keeps its term while a long transaction locks the file, but no
    new leader can be elected until that transaction ends.

    Meanwhile the leader records its renewals in small files beside the database, such as
    ``shop.db-otpy-...``. If it freezes while it has the lock, its successor waits until you resume
    or kill it.

    A leader writes to the file about once a second. If one of your transactions first reads and
    then writes, SQLite may refuse it with "database is locked", as it does beside any other writer.
    Begin such a transaction with ``BEGIN IMMEDIATE``, so that it waits instead.

    A term in SQLite ends at a time of the host's clock. If that clock is set back and the leader is
    gone, nobody leads until the clock is corrected or has caught up. The candidates report that as
    the problem ``election_store``.

    ``direct`` and ``schema`` are the options of ``Postgres``. SQLite and MySQL ignore ``direct``.
    In SQLite, ``schema`` only keeps elections with the same name apart, and MySQL refuses it.

    **Spreading.** A leader normally stays where it is, so the node that starts first leads
    everything. If you divide work into partitions with an election each, pass ``spread=True``. The
    nodes then share all such elections in one database evenly, usually within a few seconds of a
    change. The nodes need not be connected. A leader that moves ends its term as in a graceful
    stop. If it fails within 10 seconds on its new node, that node takes no further share for a
    minute, and reports ``spread_paused``. The pause doubles with each such failure, until the
    node's leaders run well again. With SQLite, the keyword has no effect.

    **In a simulation**, the election is held in memory, whatever the URL. The same applies to the
    tests of a Django project that has installed ``otpy.django``. Other tests use the URL as it is,
    so give them a temporary file.

    Raises ``BadArgument`` for an invalid argument, including an SQLite database in memory, and
    ``StoreRefused`` if the database's driver is not installed.
    """
    if schema is not None:
        schema = postgres.checked_schema("in_database", schema)
    direct = plain_url(direct)
    if isinstance(direct, str):
        # An empty string counts as None, because libpq would connect to its default database.
        direct = unquoted(direct) or None
    made = election_at(name, url, os.getcwd(), ttl, direct, schema)
    return Spread(name, made) if check_spread("in_database", name, spread) else made


def election_at(
    name: str, url: Any, folder: str, ttl: Seconds, direct: Url | None, schema: str | None
) -> "Replaceable":
    """Return the election at a URL. A relative path of SQLite starts at ``folder``."""
    if is_function(url):
        return Database(name, url, folder, ttl, direct, schema)
    vendor, address = database_at(plain_url(url), folder, "in_database: url")
    return _election_in(vendor, address, name, ttl, direct, schema)


def _election_in(
    vendor: str, address: Any, name: str, ttl: Seconds, direct: Url | None, schema: str | None
) -> "Replaceable":
    if vendor == "sqlite":
        return Sqlite(name, address, ttl, schema)
    if vendor == "postgresql":
        return Postgres(name, address, ttl, direct, schema=schema)
    if schema is not None:
        raise BadArgument(f"in_database: schema={shown(schema)}; with MySQL, name it in the URL")
    return MySQL(name, address, ttl)


class Replaceable(StoreElection, WithLock):
    """An election whose database is replaced in simulations, and in the tests of a framework."""

    _otpy_needs_thread: ClassVar[bool | None] = None

    @abstractmethod
    def _real(self) -> StoreElection:
        """Return the election in the database itself. Raises ``StoreError``."""

    def _resolved(self) -> StoreElection:
        return stand_in(full_name(self), self.seconds) or self._real()

    def store(self, candidate: str, now: Now) -> Any:
        return self._resolved().store(candidate, now)

    def watch(self, candidate: str, now: Now) -> Any:
        return self._resolved().watch(candidate, now)

    def _lock_session(self) -> Any:
        resolved = self._resolved()
        return resolved._lock_session() if isinstance(resolved, WithLock) else None


@dataclass(frozen=True, repr=False, init=False)
class Postgres(Replaceable, postgres.PostgresElection):
    def _real(self) -> StoreElection:
        return postgres.Postgres(self.name, self.url, self.ttl, self.direct, schema=self.schema)


@dataclass(frozen=True, repr=False)
class MySQL(Replaceable, mysql.MySQL):
    def _real(self) -> StoreElection:
        return mysql.MySQL(self.name, self.url, self.ttl)


@dataclass(frozen=True, repr=False)
class Sqlite(Replaceable, ServerElection):
    path: str
    ttl: Seconds
    schema: str | None

    def _real(self) -> StoreElection:
        return SqliteElection(full_name(self), self.path, self.ttl)


@dataclass(frozen=True, repr=False)
class Database(Replaceable, ServerElection):
    """An election whose URL comes from a function, so the kind of database is not known yet."""

    function: Callable[[], Any] = field(repr=False)
    folder: str = field(repr=False)
    ttl: Seconds
    direct: Url | None = field(repr=False)  # hidden, because the URL may contain a password
    schema: str | None

    @property
    def _otpy_address(self) -> Hashable:
        return url_key(self.function)

    def _real(self) -> StoreElection:
        # The function may be slow, so a thousand elections should not call it one by one.
        for vendor, open_link in (("postgresql", database_of), ("mysql", primary_of)):
            if running_pool(open_link, self.function) is not None:
                return self._in(vendor, "")._real()
        deadline = clocks.monotonic() + self.seconds / DEADLINES_PER_TTL
        return Changing(self.function, self._at).read(deadline)._real()

    def _at(self, url: object) -> Replaceable:
        return self._in(*database_at(url, self.folder, "in_database: url"))

    def _in(self, vendor: str, path: str) -> Replaceable:
        address = path if vendor == "sqlite" else self.function
        return _election_in(vendor, address, self.name, self.ttl, self.direct, self.schema)


@dataclass(frozen=True, repr=False)
class Spread(Replaceable):
    """An election with ``spread=True``. It is a wrapper, because stored values lack the field."""

    _otpy_is_spread = True
    election: Replaceable

    def __repr__(self) -> str:
        return f"{repr(self.election).removesuffix(')')}, spread=True)"

    @property
    def ttl(self) -> float:
        return self.election.seconds

    @property
    def schema(self) -> str | None:
        return getattr(self.election, "schema", None)

    @property
    def _otpy_kind(self) -> str:
        return self.election._otpy_kind

    @property
    def _otpy_address(self) -> Hashable:
        return self.election._otpy_address

    def _real(self) -> StoreElection:
        return self.election._real()
