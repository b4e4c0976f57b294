"""Connections to PostgreSQL for code that must load without the optional driver."""

from typing import TYPE_CHECKING

from otpy._stores.server_url import needing

if TYPE_CHECKING:
    from otpy._stores.postgres_connection import Database


def database_of(url: object, prefers_utf8: bool = False) -> "Database":
    """Return a connection that is not open yet. Raises ``BadArgument`` and ``StoreRefused``."""
    with needing("PostgreSQL", "psycopg", "postgres"):
        from otpy._stores.postgres_connection import Database
    return Database(url, prefers_utf8)
