"""Parses the ``cluster=`` setting, and derives a node's name and options from it."""

import hashlib
import ipaddress
import os
import re
import secrets
from collections.abc import Generator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import PurePath
from typing import Any, Literal

from msgspec.structs import replace

from otpy._cluster.options import NodeOptions
from otpy._distribution._listing import NoDatabase, is_none
from otpy._distribution._machines.dialing import bare
from otpy._distribution.cookie import MAKE_COOKIE, cookie_for_test, cookie_of
from otpy._distribution.start import MeshOptions, _is_all
from otpy._distribution.strategies import Here, OpenDirectory
from otpy._joining.listing import TableListing
from otpy._joining.table import TIMEOUT, MySQLTable, NodeTable, PostgresTable, patiently
from otpy._runtime._test_program import is_test_program
from otpy._runtime.arguments import checked_path
from otpy._runtime.framework import JOINED
from otpy._stores import address, mysql, postgres
from otpy._stores.owner import without_node
from otpy._system import clocks
from otpy._system.sockets import plain_host, source_address
from otpy.terms.errors import BadArgument, NodeError, StoreError, StoreRefused, WeakCookie
from otpy.terms.names import is_node_name
from otpy.terms.secrets import trimmed
from otpy.terms.texts import shown, shown_address

Kind = Literal["none", "sqlite", "postgres", "mysql"]
TABLES = {"postgres": PostgresTable, "mysql": MySQLTable}
SETTING = "OTPY_CLUSTER or cluster="
NO_COOKIE = (
    f"{SETTING} names a database, so the cluster needs a cookie. Give all its nodes and commands "
    f"the same secret in OTPY_COOKIE. If it has none yet, make one with: {MAKE_COOKIE}"
)
TEST_COOKIE = cookie_for_test()  # shared by the nodes in an OS process that runs tests
LOOPBACK = "127.0.0.1"
# These addresses are used to find this host's address on the default route. They are reserved for
# documentation, so no more specific route should match them.
ELSEWHERE = ("198.51.100.1", "2001:db8::1")


def database_of(cluster: object) -> Any:
    """Convert a URL object or a database alias to a URL, or to a function that returns one.

    Any other value that is not a str, such as a function, is returned unchanged.
    """
    given = address.plain_url(cluster)
    if not isinstance(given, str):
        return given
    text = address.unquoted(given)
    return (JOINED.framework and JOINED.framework.database(text)) or text


def kind_of(url: object) -> Kind:
    """Return the kind of database that a URL refers to. Raises ``BadArgument``."""
    text = address.unquoted(url)
    if is_none(text):
        return "none"
    if isinstance(url, PurePath) or re.match(r"(?i)sqlite(\+\w*)?://", text):
        return "sqlite"
    if postgres.is_postgres_address(text):
        return "postgres"
    if mysql.is_mysql_url(text):
        return "mysql"
    alias = "" if JOINED.framework is None else "an alias in DATABASES, "
    raise BadArgument(
        f"{SETTING} is {address.shown_unknown(url)}; expected {alias}a URL that begins with "
        "postgresql://, mysql:// or sqlite://, or none where copies cannot reach each other"
    )


def has_table(cluster: object) -> bool:
    """Return whether the setting refers to a PostgreSQL or MySQL database.

    If the setting is a function, the result is True and the function is not called.
    """
    database = database_of(cluster)
    return address.is_function(database) or kind_of(database) in TABLES


def check_setting(options: MeshOptions) -> None:
    """Validate the setting without connecting to the database. Raises ``BadArgument``."""
    name: object = options.cluster_name
    if not isinstance(name, str) or not trimmed(name).isprintable() or "://" in name:
        raise BadArgument(
            f"OTPY_CLUSTER_NAME or cluster_name= is {shown_address(name)}; expected a word such "
            "as 'shop'"
        )
    if options.discovery or options.network is not None:
        other = "discovery= (or --discovery, OTPY_DISCOVERY)" if options.discovery else "network="
        raise BadArgument(f"{SETTING} replaces {other}; remove one of the two")
    database = database_of(options.cluster)
    if not address.is_function(database) and (table := TABLES.get(kind_of(database))):
        with suppress(StoreRefused):  # a missing driver is reported later, by ``applied``
            table(database, name, False)  # this parses the URL, and does not connect


class UnusableCookie(WeakCookie, NoDatabase):
    """The cookie for a database is missing or too short, so a web worker must run no children."""


def _lacks_cookie(options: MeshOptions) -> bool:
    """Return whether no cookie is given. The user's file would differ from host to host."""
    return options.cookie is None and not is_test_program()


