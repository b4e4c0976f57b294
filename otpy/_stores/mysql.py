"""URLs of MySQL and MariaDB, as SQLAlchemy, Celery and dj-database-url write them."""

import re
from dataclasses import dataclass, field
from typing import Final

from otpy._stores.route import Host
from otpy._stores.server_url import ServerUrl, Tls, Verification, parsed
from otpy.terms.errors import BadArgument
from otpy.terms.secrets import trimmed

PORT = 3306
SCHEME = r"(?i)((db|sqla|sqlalchemy)\+)?(mysql(2|gis|-connector)?|mariadb)(\+\w+)?://"
EXAMPLE = "mysql://USER:PASSWORD@HOST/DATABASE"
TLS_FILES = ("ssl_ca", "ssl_cert", "ssl_key")
KNOWN = ", ".join(["unix_socket", *TLS_FILES, "ssl_mode"])
MODES: dict[str, Verification] = {
    "disabled": "none",
    "preferred": "none",
    "required": "none",
    "verify_ca": "authority",
    "verify_identity": "identity",
}
# Options of other clients. otpy has its own timeouts, character set and session settings.
IGNORED = (
    *("autocommit", "binary_prefix", "charset", "collation", "connect_timeout", "init_command"),
    *("local_infile", "read_timeout", "reconnect", "sql_mode", "use_unicode", "write_timeout"),
)

NOW: Final = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))"
IS_READ_ONLY = "SELECT @@read_only, @@innodb_read_only"
# Numbers of errors.
LOCKED = (1205, 3572)  # a wait for a lock is over, or was not allowed
NO_TABLE = 1146
NO_RIGHT = (1044, 1142, 1143)


@dataclass(slots=True)
class MySQLUrl:
    """A database on one of several servers. ``tls`` is used where the server has it."""

    hosts: list[Host]
    user: str
    password: str = field(repr=False)
    database: str
    tls: Tls | None
    needs_tls: bool


def is_mysql_url(text: str) -> bool:
    """Return whether a string has one of the schemes of MySQL."""
    return re.match(SCHEME, trimmed(text)) is not None


def mysql_url(url: object) -> MySQLUrl:
    """Return what a URL says. Raises ``BadArgument``."""
    return parsed(url, _parse, EXAMPLE, lambda text: trimmed(text).strip("'\""))


def _parse(text: str) -> MySQLUrl:
    if not is_mysql_url(text):
        raise BadArgument("the scheme is neither mysql nor mariadb")
    url = ServerUrl.of(text)
    path = url.options.pop("unix_socket", None)
    hosts = [(path, 0)] if path else url.hosts(PORT)
    if not (database := url.path.strip("/")):
        raise BadArgument("the name of the database is missing")
    mode = _mode(url)
    tls = Tls(url, TLS_FILES, MODES[mode])
    url.check_rest(IGNORED, KNOWN)
    needs_tls = mode not in ("disabled", "preferred")
    wanted = None if mode == "disabled" else tls
    return MySQLUrl(hosts, url.user, url.password, database, wanted, needs_tls)


def _mode(url: ServerUrl) -> str:
    """Return the ``ssl_mode`` that is given, or that PyMySQL's options amount to."""
    options = url.options
    mode = (options.pop("ssl_mode", None) or options.pop("sslmode", "")).lower().replace("-", "_")
    names = ("ssl", "ssl_disabled", "ssl_verify_cert", "ssl_verify_identity", "ssl_check_hostname")
    is_wanted, is_disabled, checks_cert, *checks_name = map(url.flag, names)
    if mode:
        if mode not in MODES:
            raise BadArgument(f"ssl_mode is none of {', '.join(MODES).upper()}")
        return mode
    if is_disabled or is_wanted is False:
        return "disabled"
    if any(checks_name):
        return "verify_identity"
    if checks_cert or (options.get("ssl_ca") and checks_cert is None):
        return "verify_ca" if False in checks_name else "verify_identity"
    return "required" if is_wanted or any(map(options.get, TLS_FILES)) else "preferred"
