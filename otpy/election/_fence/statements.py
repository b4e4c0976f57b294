"""What a statement looks like, for warnings and for notes on errors.

These patterns are no parser of SQL, so the fence never uses them to decide what needs a mark.
"""

import re
from contextlib import suppress
from typing import Any

COMMENT_OR_STRING = re.compile(r"--[^\n]*|/\*.*?\*/|'[^']*'|\$(\w*)\$.*?\$\1\$", re.S)
WRITES = re.compile(r"\s*(WITH\b.*[()]\s*)?(INSERT|UPDATE|DELETE|MERGE)\s", re.I | re.S)
ONE_CALL = re.compile(r"\s*(CALL|DO)\b[^;]*[;\s]*\Z", re.I)
NO_QUERY = r"\s*(BEGIN|START|SET|SHOW|LOCK)\b[^;]*"  # PostgreSQL takes no snapshot for these
HAS_NO_QUERY = re.compile(rf"({NO_QUERY};)*({NO_QUERY}|\s*)\Z", re.I)
SETS_MODE_FIRST = re.compile(
    rf"({NO_QUERY};)*{NO_QUERY}\b(ISOLATION|DEFERRABLE|SNAPSHOT|READ\s+WRITE)\b", re.I
)


def is_write(statement: object) -> bool:
    """Return whether a statement inserts, updates or deletes rows."""
    return WRITES.match(_bare(statement)) is not None


def is_one_call(statement: object) -> bool:
    """Return whether a statement is a single call of a procedure or a block of code."""
    return ONE_CALL.match(_bare(statement)) is not None


def has_query(statement: object) -> bool:
    """Return whether ``SET TRANSACTION`` may come too late after this statement."""
    return HAS_NO_QUERY.match(_bare(statement)) is None


def sets_mode_first(statement: object) -> bool:
    """Return whether a statement sets a mode of its transaction before any query of its own."""
    return SETS_MODE_FIRST.match(_bare(statement)) is not None


def _bare(statement: Any) -> str:
    """Return the SQL of a statement without its comments and strings."""
    text = str(statement)
    with suppress(Exception):  # only the objects of ``psycopg.sql`` have this method
        text = statement.as_string(None)
    return COMMENT_OR_STRING.sub(" ", text)
