"""The table ``otpy_nodes``, in format 1. It holds no secret.

Each request is one transaction without session state, so it works behind a pooler. Only the
database's clock is read. A later format may add columns with defaults. A later release increases
``format`` only in rows that this release must not use.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable
from threading import Event
from typing import Any, LiteralString

from msgspec.structs import asdict

from otpy._distribution._listing import STOP_ASKED, NoDatabase
from otpy._joining.roster import KEPT_TIME, Row
from otpy._runtime.logger import logger
from otpy._stores import api_roles, creation, mysql, mysql_driver, postgres, postgres_driver
from otpy._stores.dialer import Dialer
from otpy._stores.owner import without_node
from otpy._system import clocks
from otpy.terms.errors import StoreError, StoreRefused

LOG = logger("otpy.discovery")
TIMEOUT = 5.0  # seconds that one request to the database may take
RETRY_PAUSE = 0.5  # seconds between a starting node's attempts to use the database
# The error codes of both servers.
NO_TABLE = (postgres.NO_TABLE, mysql.NO_TABLE)
NO_RIGHT = (postgres.NO_RIGHT, *mysql.NO_RIGHT)

CREATE: LiteralString = """CREATE TABLE IF NOT EXISTS otpy_nodes (
    public_key CHAR(64) PRIMARY KEY, cluster TEXT NOT NULL, name TEXT NOT NULL,
    host TEXT NOT NULL, port INTEGER NOT NULL, hidden BOOLEAN NOT NULL,
    script BOOLEAN NOT NULL DEFAULT FALSE, proof TEXT NOT NULL,
    format INTEGER NOT NULL DEFAULT 1, seen_at {time} NOT NULL
)"""
WRITE: LiteralString = """INSERT INTO otpy_nodes
(public_key, cluster, name, host, port, hidden, script, proof, format, seen_at) VALUES
(%(key)s, %(cluster)s, %(name)s, %(host)s, %(port)s, %(hidden)s, %(script)s, %(proof)s, 1, {now})
{or_update} cluster = %(cluster)s, name = %(name)s, host = %(host)s, port = %(port)s,
hidden = %(hidden)s, script = %(script)s, proof = %(proof)s, format = 1, seen_at = {now}"""
# The age is an absolute value, so that a row dated in the future can be stale too. Such rows
# appear when the database's clock is set back.
READ: LiteralString = """SELECT name, host, port, hidden, public_key, script, proof, format,
ABS({age}) FROM otpy_nodes WHERE cluster = %(cluster)s"""
DELETE: LiteralString = "DELETE FROM otpy_nodes WHERE public_key = %(key)s"
PURGE: LiteralString = "DELETE FROM otpy_nodes WHERE ABS({age}) > %(seconds)s"
GRANT = "GRANT SELECT, INSERT, UPDATE, DELETE ON otpy_nodes TO your_role;"


def is_stopped_within(seconds: float) -> bool:
    """Pause the start of a node, and return whether its program has been asked to stop."""
    return (STOP_ASKED.get() or Event()).wait(seconds)


def patiently[T](work: Callable[[], T], until: float) -> T:
    """Call ``work``, and retry while the database is unavailable. Raises ``NodeError``."""
    is_logged = False
    while True:
        try:
            return work()
        except api_roles.ExposedTable as error:
            raise NoDatabase(f"the cluster's database cannot be used: {error}") from None
        except StoreError as error:
            is_refused, why = isinstance(error, StoreRefused), str(error)
        if is_refused:
            raise NoDatabase(
                "the cluster's database cannot be used; check the URL in OTPY_CLUSTER or "
                f"cluster=, and the password and the rights of its role: {why}"
            )
        if clocks.monotonic() >= until:
            raise NoDatabase(
                "the cluster's database is not available; check the server, and the URL in "
                f"OTPY_CLUSTER or cluster=: {why}"
            )
        if not is_logged:
            is_logged = True
            LOG.warning("the node waits for the cluster's database: %s", why)
        if is_stopped_within(RETRY_PAUSE):
            raise NoDatabase("the program was stopped while it waited for the cluster's database")


class NodeTable(ABC):
    """A connection to the table, for one thread at a time. The methods raise ``StoreError``.

    If ``creates`` is false, a missing table counts as empty. A command such as ``otpy ls`` must not
    create the table, because the table would then belong to the role that ran the command.
    """

    SCHEMA: LiteralString
    NOW: LiteralString
    AGE: LiteralString
    OR_UPDATE: LiteralString

    def __init__(self, dialer: Dialer[Any, Any], cluster: str, creates: bool) -> None:
        self.dialer = dialer
        self.cluster = cluster
        self.creates = creates
        self._state: dict[Any, Any] = {}

    def write(self, row: Row) -> None:
        self._ask(WRITE.format(now=self.NOW, or_update=self.OR_UPDATE), **asdict(row))

    def read(self) -> list[Row]:
        found = self._ask(READ.format(age=self.AGE))
        return [
            Row(name, host, port, 0, bool(hidden), key, bool(script), proof, version, float(age))
            for name, host, port, hidden, key, script, proof, version, age in found
        ]

    def delete(self, key: str) -> None:
        self._ask(DELETE, key=key)

    def purge(self) -> None:
        self._ask(PURGE.format(age=self.AGE), seconds=KEPT_TIME)

    def local_address(self) -> str | None:
        """Return the local IP address of the database connection, or None for a Unix socket."""
        with without_node(self._state):
            self.dialer.connected(clocks.monotonic() + TIMEOUT)
        return self.dialer.local_address

    def close_to_api(self) -> None:  # noqa: B027 - only PostgreSQL has such roles
        """Revoke the rights of a public API's roles. Raises ``ExposedTable`` if that fails."""

    def close(self) -> None:
        self.dialer.close()

    def _ask(self, sql: LiteralString, **values: Any) -> list[Any]:
        values["cluster"] = self.cluster
        with without_node(self._state):
            try:
                return self._run(sql, values)
            except StoreError as error:
                if self._code(error) in NO_RIGHT:
                    raise StoreRefused(f"{error}. Its owner can run: {GRANT}") from None
                if self._code(error) not in NO_TABLE:
                    raise
            if not self.creates:
                return []
            advice = (
                f"The table otpy_nodes cannot be created. After the following SQL, run {GRANT} "
                f"Its owner can run:\n{self.SCHEMA};"
            )
            creation.ensure_table(self._exists, self._create, advice)
            return self._run(sql, values)

    def _exists(self) -> bool:
        try:
            self._run("SELECT 1 FROM otpy_nodes WHERE FALSE", {})
        except StoreError as error:
            if self._code(error) not in NO_TABLE:
                raise
            return False
        return True

    @abstractmethod
    def _create(self) -> None: ...

    @abstractmethod
    def _run(self, sql: LiteralString, values: dict[str, Any]) -> list[Any]: ...

    @abstractmethod
    def _code(self, error: StoreError) -> object:
        """Return the server's code for an error."""


