"""Patterns of SQL. They are no parser, so a statement gets a mark unless it is plainly harmless."""

import re
from contextlib import suppress
from typing import Any

COMMENT_OR_STRING = re.compile(r"--[^\n]*|/\*.*?\*/|'[^']*'|\$(\w*)\$.*?\$\1\$", re.S)
FIRST_WORD = re.compile(r"(?:\s|--[^\n]*|/\*.*?\*/)*+(\w*)", re.S)
CONTROL_WORDS = ("BEGIN", "START", "SET", "SHOW", "RESET", "ROLLBACK", "RELEASE", "UNLISTEN")
UNLOCKS = re.compile(
    r"\s*SELECT\s+(pg_catalog\.)?pg_advisory_unlock\w*\s*\(.*\)(\s+AS\s+\w+)?\s*", re.I
)
WRITES = re.compile(r"\s*(WITH\b.*[()]\s*)?(INSERT|UPDATE|DELETE|MERGE)\s", re.I | re.S)
ONE_CALL = re.compile(r"\s*(CALL|DO)\b[^;]*[;\s]*\Z", re.I)
NO_QUERY = r"\s*(BEGIN|START|SET|RESET|SHOW|LOCK)\b[^;]*"  # PostgreSQL takes no snapshot for these
HAS_NO_QUERY = re.compile(rf"({NO_QUERY};)*({NO_QUERY}|\s*)\Z", re.I)
SETS_MODE_FIRST = re.compile(
    rf"({NO_QUERY};)*{NO_QUERY}\b(ISOLATION|DEFERRABLE|SNAPSHOT|READ\s+WRITE)\b", re.I
)


def text_of(statement: Any) -> str:
    if isinstance(statement, str):
        return statement
    if isinstance(statement, bytes):
        return statement.decode(errors="replace")
    with suppress(Exception):  # psycopg2 would need a connection
        return str(statement.as_string(None))
    return str(statement)


def first_word(text: str) -> str:
    found = FIRST_WORD.match(text)
    return found[1].upper() if found else ""


def is_control(text: str) -> bool:
    """Return whether the statements in a text neither write nor lock.

    A former leader must be able to roll back, and to release what its pooled connection would keep.
    Besides, PostgreSQL refuses SET TRANSACTION after a mark.
    """
    statements = text.rstrip("; \n").split(";")
    return all(first_word(one) in CONTROL_WORDS or UNLOCKS.fullmatch(one) for one in statements)


def is_write(text: str) -> bool:
    return WRITES.match(_bare(text)) is not None


def is_one_call(text: str) -> bool:
    """Return whether a statement is a single call of a procedure or a block of code."""
    return ONE_CALL.match(_bare(text)) is not None


def has_query(text: str) -> bool:
    """Return whether a statement may take its transaction's snapshot."""
    return HAS_NO_QUERY.match(_bare(text)) is None


def sets_mode_first(text: str) -> bool:
    """Return whether a statement sets a mode of its transaction before any query of its own."""
    return SETS_MODE_FIRST.match(_bare(text)) is not None


def _bare(text: str) -> str:
    return COMMENT_OR_STRING.sub(" ", text)
