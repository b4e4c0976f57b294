"""A ledger in PostgreSQL: for several hosts.

Whether a slot is due is judged by the server's clock, so a node whose clock is fast runs nothing
early. A transaction begins with a lock that all ledgers of the database share. The lock ends with
the transaction, so a pooler may stand between.

The server ends a transaction whose client falls silent, and so frees its locks. It counts a client
as idle only between two messages of the simple protocol, not within a pipeline. So values are bound
here, and several statements travel as one message.
"""

import hashlib
import re
import threading
from collections.abc import Generator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from itertools import chain, compress
from typing import TYPE_CHECKING, Any, Final

from otpy._runtime.logger import logger
from otpy._stores import postgres
from otpy._stores.api_roles import API_ROLES, close_tables, owners_script
from otpy._stores.creation import CLUSTER_SCHEMA, create_in_postgres, ensure_table
from otpy._stores.dialer import has_ended
from otpy._stores.postgres import NO_RIGHT, READ_ONLY, quoted, sqlstate
from otpy._stores.postgres_driver import database_of
from otpy._system import clocks
from otpy._system.dates import datetime, utc_time
from otpy.cron._database import (
    Database,
    Transaction,
    check_format,
    read_number,
)
from otpy.cron._tables import (
    ADDED_TABLES,
    MIGRATIONS,
    NOT_MIGRATED,
    SCHEMA,
    STATE_FORMAT,
    TABLES,
    WAITING_INDEX,
    Row,
)
from otpy.election._fence.places import find_place
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.terms.secrets import trimmed
from otpy.terms.texts import shown
from otpy.terms.values import INFINITE

if TYPE_CHECKING:
    from otpy._stores.postgres_connection import Connection

LOG = logger("otpy.cron")
LOCK_NUMBER = 0x6F747079  # "otpy": the number of the advisory lock
TAKE_LOCK = f"SELECT pg_advisory_xact_lock({LOCK_NUMBER})"
LONGEST_NAME = 63  # bytes of an identifier
TABLE = re.compile(rf"(?<!\.)\b({'|'.join(TABLES + ADDED_TABLES)})\b(?!\.)")

# ``IDLE_TIMEOUT`` is less than ``LOCK_TIMEOUT``, so that the server drops an unresponsive lock
# holder before a waiting node gives up.
IDLE_TIMEOUT = 3.0  # seconds for which the server waits for the holder of the ledger's locks
LOCK_TIMEOUT = 4.0  # seconds for which a statement waits for a lock
STATEMENT_TIMEOUT = 4.5
TRANSACTION_TIMEOUT = 60.0  # seconds for the ledger's transactions, if the server has that limit
CHECK_INTERVAL = 0.5  # seconds for which a connection that has answered is used without a check
HEARTBEAT_INTERVAL = 1.0  # seconds between two signs of life in a job's transaction
LONGEST_TIMEOUT = 2**31 - 1  # milliseconds that the server accepts

# SQLSTATEs.
RAISED_BY_TRIGGER = "P0001"
PROTOCOL_VIOLATION = "08P01"  # the code of every error that PgBouncer raises itself

