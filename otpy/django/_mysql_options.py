"""What Django passes to its MySQL driver, as the URL of the same server with the same TLS.

Django uses PyMySQL, or else mysqlclient, which wraps the C library of MySQL or MariaDB. The two
differ in how they read option files, and in what they verify by default.
"""

import configparser
import os
import re
import ssl
from typing import Any
from urllib.parse import quote, urlencode

from otpy._stores.mysql import TLS_FLAGS, TLS_OPTIONS, UrlWithContext
from otpy._stores.server_url import is_of_tls, needing
from otpy.terms.errors import StoreRefused

Options = dict[str, Any]

LOGIN = ("user", "password", "host", "port", "database", "unix_socket", "protocol")
SYNONYMS = {
    "db": "database",
    "passwd": "password",
    "socket": "unix_socket",
    "sslmode": "ssl_mode",
    "ssl_verify_mode": "ssl_verify_cert",
    "tls_versions": "tls_version",
}
# Other ways to write the value of a flag. In an option file, one without a value is true.
FLAG_SPELLINGS = {
    "": "1",
    "on": "1",
    "required": "1",
    "optional": "1",
    "2": "1",
    "off": "0",
    "none": "0",
}
CLIENT_SSL = 2048  # a bit of ``client_flag``
# What the C library reads, in addition to the group that the user names.
C_GROUPS = ("client", "client-server", "client-mariadb")
C_SWITCHES = ("ssl", "ssl_mode", "ssl_verify_server_cert")  # with these, a file can weaken its TLS
C_VARIABLES = {"port": "MYSQL_TCP_PORT", "unix_socket": "MYSQL_UNIX_PORT", "password": "MYSQL_PWD"}
# A comment after a value, or an escape. The C libraries of MySQL and MariaDB disagree on the first.
C_SYNTAX = re.compile(r"""^(?!(['"]).*\1$).*\s#|\\[btnrs\\'"]""")
IN_SETTINGS = "put its settings into DATABASES, or into one file that read_default_file names"


def url_for(params: Options, is_pymysql: bool) -> str:
    """Return the URL for the arguments of a driver's ``connect``. Raises ``StoreRefused``."""
    given = {_name(name): value for name, value in params.items() if value not in (None, "")}
    options = _defaults(given, is_pymysql)
    context = given.get("ssl")
    if isinstance(context, ssl.SSLContext) and not given.get("ssl_disabled"):
        if others := [name for name in given if is_of_tls(name) and name != "ssl" and given[name]]:
            raise StoreRefused(f"OPTIONS has both an SSLContext and {others[0]}; remove one")
        url = UrlWithContext(_url(options | given, {"ssl_context": "given"}, is_pymysql))
        url.ssl_context = context
        return url
    options |= _flattened(given, is_pymysql)
    if (
        is_pymysql
        and (options.get("ssl_ca") or options.get("ssl_capath"))
        and "ssl_ca" not in given
    ):
        options.setdefault("ssl_verify_identity", options.get("ssl_check_hostname", True))
    return _url(options, _tls(options), is_pymysql)


def _name(written: str) -> str:
    name = re.sub("^(loose_)?(enable_)?", "", written.lower().replace("-", "_"))
    return SYNONYMS.get(name, name)


def _url(options: Options, query: dict[str, str], is_pymysql: bool) -> str:
    user, password, host, database = (
        quote(str(options.get(name, "")), safe="")
        for name in ("user", "password", "host", "database")
    )
    is_local = host in ("", "localhost") and options.get("protocol", "").lower() != "tcp"
    if options.get("unix_socket") and (is_local or is_pymysql):
        query = {**query, "unix_socket": str(options["unix_socket"])}
    server = f"{host}:{options.get('port') or ''}"
    return f"mysql://{user}:{password}@{server}/{database}?{urlencode(query, quote_via=quote)}"


def _flattened(given: Options, is_pymysql: bool) -> Options:
    """Return the arguments with the items of the dict ``ssl`` as options such as ``ssl_ca``."""
    tls: Any = given.get("ssl")
    found: Options = {}
    if hasattr(tls, "items"):
        for key, value in tls.items():
            name = _name(re.sub("^(ssl[-_])?", "ssl_", key))
            # Any item turns TLS on, so people make one up, as in {"use_tls": True}.
            if value not in (None, "") and (name in TLS_FLAGS or not isinstance(value, bool)):
                found[name] = value
        if not is_pymysql and (tls.get("ca") or tls.get("capath")):
            found.setdefault("ssl_check_hostname", False)
    found |= {name: value for name, value in given.items() if name != "ssl"}
    if tls or given.get("client_flag", 0) & CLIENT_SSL:
        found["ssl"] = True
    return found


