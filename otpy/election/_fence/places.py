"""Which database a connection leads to, and whether its role can check a lease there.

Nobody tells otpy which engines share a database with an election, and URLs cannot tell either,
because a pooler or a second host name may stand between. So each connection is asked once.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from otpy._stores.postgres import is_lasting, quoted
from otpy.terms.errors import StoreError

Ask = Callable[[str], Sequence[Any]]  # returns the only row of a query
# A connection is "blind" if it leads to the database, but its role cannot read the leases.
Reach = Literal["here", "blind", "replica", "elsewhere"]

# The identifier of a server is the same on its replicas, so it outlasts a failover.
SERVER: Final = "SELECT system_identifier FROM pg_control_system()"
RIGHT_TO_END = "GRANT pg_signal_backend TO {};"


@dataclass(frozen=True)
class Place:
    """A table of leases or claims. ``server`` is None if the server hides its identifier."""

    server: int | None
    database: str
    schema: str
    table: str
    role: str = field(default="", compare=False)  # the role of otpy's own connections

    def right_to_read(self, role: str) -> str:
        """Return the statements that let a role read the table. Its name must be quoted."""
        schema = quoted(self.schema)
        return (
            f"GRANT USAGE ON SCHEMA {schema} TO {role}; "
            f"GRANT SELECT ON {schema}.{self.table} TO {role};"
        )


# The tables of this program's elections and ledgers. An engine's rights are checked for each.
PLACES = set[Place]()


def find_server(ask: Ask) -> int | None:
    """Return the server's identifier, or None if otpy's role may not read it."""
    try:
        return int(ask(SERVER)[0])
    except StoreError as error:
        if not is_lasting(error):
            raise
        return None


def find_reach(ask: Ask, place: Place) -> Reach:
    """Return where one of the user's connections leads. No query fails for lack of a right."""
    # The name comes first and alone, because another server may only imitate PostgreSQL.
    if ask("SELECT current_database()")[0] not in (place.database, place.database.encode()):
        return "elsewhere"
    is_replica, shows_server, may_read = ask(f"""SELECT pg_is_in_recovery(),
has_function_privilege(to_regprocedure('pg_control_system()'), 'EXECUTE'), (
    SELECT ({may_read_as("current_user")} OR {may_read_as("session_user")})
    AND NOT row_security_active(pg_class.oid) {table_in_catalog(place)}
)""")
    if shows_server and place.server is not None:
        is_same = ask(SERVER)[0] == place.server
    else:
        is_same = may_read is not None  # the table exists
    if not is_same:
        return "elsewhere"
    return "replica" if is_replica else "blind" if may_read is False else "here"


def missing_rights(ask: Ask, place: Place) -> str:
    """Return the statements that would grant what the fence lacks on a connection, or ""."""
    reach = find_reach(ask, place)
    if reach not in ("here", "blind"):
        return ""
    own = f"{sql_text(place.role)}::name"
    role, may_end = ask(f"""SELECT session_user::text,
pg_has_role({own}, session_user, 'MEMBER') OR pg_has_role({own}, 'pg_signal_backend', 'MEMBER')""")
    grants = [place.right_to_read(quoted(role))] if reach == "blind" else []
    if not may_end:
        grants.append(RIGHT_TO_END.format(quoted(place.role)))
    return " ".join(grants)


def table_in_catalog(place: Place) -> str:
    """Return the clauses that select a table from ``pg_class``, which every role may read."""
    return f"""FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
WHERE nspname = {sql_text(place.schema)}::name AND relname = '{place.table}'"""


def may_read_as(role: str) -> str:
    """Return the condition that a role may read the table of ``table_in_catalog``."""
    return (
        f"has_table_privilege({role}, pg_class.oid, 'SELECT') "
        f"AND has_schema_privilege({role}, relnamespace, 'USAGE')"
    )


def sql_text(value: str) -> str:
    """Return an SQL expression for a string, which works whatever the connection's settings."""
    return f"""(convert_from(decode('{value.encode().hex()}', 'hex'), 'UTF8') COLLATE "default")"""