RIGHTS = ("SELECT", "INSERT", "UPDATE", "DELETE")
GRANT_ON = f"GRANT {', '.join(RIGHTS)} ON {{}} TO {{}}"
# Copies each role's privileges from the table of slots to a new table. The roles of Supabase's
# public API are left out.
COPY_GRANTS = f"""DO $do$ DECLARE one record; BEGIN
    FOR one IN SELECT (aclexplode(COALESCE(relacl, acldefault('r', relowner)))).*
    FROM pg_class WHERE oid = $name$ otpy_cron_slot $name$::regclass LOOP
        CONTINUE WHEN one.grantee IN ({API_ROLES});
        EXECUTE format('GRANT %s ON %s TO %s', one.privilege_type, $name$ {{}} $name$,
            CASE one.grantee WHEN 0 THEN 'PUBLIC' ELSE one.grantee::regrole::text END);
    END LOOP;
END $do$"""
FIRST_SCRIPT = owners_script(";\n".join(SCHEMA), *TABLES)
SCRIPTS = {
    table: f"{owners_script(create, table)};\n{COPY_GRANTS.format(table)}"
    for table, create in zip(ADDED_TABLES, MIGRATIONS, strict=True)
}
IDLE_SETTING = "idle_in_transaction_session_timeout"
CLOCK: Final = "SELECT extract(epoch FROM clock_timestamp())::float8"
# If a host vanishes while the server sends it rows, ``IDLE_SETTING`` does not end its session,
# which would then have the lock until TCP gives up.
END_SILENT_HOLDER: Final = """
SELECT pg_terminate_backend(pid) FROM pg_locks JOIN pg_stat_activity USING (pid)
WHERE locktype = 'advisory' AND granted AND (classid, objid, objsubid) = (0, %(lock)s, 1)
AND datname = current_database() AND application_name = current_setting('application_name')
AND wait_event_type = 'Client' AND state_change < now() - %(seconds)s * interval '1 second'
"""
SCHEMA_OF = """(SELECT nspname::text FROM pg_class
JOIN pg_namespace ON pg_namespace.oid = relnamespace WHERE pg_class.oid = to_regclass(?))"""
HAS_API_ROLE = f"EXISTS ({API_ROLES} AND pg_has_role(oid, 'USAGE'))"


class PostgresTransaction(Transaction):
    """A transaction. Each round trip has a deadline of its own."""

    connection: "Connection"

    def __init__(self, database: "PostgresDatabase", connection: "Connection") -> None:
        import psycopg
        from psycopg.rows import tuple_row

        self.database = database
        self.connection = connection
        self._cursor = psycopg.ClientCursor(connection, row_factory=tuple_row)
        self._unsent: list[str] = []

    def rows(self, sql: str, *values: Any) -> list[Row]:
        self.change(sql, *values)
        return self._cursor.fetchall()

    def change(self, sql: str, *values: Any) -> int:
        self.write(sql, *values)
        message, self._unsent = ";\n".join(self._unsent), []
        self.connection.until = clocks.monotonic() + self.database.request_timeout
        self._cursor.execute(message.encode(self.connection.info.encoding))
        while self._cursor.nextset():
            pass
        return self._cursor.rowcount

    def write(self, sql: str, *values: Any) -> None:
        if values:
            query = self.database.qualified(sql.replace("?", "\0")).replace("%", "%%")
            template = query.replace("\0", "%s").encode(self.connection.info.encoding)
            self._unsent.append(self._cursor.mogrify(template, values))
        else:
            self._unsent.append(self.database.qualified(sql))

    def storable(self, text: str) -> str:
        return text if self._can_store(text) else text.encode("ascii", "backslashreplace").decode()

    def _can_store(self, text: str) -> bool:
        import psycopg

        setting = self.connection.info.parameter_status
        if text.isascii() or setting("server_encoding") == setting("client_encoding") == "UTF8":
            return True
        # Ask the server, because Python's codecs differ from PostgreSQL's for these encodings.
        self.change("SAVEPOINT otpy_text")
        try:
            return self.rows("SELECT ?", text) == [(text,)]
        except psycopg.DataError, UnicodeError:
            self.change("ROLLBACK TO otpy_text")
            return False

    def limit(self, **seconds: float) -> None:
        for name, limit in seconds.items():
            self.write(_set_limit(name, limit))


