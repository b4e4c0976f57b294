"""Protects otpy's tables in PostgreSQL from the roles of Supabase's public API.

Default privileges may give those roles all rights on each new table. otpy revokes these rights when
it creates a table. For an existing table otpy only logs a warning, because a program may rely on
these rights.

A "table" may also be a sequence here, and its name is a constant of otpy. The SQL has no percent
signs, braces, question marks or colons, which the stores take for placeholders.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, LiteralString, cast

from otpy.runtime._current import current_or_none
from otpy.runtime._mistakes import warn_once, warning_named
from otpy.runtime.logger import logger

LOG = logger("otpy.node")
API_ROLES: Final = "SELECT oid FROM pg_roles WHERE rolname IN ('anon', 'authenticated')"
EXPOSED = (
    "%s in the database %s is open to %s, so Supabase's public API may be able to read or change "
    "it. Make sure that otpy's own role does not depend on these rights, then have the owner run: "
    "REVOKE ALL ON %s FROM %s;"
)


def revoking(*tables: str) -> LiteralString:
    """Return SQL that revokes the API roles' rights on tables created in the same transaction.

    The statement leaves older tables alone, so it may follow ``CREATE TABLE IF NOT EXISTS``. A role
    keeps its rights on a table that it owns.
    """
    # A table counts as new if the ``pg_depend`` row that links it to its schema is no older than
    # this transaction. That test also matches a row from a later transaction, and a row so old that
    # its age has wrapped around. To exclude both, the statement checks that this session holds the
    # table's exclusive lock.
    return f"""DO $revoke$ DECLARE one record; BEGIN
    FOR one IN SELECT DISTINCT CAST(oid AS regclass) AS name, CAST(grantee AS regrole) AS role
        FROM pg_class, aclexplode(relacl)
        WHERE oid IN ({_oids(tables)}) AND grantee <> relowner
        AND grantee IN ({API_ROLES})
        AND oid IN (SELECT objid FROM pg_depend
            WHERE refclassid = to_regclass('pg_namespace') AND age(xmin) <= 0)
    LOOP
        IF one.name IN (SELECT relation FROM pg_locks
            WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')
        THEN EXECUTE concat('REVOKE ALL ON ', one.name, ' FROM ', one.role);
        END IF;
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


def warn_if_exposed(ask: Callable[[LiteralString], Sequence[Sequence[Any]]], *tables: str) -> None:
    """Log a warning for each table on which the API roles have rights.

    A node warns only once about each table. Outside a node, every call warns. Errors from ``ask``
    are ignored, so ``ask`` should use a transaction of its own.
    """
    query: LiteralString = f"""
    SELECT current_database(), concat(CAST(relnamespace AS regnamespace), '.', relname),
        string_agg(DISTINCT pg_get_userbyid(grantee), ', ')
    FROM pg_class, aclexplode(COALESCE(relacl, acldefault('r', relowner)))
    WHERE oid IN ({_oids(tables)}) AND grantee IN ({API_ROLES})
    GROUP BY 2 ORDER BY 2"""
    try:
        exposed = ask(query)
    except Exception as error:  # noqa: BLE001 - a server that hides its catalog can still be used
        LOG.debug("the rights on %s cannot be checked: %s", ", ".join(tables), error)
        return
    me = current_or_none()
    for database, table, roles in exposed:
        text = EXPOSED % (table, database, roles, table, roles)
        if me is None:
            LOG.warning("%s", text, extra=warning_named("exposed_table"))
        else:
            warn_once(me.node, "exposed_table", text, LOG, subject=f"{table} in {database}")


def _oids(tables: Sequence[str]) -> LiteralString:
    # Use dollar quoting, because cron may prefix a table with a schema name that contains quotes.
    oids: Any = ", ".join(f"to_regclass($name$ {table} $name$)" for table in tables)
    return cast("LiteralString", oids)
