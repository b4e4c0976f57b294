"""JSON over HTTP for the stores that speak it, with a deadline for each request.

A request goes to one server: the first that takes the connection. If that gives no answer,
``StoreError`` is raised and the next request goes to the next server.
"""

import json
import re
import ssl
from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection, HTTPException, HTTPMessage, HTTPResponse
from typing import Any, Literal, TypeAlias
from urllib.parse import urlsplit

from otpy._stores.address import Changing, checked_address, is_function
from otpy._stores.credentials import TlsFiles
from otpy._stores.dialer import Dialer
from otpy._stores.route import Host, is_socket_path
from otpy._system import clocks
from otpy.terms.errors import BadArgument, StoreError
from otpy.terms.secrets import trimmed
from otpy.terms.texts import shown, shown_address
from otpy.terms.values import INFINITE, is_iterable

READ_BYTES = 65_536  # bytes read at once
LARGEST_ANSWER = 16 << 20  # bytes of an answer; the answers of an election are far smaller


@dataclass(frozen=True, slots=True)
class Answer:
    """The answer of a server, whatever its status."""

    status: int
    body: bytes
    headers: HTTPMessage

    @property
    def json(self) -> Any:
        """The body as JSON. Raises ``StoreError`` if it is something else, such as an HTML page."""
        try:
            return json.loads(self.body)
        except ValueError:
            raise StoreError(f"expected JSON, got {self.status} {shown(self.body[:200])}") from None


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The URL of a server. ``host`` may be the path of a Unix socket."""

    tls: bool
    host: str
    port: int
    path: str = ""

    def __str__(self) -> str:
        if is_socket_path(self.host):
            return f"unix://{self.host}"
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"http{'s' if self.tls else ''}://{host}:{self.port}{self.path}"


# Whether an address without a scheme means TLS. With "always", even ``http://`` does.
UsesTls: TypeAlias = bool | Literal["always"]
Headers: TypeAlias = Mapping[str, str] | None
Urls: TypeAlias = str | Sequence[str] | Callable[[], str | Sequence[str]]
Endpoints: TypeAlias = tuple[Endpoint, ...] | Changing[tuple[Endpoint, ...]]


def _parsed(url: object, port: int | None, tls: UsesTls) -> Endpoint | None:
    text = trimmed(url) if isinstance(url, str) else ""
    scheme = "https" if tls else "http"
    try:
        parts = urlsplit(text if "://" in text else f"{scheme}://{text}")
        given = parts.port
    except ValueError:
        return None
    if parts.username or parts.password or parts.query or parts.fragment:
        return None
    if parts.scheme == "unix" and parts.path and not parts.netloc:
        return Endpoint(False, parts.path, 0)
    # After a password with a "/", the "@" is in the path.
    if parts.scheme not in ("http", "https") or not parts.hostname or "@" in parts.path:
        return None
    is_tls = parts.scheme == "https" or tls == "always"
    port = given or port or (443 if is_tls else 80)
    return Endpoint(is_tls, parts.hostname, port, parts.path.rstrip("/"))


def frozen_urls(what: str, urls: object, option: str = "endpoints") -> Any:
    """Return the URLs as a value that never changes. Raises ``BadArgument``."""
    if urls is None or isinstance(urls, str) or is_function(urls):
        return urls
    # A URL that a library has taken apart is a tuple, too.
    if isinstance(urls, bytes) or hasattr(urls, "password") or not is_iterable(urls):
        raise BadArgument(f"{what}({option}={shown_address(urls)}): expected URLs")
    return tuple(urls)


def endpoints_of(
    what: str, urls: Urls, port: int | None, tls: UsesTls, option: str = "endpoints"
) -> Endpoints:
    """Return the endpoints for URLs in a list or separated by commas. Raises ``BadArgument``."""
    return checked_address(urls, partial(_listed, what, option, port, tls))


def _listed(
    what: str, option: str, port: int | None, tls: UsesTls, urls: Any
) -> tuple[Endpoint, ...]:
    urls = frozen_urls(what, urls, option)
    is_text = isinstance(urls, str)
    if not (urls or is_text):
        raise BadArgument(f"{what}({option}=[]): expected at least one URL")
    items = filter(trimmed, re.split(r"[,\n]", urls)) if is_text else urls
    found = [_parsed(url, port, tls) for url in items]
    if found and None not in found:
        return tuple(filter(None, found))
    bad = urls if is_text else urls[found.index(None)]  # whole, since a password may have a comma
    expected = f"a URL such as {_parsed('10.0.0.1', port, tls)}"
    if isinstance(bad, str) and ("@" in bad or "?" in bad):
        expected += "; a user, a password or a token is an option of its own"
    raise BadArgument(f"{what}: {option}={shown_address(bad)}: expected {expected}")


class Http(Dialer[tuple[Endpoint, ...], HTTPConnection]):
    """A connection to one of several endpoints, kept open between requests.

    A server's certificate must have the ``server_name``, or else the host of its endpoint.
    """

    def __init__(
        self,
        endpoints: Endpoints,
        tls: ssl.SSLContext | TlsFiles | None = None,
        server_name: str | None = None,
    ) -> None:
        super().__init__("HTTP", endpoints, self._open)
        self.tls = tls or TlsFiles(None, None, None)
        self._server_name = server_name
        self._context: ssl.SSLContext | None = None  # the TLS context of the latest connection

    @property
    def endpoint(self) -> Endpoint:
        return self.url[self.index]

    @property
    def may_use_tls(self) -> bool:
        return self._changing is not None or any(at.tls for at in self.url)

    def check_files(self) -> None:
        """Raise ``BadArgument`` if an endpoint may need a file of TLS that cannot be used."""
        if isinstance(self.tls, TlsFiles) and self.may_use_tls:
            self.tls.context()

    def _hosts_of(self, url: tuple[Endpoint, ...]) -> list[Host]:
        return [(one.host, one.port) for one in url]

    def _described(self, name: str, resolved: str, port: int) -> str:
        return f"{self.endpoint}{resolved}"

    def ask(
        self, method: str, path: str, timeout: float, body: Any = None, headers: Headers = None
    ) -> Answer:
        """Make a request, with ``body`` as JSON. Raises ``StoreError`` without an answer."""
        until = clocks.monotonic() + timeout
        if self.connection is not None and self._context is not self._tls():
            self.close()  # a server judges a certificate at each request, and it has been replaced
        while True:
            kept, connection, response = self.connection, self.connected(until), None
            try:
                response = self._send(connection, method, path, body, headers, until)
                content = _read(connection, response, until)
            except (OSError, HTTPException) as error:
                was_idle = connection is kept and response is None
                if not (was_idle and isinstance(error, (ConnectionError, ssl.SSLEOFError))):
                    raise StoreError(self.failed(error)) from None
                continue  # the server had closed the connection
            if response.will_close:
                self.close()
            return Answer(response.status, content, response.headers)

    def lines(
        self,
        method: str,
        path: str,
        seconds: float,
        body: Any = None,
        headers: Headers = None,
        *,
        first: float,
        silence: float = INFINITE,
    ) -> Generator[bytes]:
        """Yield the lines of an answer that goes on, until it ends or ``seconds`` have passed.

        The first item is the status as bytes. Raises ``StoreError`` as ``ask``, also if the answer
        has not begun after ``first`` seconds, or if nothing comes for ``silence`` seconds.
        """
        until = clocks.monotonic() + seconds
        begun = clocks.monotonic() + first
        self.close()
        connection, response = self.connected(begun), None
        try:
            response = self._send(connection, method, path, body, headers, begun)
            yield str(response.status).encode()
            rest = b""
            while piece := _piece(connection, response, min(until, clocks.monotonic() + silence)):
                *lines, rest = (rest + piece).split(b"\n")
                yield from lines
            if rest:
                yield rest
        except (OSError, HTTPException) as error:
            if not (response and isinstance(error, TimeoutError) and clocks.monotonic() >= until):
                raise StoreError(self.failed(error)) from None
        finally:
            if self.connection is connection:  # a generator may be closed late
                self.close()

    def next_endpoint(self) -> None:
        """Prefer the other servers from now on."""
        self.failed("")

    def _tls(self) -> ssl.SSLContext | None:
        """Return the TLS settings for the endpoint as they are now, or None if it has no TLS."""
        if not self.endpoint.tls:
            return None
        try:
            return self.tls.context() if isinstance(self.tls, TlsFiles) else self.tls
        except BadArgument as error:
            raise StoreError(str(error)) from None

    def _open(self, address: str, until: float) -> HTTPConnection:
        at, is_unix, self._context = self.endpoint, is_socket_path(address), self._tls()
        connection = HTTPConnection("localhost" if is_unix else at.host, at.port or 80)
        connection.default_port = 443 if at.tls else 80  # the header "Host" leaves it out
        connection.sock = self.socket_to(address, until, self._context, self._server_name)
        return connection

    def _send(
        self,
        connection: HTTPConnection,
        method: str,
        path: str,
        body: Any,
        headers: Headers,
        until: float,
    ) -> HTTPResponse:
        given = {"Accept": "application/json", **(headers or {})}
        if body is not None:
            given.setdefault("Content-Type", "application/json")
        data = None if body is None else json.dumps(body).encode()
        try:
            _limit(connection, until)
            connection.request(method, self.endpoint.path + path, data, given)
            _limit(connection, until)
            return connection.getresponse()
        except BaseException as error:
            self.close()
            if isinstance(error, OSError) or not isinstance(error, ValueError):
                raise
        # The text of that error would show the header, which has the token.
        raise HTTPException("the token or the URL has characters that HTTP forbids")


def _read(connection: HTTPConnection, response: HTTPResponse, until: float) -> bytes:
    content = bytearray()
    while piece := _piece(connection, response, until):
        content += piece
        if len(content) > LARGEST_ANSWER:
            raise HTTPException(f"an answer of more than {LARGEST_ANSWER} bytes")
    response.close()  # else the connection takes no further request
    return bytes(content)


def _piece(connection: HTTPConnection, response: HTTPResponse, until: float) -> bytes:
    _limit(connection, until)
    return response.read1(READ_BYTES)


def _limit(connection: HTTPConnection, until: float) -> None:
    # After the last byte of an answer the connection may have closed its socket already.
    if connection.sock is not None:
        if (left := until - clocks.monotonic()) <= 0:
            raise TimeoutError
        connection.sock.settimeout(left)
