"""The statement that marks a transaction as the work of a term, and checks the term's lease."""

import hashlib
from dataclasses import dataclass
from functools import cached_property

from otpy._stores.postgres import quoted

# The SQLSTATEs with which the statement fails.
ON_REPLICA = "OTF01"
NOT_THE_HOLDER = "OTF02"


@dataclass(frozen=True)
class Mark:
    """One term of an election in PostgreSQL, and the place of the election's row."""

    name: str
    candidate: str
    token: int
    database: str
    schema: str
    table_oid: int
    is_swept: bool = True  # False if the server has not let the candidate look for older marks

    @property
    def lock(self) -> int:
        """The number of the advisory lock. All versions must agree on it.

        The table's OID is the same however a candidate names the table, and differs by tenant.
        """
        digest = hashlib.sha256(f"otpy fence\0{self.table_oid}\0{self.name}".encode()).digest()
        return int.from_bytes(digest[:8]) >> 1

    @cached_property
    def statement(self) -> str:
        """One statement without parameters or results, which every driver can send.

        It fails on the server, so a refused transaction is aborted even if its client freezes or
        ignores the error. Its last condition tells the election's table from a copy elsewhere.
        It uses ``EXECUTE`` so that the schema's name, too, reaches the server in any encoding.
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
    """Return a string in SQL, in a form that depends on no setting of the connection."""
    return f"""(convert_from(decode('{value.encode().hex()}', 'hex'), 'UTF8') COLLATE "default")"""
