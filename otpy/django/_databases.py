"""A database of ``DATABASES``, as the address that otpy's own connections need.

The ledger and elections do not use Django's connections, because those have no deadlines.
"""

import configparser
import os
from dataclasses import dataclass
from pathlib import PurePath
from typing import Any
from urllib.parse import quote, urlencode

from django.db import connections

from otpy.django._settings import is_testing
from otpy.terms.errors import StoreRefused

OF_PSYCOPG = ("prepare_threshold", "autocommit", "client_encoding")  # not parameters of libpq
MYSQL_FILE_KEYS = {"socket": "unix_socket", "db": "database", "passwd": "password"}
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
        is_mysql = self.vendor == "mysql"
        return _mysql_url(wrapper.get_connection_params()) if is_mysql else _conninfo(wrapper)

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
        if isinstance(value, (str, int, PurePath)) and name not in OF_PSYCOPG
    }
    return " ".join(f"{name}='{text}'" for name, text in texts.items())


def _mysql_url(params: dict[str, Any]) -> str:
    given = {MYSQL_FILE_KEYS.get(name, name): value for name, value in params.items()}
    given = _option_file(given.get("read_default_file"), given.get("read_default_group")) | given
    tls: Any = given.get("ssl")
    options = {name: value for name, value in given.items() if name.startswith("ssl_") and value}
    if hasattr(tls, "items"):
        options |= {f"ssl_{name}": tls[name] for name in ("ca", "cert", "key") if tls.get(name)}
        if tls.get("ca") and not tls.get("check_hostname"):
            options.setdefault("ssl_mode", "VERIFY_CA")  # as mysqlclient does
    if tls:
        options["ssl"] = "true"
    if given.get("unix_socket"):
        options["unix_socket"] = given["unix_socket"]
    user, password, host, database = (
        quote(str(given.get(name, "")), safe="")
        for name in ("user", "password", "host", "database")
    )
    query = urlencode(options, quote_via=quote)
    return f"mysql://{user}:{password}@{host}:{given.get('port', '')}/{database}?{query}"


def _option_file(path: str | None, group: str | None) -> dict[str, Any]:
    """Return what a file such as ``my.cnf`` says about the connection."""
    parser = configparser.RawConfigParser(allow_no_value=True, strict=False)
    parser.read([os.path.expanduser(path)] if path else [])
    found: dict[str, Any] = {}
    for section in ("client", group):
        if section is not None and parser.has_section(section):
            for name, value in parser.items(section):
                key = name.replace("-", "_")
                found[MYSQL_FILE_KEYS.get(key, key)] = (value or "").strip("'\"")
    return found
