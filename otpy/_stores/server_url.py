"""The URL of a Redis or MySQL server, taken apart. No error shows its password."""

import re
import ssl
from collections.abc import Callable, Collection, Generator, Iterable
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Literal
from urllib.parse import unquote

from otpy._stores.credentials import TlsFiles
from otpy._stores.host_options import HOST, is_port, listed_hosts, split_port
from otpy._stores.route import Host
from otpy._system.gil import IS_FREE_THREADED
from otpy.terms.errors import BadArgument, StoreRefused
from otpy.terms.secrets import HIDDEN, without
from otpy.terms.texts import shown_address

Verification = Literal["identity", "authority", "none"]

URL = r"(?s)(?P<scheme>[\w+.-]+)://(?P<authority>[^/?]*)(?P<path>[^?]*)(?:\?(?P<query>.*))?"
BAD_PORT = "the port is not a number from 1 to 65535"
ENCODE = "; in a URL, write a password as urllib.parse.quote(password, safe='') returns it"
FLAGS = {"1": True, "true": True, "yes": True, "0": False, "false": False, "no": False}


@dataclass(slots=True)
class ServerUrl:
    """The parts of a URL, decoded. The names of options are in lower case, with underscores."""

    scheme: str
    user: str
    password: str = field(repr=False)
    authority: str  # the hosts, not yet decoded
    path: str
    options: dict[str, str] = field(repr=False)

    @classmethod
    def of(cls, text: str) -> "ServerUrl":
        """Take a URL apart. Raises ``BadArgument``."""
        found = re.fullmatch(URL, text)
        if found is None:
            raise BadArgument("this is not a URL")
        credentials, _, authority = found["authority"].rpartition("@")
        if authority and "@" in found["path"]:
            raise BadArgument("the path has an '@'")
        user, _, password = credentials.partition(":")
        pairs = [pair.partition("=") for pair in (found["query"] or "").split("&") if pair]
        if any("@" in name for name, _, _ in pairs):
            raise BadArgument("the name of an option has an '@'")
        options = merged(
            (name.lower().replace("-", "_"), unquote(value)) for name, _, value in pairs
        )
        if hosts := [unquote(value) for name, _, value in pairs if name == "host"]:
            options["host"] = ",".join(hosts)
        user = options.pop("username", None) or options.pop("user", None) or unquote(user)
        password = options.pop("password", None) or unquote(password)
        scheme = found["scheme"].lower()
        return cls(scheme, user, password, authority, unquote(found["path"]), options)

    def hosts(self, default_port: int) -> list[Host]:
        """Remove the option ``host``, and return its hosts, or else those before the path.

        Raises ``BadArgument``.
        """
        hosts: list[Host] = []
        for one in map(str.strip, self.authority.split(",")):
            if not HOST.fullmatch(one):
                raise BadArgument(BAD_PORT)
            name, port = _host(one, default_port)
            hosts.append((unquote(name), port))
        _, shared_port = hosts[0]
        listed = listed_hosts([self.options.pop("host", "")])
        return [_host(one, shared_port) for one in listed] or hosts

    def flag(self, name: str) -> bool | None:
        value = self.options.pop(name, None)
        if value is not None and value.lower() not in FLAGS:
            raise BadArgument(f"{name}={value} is neither true nor false")
        return None if value is None else FLAGS[value.lower()]

    def files(self, names: tuple[str, str, str], folder: str | None = None) -> TlsFiles:
        ca, cert, key = (self.options.pop(name, None) or None for name in names)
        return TlsFiles(ca, cert, key, names, folder)

    def check_rest(self, ignored: Collection[str], known: str) -> None:
        """Raise ``BadArgument`` for an option that is left: it may be a mistyped one of TLS."""
        for name in self.options:
            if name not in ignored:
                raise BadArgument(f"the option {name!r} is not one of {known}")


def merged(options: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the last value of each option. Raises ``BadArgument`` if those of TLS disagree."""
    found: dict[str, str] = {}
    for name, value in options:
        if is_of_tls(name) and found.get(name, value) != value:
            raise BadArgument(f"the option {name!r} has two different values")
        found[name] = value
    return found


def is_of_tls(option: str) -> bool:
    return "ssl" in option or "tls" in option


def check_database(name: str) -> None:
    """Raise ``BadArgument`` if a URL's path looks like the end of a password, and a server.

    Another piece of that password would be sent to DNS as the name of the host.
    """
    if re.search("@.*[:/]", name):
        raise BadArgument("the path has an '@' (in the name of a database, write it as %40)")


def _host(text: str, default_port: int) -> Host:
    name, port = split_port(text)
    if not is_port(port):
        raise BadArgument(BAD_PORT)
    return name or "localhost", int(port or default_port)


def parsed[T](
    url: object, parse: Callable[[str], T], example: str, tidy: Callable[[str], str]
) -> T:
    """Return ``parse(tidy(url))``. Raises ``BadArgument``, which does not show the password."""
    if not isinstance(url, str):
        raise BadArgument(f"{shown_address(url)}: expected a str such as {example}")
    text = tidy(url)
    try:
        return parse(text)
    except BadArgument as error:
        why = without(str(error), text)
    hint = ENCODE if HIDDEN in why else ""
    if unsure := re.search(r"(?s)://(.*[/?].*)@", text):  # all of this may be the password
        as_password = f"://:{unsure[1]}@"
        for spelling in (as_password, as_password.lower().replace("-", "_")):  # as in ``options``
            why = without(why, spelling)
        hint = ENCODE
    raise BadArgument(f"{shown_address(text)}: {why}; expected a URL such as {example}{hint}")


@dataclass(frozen=True, slots=True)
class Tls:
    """The TLS settings of a server. Raises ``BadArgument`` if they cannot be used."""

    files: TlsFiles
    verification: Verification
    ciphers: str | None = None  # in OpenSSL's notation
    least_version: ssl.TLSVersion | None = None

    def __post_init__(self) -> None:
        if self.files.is_given or self.ciphers:
            self.context()

    def context(self) -> ssl.SSLContext:
        if self.verification == "none" and not self.files.is_given:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # it takes long to load authorities
        else:
            context = self.files.context()
        context.check_hostname = self.verification == "identity"
        if self.verification == "none":
            context.verify_mode = ssl.CERT_NONE
        if self.least_version:
            context.minimum_version = self.least_version
        if self.ciphers:
            try:
                context.set_ciphers(self.ciphers)
            except ssl.SSLError:
                raise BadArgument(f"OpenSSL has none of the ciphers {self.ciphers}") from None
        return context


@contextmanager
def needing(store: str, driver: str, extra: str) -> Generator[None]:
    """Surround the import of a store's driver. Raises ``StoreRefused`` if it is not installed."""
    try:
        yield
    except ImportError as error:
        lacks_libpq = "no pq wrapper" in str(error)  # as on a Mac that has the extra
        package = "psycopg[binary]" if lacks_libpq else f"otpy-actors[{extra}]"
        remedy = f"install it with: pip install '{package}'"
        if lacks_libpq and IS_FREE_THREADED:  # psycopg[binary] has no wheel for this build
            remedy = "install your system's libpq, for example with: apt install libpq5"
        raise StoreRefused(f"{store} needs {driver} ({error}); {remedy}") from error