class PostgresDatabase(Database):
    """A PostgreSQL database. Raises ``BadArgument`` if libpq cannot understand the URL.

    Without ``schema`` the role's search path leads to the tables.
    """

    has_snapshots = True

    def __init__(self, url: object, schema: str | None = None) -> None:
        self.url = url
        self.schema = schema
        self._quoted_schema = quoted(schema or "")
        self._connections = database_of(url)
        self._ahead: float | None = None  # seconds from the monotonic clock to the server's
        self._checked_at = -INFINITE  # when the connection last told the time
        self._is_checked = False  # whether the checks that are needed only once have passed
        self._heartbeat: _Heartbeat | None = None
        self._found_schema: str | None = None  # the schema to which the search path has led

    def in_schema(self, schema: object) -> "PostgresDatabase":
        name = trimmed(schema) if isinstance(schema, str) else ""
        if not (name.isprintable() and 0 < len(name.encode()) <= LONGEST_NAME):
            raise BadArgument(
                f"schema={shown(schema)}; expected a name of 1 to {LONGEST_NAME} bytes"
            )
        return PostgresDatabase(self.url, name)

    def of_cluster(self, name: str) -> "PostgresDatabase":
        schema = f"{CLUSTER_SCHEMA}{name}"
        if len(schema.encode()) > LONGEST_NAME:
            schema = f"{CLUSTER_SCHEMA}{hashlib.sha256(name.encode()).hexdigest()[:16]}"
        return self.in_schema(schema) if name else self

    def qualified(self, sql: str) -> str:
        if self.schema is None:
            return sql
        return TABLE.sub(lambda found: f"{self._quoted_schema}.{found[0]}", sql)

    # The tables.

    def open(self) -> None:
        if not self._is_checked:
            self._check_pooler()
        if not self.exists():
            self._create()
        with self.reading() as made:
            wanted = [(self.qualified(table), right) for table in TABLES for right in RIGHTS]
            rights = ", ".join(["has_table_privilege(?, ?)"] * len(wanted))
            values = (self.qualified("otpy_cron_slot"), *chain.from_iterable(wanted))
            ((self._found_schema, *granted),) = made.rows(f"SELECT {SCHEMA_OF}, {rights}", *values)
            if not all(granted):
                added = compress(ADDED_TABLES, self._has(made, *ADDED_TABLES))
                raise StoreRefused(f"PostgreSQL: the role lacks a right. {self._grant(*added)}")
            check_format(read_number(made, "format"))
            missing = [table for table in ADDED_TABLES if not self._may_use(made, table)]
            prefix = "" if self.schema is None else f"{self._quoted_schema}."
            has_index = self._is_checked or all(self._has(made, f"{prefix}otpy_cron_waiting"))
        schema = self._found_schema or ""
        self.place = find_place(lambda sql: self.read(sql)[0], self.url, schema, "otpy_cron_slot")
        if not has_index:
            self._add_index()
        if not all(map(self._migrate, missing)):
            raise StoreRefused(NOT_MIGRATED.format(";\n".join(self.migration_scripts()[1:])))
        if not self._is_checked:
            close_tables(self._ask_in_schema, *TABLES, *ADDED_TABLES)
        self._is_checked = True

    def _migrate(self, table: str) -> bool:
        if self._run_migration(table, SCRIPTS[table]):
            return True
        # A server may forbid PL/pgSQL. Without it, the table would be open to Supabase's API roles.
        plain = MIGRATIONS[ADDED_TABLES.index(table)]
        return not self.read(API_ROLES) and self._run_migration(table, plain)

    def _run_migration(self, table: str, statements: str) -> bool:
        script = self.again().qualified(statements)
        try:
            with self.transaction() as made:
                if not all(self._has(made, table)):
                    made.write(script)
                return self._may_use(made, table)
        except StoreError as error:
            if sqlstate(error) not in (NO_RIGHT, RAISED_BY_TRIGGER):
                raise
            return False

    def _may_use(self, made: Transaction, table: str) -> bool:
        rights = ", ".join(f"has_table_privilege(to_regclass(?), '{one}')" for one in RIGHTS)
        return all(made.rows(f"SELECT {rights}", *[self.qualified(table)] * len(RIGHTS))[0])

    def migration_scripts(self) -> list[str]:
        with self.reading() as made:  # the search path may begin with another schema
            query = f"SELECT {SCHEMA_OF}, quote_ident(current_user), {HAS_API_ROLE}"
            ((self._found_schema, role, has_api_role),) = made.rows(query, TABLES[0])
        first = [FIRST_SCRIPT, STATE_FORMAT, GRANT_ON.format(", ".join(TABLES), role)]
        if self.schema is not None:
            first.insert(0, f"CREATE SCHEMA IF NOT EXISTS {self._quoted_schema}")
            first.append(f"GRANT USAGE ON SCHEMA {self._quoted_schema} TO {role}")
        later = dict(SCRIPTS)
        # The current role may inherit its privileges from a role of Supabase's API. The scripts do
        # not copy those privileges, so the current role needs an explicit grant.
        if has_api_role:
            for table in ADDED_TABLES:
                later[table] += f";\n{GRANT_ON.format(table, role)}"
        scripts = ["" if self.exists() else ";\n".join(first), *later.values()]
        return [*map(self.again().qualified, scripts)]

    def exists(self) -> bool:
        with self.reading() as made:
            return all(self._has(made, *TABLES))

    def present_tables(self) -> set[str]:
        names = TABLES + ADDED_TABLES
        with self.reading() as made:
            return set(compress(names, self._has(made, *names)))

    def _has(self, made: PostgresTransaction, *names: str) -> Row:
        found = ", ".join(["to_regclass(?) IS NOT NULL"] * len(names))
        return made.rows(f"SELECT {found}", *map(self.qualified, names))[0]

    def _create(self) -> None:
        with self.reading() as made:
            has_schema = made.rows("SELECT 1 FROM pg_namespace WHERE nspname = ?", self.schema)
        needs_schema = self.schema is not None and not has_schema
        first = [f"CREATE SCHEMA IF NOT EXISTS {self._quoted_schema}"] if needs_schema else []
        statements = ";\n".join([*first, *SCHEMA, STATE_FORMAT])
        create = partial(create_in_postgres, self._ask_in_turn, statements, *TABLES)
        grant = GRANT_ON.format(", ".join(TABLES + ADDED_TABLES), "...")
        rest = ";\n".join([FIRST_SCRIPT, STATE_FORMAT, *SCRIPTS.values(), grant])
        usage = [f"GRANT USAGE ON SCHEMA {self._quoted_schema} TO ..."] if self.schema else []
        script = ";\n".join([*first, *usage, self.qualified(rest)])
        if ensure_table(self.exists, create, f"Its owner must run:\n{script};"):
            LOG.info("cron has created its tables in PostgreSQL")

    def _ask_in_turn(self, sql: str) -> list[Row]:
        return self._ask_in_schema(f"{TAKE_LOCK}; {sql}")

    def _ask_in_schema(self, sql: str) -> list[Row]:
        first = [_set_limit("statement_timeout", STATEMENT_TIMEOUT)]
        if self.schema is not None:
            first.append(f"SET LOCAL search_path = {self._quoted_schema}")
        return self._ask_with_time("; ".join([*first, sql]).replace("%", "%%"))[-1]

    def _add_index(self) -> None:
        """Add the index that ledgers of otpy 0.2 lack, if the role may."""
        try:
            with self.transaction() as made:
                made.write(WAITING_INDEX)
        except StoreError as error:
            cause, index = error.__cause__ or error, self.qualified(WAITING_INDEX)
            LOG.info("cron cannot add an index that speeds up backfills (%s): %s", cause, index)

    def _check_pooler(self) -> None:
        """Refuse a pooler that passes single statements but no transaction.

        PgBouncer has one code for all its errors, so one failure could also be an outage.
        """
        for tries_left in (1, 0):
            self._connected()
            try:
                with self.reading() as made:
                    made.rows("SELECT 1")
                return
            except StoreError as error:
                if sqlstate(error) != PROTOCOL_VIOLATION:
                    raise
                if not tries_left:
                    raise StoreRefused(
                        f"{error}. Cron needs transactions: give PgBouncer pool_mode = transaction"
                    ) from error

    def _grant(self, *added_tables: str) -> str:
        grant = GRANT_ON.format(", ".join(TABLES + added_tables), "...")
        usage = f"GRANT USAGE ON SCHEMA {self._quoted_schema} TO ...; " if self.schema else ""
        return f"The owner of the tables must run: {usage}{self.qualified(grant)};"

    # Transactions.

    @contextmanager
    def transaction(self, exclusive: bool = True) -> Generator[PostgresTransaction]:
        if not exclusive:
            with self._of_job() as made:
                yield made
            return
        with self.turn() as made:
            made.change("SELECT 1")
            yield made

    @contextmanager
    def turn(self) -> Generator[PostgresTransaction]:
        with self.reading() as made:
            # A slot that a crash of the server could set back to "waiting" would run twice.
            made.write("SET LOCAL synchronous_commit = on")
            made.write(TAKE_LOCK)
            yield made

    @contextmanager
    def reading(self) -> Generator[PostgresTransaction]:
        import psycopg

        connection = self._connected()
        made = PostgresTransaction(self, connection)
        made.write(f"BEGIN; {postgres.BEGIN_ON_PRIMARY}")
        made.limit(
            idle_in_transaction_session_timeout=IDLE_TIMEOUT,
            lock_timeout=LOCK_TIMEOUT,
            statement_timeout=STATEMENT_TIMEOUT,
        )
        if connection.info.server_version >= 120000:  # for a client that reads no answer
            made.limit(tcp_user_timeout=IDLE_TIMEOUT)
        if connection.info.server_version >= 170000:
            made.limit(transaction_timeout=TRANSACTION_TIMEOUT)
        try:
            yield made
            made.change("COMMIT")
        except (psycopg.Error, TimeoutError) as error:
            raise self._error(error) from error
        except UnicodeEncodeError as error:
            self._connections.close()
            raise StoreError(f"PostgreSQL: a text cannot be sent: {error}") from error
        except BaseException:
            self._connections.close()
            raise

    def read(self, sql: str) -> list[Row]:
        # Behind a lock on a table, a query without a limit would outlast its connection.
        limit = _set_limit("statement_timeout", STATEMENT_TIMEOUT)
        return self._ask_with_time(limit, self.qualified(sql).replace("%", "%%"))[0]

    def _error(self, error: Exception) -> StoreError:
        """Give up the connection after an error, and return what to raise."""
        state, why = sqlstate(error), str(error).strip()
        # A lost connection or a read-only server is a temporary failure, because the next
        # connection may reach another server.
        if state in (None, *READ_ONLY):
            return StoreError(self._connections.failed(postgres.NO_PRIMARY if state else why))
        self._connections.close()
        if state == NO_RIGHT:
            return StoreRefused(f"PostgreSQL: {why}. {self._grant()}")
        if state == postgres.LOCKED:
            values = {"lock": LOCK_NUMBER, "seconds": IDLE_TIMEOUT}
            with suppress(StoreError):  # the role may lack the right
                self._connections.ask(END_SILENT_HOLDER, values, self.request_timeout)
            why += "; pg_stat_activity shows the session that holds the lock"
        return StoreError(f"PostgreSQL: {why}")

    @contextmanager
    def _of_job(self) -> Generator[PostgresTransaction]:
        """Return a transaction whose statements may take any time, and raise psycopg's errors."""
        import psycopg

        connection = self._connected()
        made = PostgresTransaction(self, connection)
        connection.until = clocks.monotonic() + self.request_timeout
        has_begun = has_timed_out = False
        try:
            with connection.transaction():
                made.limit(idle_in_transaction_session_timeout=self.idle_limit)
                # These notice a host that vanishes in the middle of a pipeline or a COPY.
                made.write("SET LOCAL tcp_keepalives_idle = 5; SET LOCAL tcp_keepalives_count = 5")
                made.change("SET LOCAL tcp_keepalives_interval = 2")
                has_begun, connection.until = True, INFINITE
                # What the ledger writes here locks the row of the slot, for which others wait.
                made.limit(idle_in_transaction_session_timeout=IDLE_TIMEOUT)
                made.limit(lock_timeout=LOCK_TIMEOUT)
                self._heartbeat = _Heartbeat(connection, self.idle_limit)
                try:
                    yield made
                finally:
                    connection.until = clocks.monotonic() + self.request_timeout
                    self._heartbeat.stop()
        except (psycopg.Error, TimeoutError) as error:
            has_timed_out = (
                isinstance(error, TimeoutError) and clocks.monotonic() >= connection.until
            )
            if has_begun:
                raise
            raise self._error(error) from error
        finally:
            self.is_lost = has_begun and (connection.broken or has_timed_out)

    @property
    def may_conflict(self) -> bool:
        return self._heartbeat is None or self._heartbeat.isolation != "read committed"

    def _connected(self) -> "Connection":
        """Return a connection that works, and compare the clocks."""
        kept = self._connections.connection
        is_due = clocks.monotonic() > self._checked_at + CHECK_INTERVAL
        if kept is None or is_due or kept.closed or has_ended(kept.guard):
            self._ask_with_time()
        return self._connections.connected(clocks.monotonic() + self.request_timeout)

    def _ask_with_time(self, *statements: str) -> list[list[Row]]:
        """Return the rows of each query, and compare the clocks in the same round trip."""
        message: Any = "; ".join([*statements, CLOCK])
        *results, ((server,),) = self._connections.ask(message, {}, self.request_timeout)
        self._checked_at = clocks.monotonic()
        self._ahead = server - self._checked_at
        return results

    def now(self) -> datetime:
        if self._ahead is None:
            self._connected()
        return utc_time(clocks.monotonic() + (self._ahead or 0.0))

    def again(self) -> "PostgresDatabase":
        # A job may change the search path of this connection.
        return PostgresDatabase(self.url, self.schema or self._found_schema)

    def close(self) -> None:
        self._connections.close()