def check_has_cookie(options: MeshOptions) -> None:
    """Raise ``WeakCookie`` if the setting needs a cookie, and there is none. Does not connect."""
    if _lacks_cookie(options):
        with suppress(StoreError):  # the URL's function may work by the time the node starts
            if _present_kind(database_of(options.cluster)) in TABLES:
                raise WeakCookie(NO_COOKIE)


@contextmanager
def applied[Options: MeshOptions](
    name: str, options: Options, seconds: float
) -> Generator[tuple[str, Options]]:
    """Yield the node's name and options. This implements ``_distribution.start.joining``."""
    check_setting(options)
    _check_rest(name, options)
    options = replace(options, cookie=options.cookie or cookie_of(os.environ))
    until = clocks.monotonic() + seconds
    database, cluster = database_of(options.cluster), address.unquoted(options.cluster_name)
    kind = patiently(partial(_present_kind, database), until)
    if kind not in TABLES:
        full_name = _completed(name, _given_host(options) or LOOPBACK)
        yield full_name, replace(_on_this_machine(options, cluster), is_apart=kind == "none")
        return
    if _lacks_cookie(options):
        raise UnusableCookie(NO_COOKIE)
    cookie = options.cookie or TEST_COOKIE
    try:
        table = TABLES[kind](database, cluster, not options.inspects)
    except StoreRefused as error:  # the database driver is not installed
        raise NoDatabase(f"{SETTING} cannot be used: {error}") from None
    listing = TableListing(table, cookie, until)
    try:
        if "@" not in name:
            name = _completed(name, _given_host(options) or _own_address(table, until))
        listed = replace(options, listing=listing, directory=None, discovery=[])
        yield name, replace(listed, cookie=cookie, cluster=database, cluster_name=cluster)
    except BaseException as error:
        listing.close()
        if isinstance(error, WeakCookie):
            raise UnusableCookie(*error.args) from None
        raise


def _check_rest(name: Any, options: MeshOptions) -> None:
    """Check the name and the other options, before the start waits for the database."""
    if not (isinstance(name, str) and name and is_node_name(_completed(name, LOOPBACK))):
        raise NodeError(f"{shown(name)} is not a node's name; expected 'app' or 'app@10.0.0.5'")
    if isinstance(options, NodeOptions) and options.state_dir is not None and "@" not in name:
        raise BadArgument(
            f"a state_dir belongs to one name, but with {SETTING} the name {name!r} gets a new "
            f"suffix at each start; give the node a full name, such as {name}@10.0.0.5"
        )
    replace(options, discovery=None).checked(_completed(name, LOOPBACK))


def _present_kind(database: object) -> Kind:
    if not address.is_function(database):
        return kind_of(database)
    with without_node({}):
        return address.Changing[Kind](database, kind_of).read(clocks.monotonic() + TIMEOUT)


def unique_name(short: str) -> str:
    """Return a unique node name. It has a random part, because process ids repeat in containers."""
    return f"{short}-{secrets.token_hex(3)}-{os.getpid()}"


def _completed(name: str, host: str) -> str:
    return name if "@" in name else f"{unique_name(name)}@{host}"


def _given_host(options: MeshOptions) -> str | None:
    host = bare(options.host or "")
    return host if host and not _is_all(host) else None


def _own_address(table: NodeTable, until: float) -> str:
    """Return the address at which the other hosts most likely reach this one."""
    if private := trimmed(os.environ.get("FLY_PRIVATE_IP", "")):
        return private
    if local_end := patiently(table.local_address, until):
        parsed = ipaddress.ip_address(plain_host(local_end))
        if not (parsed.is_loopback or parsed.is_link_local):
            return str(parsed)
    for elsewhere in ELSEWHERE:
        with suppress(OSError):
            return source_address(elsewhere)  # this looks up the route and sends no packet
    return LOOPBACK


def _on_this_machine[Options: MeshOptions](options: Options, cluster: str) -> Options:
    """Return options that limit discovery to this machine's nodes with the same cluster name."""
    if not cluster or options.discovery is not None:
        return options
    suffix = f"-{hashlib.sha256(cluster.encode()).hexdigest()[:12]}"
    if options.directory is None:
        return replace(options, discovery=[_NamedDirectory(suffix)])
    return replace(options, directory=checked_path("directory", options.directory) / suffix[1:])


class _NamedDirectory:
    """A strategy like ``LocalDirectory()``, with ``suffix`` appended to the folders' names."""

    def __init__(self, suffix: str) -> None:
        self.suffix = suffix

    def open(self, here: Here) -> OpenDirectory:
        return OpenDirectory(None, here.entry, self.suffix)
