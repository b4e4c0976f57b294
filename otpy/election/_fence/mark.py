"""The statement that marks a transaction as the work of a term, and checks the term's lease."""

import hashlib
from dataclasses import dataclass
from functools import cached_property
from typing import Literal

from otpy._stores.postgres import quoted

# The custom SQLSTATEs that ``Mark.statement`` raises.
ON_REPLICA = "OTF01"
NOT_THE_HOLDER = "OTF02"


@dataclass(frozen=True)
class Mark:
    """Identifies one term of an election in PostgreSQL, and the table with the election's row."""

    name: str
    candidate: str
    token: int
    database: str
    schema: str
    table_oid: int
    # False if the candidate lacked the privileges to look for the transactions of former leaders.
    is_swept: bool = True

    @property
    def lock(self) -> int:
        """The key of the advisory lock. All versions of otpy must compute the same key.

        The key includes the table's OID, which does not depend on how a candidate names the table.
        The OID also keeps tenants apart, because each tenant has its own table.
        """
        digest = hashlib.sha256(f"otpy fence\0{self.table_oid}\0{self.name}".encode()).digest()
        return int.from_bytes(digest[:8]) >> 1

    @cached_property
    def statement(self) -> str:
        """The SQL that takes the advisory lock, and then checks the lease.

        It is a single statement without parameters or results, so that every driver can send it.
        The server raises the error, so a refused transaction is aborted even if its client freezes
        or ignores the error. The conditions on the OID and the database rule out a copy of the
        election's table. ``EXECUTE`` lets the schema's name be sent as hex, like the other strings,
        so that the connection's encoding does not matter.
        """
        return f"""DO $otpy_fence$ DECLARE is_held boolean; BEGIN
IF pg_is_in_recovery() THEN
    RAISE 'otpy: a leader has used a replica' USING ERRCODE = '{ON_REPLICA}';
END IF;
PERFORM pg_advisory_xact_lock_shared({self.lock:d});
EXECUTE 'SELECT TRUE FROM ' || {_text(quoted(self.schema))} || $query$.otpy_elections
WHERE name = {_text(self.name)} AND candidate = {_text(self.candidate)}
AND token = {self.token:d} AND until > clock_timestamp()
AND tableoid = '{self.table_oid:d}' AND current_database() = {_text(self.database)}
$query$ INTO is_held;
IF is_held IS NULL THEN
    RAISE 'otpy: this leader does not hold the lease' USING ERRCODE = '{NOT_THE_HOLDER}';
END IF;
END $otpy_fence$"""


def _text(value: str) -> str:
    """Return an SQL expression for a string, which works whatever the connection's settings."""
    return f"""(convert_from(decode('{value.encode().hex()}', 'hex'), 'UTF8') COLLATE "default")"""


# Tells ``election.fence`` where an election is held: in PostgreSQL (a ``Mark``), in SQLite, in
# memory in place of a database ("stand_in"), or anywhere else (None).
Fence = Mark | Literal["sqlite", "stand_in"] | None