class _Heartbeat:
    """Keeps the transaction of a job from counting as idle while its program runs.

    ``SHOW`` and ``SET`` take no snapshot, so the job can still choose its isolation level.
    """

    def __init__(self, connection: "Connection", idle_limit: float) -> None:
        self.connection = connection
        self.isolation: str | None = None
        self._idle_limit = idle_limit
        self._statements = "SHOW transaction_isolation"
        self._suspensions: list[None] = []  # one item for each; a destructor may remove it
        self._beating = threading.Lock()
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="otpy-cron-heartbeat", daemon=True)
        self._thread.start()
        connection.occupied = self._suspended

    @contextmanager
    def _suspended(self) -> Generator[None]:
        """Lift the server's limit while no heartbeat can pass. Later heartbeats set it again."""
        with self._beating:
            if self._is_free():
                self.connection.execute(f"SET LOCAL {IDLE_SETTING} TO DEFAULT".encode())
                limit = _set_limit(IDLE_SETTING, self._idle_limit)
                self._statements = f"SHOW transaction_isolation; {limit}"
            self._suspensions.append(None)
        try:
            yield
        finally:
            self._suspensions.pop()

    def _is_free(self) -> bool:
        from psycopg.pq import PipelineStatus, TransactionStatus

        info, idle = self.connection.info, (TransactionStatus.INTRANS, TransactionStatus.INERROR)
        is_idle = info.transaction_status in idle and info.pipeline_status == PipelineStatus.OFF
        return is_idle and not self._suspensions

    def _run(self) -> None:
        import psycopg
        from psycopg.rows import tuple_row

        while not self._stopped.wait(HEARTBEAT_INTERVAL) and not self.connection.closed:
            # After an error here the job's next statement fails too.
            with self._beating, suppress(psycopg.Error, TimeoutError):
                if self._is_free():
                    cursor = psycopg.ClientCursor(self.connection, row_factory=tuple_row)
                    ((self.isolation,),) = cursor.execute(self._statements.encode()).fetchall()

    def stop(self) -> None:
        """End the heartbeat, and wait until it has left the connection."""
        self.connection.occupied = nullcontext
        self._stopped.set()
        self._thread.join()


def _set_limit(name: str, seconds: float) -> str:
    return f"SET LOCAL {name} = {min(round(seconds * 1000), LONGEST_TIMEOUT)}"
