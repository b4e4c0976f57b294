"""``election.in_database``: the election in the database that a URL names.

An election is usually made at import, when nobody knows yet whether it will run in production, in a
simulation or in a test. So the classes here decide that each time a candidate needs its store.
They are named after their databases, because listings and messages show an election's class.
"""

import os
from abc import abstractmethod
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import PurePath
from typing import Any

from otpy import process
from otpy._stores.address import Changing, Url, UrlObject, is_function, plain_url, unquoted
from otpy._stores.databases import database_at
from otpy._system import clocks
from otpy.election import mysql, postgres
from otpy.election._lock import WithLock
from otpy.election._machine import DEADLINES_PER_TTL
from otpy.election._sqlite import SqliteElection
from otpy.election._stand_ins import stand_in
from otpy.election.store import TTL, Now, ServerElection, StoreElection, Watch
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
) -> StoreElection:
    """Return an election in your database, whether that is PostgreSQL, MySQL or SQLite.

    ::

        class Billing(Leader, election=election.in_database("billing", URL), every=60): ...

    ``url`` is what you give to a horde's ``store=``: a URL, SQLAlchemy's URL object, a connection
    string of libpq, the ``Path`` of an SQLite file, or a function that returns one of these. otpy
    connects only when a candidate starts, so you can call this function at import. A leader that
    fails to renew its lease for ``ttl`` seconds is replaced.

    **With PostgreSQL and MySQL**, the election works like ``Postgres`` or ``MySQL``, and competes
    for the same row. So you can switch from those classes in a rolling deploy.

    **With SQLite**, only the programs on one host take part. A relative path starts at the working
    directory of this call. A leader keeps its term while a long transaction locks the file, but no
    new leader can be elected until that transaction ends.

    While the file is locked, leaders record their renewals in small files beside the database. For
    ``shop.db``, the names of these files begin with ``shop.db-otpy-``. A leader that freezes inside
    a transaction or a renewal holds the file's lock, and so blocks its successor until you resume
    or kill the frozen process. The successor names that process in its log. Nodes that wait for the
    lock report the problem ``election_store``.

    A leader writes to the file about once a second. If one of your transactions first reads and
    then writes, SQLite may refuse it with "database is locked", as it does beside any other writer.
    Begin such a transaction with ``BEGIN IMMEDIATE``, so that it waits instead.

    A term in SQLite ends at a time of the host's clock. If that clock is set back and the leader is
    gone, nobody leads until the clock is corrected or has caught up. otpy never takes such a term
    early, because it could belong to a leader with a longer ``ttl`` that still relies on it. The
    candidates report the problem ``election_store``. They do so after one ``ttl`` if the term began
    before the host booted, or if its start or the file's last change now lies in the future.
    Otherwise they wait for half of the term's remaining time, because a live leader with a long
    ``ttl`` may not renew any sooner.

    ``direct`` and ``schema`` are the options of ``Postgres``, and you can leave them in place when
    you develop with SQLite. SQLite and MySQL ignore ``direct``. In SQLite, ``schema`` only keeps
    elections with the same name apart. MySQL refuses ``schema``, because its URL names the schema.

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
    if is_function(url):
        return Database(name, url, os.getcwd(), ttl, direct, schema)
    return _election_at(name, plain_url(url), os.getcwd(), ttl, direct, schema)


def _election_at(
    name: str,
    url: object,
    folder: str,
    ttl: Seconds,
    direct: Url | None,
    schema: str | None,
    function: Url | None = None,
) -> "Replaceable":
    """Return the election in the database at ``url``.

    If ``function`` is given, an election in PostgreSQL or MySQL calls it to get the current URL.
    """
    vendor, address = database_at(url, folder, "in_database: url")
    if vendor == "sqlite":
        return Sqlite(name, address, ttl, schema)
    if vendor == "postgresql":
        return Postgres(name, function or address, ttl, direct, schema=schema)
    if schema is not None:
        raise BadArgument(f"in_database: schema={shown(schema)}; with MySQL, name it in the URL")
    return MySQL(name, function or address, ttl)


class Replaceable(StoreElection, WithLock):
    """An election whose database is replaced in simulations, and in the tests of a framework."""

    @abstractmethod
    def _real(self) -> StoreElection:
        """Return the election in the database itself. Raises ``StoreError``."""

    @property
    def _full_name(self) -> str:
        """The name of the election in a store that has no schemas."""
        schema = getattr(self, "schema", None)
        return self.name if schema is None else f"{schema}.{self.name}"

    def _resolved(self) -> StoreElection:
        return stand_in(self._full_name, self.seconds) or self._real()

    def store(self, candidate: str, now: Now) -> Any:
        return self._resolved().store(candidate, now)

    def watch(self, candidate: str, now: Now) -> Any:
        return self._resolved().watch(candidate, now)

    def _lock_session(self) -> Any:
        resolved = self._resolved()
        return resolved._lock_session() if isinstance(resolved, WithLock) else None


class LazyWatch(Watch):
    """A watch that creates the real watch during the first ``wait``.

    Creating the watch may fail, and only ``wait`` is retried after an error.
    """

    def __init__(self, make: Callable[[], Watch | None]) -> None:
        self._make = make
        self._watch: Watch | None = None

    def wait(self, seconds: float) -> bool:
        self._watch = self._watch or self._make()
        if self._watch is None:
            process.sleep(seconds)
            return False
        return self._watch.wait(seconds)


@dataclass(frozen=True, repr=False, init=False)
class Postgres(Replaceable, postgres.PostgresElection):
    """The election for a URL of PostgreSQL."""

    def _real(self) -> StoreElection:
        return postgres.Postgres(self.name, self.url, self.ttl, self.direct, schema=self.schema)


@dataclass(frozen=True, repr=False)
class MySQL(Replaceable, mysql.MySQL):
    """The election for a URL of MySQL."""

    def _real(self) -> StoreElection:
        return mysql.MySQL(self.name, self.url, self.ttl)


@dataclass(frozen=True, repr=False)
class Sqlite(Replaceable, ServerElection):
    """The election for a file of SQLite."""

    path: str
    ttl: Seconds
    schema: str | None

    def _real(self) -> StoreElection:
        return SqliteElection(self._full_name, self.path, self.ttl)


@dataclass(frozen=True, repr=False)
class Database(Replaceable, ServerElection):
    """An election whose URL comes from a function, so the kind of database is not known yet."""

    function: Callable[[], Any] = field(repr=False)
    folder: str = field(repr=False)
    ttl: Seconds
    direct: Url | None = field(repr=False)  # hidden, because the URL may contain a password
    schema: str | None

    def watch(self, candidate: str, now: Now) -> Watch:
        return LazyWatch(lambda: self._resolved().watch(candidate, now))

    def _real(self) -> StoreElection:
        deadline = clocks.monotonic() + self.seconds / DEADLINES_PER_TTL
        return Changing(self.function, self._at).read(deadline)._real()

    def _at(self, url: object) -> Replaceable:
        return _election_at(
            self.name, url, self.folder, self.ttl, self.direct, self.schema, self.function
        )
