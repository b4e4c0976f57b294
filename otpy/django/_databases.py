"""A database of ``DATABASES``, as the address that otpy's own connections need.

The ledger and elections do not use Django's connections, because those have no deadlines.
"""

from dataclasses import dataclass
from typing import Any

from django.db import connections

from otpy.django._mysql_options import url_for
from otpy.django._settings import is_testing
from otpy.terms.errors import StoreRefused

OF_PSYCOPG = (  # not parameters of libpq
    *("autocommit", "client_encoding", "connection_factory", "context", "cursor_factory"),
    *("prepare_threshold", "row_factory"),
)
ADVICE = {
    "postgresql": "put HOST, PORT, USER and PASSWORD there, and libpq's parameters into OPTIONS",
    "mysql": "put USER, PASSWORD and HOST there, not into an option file. HOST 'localhost' means "
    "TCP, so give a socket by its path. For a certificate that does not name the host, write "
    "OPTIONS = {'ssl': {'ca': FILE, 'check_hostname': False}}",
}


@dataclass(frozen=True)
class Address:
    """The function that returns the present address of a database on a server."""

    alias: str
    vendor: str
    name: str  # fixed, so that a process which outlives the tests never gets the real database

    def __call__(self) -> str:
        wrapper: Any = connections.create_connection(self.alias)
        wrapper.settings_dict = {**wrapper.settings_dict, "NAME": self.name}
        if self.vendor != "mysql":
            return _conninfo(wrapper)
        is_pymysql = wrapper.Database.__name__ == "pymysql"
        return url_for(wrapper.get_connection_params(), is_pymysql)

    @property
    def otpy_advice(self) -> str:
        """What a ``Dialer`` adds to the error of a failed connection."""
        cause = f"otpy connects by itself, with the settings in DATABASES[{self.alias!r}]"
        return f". {cause}. If only Django can connect, {ADVICE[self.vendor]}"


def address_of(alias: str) -> Address:
    """Return the address of a database, or of its test database. Raises ``StoreRefused``."""
    if alias not in connections:
        known = ", ".join(map(repr, connections))
        raise StoreRefused(f"DATABASES has no {alias!r}; expected one of {known}")
    wrapper: Any = connections.create_connection(alias)
    if is_testing():  # a test that may not use the database would get the real one here
        wrapper.ensure_connection()
        wrapper.close()
    if wrapper.vendor in ("postgresql", "mysql", "sqlite"):
        return Address(alias, wrapper.vendor, wrapper.settings_dict["NAME"])
    raise StoreRefused(
        f"DATABASES[{alias!r}] has the engine {wrapper.settings_dict['ENGINE']}, but otpy needs "
        "PostgreSQL, MySQL, MariaDB or SQLite; name another database, or give the URL of a store"
    )


def _conninfo(wrapper: Any) -> str:
    given: dict[str, Any] = wrapper.get_connection_params()
    if role := wrapper.settings_dict["OPTIONS"].get("assume_role"):
        escaped = role.replace(" ", r"\ ")
        given["options"] = f"{given.get('options', '')} -c role={escaped}"
    texts = {
        name: str(value).replace("\\", "\\\\").replace("'", "\\'")
        for name, value in given.items()
        if value is not None and name not in OF_PSYCOPG
    }
    return " ".join(f"{name}='{text}'" for name, text in texts.items())
