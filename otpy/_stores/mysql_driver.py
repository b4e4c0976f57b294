"""Connections to MySQL for code that must load without the optional driver."""

from typing import TYPE_CHECKING

from otpy._stores.address import checked_address
from otpy._stores.mysql import mysql_url
from otpy._stores.server_url import needing
from otpy.terms.errors import StoreError

if TYPE_CHECKING:
    from otpy._stores.mysql_connection import Primary


def code_of(error: StoreError) -> int:
    from otpy._stores.mysql_connection import error_code

    return error_code(error.__cause__)


def primary_of(url: object, for_jobs: bool = False) -> "Primary":
    """Return a connection that is not open yet. Raises ``BadArgument`` and ``StoreRefused``."""
    parts = checked_address(url, mysql_url)
    with needing("MySQL", "PyMySQL", "mysql"):
        from otpy._stores.mysql_connection import Primary
    return Primary(parts, for_jobs)
