"""The statement that marks a transaction as the work of a term, and checks the term's lease."""

import hashlib
from dataclasses import dataclass
from functools import cached_property
from typing import ClassVar, Literal

from otpy._stores.postgres import quoted
from otpy.election._fence.places import Place, may_read_as, sql_text, table_in_catalog

NOT_THE_HOLDER = "OTF02"  # the custom SQLSTATE that ``Mark.block`` raises


@dataclass(frozen=True)
class Mark:
    """Identifies one term of an election in PostgreSQL, and the table with the election's row."""

    table: ClassVar[str] = "otpy_elections"

    name: str
    candidate: str
    token: int
    database: str
    schema: str
    table_oid: int
    server: int = 0  # as in ``Place``
    # False if the candidate lacked the privileges to look for the transactions of former leaders.
    is_swept: bool = True

    @cached_property
    def place(self) -> Place:
        return Place(self.server, self.database, self.schema, self.table)

    @property
    def lock(self) -> int:
        """The key of the advisory lock. All versions of otpy must compute the same key.

        The key includes the table's OID, which does not depend on how a candidate names the table.
        The OID also keeps tenants apart, because each tenant has its own table.
        """
        return election_lock(self.table_oid, self.name)

    @property
    def condition(self) -> str:
        """The condition for the row that entitles a transaction to commit."""
        return f"""name = {sql_text(self.name)} AND candidate = {sql_text(self.candidate)}
AND token = {self.token:d} AND until > clock_timestamp() AND tableoid = '{self.table_oid:d}'"""

    @property
    def query(self) -> str:
        """An SQL expression for the query that finds the row.

        The schema's name is sent as hex, like the other strings, so that the connection's encoding
        does not matter.
        """
        rest = f"$query$.{self.table} WHERE {self.condition}$query$"
        return f"'SELECT TRUE FROM ' || {sql_text(quoted(self.schema))} || {rest}"

    @cached_property
    def statements(self) -> tuple[str, ...]:
        """The SQL that takes the advisory lock, and then checks the lease."""
        return (self.block(f"{self.lock:d}", self.query),)

    def block(self, lock: str, query: str) -> str:
        """Return the statement that marks a transaction, given two SQL expressions.

        It has no parameters or results, so that every driver can send it. The server raises the
        error, so a refused transaction is aborted even if its client freezes or ignores the error.

        A proxy may have sent this transaction to a replica, where it can do no harm. After ``SET
        ROLE``, the check may need the rights of the role that has logged in.
        """
        return f"""DO $otpy_fence$ DECLARE is_held boolean; assumed text; BEGIN
IF pg_is_in_recovery() THEN
    RETURN;
END IF;
IF current_user <> session_user THEN
    IF NOT (SELECT {may_read_as("current_user")} AND NOT row_security_active(pg_class.oid)
    {table_in_catalog(self.place)}) THEN
        assumed := current_setting('role');
        SET LOCAL ROLE NONE;
    END IF;
END IF;
PERFORM pg_advisory_xact_lock_shared({lock});
EXECUTE {query} INTO is_held;
IF is_held IS NULL THEN
    RAISE 'otpy: this term is over' USING ERRCODE = '{NOT_THE_HOLDER}';
END IF;
IF assumed IS NOT NULL THEN
    PERFORM set_config('role', assumed, true);
END IF;
END $otpy_fence$"""

    @property
    def blind_statement(self) -> str:
        """The SQL that only takes the lock. One of otpy's connections must then check the lease."""
        return f"SELECT pg_advisory_xact_lock_shared({self.lock:d})::text"


@dataclass(frozen=True)
class ReadOnly:
    """What a former leader's transaction gets in place of a mark."""

    statement: ClassVar[str] = "SET TRANSACTION READ ONLY"

    name: str
    place: Place


def election_lock(table_oid: int, name: str) -> int:
    return lock_key(f"otpy fence\0{table_oid}\0{name}")


def lock_key(text: str) -> int:
    return int.from_bytes(hashlib.sha256(text.encode()).digest()[:8]) >> 1


# Tells the fence where an election is held: in PostgreSQL (a ``Mark``), in SQLite, in memory in
# place of a database ("stand_in"), or anywhere else (None).
Fence = Mark | Literal["sqlite", "stand_in"] | None
