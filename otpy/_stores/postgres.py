"""What is known of PostgreSQL without its driver, which is imported for the first connection."""

import re
from typing import Final

from otpy.terms.secrets import trimmed

SCHEME = r"(?i)postgres(ql)?(\+\w+)?://"  # SQLAlchemy names the driver behind a "+"
CONNINFO = re.compile(r"[a-z_]+\s*=")  # libpq's other form, such as "host=db dbname=shop"

# SQLSTATEs.
LOCKED = "55P03"  # ``lock_timeout`` is over
NO_RIGHT = "42501"
NO_TABLE = "42P01"
NO_SCHEMA = "3F000"  # the schema does not exist, or the role may not use it
TERMINATED = "57P01"  # by ``pg_terminate_backend``, or by a stop of the server
# The SQLSTATE prefixes of transient errors, which concern the connection, a transaction, resources,
# a lock, an operator's intervention or the server's system.
PASSING = ("08", "25", "40", "53", "55P03", "57", "58")

READ_COMMITTED: Final = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED"
# A pooler may give each transaction to another server, so each one begins with these statements.
# They fail on a standby, and on a former primary that has been made read-only, because PostgreSQL
# refuses to make a read-only transaction writable after its first query. Merely asking for the
# server's role would not do: that answer is lost if a later statement fails, as it does when the
# standby lacks a new table.
BEGIN_ON_PRIMARY: Final = f"{READ_COMMITTED}; SELECT; SET TRANSACTION READ WRITE"
# The SQLSTATEs with which a read-only server refuses ``BEGIN_ON_PRIMARY`` and a write.
READ_ONLY = ("25001", "25006")
NO_PRIMARY = "the session is read-only, so the server may be a standby"


def is_postgres_url(text: str) -> bool:
    return re.match(SCHEME, trimmed(text)) is not None


def is_postgres_address(text: str) -> bool:
    return is_postgres_url(text) or CONNINFO.match(text) is not None


def quoted(identifier: str) -> str:
    return '"{}"'.format(identifier.replace('"', '""'))


def sqlstate(error: BaseException) -> str | None:
    """Return the SQLSTATE of an error or of its ``__cause__``, or None if neither has one."""
    for one in (error, error.__cause__):
        if state := getattr(one, "sqlstate", None) or getattr(one, "pgcode", None):
            return str(state)
        match one and one.args:
            case [{"C": str(state)}]:  # pg8000 passes on the fields of the server's message
                return state
    return None


def is_lasting(error: BaseException) -> bool:
    """Return whether the server has refused a statement, and would do so again."""
    state = sqlstate(error)
    return state is not None and not state.startswith(PASSING)
