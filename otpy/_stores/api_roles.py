"""Closes otpy's tables in PostgreSQL to the roles of Supabase's public API.

Default privileges may give those roles all rights on each new table, and a grant on a whole schema
opens the existing ones. Whoever can write to the tables can run code on the nodes, so otpy revokes
these rights, or does not use the table. Row-level security shows that the user controls the access
to a table, so such a table is left alone.

A "table" may also be a sequence here. The SQL has only constants of otpy, and no percent signs,
braces, question marks or colons, which the stores take for placeholders.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, LiteralString, NamedTuple, cast

from otpy._runtime.logger import logger
from otpy._stores.postgres import is_lasting
from otpy._stores.tables import SEQUENCES, TABLES
from otpy.terms.errors import StoreError, StoreRefused

# Runs statements as one transaction, and returns the rows of the last query among them.
Ask = Callable[[Any], Sequence[Any]]

LOG = logger("otpy.node")
ATTEMPTS = 3  # PostgreSQL fails a revocation if another node makes the same one at the same time
# A superuser with such a name is somebody's own account, and has no rights that can be revoked.
API_ROLES: Final = (
    "SELECT oid FROM pg_roles WHERE rolname IN ('anon', 'authenticated') AND NOT rolsuper"
)
# The grants, on a whole table or on its columns, that reach an API role. The grantee 0 is PUBLIC.
GRANTS: Final = f"""FROM pg_class, LATERAL (SELECT relacl UNION ALL
            SELECT attacl FROM pg_attribute WHERE attrelid = oid) AS lists (list), aclexplode(list)
        WHERE grantee <> relowner AND NOT relrowsecurity AND EXISTS (
            {API_ROLES}
            AND (grantee = 0 OR pg_has_role(oid, grantee, 'USAGE')))"""
GRANTEE: Final = "COALESCE(CAST(CAST(NULLIF(grantee, 0) AS regrole) AS text), 'PUBLIC')"
NAME: Final = "concat(CAST(relnamespace AS regnamespace), '.', relname)"


def _oids(tables: Sequence[str]) -> LiteralString:
    # Use dollar quoting, because cron may prefix a table with a schema name that contains quotes.
    oids: Any = ", ".join(f"to_regclass($name$ {table} $name$)" for table in tables)
    return cast("LiteralString", oids)


# Each table with each API role that can use it in any way. A program that logs in under the name of
# such a role keeps the tables that it owns.
OPEN: Final = f"""FROM pg_class, ({API_ROLES}) AS api (api)
WHERE oid IN ({_oids([*TABLES, *SEQUENCES])}) AND NOT relrowsecurity
AND NOT (api = relowner AND pg_get_userbyid(api) = session_user)
AND CASE relkind WHEN 'S' THEN has_sequence_privilege(api, oid, 'USAGE, SELECT, UPDATE')
    ELSE has_table_privilege(api, oid, 'DELETE, TRUNCATE, TRIGGER')
    OR has_any_column_privilege(api, oid, 'SELECT, INSERT, UPDATE, REFERENCES') END"""
FIND_OPEN: Final = f"""SELECT relname, {NAME}, pg_get_userbyid(api), pg_has_role(relowner, 'USAGE'),
quote_ident(current_user) {OPEN} ORDER BY 1, 3"""
# For each grant that must go, also whether the current role may have its own rights through it.
FIND_GRANTS: Final = f"""SELECT DISTINCT relname, {GRANTEE},
CAST(CAST(NULLIF(grantor, relowner) AS regrole) AS text),
grantee = 0 OR pg_has_role(grantee, 'USAGE')
{GRANTS} AND oid IN (SELECT oid {OPEN}) ORDER BY 1, 3, 2"""
# The statements that take away the rights for which there is no grant on the table: those of its
# owner, and those of PostgreSQL's roles that may read or write all tables. A horde forbids full
# scans, which would make this query look so costly that the server compiles it.
FIND_OTHER_REMEDIES: Final = f"""SET LOCAL enable_seqscan = on;
WITH exposed AS (SELECT {NAME} AS name, relowner, api {OPEN})
SELECT concat('ALTER TABLE ', name, ' OWNER TO ', quote_ident(current_user), ';')
FROM exposed WHERE relowner = api
UNION SELECT concat('REVOKE ', CAST(roleid AS regrole), ' FROM ', CAST(api AS regrole), ';')
FROM exposed JOIN pg_auth_members ON member = api JOIN pg_roles
ON oid = relowner OR rolname IN ('pg_read_all_data', 'pg_write_all_data')
WHERE pg_has_role(api, oid, 'USAGE') AND oid <> api AND pg_has_role(roleid, oid, 'MEMBER')
ORDER BY 1"""


class ExposedTable(StoreRefused):
    """An API role has rights on one of otpy's tables, and otpy cannot revoke them."""


