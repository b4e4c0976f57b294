"""What is known of PostgreSQL without its driver, which is imported for the first connection."""

import re
from typing import TYPE_CHECKING

from otpy._stores.server_url import missing_driver
from otpy.terms.errors import StoreError
from otpy.terms.secrets import trimmed

if TYPE_CHECKING:
    from otpy._stores.postgres_connection import Database

SCHEME = r"(?i)postgres(ql)?(\+\w+)?://"  # SQLAlchemy names the driver behind a "+"
NO_RIGHT = "42501"  # an SQLSTATE


def is_postgres_url(text: str) -> bool:
    """Return whether a string is a URL of PostgreSQL, in any of the forms that otpy takes."""
    return re.match(SCHEME, trimmed(text)) is not None


def database_of(url: object) -> "Database":
    """Return the connections to a database, not yet open. Raises ``BadArgument``.

    Raises ``StoreRefused`` if psycopg is missing.
    """
    try:
        from otpy._stores.postgres_connection import Database
    except ImportError as error:
        raise missing_driver("PostgreSQL", "psycopg", "postgres", error) from error
    return Database(url)


def sqlstate(error: StoreError) -> str | None:
    """Return the SQLSTATE of an error that the server has given."""
    return getattr(error.__cause__, "sqlstate", None)
