"""The URL or connection string of PostgreSQL, as libpq's parameters for each of its hosts.

No error shows the password. libpq takes the pieces of a password with ``/`` or ``@`` for the port,
the host or the database, so every text passes through ``without``.
"""

import os
import re
from dataclasses import dataclass
from typing import Any, NamedTuple
from urllib.parse import unquote

import psycopg
from psycopg import pq
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from otpy._stores.host_options import has_bad_port, is_port, listed_hosts, split_port
from otpy._stores.postgres import SCHEME
from otpy._stores.route import Host, is_socket_path
from otpy._stores.server_url import BAD_PORT, check_database, parsed
from otpy._system.users import home_folders
from otpy.terms.errors import BadArgument, StoreRefused
from otpy.terms.secrets import trimmed

Params = dict[str, Any]  # libpq's parameters, for one host

SEVERAL = {"host": "PGHOST", "hostaddr": "PGHOSTADDR", "port": "PGPORT"}  # one item for each host
FILES = ("sslrootcert", "sslcert", "sslkey", "sslcrl")
# From the weakest to the strictest. asyncpg's ``ssl=`` has the same values, with the same meanings.
SSL_MODES = ("disable", "allow", "prefer", "require", "verify-ca", "verify-full")
# Options that tune an engine with asyncpg, and say nothing about how to reach the server.
ENGINE_OPTIONS = ("prepared_statement_cache_size", "command_timeout")
# A URL up to its query. libpq looks for the user and password first, so they may contain a "?".
BEFORE_QUERY = re.compile(r"postgresql://(?:[^@/]*@)?[^?]*")
DEFAULTS: Params = {
    "fallback_application_name": "otpy",
    "client_encoding": "utf8",
    # Seconds. A connection that only listens must notice that the server's host has vanished.
    "keepalives_idle": 10,
    "keepalives_interval": 5,
    "keepalives_count": 3,
}
EXAMPLE = "postgresql://user@host/db"
DEFAULT_CERTIFICATE = ".postgresql/postgresql.crt"  # the client's, in the home folder
NO_FILE = f"{os.devnull}/none"
TLS_ADVICE = "otpy takes libpq's options for TLS, such as sslmode=verify-full and sslrootcert=FILE"


@dataclass(frozen=True, repr=False)
class Conninfo:
    """A connection string, and the parameters for each of its hosts."""

    text: str
    params: list[Params]
    hosts: list[Host]
    has_service: bool  # if so, the hosts may come from a file that changes


class _Server(NamedTuple):
    """The parameters that differ between servers. An empty one has libpq's default."""

    host: str
    port: str
    hostaddr: str = ""


def conninfo_of(conninfo: object) -> Conninfo:
    """Return what a URL or a connection string says. Raises ``BadArgument``."""
    return parsed(conninfo, _parse, EXAMPLE, _for_libpq)


def without_denied_certificate(params: Params) -> Params:
    """Return parameters with which a home folder that may not be entered has no certificate.

    Otherwise libpq gives up on TLS when it looks there, as under systemd's ``ProtectHome=yes``.
    Raises ``StoreRefused`` if that folder decides whether the server is verified.
    """
    denied: list[str] = []
    for home in home_folders():  # which of them counts depends on the version of libpq
        try:
            os.stat(os.path.join(home, DEFAULT_CERTIFICATE))
        except PermissionError:
            denied.append(home)
        except OSError:
            continue
        else:
            return params
    if not denied:
        return params
    settings = _completed(params)
    if settings.get("sslcert") or settings.get("sslcertmode") == "disable":
        return params
    home = os.path.expanduser("~")
    if home in denied and settings.get("sslmode") == "require" and not settings.get("sslrootcert"):
        raise StoreRefused(
            f"sslmode=require verifies the server if {home}/.postgresql/root.crt exists, but this "
            "program may not look there; name the file of the authority with sslrootcert=, or set "
            "HOME to a folder that the program may read"
        )
    return {**params, "sslcert": NO_FILE}


def _completed(given: Params) -> dict[str, str]:
    """Return the parameters with what libpq adds from a service file and from its variables."""
    # libpq has no function for this, but it completes the parameters before it checks them.
    invalid: Params = {**given, "target_session_attrs": "none"}
    never_connected = pq.PGconn.connect_start(make_conninfo(**invalid).encode())
    try:
        found = never_connected.info
        return {one.keyword.decode(): os.fsdecode(one.val) for one in found if one.val}
    finally:
        never_connected.finish()


def _for_libpq(conninfo: str) -> str:
    """Return a URL in one of the forms that other tools take as libpq takes it."""
    text = trimmed(conninfo)
    scheme = re.match(SCHEME, text)
    if scheme is None:
        return text
    authority, slash, rest = text[scheme.end() :].partition("/")
    authority, mark, query = authority.partition("?")
    user, at, hosts = authority.rpartition("@")  # libpq would end the password at its first "@"
    return f"postgresql://{user.replace('@', '%40')}{at}{hosts}{mark}{query}{slash}{rest}"


def _split_query(conninfo: str) -> tuple[str, list[str]]:
    """Return a URL up to its query, and the options in the query, which are not yet decoded."""
    base = BEFORE_QUERY.match(conninfo)
    if base is None or base[0] == conninfo:
        return conninfo, []
    return base[0], conninfo[base.end() + 1 :].split("&")


def _query_values(conninfo: str, name: str) -> list[str]:
    """Return all values of an option in a URL's query, of which libpq keeps only the last."""
    _, options = _split_query(conninfo)
    pairs = (option.partition("=") for option in options)
    return [unquote(value) for key, _, value in pairs if unquote(key) == name]