class Exposure(NamedTuple):
    table: str
    qualified: str
    api_role: str
    is_owned: bool  # whether the current role has the rights of the table's owner
    current_role: str


def revoking(*tables: str) -> LiteralString:
    """Return SQL that revokes the grants which reach an API role, as far as the owner made them.

    It skips the tables that are missing or belong to another role.
    """
    return f"""DO $revoke$ DECLARE one record; BEGIN
    FOR one IN SELECT DISTINCT CAST(oid AS regclass) AS name,
        {GRANTEE} AS role
        {GRANTS}
        AND oid IN ({_oids(tables)}) AND pg_has_role(relowner, 'USAGE')
        ORDER BY 1
    LOOP EXECUTE concat('REVOKE ALL ON ', one.name, ' FROM ', one.role, ' CASCADE');
    END LOOP;
END $revoke$"""


def owners_script(create: str, *tables: str) -> LiteralString:
    """Return ``create`` and the revocation as one statement, for an owner to run.

    It must be a single statement, because psql would commit several statements separately. An
    explicit transaction would not work either, because its ``COMMIT`` would end the transaction of
    a migration tool.
    """
    statements = create.strip().removesuffix(";")
    script: Any = f"DO $create$ BEGIN\n{statements};\n{revoking(*tables)};\nEND $create$"
    return cast("LiteralString", script)


def close_tables(ask: Ask, *needed: str) -> None:
    """Revoke the API roles' rights on all of otpy's tables that the search path finds.

    Raises ``ExposedTable`` if one of the ``needed`` tables stays open. Its statements close the
    other tables too, so that one failed start is enough. Raises ``StoreError`` in an outage.
    """
    exposed = before = _exposures(ask)
    for _ in range(ATTEMPTS):
        if not any(one.is_owned for one in exposed):
            break
        _rows_if_allowed(ask, f"{revoking(*TABLES, *SEQUENCES)}; SELECT 1")
        exposed = _exposures(ask)  # a revocation without effect is no error
    if closed := [one for one in before if one not in exposed]:
        LOG.info("otpy has revoked the rights of %s", _described(closed))
    if not any(one.table in needed for one in exposed):
        return
    cause = (
        f"otpy cannot revoke the rights of {_described(exposed)}, so Supabase's public API may be "
        "able to read or change otpy's data"
    )
    if any(one.api_role == one.current_role for one in exposed):
        role = exposed[0].current_role
        raise ExposedTable(f"{cause}. Let otpy connect as a role of its own, instead of {role}")
    statements = "\n".join(_remedies(ask, exposed))
    raise ExposedTable(f"{cause}. An administrator must run:\n{statements}")


def _exposures(ask: Ask) -> list[Exposure]:
    return [Exposure(*row) for row in _rows_if_allowed(ask, FIND_OPEN)]


def _rows_if_allowed(ask: Ask, statements: str) -> Sequence[Any]:
    """Return no rows if the server refuses, because one that hides its catalog can be used."""
    try:
        return ask(statements)
    except StoreError as error:
        if not is_lasting(error):
            raise
        LOG.debug("the rights on otpy's tables cannot be read or changed: %s", error)
        return ()


def _described(exposed: list[Exposure]) -> str:
    roles = " and ".join(sorted({one.api_role for one in exposed}))
    return f"{roles} on {', '.join(dict.fromkeys(one.qualified for one in exposed))}"


def _remedies(ask: Ask, exposed: list[Exposure]) -> list[str]:
    """Return the statements that close the tables without locking the current role out."""
    by_table = {one.table: one for one in exposed}
    # The tables of each statement, by the text before and after them.
    grants: dict[tuple[str, str], dict[str, None]] = {}
    revocations: dict[tuple[str, str], dict[str, None]] = {}
    others = [statement for (statement,) in _rows_if_allowed(ask, FIND_OTHER_REMEDIES)]
    found = _rows_if_allowed(ask, FIND_GRANTS)
    if not (found or others):  # the server hides the grants
        found = [(one.table, one.api_role, None, True) for one in exposed]
    for table, grantee, grantor, is_relied_on in found:
        if (one := by_table.get(table)) is None:
            continue
        if is_relied_on and not one.is_owned:
            rights = "USAGE" if table in SEQUENCES else "SELECT, INSERT, UPDATE, DELETE"
            grant = f"GRANT {rights} ON", f"TO {one.current_role};"
            grants.setdefault(grant, {})[one.qualified] = None
        begin, end = "REVOKE ALL ON", f"FROM {grantee} CASCADE;"
        if grantor is not None:  # only the role that has granted a right can revoke it
            begin, end = f"SET ROLE {grantor}; {begin}", f"{end} RESET ROLE;"
        revocations.setdefault((begin, end), {})[one.qualified] = None
    statements = [*grants.items(), *revocations.items()]
    return [f"{begin} {', '.join(tables)} {end}" for (begin, end), tables in statements] + others
