"""The lock of ``election.once`` in PostgreSQL and in MySQL. ``_lock.py`` has the rules.

A server names the session in its greeting. A pooler must invent that name, because it has not
chosen a session yet. So a session is otpy's own if a statement runs in the one that was named.

Behind a pooler of PostgreSQL, the lock belongs to a transaction, for which the pooler reserves a
session. That transaction must never have a snapshot while it has the lock, because ``CREATE INDEX
CONCURRENTLY`` would wait for its end. So it is READ COMMITTED, and its ping is a ``SET``.

Statements go straight to the connection, because a ``Dialer`` would replace a lost one silently.
"""

import socket
from typing import Any, Final, LiteralString

from otpy._stores.address import Url
from otpy._stores.mysql_driver import primary_of
from otpy._stores.postgres_driver import database_of
from otpy.election._lock import LockRefused, LockSession, lock_number
from otpy.terms.errors import StoreError, StoreRefused

# The session, and the schema in which the role finds the election.
POSTGRES_SESSION: Final = """
SELECT pg_backend_pid(), coalesce(
    (SELECT nspname FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
    WHERE pg_class.oid = to_regclass('otpy_elections')),
    current_schema())::text
"""
# The settings of TCP replace shorter ones of the server. Before PostgreSQL 14, which added
# ``idle_session_timeout``, they are also what ends the session of a dead host.
POSTGRES_LIMITS: Final = """
SELECT set_config(name, wanted::text, false) FROM pg_settings JOIN (VALUES
    ('idle_session_timeout', %(seconds)s * 1000),
    ('statement_timeout', 0),
    ('tcp_user_timeout', %(seconds)s * 1000),
    ('tcp_keepalives_idle', 1),
    ('tcp_keepalives_interval', 1),
    ('tcp_keepalives_count', %(seconds)s)
) AS limits (name, wanted) USING (name)
"""
POOLED_LOCK: Final = """
BEGIN ISOLATION LEVEL READ COMMITTED;
SELECT pg_try_advisory_xact_lock(%(lock)s);
SELECT set_config(name, '0', true) FROM pg_settings WHERE name = 'transaction_timeout';
"""
POOLED_PING: Final = "SET LOCAL idle_in_transaction_session_timeout = %(milliseconds)s"
POSTGRES_HOLDER: Final = """
SELECT pid, host(client_addr) FROM pg_locks JOIN pg_stat_activity USING (pid)
WHERE locktype = 'advisory' AND granted AND datname = current_database()
AND objsubid = 1 AND (classid::bigint << 32 | objid::bigint) = %(lock)s
"""
MYSQL_NOT_SUPPORTED = 1235  # the number of an error; Galera has no named locks


class PostgresLockSession(LockSession):
    def __init__(self, url: Url, schema: str | None, name: str) -> None:
        self.database = database_of(url)
        self.schema = schema
        self.name = name
        self.lock = 0
        self.is_pooled = False
        self.silence_limit = 0

    def connect(self, until: float) -> socket.socket:
        self.connection = self.database.connected(until)
        return self.connection.guard

    def prepare(self, until: float, silence_limit: int) -> None:
        ((pid, schema),) = self._ask(POSTGRES_SESSION, until)
        self.is_pooled = pid != self.connection.info.backend_pid
        self.silence_limit = silence_limit
        self.lock = lock_number(self.schema or schema, self.name)
        if not self.is_pooled:
            self._ask(POSTGRES_LIMITS, until, seconds=silence_limit)

    def try_lock(self, until: float) -> str | None:
        statement = POOLED_LOCK if self.is_pooled else "SELECT pg_try_advisory_lock(%(lock)s)"
        if self._ask(statement, until) == [(True,)]:
            if self.is_pooled:
                self.ping(until)  # this sets the limit
            return None
        if self.is_pooled:
            self.unlock(until)
        try:
            holders = self._ask(POSTGRES_HOLDER, until)
        except StoreError:
            holders = []  # the role may lack the right, and must wait all the same
        if not holders:
            return "another session of PostgreSQL"
        pid, host = holders[0]
        return f"PostgreSQL's backend {pid}" + (f" for the host {host}" if host else "")

    def ping(self, until: float) -> None:
        statement = POOLED_PING if self.is_pooled else "SELECT 1"
        self._ask(statement, until, milliseconds=1000 * self.silence_limit)

    def unlock(self, until: float) -> None:
        self._ask("ROLLBACK" if self.is_pooled else "SELECT pg_advisory_unlock(%(lock)s)", until)

    def close(self) -> None:
        self.database.close()

    def _ask(self, statement: LiteralString, until: float, **values: int) -> list[tuple[Any, ...]]:
        import psycopg

        from otpy._stores.postgres_connection import LASTING

        values["lock"] = self.lock
        try:
            results = self.connection.ask(statement, values, until, may_stay_open=self.is_pooled)
        except (psycopg.Error, TimeoutError) as error:
            kind = StoreRefused if isinstance(error, LASTING) else StoreError
            raise kind(f"PostgreSQL: {error}") from None
        return results[0] if results else []


class MySQLLockSession(LockSession):
    def __init__(self, url: Url, name: str) -> None:
        self.dialer = primary_of(url)
        self.name = name

    @property
    def lock(self) -> str:
        """The name of the lock as a literal. Such names belong to the whole server."""
        return f"'otpy once {lock_number(self.dialer.url.database, self.name)}'"

    def connect(self, until: float) -> socket.socket:
        self.connection = self.dialer.connected(until)
        assert self.dialer._guard is not None
        return self.dialer._guard

    def prepare(self, until: float, silence_limit: int) -> None:
        named: int = self.connection.thread_id()  # type: ignore[no-untyped-call,unused-ignore]
        # A proxy may answer a plain "SELECT CONNECTION_ID()" by itself.
        if self._ask(f"SELECT {named} = CONNECTION_ID()", until) != [(1,)]:
            raise LockRefused(
                "its connection to MySQL leads to a proxy, which might keep its lock for ever; "
                "give its election the address of the server itself"
            )
        self._ask(f"SET SESSION wait_timeout = {silence_limit}", until)

    def try_lock(self, until: float) -> str | None:
        statement = f"SELECT GET_LOCK({self.lock}, 0), IS_USED_LOCK({self.lock})"
        ((is_taken, holder),) = self._ask(statement, until)
        if is_taken is None:
            raise StoreError("MySQL: GET_LOCK has failed")
        return None if is_taken else f"MySQL's connection {holder}"

    def ping(self, until: float) -> None:
        self._ask("SELECT 1", until)

    def unlock(self, until: float) -> None:
        self._ask(f"DO RELEASE_LOCK({self.lock})", until)

    def close(self) -> None:
        self.dialer.close()

    def _ask(self, statement: str, until: float) -> list[tuple[Any, ...]]:
        import pymysql

        from otpy._stores.mysql_connection import LASTING, error_code

        try:
            return self.connection.ask(statement, until)[0].rows
        except pymysql.Error as error:
            is_lasting = error_code(error) in (*LASTING, MYSQL_NOT_SUPPORTED)
            kind = StoreRefused if is_lasting else StoreError
            raise kind(f"MySQL: {error}") from None
