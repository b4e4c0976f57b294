"""Writes values as literals of PostgreSQL, without a connection.

Bound parameters would need a message for each statement. A save is a single message, so that the
server never holds locks while it waits for a node that has frozen.

psycopg turns a value into text, but it must not quote that text. Without a connection, libpq quotes
by the encoding and the settings of whichever connection the OS process has opened last.
"""

from typing import Any

import psycopg
from psycopg.adapt import AdaptersMap, Dumper, PyFormat, Transformer

BINARY = (bytes, bytearray, memoryview, psycopg.Binary)
BUILT_IN_OIDS = 8192  # PostgreSQL's own types have lower numbers


class _HexDumper(Dumper):
    """Dumps the bytes in an array or a record. psycopg's own dumper would ask libpq."""

    oid = psycopg.postgres.types["bytea"].oid

    def dump(self, obj: Any) -> bytes:
        return b"\\x" + _bytes_of(obj).hex().encode()


def literal_or_bytes(value: Any) -> str | bytes:
    """Return ``value`` as SQL, or as bytes if it is binary. Raises if psycopg cannot adapt it."""
    if value is None:
        return "NULL"
    if issubclass(type(value), BINARY):
        return _bytes_of(value)
    transformer = Transformer(_adapters() if issubclass(type(value), (list, tuple)) else None)
    dumper = transformer.get_dumper(value, PyFormat.TEXT)
    text = bytes(dumper.dump(value) or b"").decode()
    if "\0" in text:
        raise ValueError("PostgreSQL cannot store the character NUL in a text")
    if text.isascii() and "\\" not in text:
        # No setting affects such a text, and psycopg knows which values must have no quotes.
        return bytes(transformer.as_literal(value)).decode()
    escaped = text.replace("\\", "\\\\").replace("'", "''")
    return f"E'{escaped}'{_cast(dumper.oid)}"


def _bytes_of(value: Any) -> bytes:
    return bytes(memoryview(value.obj if isinstance(value, psycopg.Binary) else value))


def _adapters() -> AdaptersMap:
    adapters = AdaptersMap(psycopg.adapters)
    for kind in BINARY:
        adapters.register_dumper(kind, _HexDumper)
    return adapters


def _cast(oid: int) -> str:
    """Return the cast that psycopg gives a literal of this type. A text takes its column's type."""
    known = psycopg.adapters.types.get(oid)
    if known is None:
        return ""
    name = known.name if oid < BUILT_IN_OIDS else known.regtype
    if oid == known.array_oid:
        return f"::{name}[]"
    return "" if name == "text" else f"::{name}"
