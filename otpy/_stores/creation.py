"""How elections, cron, hordes and the table of nodes find and create their tables.

- A table that the connection finds is used, even if another schema has one of the same name.
- A missing table is created. If that fails because another node was faster, all is well. If the
  database refuses, the error has the statements that an administrator must run.
- In PostgreSQL, a second table is created only if somebody has chosen the ``search_path``. The
  default path prefers a schema that is named after the role, so a new or renamed role would miss
  the old table and begin with an empty one. In MySQL and SQLite, the URL selects the table.

A table's name is a constant of otpy. The SQL has no percent signs, question marks or colons, which
the stores take for placeholders.
"""

import re
from collections.abc import Callable

from otpy._stores.api_roles import API_ROLES, Ask, revoking
from otpy._stores.postgres import is_lasting, quoted
from otpy.terms.errors import StoreError, StoreRefused

# Begins the schema of a named cluster's ledger. No other program can have meant that ledger.
CLUSTER_SCHEMA = "otpy_cluster_"
# The tables of one name in all schemas, with each schema's place in the search path. Every role may
# read these catalogs. ``to_regclass`` would not do, because it may miss a very new table.
NAMED = f"""FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace,
array_position(current_schemas(FALSE), nspname) AS place
WHERE relname = '{{}}' AND relkind IN ('r', 'p') AND relpersistence <> 't'
AND (place IS NOT NULL OR strpos(nspname, '{CLUSTER_SCHEMA}') <> 1)"""
SESSION = """SELECT setting, source, current_schema(), current_user, session_user,
current_database() FROM pg_settings WHERE name = 'search_path'"""
# The sources of a setting that somebody has chosen for this application, not for the whole server.
CHOSEN = ("client", "session", "user", "database", "database user")
PATH_ITEM = re.compile(r'"((?:[^"]|"")*)"|([^,\s]+)')
# Of two roles that start together, each with a schema of its own, only one may create a table.
LOCK = "SELECT pg_advisory_xact_lock(1869901945, 1);"
FAIL_IF_ANY = f"DO $$ BEGIN IF EXISTS (SELECT {NAMED}) THEN RAISE duplicate_table; END IF; END $$;"
# If the search path leads to the table by now, whatever is still missing belongs into its schema.
IN_ITS_SCHEMA = f"""SELECT set_config('search_path', quote_ident(nspname), TRUE)
FROM (SELECT nspname {NAMED} AND place IS NOT NULL ORDER BY place LIMIT 1) AS found;"""


class HiddenTable(StoreRefused):
    """The table exists in a schema to which the role's search path does not lead."""


def ensure_table(exists: Callable[[], bool], create: Callable[[], object], advice: str) -> bool:
    """Call ``create`` unless the table exists, and return whether that has created it.

    Raises ``StoreError``. If the database refuses, ``advice`` is added to the error.
    """
    if exists():
        return False
    try:
        create()
    except HiddenTable:
        raise
    except StoreError as error:
        if exists():
            return False
        if not isinstance(error, StoreRefused):
            raise
        why = str(error).partition("\n")[0]  # the other lines quote the statement
        raise StoreRefused(f"{why}. {advice}") from None
    return True


def create_in_postgres(ask: Ask, statements: str, table: str, *companions: str) -> None:
    """Run the statements that create ``table`` and its companions, such as a sequence.

    Raises ``HiddenTable`` before anything is written, or ``StoreError``.
    """
    guard = "" if _schemas_with(ask, table) else FAIL_IF_ANY.format(table)
    check_not_hidden(ask, table)
    statements = IN_ITS_SCHEMA.format(table) + statements.rstrip().removesuffix(";")
    # The revocation needs PL/pgSQL, which a server may forbid, so it runs only if it has work.
    if ask(API_ROLES):
        statements += f"; {revoking(table, *companions)}"
    try:
        ask(LOCK + guard + statements)
    except StoreError as error:
        if not is_lasting(error):
            raise
        # Either another role was faster, or the server lacks advisory locks or PL/pgSQL.
        check_not_hidden(ask, table)
        ask(statements)


def check_not_hidden(ask: Ask, table: str) -> None:
    """Raise ``HiddenTable`` if the role would get a second ``table`` by accident."""
    schemas = _schemas_with(ask, table)
    if not schemas or any(schemas.values()):
        return
    [(path, source, first_usable, role, login, database)] = ask(SESSION)
    named = _names_in(path, role)
    if source not in CHOSEN:
        schema = next(iter(schemas))
        setting = f"ALTER ROLE {quoted(login)} IN DATABASE {quoted(database)} SET search_path ="
        extended = ", ".join(filter(None, [path, quoted(schema)]))
        raise HiddenTable(
            f"the schema {schema!r} already has the table {table}, but the role {role!r} does not "
            "find it there, and would begin with an empty one. If this is a separate application, "
            f"confirm its search path with: {setting} {path}; {_sharing(schema, table, role)}"
            + ("" if schema in named else f"\n{setting} {extended};")
        )
    if first_usable is None:
        return  # no table can be created, and the attempt has advice of its own
    # PostgreSQL silently skips each schema of the path that the role may not use. A final "public"
    # is exempt, because a tenant's path often ends with it, although the tenant is locked out.
    for schema in named[:-1] if named[-1] == "public" else named:
        if schema in schemas:
            raise HiddenTable(
                f"the schema {schema!r} already has the table {table} and is in the search path, "
                f"but the role {role!r} may not use it. If this is a separate application, take "
                f"that schema out of its search_path. {_sharing(schema, table, role)}"
            )


def _schemas_with(ask: Ask, table: str) -> dict[str, bool]:
    """Return each schema that has ``table``, and whether the search path leads to it."""
    rows = ask(f"SELECT nspname, place IS NOT NULL {NAMED.format(table)} ORDER BY nspname")
    return dict(rows)


def _names_in(path: str, role: str) -> list[str]:
    names = [plain.lower() or exact.replace('""', '"') for exact, plain in PATH_ITEM.findall(path)]
    return [role if name == "$user" else name for name in names]


def _sharing(schema: str, table: str, role: str) -> str:
    return (
        "To use the existing table, have an administrator run:\n"
        f"GRANT USAGE ON SCHEMA {quoted(schema)} TO {quoted(role)};\n"
        f"GRANT SELECT, INSERT, UPDATE, DELETE ON {quoted(schema)}.{table} TO {quoted(role)};"
    )
