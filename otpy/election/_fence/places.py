"""Which database a connection leads to, and whether its role can check a lease there.

The program does not say which engines share a database with an election. URLs do not show that
either, because a pooler or a second host name may stand between. So each connection is asked once.
"""

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from otpy._runtime._ending.term import Term
from otpy._runtime.node import Node
from otpy._stores.address import url_key
from otpy._stores.postgres import is_lasting, quoted
from otpy._stores.postgres_driver import database_of
from otpy.terms.errors import StoreError

Ask = Callable[[str], Sequence[Any]]  # returns the only row of a query
# A connection is "blind" if it leads to the database, but its role cannot read the leases.
# A "namesake" has the database's name, but lacks the table or is on another server.
Reach = Literal["here", "blind", "replica", "namesake", "elsewhere"]
FENCED: Final = ("here", "blind")
MAY_CHANGE: Final = ("replica", "namesake")  # as in a failover

# The start time tells two servers apart even if one was restored from a backup of the other.
STARTED: Final = "(extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint"
TIMEOUT = 5.0  # seconds for reading that time on otpy's own connection
RIGHT_TO_END = "GRANT pg_signal_backend TO {};"


@dataclass(frozen=True)
class Place:
    """A table of leases or claims. ``server`` stands for the URL by which otpy reaches it."""

    server: int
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


# The URL for each ``Place.server``, and when the server at that URL was last found to have started.
_SERVERS: dict[int, tuple[Any, int | None]] = {}


def server_at(url: Any) -> int:
    server = hash(url_key(url))
    _SERVERS.setdefault(server, (url, None))
    return server


def find_place(ask: Ask, url: Any, schema: str, table: str) -> Place:
    """Return the place of a table, given one of otpy's connections. Raises ``StoreError``."""
    database, role = ask("SELECT current_database()::text, session_user::text")
    try:
        _SERVERS[server_at(url)] = url, ask(f"SELECT {STARTED}")[0]
    except StoreError as error:
        if not is_lasting(error):  # a server that only imitates PostgreSQL may lack the function
            raise
    return Place(server_at(url), database, schema, table, role)


def has_started_at(terms: list[Term], place: Place, started: int) -> bool:
    """Return whether the server of a place has this start time. Raises ``StoreError``."""
    if terms and not terms[0].has_node:
        return True  # otpy cannot connect without a node, so a copy counts as the original
    url, known = _SERVERS[place.server]

    def ask() -> int:
        with closing(database_of(url)) as database:
            return int(database.ask(f"SELECT {STARTED}", {}, TIMEOUT)[0][0][0])

    if known != started and terms:  # there may have been a restart or a failover
        known = in_own_process(terms[0].holder.node, ask)
        _SERVERS[place.server] = url, known
    return known == started


def in_own_process[T](node: Node, function: Callable[[], T]) -> T:
    """Call a function that opens one of otpy's connections, which must belong to a process.

    The user's code may be on a thread that is no process, or in a process that has been killed.
    """
    outcome = Future[T]()

    def run() -> None:
        try:
            with node.attached():
                outcome.set_result(function())
        except BaseException as error:  # noqa: BLE001 - the caller raises it
            outcome.set_exception(error)

    threading.Thread(target=run, name="otpy-fence", daemon=True).start()
    return outcome.result()


def find_reach(ask: Ask, place: Place, is_own: Callable[[int], bool]) -> Reach:
    """Return where one of the user's connections leads. No query fails for lack of a right.

    ``is_own`` says whether the server of the place has a given start time.
    """
    # The name comes first and alone, because another server may only imitate PostgreSQL.
    if ask("SELECT current_database()")[0] not in (place.database, place.database.encode()):
        return "elsewhere"
    is_replica, started, may_read = ask(f"""SELECT pg_is_in_recovery(), {STARTED}, (
    SELECT ({may_read_as("current_user")} OR {may_read_as("session_user")})
    AND NOT row_security_active(pg_class.oid) {table_in_catalog(place)}
)""")
    if is_replica:
        return "replica"
    if may_read is None or not is_own(started):
        return "namesake"
    return "here" if may_read else "blind"


def missing_rights(ask: Ask, place: Place, is_own: Callable[[int], bool]) -> str:
    """Return the statements that would grant what the fence lacks on a connection, or ""."""
    reach = find_reach(ask, place, is_own)
    if reach not in FENCED:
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
