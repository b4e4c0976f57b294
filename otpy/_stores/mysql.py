"""URLs of MySQL and MariaDB, as SQLAlchemy, Celery and dj-database-url write them."""

import re
import ssl
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from otpy._stores.route import Host
from otpy._stores.server_url import ServerUrl, Tls, Verification, check_database, parsed
from otpy.terms.errors import BadArgument
from otpy.terms.secrets import trimmed

PORT = 3306
SCHEME = r"(?i)((db|sqla|sqlalchemy)\+)?(mysql(2|gis|-connector)?|mariadb)(\+\w+)?://"
EXAMPLE = "mysql://USER:PASSWORD@HOST/DATABASE"
TLS_FILES = ("ssl_ca", "ssl_cert", "ssl_key")
TLS_OPTIONS = (*TLS_FILES, "ssl_capath", "ssl_cipher", "tls_version", "ssl_mode")
# What PyMySQL, mysql-connector and MariaDB's client have in place of ``ssl_mode``.
NAME_CHECKS = ("ssl_verify_identity", "ssl_check_hostname", "ssl_verify_server_cert")
TLS_FLAGS = ("ssl", "ssl_disabled", "ssl_verify_cert", *NAME_CHECKS)
KNOWN = ", ".join(["unix_socket", *TLS_OPTIONS])
MODES: dict[str, Verification] = {  # from the weakest to the strictest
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


class UrlWithContext(str):
    """A URL with the option ``ssl_context``, which is refused in a plain str, and that context."""

    ssl_context: ssl.SSLContext

    def context(self) -> ssl.SSLContext:
        """Return the user's own settings, in place of those of a ``Tls``."""
        return self.ssl_context


@dataclass(slots=True)
class MySQLUrl:
    """A database on one of several servers. ``tls`` is used where the server has it."""

    hosts: list[Host]
    user: str
    password: str = field(repr=False)
    database: str
    tls: Tls | UrlWithContext | None = field(repr=False)
    needs_tls: bool


def is_mysql_url(text: str) -> bool:
    return re.match(SCHEME, trimmed(text)) is not None


def mysql_url(url: object) -> MySQLUrl:
    """Return what a URL says. Raises ``BadArgument``."""
    parse = partial(_parse, url if isinstance(url, UrlWithContext) else None)
    return parsed(url, parse, EXAMPLE, lambda text: trimmed(text).strip("'\""))


def _parse(own_tls: UrlWithContext | None, text: str) -> MySQLUrl:
    if not is_mysql_url(text):
        raise BadArgument("the scheme is neither mysql nor mariadb")
    url = ServerUrl.of(text)
    path = url.options.pop("unix_socket", None)
    hosts = [(path, 0)] if path else url.hosts(PORT)
    if not (database := url.path.strip("/")):
        raise BadArgument("the name of the database is missing")
    if not url.authority:
        check_database(database)
    if own_tls is not None:
        return MySQLUrl(hosts, url.user, url.password, database, own_tls, needs_tls=True)
    mode = _mode(url)
    files = url.files(TLS_FILES, url.options.pop("ssl_capath", None) or None)
    tls = Tls(files, MODES[mode], url.options.pop("ssl_cipher", None), _least_version(url))
    url.check_rest(IGNORED, KNOWN)
    needs_tls = mode not in ("disabled", "preferred")
    wanted = None if mode == "disabled" else tls
    return MySQLUrl(hosts, url.user, url.password, database, wanted, needs_tls)


def _mode(url: ServerUrl) -> str:
    """Return the strictest ``ssl_mode`` that any of the options amounts to."""
    options = url.options
    mode = (options.pop("ssl_mode", None) or options.pop("sslmode", "")).lower().replace("-", "_")
    if mode and mode not in MODES:
        raise BadArgument(f"ssl_mode is none of {', '.join(MODES).upper()}")
    is_wanted, is_disabled, checks_cert, *checks_name = map(url.flag, TLS_FLAGS)
    if is_disabled and not mode:
        return "disabled"
    has_authority = options.get("ssl_ca") or options.get("ssl_capath")
    asked = [mode] if mode else []
    if any(checks_name):
        asked.append("verify_identity")
    if checks_cert or (has_authority and checks_cert is None and mode in ("", "required")):
        asked.append("verify_ca" if mode or False in checks_name else "verify_identity")
    if is_wanted or (not mode and any(map(options.get, (*TLS_FILES, "ssl_cipher")))):
        asked.append("required")
    default = "disabled" if is_wanted is False else "preferred"
    return max(asked, key=list(MODES).index, default=default)


def _least_version(url: ServerUrl) -> ssl.TLSVersion | None:
    """Remove ``tls_version``, and return the version that it demands above Python's TLS 1.2."""
    versions = re.findall(r"[\w.]+", url.options.pop("tls_version", "").lower())
    if not versions or "tlsv1.2" in versions:
        return None
    if "tlsv1.3" not in versions:
        raise BadArgument("tls_version has neither TLSv1.2 nor TLSv1.3")
    return ssl.TLSVersion.TLSv1_3
