"""What differs between databases for a user's table: catalog queries, quoting and value types.

The catalog queries take the parameters ``:schema``, which may be null, ``:name``, and ``:quoted``,
which is the table's full name in quotes.
"""

import re
from abc import ABC, abstractmethod
from datetime import time, timedelta
from decimal import Decimal
from math import isfinite, isnan
from typing import Any
from uuid import UUID

from otpy._system.dates import date
from otpy.horde._rows.models import Ask, Expression
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown, type_name

NAME = re.compile(r"""[^"`%:;\0]+""")  # the names that can be quoted without escaping


class Vendor(ABC):
    name: str  # the database's name in Django and SQLAlchemy
    columns: str  # the query for the name and the type of each column
    # The query for the columns of all unique indexes. It returns (column, index, is primary key).
    unique: str
    weak_engine = ""  # the query that returns the table's storage engine if it lacks transactions
    # The condition that compares a column with a text exactly. With a plain comparison, a collation
    # could give the key "Ann" the row of "ann".
    same_text: str
    quote = "`"
    default = Expression("DEFAULT")  # sets a column back to its default in an UPDATE
    ignores_case = True  # True if column names are case-insensitive

    def quoted(self, name: str) -> str:
        """Quote the name of a table or column for use in SQL. Raises ``BadArgument``."""
        if not (isinstance(name, str) and NAME.fullmatch(name)):
            raise BadArgument(
                f"{shown(name):.80} is not a valid name for a table or column; expected a str "
                'without the characters " ` % : ;'
            )
        return f"{self.quote}{name}{self.quote}"

    def defaults(self, ask: Ask, **table: str | None) -> dict[str, Expression]:
        """Return the defaults that ``default`` cannot set, by quoted column in lower case."""
        return {}

    @abstractmethod
    def parameter(self, value: Any) -> Any:
        """Convert ``value`` to a parameter of a ``Statement``.

        An unsupported value raises here, so that it cannot fail a whole batch of saves later.
        """


class PostgresVendor(Vendor):
    """PostgreSQL.

    Parameters are rendered as SQL literals in advance, because that is the only way to find out
    whether psycopg accepts a value. Only bytes stay as they are until ``bound``, so that they count
    with their own size towards the limit of a save.
    """

    name = "postgresql"
    columns = """SELECT attname, format_type(atttypid, NULL) FROM pg_attribute
    WHERE attrelid = to_regclass(:quoted) AND attnum > 0 AND NOT attisdropped"""
    unique = """SELECT attname, indexrelid, indisprimary
    FROM pg_index CROSS JOIN unnest(indkey) WITH ORDINALITY AS part (number, place)
    LEFT JOIN pg_attribute ON (attrelid, attnum) = (indrelid, number)
    WHERE indrelid = to_regclass(:quoted) AND indisunique AND indpred IS NULL
    AND place <= indnkeyatts ORDER BY place"""
    same_text = 'CAST({} AS text) COLLATE "C" = %s'
    quote = '"'
    ignores_case = False

    def parameter(self, value: Any) -> str | bytes:
        from otpy.horde._rows.postgres_literals import literal_or_bytes

        return literal_or_bytes(value)

    @staticmethod
    def bound(sql: str, parameters: tuple[Any, ...]) -> str:
        return sql % tuple(
            rf"E'\\x{one.hex()}'::bytea" if type(one) is bytes else one for one in parameters
        )


class MySQLVendor(Vendor):
    OF_TABLE = "WHERE table_schema = COALESCE(:schema, DATABASE()) AND table_name = :name"
    name = "mysql"
    columns = f"""SELECT column_name, CAST(data_type AS CHAR)
    FROM information_schema.columns {OF_TABLE}"""
    unique = f"""SELECT column_name, index_name, index_name = 'PRIMARY'
    FROM information_schema.statistics {OF_TABLE} AND non_unique = 0 ORDER BY seq_in_index"""
    weak_engine = f"""SELECT engine FROM information_schema.tables
    JOIN information_schema.engines USING (engine) {OF_TABLE} AND transactions = 'NO'"""
    same_text = "CAST(CONVERT({} USING utf8mb4) AS BINARY) = CAST(%s AS BINARY)"

    def parameter(self, value: Any) -> Any:
        if isinstance(value, (float, Decimal)) and not isfinite(value):
            raise ValueError(f"MySQL cannot store {value}")
        # Check all other types, because PyMySQL would silently store ``str(value)``.
        return value if isinstance(value, (Decimal, UUID, date, time, timedelta)) else _plain(value)


class SqliteVendor(Vendor):
    name = "sqlite"
    columns = "SELECT name, type FROM pragma_table_xinfo(:name, COALESCE(:schema, 'main'))"
    unique = """SELECT * FROM (SELECT name, '', 1 FROM pragma_table_info(:name) WHERE pk ORDER BY pk
    LIMIT -1) UNION ALL SELECT part.name, whole.name, 0 FROM pragma_index_list(:name) AS whole,
    pragma_index_info(whole.name) AS part WHERE whole.`unique` AND NOT whole.partial"""
    same_text = "{} COLLATE BINARY = %s"
    default = Expression("NULL")  # SQLite's UPDATE does not know the keyword DEFAULT
    DEFAULTS = """SELECT name, dflt_value FROM pragma_table_xinfo(:name, COALESCE(:schema, 'main'))
    WHERE dflt_value IS NOT NULL"""
    # Matches a word that a column's definition takes for a text, as in ``DEFAULT pending``.
    WORD = re.compile(r'(?i)(?!(?:null|true|false|current_\w+)$)([a-z_]\w*)|"([^"\']*)"')

    def defaults(self, ask: Ask, **table: str | None) -> dict[str, Expression]:
        defaults: dict[str, Expression] = {}
        for column, sql in ask(self.DEFAULTS, **table):
            word = self.WORD.fullmatch(sql)
            value = f"({sql})" if word is None else f"'{word[1] or word[2]}'"
            defaults[f"`{column.lower()}`"] = Expression(value)
        return defaults

    def parameter(self, value: Any) -> Any:
        import sqlite3

        # Apply the registered adapters, such as Django's adapter for decimals.
        value = _plain(sqlite3.adapt(value, sqlite3.PrepareProtocol, value))
        if isinstance(value, int) and not -(2**63) <= value < 2**63:
            raise OverflowError("SQLite cannot store an int of more than 64 bits")
        if isinstance(value, float) and isnan(value):
            raise ValueError("SQLite cannot store nan")
        return value


def _plain(value: Any) -> Any:
    """Convert a value, such as an enum member, to its built-in base type. Raises ``TypeError``."""
    if value is None:
        return None
    if isinstance(value, str):
        return value.encode().decode()  # this raises for a lone surrogate
    if issubclass(type(value), (bytes, bytearray, memoryview)):
        return bytes(value)
    if isinstance(value, (int, float)):
        return int(value) if isinstance(value, int) else float(value)
    raise TypeError(f"the database's driver takes no {type_name(value)}")