class PostgresTable(NodeTable):
    STATEMENTS = (
        CREATE.format(time="TIMESTAMPTZ") + ";\nCOMMENT ON TABLE otpy_nodes IS 'otpy nodes 1'"
    )
    SCHEMA = api_roles.owners_script(STATEMENTS, "otpy_nodes")
    NOW = "now()"
    AGE = "EXTRACT(epoch FROM now() - seen_at)"
    OR_UPDATE = "ON CONFLICT (public_key) DO UPDATE SET"
    # Commits need not wait for the disk, because a row that is lost in a database crash is written
    # again within seconds.
    BEGIN: LiteralString = "SET LOCAL statement_timeout = '4s'; SET LOCAL synchronous_commit = off;"

    def __init__(self, url: object, cluster: str, creates: bool) -> None:
        self.database = postgres_driver.database_of(url)
        super().__init__(self.database, cluster, creates)

    def close_to_api(self) -> None:
        with without_node(self._state):
            api_roles.close_tables(lambda sql: self._run(sql, {}), "otpy_nodes")

    def _create(self) -> None:
        creation.create_in_postgres(lambda sql: self._run(sql, {}), self.STATEMENTS, "otpy_nodes")

    def _run(self, sql: LiteralString, values: dict[str, Any]) -> list[Any]:
        results = self.database.ask(self.BEGIN + sql, values, TIMEOUT)
        return results[-1] if results else []

    def _code(self, error: StoreError) -> object:
        return postgres.sqlstate(error)


class MySQLTable(NodeTable):
    SCHEMA = (
        CREATE.format(time="DATETIME(6)")
        + " ENGINE = InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_bin COMMENT = 'otpy nodes 1'"
    )
    NOW = "UTC_TIMESTAMP(6)"
    AGE = "TIMESTAMPDIFF(MICROSECOND, seen_at, UTC_TIMESTAMP(6)) / 1e6"
    OR_UPDATE = "ON DUPLICATE KEY UPDATE"

    def __init__(self, url: object, cluster: str, creates: bool) -> None:
        self.primary = mysql_driver.primary_of(url)
        super().__init__(self.primary, cluster, creates)

    def _create(self) -> None:
        self._run(self.SCHEMA, {})

    def _run(self, sql: LiteralString, values: dict[str, Any]) -> list[Any]:
        return self.primary.ask(sql, values, clocks.monotonic() + TIMEOUT)[-1].rows

    def _code(self, error: StoreError) -> object:
        return mysql_driver.code_of(error)