def _without_asyncpg(conninfo: str) -> tuple[str, list[str]]:
    """Return a URL without the options of asyncpg, and the TLS modes that its ``ssl=`` asks for.

    ``ssl=true`` stays in the URL, because it is libpq's own spelling of ``sslmode=require``.
    """
    base, options = _split_query(conninfo)
    if not options:
        return conninfo, []
    kept: list[str] = []
    modes: list[str] = []
    for option in options:
        name, _, value = map(unquote, option.partition("="))
        mode = value.lower().replace("_", "-")  # asyncpg also takes "verify_full"
        if name == "ssl" and mode in SSL_MODES:
            modes.append(mode)
        elif name not in ENGINE_OPTIONS:
            kept.append(option)
    return f"{base}?{'&'.join(kept)}", modes


def _options(conninfo: str) -> Params:
    """Return the options of a connection string, under libpq's names. Raises ``BadArgument``."""
    text, modes = _without_asyncpg(conninfo)
    try:
        given: Params = conninfo_to_dict(text)
    except UnicodeError:  # hide this error, because its message would show part of the password
        raise BadArgument("a part is not valid UTF-8; write a % in a password as %25") from None
    except psycopg.Error as error:
        why = str(error).strip().replace(text, "...")
        if why.endswith('"ssl"'):
            why += f" (in a URL, ssl= takes one of {', '.join(SSL_MODES)})"
        elif re.search(r'"\w*(ssl|tls)\w*"$', why):  # such as pg8000's ``ssl_context``
            why += f" ({TLS_ADVICE})"
        raise BadArgument(why) from None
    if "sslmode" in given:
        mode = given["sslmode"].lower()
        if mode not in SSL_MODES:
            raise BadArgument(f"sslmode={mode}: expected one of {', '.join(SSL_MODES)}")
        modes.append(mode)
    if modes:
        given["sslmode"] = max(modes, key=SSL_MODES.index)
    return given


def _pop_servers(given: Params, has_service: bool) -> list[_Server]:
    """Remove the lists of hosts and ports, and pair them as libpq does. Raises ``BadArgument``."""
    variables = {name: os.environ.get(variable, "") for name, variable in SEVERAL.items()}
    defaults = _completed(given) if has_service else variables
    lists: dict[str, list[str]] = {}
    for name in SEVERAL:
        items = str(given.pop(name, None) or defaults.get(name, ""))
        lists[name] = [trimmed(item) for item in items.split(",")]
    for port in lists["port"]:
        if not is_port(port):
            raise BadArgument(f"port={port}: expected a number from 1 to 65535")
    count = max(len(lists["host"]), len(lists["hostaddr"]))
    for name, several in lists.items():
        if len(several) not in (1, count):
            raise BadArgument(f"{name}={','.join(several)}: expected one, or one for each host")
    return [
        _Server(**{name: found[at % len(found)] for name, found in lists.items()})
        for at in range(count)
    ]


def _with_all_hosts(url: str, last: list[_Server]) -> list[_Server]:
    """Return the servers of every ``host=`` in a URL, given libpq's reading of the last one.

    The servers that libpq can reach by itself come first, because a URL that works with libpq must
    keep its server. For the same reason, a further host whose port is not known is skipped instead
    of refused. The path of a socket may really end in ":5432", so it is tried in both readings.
    """
    servers = [
        one for one in last if is_socket_path(one.host) or split_port(one.host) == (one.host, "")
    ]
    for written in _earlier_servers(url, last) + last:
        host, port = split_port(written.host)
        server = _Server(host, port or written.port)
        if is_port(server.port) and server not in servers:
            servers.append(server)
    return servers or last


def _earlier_servers(url: str, last: list[_Server]) -> list[_Server]:
    """Return the hosts before the last ``host=``, with the port for those that have none."""
    values = _query_values(url, "host")
    ports = _query_values(url, "port")
    if len(ports) != len(values):
        # If the last hosts have different ports, this is not a valid port, so none is guessed.
        shared_port = ",".join({server.port for server in last})
        ports = [shared_port] * len(values)
    return [
        _Server(host, port)
        for value, port in zip(values[:-1], ports[:-1], strict=True)
        for host in listed_hosts([value])
    ]


def _parse(conninfo: str) -> Conninfo:
    if base := BEFORE_QUERY.match(conninfo):
        check_database(base[0].removeprefix("postgresql://").partition("/")[2])
    given = _options(conninfo)
    for name in FILES:
        path = given.get(name)
        if path and path != "system" and not os.path.isfile(path):
            given[name] = os.path.expanduser(path)
            if not os.path.isfile(given[name]):
                raise BadArgument(f"{name}={path}: there is no such file")
    if any(map(has_bad_port, listed_hosts(_query_values(conninfo, "host")))):
        raise BadArgument(f"in a host=, {BAD_PORT}; write each host as in host=db1:5432")
    has_service = bool(given.get("service") or os.environ.get("PGSERVICE"))
    servers = _pop_servers(given, has_service)
    if any("@" in one.host and not is_socket_path(one.host) for one in servers):
        raise BadArgument("the host has an '@'")  # DNS would get the end of the password
    # With ``hostaddr``, a host is only a name for TLS and passwords, and selects no server.
    if _query_values(conninfo, "host") and not any(server.hostaddr for server in servers):
        servers = _with_all_hosts(conninfo, servers)
    params: list[Params] = [
        {
            **DEFAULTS,
            **given,
            # libpq need not check for a standby, because ``Connection.check_primary`` does.
            "target_session_attrs": "any",
            **{name: item for name, item in server._asdict().items() if item},
        }
        for server in servers
    ]
    hosts = [(p.get("hostaddr") or p.get("host", ""), int(p.get("port", 5432))) for p in params]
    return Conninfo(conninfo, params, hosts, has_service)
