"""Parses the database URL of a horde's ``store=`` or of ``election.in_database``."""

import os
from pathlib import PurePath
from typing import Literal

from otpy._stores.address import shown_unknown, sqlite_path, unquoted
from otpy._stores.mysql import is_mysql_url
from otpy._stores.postgres import is_postgres_address
from otpy.terms.errors import BadArgument

Vendor = Literal["sqlite", "postgresql", "mysql"]
EXPECTED = "sqlite:///FILE, postgresql://USER@HOST/DATABASE or mysql://USER@HOST/DATABASE"


def database_at(url: object, folder: str, argument: str) -> tuple[Vendor, str]:
    """Return the kind of a database, and its URL or file. A relative path starts at ``folder``.

    Raises ``BadArgument``, which names the ``argument``. A database in memory is refused as well,
    because each connection would get a new one.
    """
    text = unquoted(url)
    path = sqlite_path(url)
    if path and not (path.endswith(":memory:") or "mode=memory" in text or "\0" in path):
        return "sqlite", os.path.join(folder, path)
    if is_postgres_address(text):
        return "postgresql", text
    if is_mysql_url(text):
        return "mysql", text
    raise BadArgument(f"{argument}={shown_unknown(url)}; expected {EXPECTED}")


def refuse_sqlite(election: str, url: object) -> None:
    text = unquoted(url)
    if isinstance(url, PurePath) or text.lower().startswith(("sqlite:", "sqlite+")):
        raise BadArgument(
            f"{election}(url={shown_unknown(url)}): this is a database of SQLite; use "
            "election.in_database(name, url), which works with SQLite, PostgreSQL and MySQL"
        )