def _tls(options: Options) -> dict[str, str]:
    """Return the options of TLS for a URL. Raises ``StoreRefused`` for one that otpy lacks."""
    query: dict[str, str] = {}
    for name, value in options.items():
        if name in TLS_FLAGS:
            query[name] = FLAG_SPELLINGS.get(word := str(value).lower(), word)
        elif name in TLS_OPTIONS:
            query[name] = str(value)
        elif is_of_tls(name) and value and FLAG_SPELLINGS.get(str(value).lower()) != "0":
            raise StoreRefused(
                f"otpy cannot honour the TLS setting {name}, and does not connect without it; "
                "remove it, or let PyMySQL and otpy share an ssl.SSLContext as OPTIONS['ssl']"
            )
    return query


def _defaults(given: Options, is_pymysql: bool) -> Options:
    """Return what the driver takes from option files and variables for a missing argument."""
    path, group = given.get("read_default_file"), given.get("read_default_group")
    if "option_files" in given:
        raise StoreRefused(f"otpy does not read mysql-connector's option_files; {IN_SETTINGS}")
    if group and not path:
        raise StoreRefused(f"otpy does not search for the read_default_group; {IN_SETTINGS}")
    if is_pymysql:
        return _option_file(path, (group or "client",), given, is_pymysql) if path else {}
    found = {name: os.environ[one] for name, one in C_VARIABLES.items() if one in os.environ}
    groups = (*C_GROUPS, group or "client")
    return found | (_option_file(path, groups, given, is_pymysql) if path else {})


def _option_file(path: str, groups: tuple[str, ...], given: Options, is_pymysql: bool) -> Options:
    """Return the login and the TLS settings in a file such as ``my.cnf``, unless ``given``.

    Raises ``StoreRefused`` where the C library would find more in the file than PyMySQL's parser.
    """
    parser = _parsed(path)
    found: Options = {}
    for section in parser.sections():
        is_read = section in groups if is_pymysql else section.lower() in map(str.lower, groups)
        for key, written in parser.items(section):
            if key.startswith("!include") and not is_pymysql:
                raise StoreRefused(f"otpy does not follow !include in {path}; {IN_SETTINGS}")
            name = _name(key)
            is_used = name in LOGIN or (is_of_tls(name) and not re.match("skip_|disable_", name))
            if not (is_read and is_used) or name in given:
                continue
            if not is_pymysql and C_SYNTAX.search(written or ""):
                raise StoreRefused(
                    f"the value of {key} in {path} has a comment or an escape, which otpy does not "
                    "read; give the comment a line of its own, or put the value into DATABASES"
                )
            value = parser.get(section, key) if written else ""
            if not _weakens(name, value) or (name in C_SWITCHES and not is_pymysql):
                found[name] = value
    return found


def _weakens(name: str, value: str) -> bool:
    """Return whether an option weakens TLS. otpy obeys such an option only if the driver does."""
    if name == "ssl_mode":
        return value.lower() in ("disabled", "preferred")
    is_off = FLAG_SPELLINGS.get(value.lower(), value.lower()) in ("0", "false", "no")
    return name == "ssl_disabled" or (name in TLS_FLAGS and is_off)


def _parsed(path: str) -> configparser.RawConfigParser:
    """Read an option file with PyMySQL's parser. Like the drivers, skip one that is missing."""
    with needing("MySQL", "PyMySQL", "mysql"):
        from pymysql.optionfile import Parser  # type: ignore[import-untyped,unused-ignore]
    parser: configparser.RawConfigParser = Parser(strict=False)
    try:
        with open(os.path.expanduser(path), encoding="utf-8-sig", errors="replace") as file:
            parser.read_file(map(str.lstrip, file))  # an indented line would continue a value
    except OSError:
        return parser
    except configparser.MissingSectionHeaderError as error:
        why = "follow !include" if error.line.startswith("!include") else "read an option"
        why = f"otpy does not {why} before the first [group], as in line {error.lineno}"
    except configparser.ParsingError as error:
        why = f"otpy finds no option in line {error.errors[0][0]}"
    else:
        return parser
    # The parser's own error quotes the line, which may have the password.
    raise StoreRefused(f"{why} of {path}; {IN_SETTINGS}")
