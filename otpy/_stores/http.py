"""JSON over HTTP for the stores that speak it, with a deadline for each request.

A request goes to one server: one address of one endpoint. If that gives no answer, ``StoreError``
is raised and the next request goes to the next server (``route.py``). Sockets belong to the
current process, so killing it ends a wait.
"""

import http.client
import json
import re
import socket
import ssl
import time
from collections.abc import Generator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from otpy._stores.credentials import TlsFiles
from otpy._stores.credentials import tls_context as tls_context
from otpy._stores.route import Route, is_socket_path, route_to, share_of
from otpy.runtime import resources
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
    headers: http.client.HTTPMessage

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


def endpoint(what: str, url: object, port: int | None, tls: bool = False) -> Endpoint:
    """Return the endpoint for a URL, or for ``host`` or ``host:port``. Raises ``BadArgument``.

    Without ``port`` a URL that has none leads to 80 or 443.
    """
    found = _parsed(url, port, tls)
    if found is None:
        raise _bad_url(what, url, port, tls)
    return found


def _parsed(url: object, port: int | None, tls: bool) -> Endpoint | None:
    text = trimmed(url) if isinstance(url, str) else ""
    try:
        parts = urlsplit(text if "://" in text else f"http{'s' * tls}://{text}")
        given = parts.port
    except ValueError:
        return None
    if parts.username or parts.password or parts.query or parts.fragment:
        return None
    if parts.scheme == "unix" and parts.path and not parts.netloc:
        return Endpoint(False, parts.path, 0)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        return None
    is_tls = parts.scheme == "https"
    port = given or port or (443 if is_tls else 80)
    return Endpoint(is_tls, parts.hostname, port, parts.path.rstrip("/"))


def _bad_url(what: str, url: object, port: int | None, tls: bool) -> BadArgument:
    example = f"http{'s' * tls}://10.0.0.1:{port or (443 if tls else 80)}"
    has_secret = isinstance(url, str) and ("@" in url or "?" in url)
    more = "; a user, a password or a token is an option of its own" if has_secret else ""
    return BadArgument(f"{what}={shown_address(url)}: expected a URL such as {example}{more}")


def frozen_urls(
    what: str, urls: str | Sequence[str] | None, option: str = "endpoints"
) -> str | tuple[str, ...] | None:
    """Return the URLs as a value that never changes. Raises ``BadArgument``."""
    if urls is None or isinstance(urls, str):
        return urls
    if isinstance(urls, bytes) or not is_iterable(urls):
        raise BadArgument(f"{what}({option}={shown_address(urls)}): expected URLs")
    return tuple(urls)


def endpoints_of(
    what: str,
    urls: str | Sequence[str],
    port: int | None,
    tls: bool,
    option: str = "endpoints",
) -> tuple[Endpoint, ...]:
    """Return the endpoints for URLs in a list or separated by commas. Raises ``BadArgument``."""
    named = f"{what}: {option}"
    if not isinstance(urls, str):
        if not urls:
            raise BadArgument(f"{what}({option}=[]): expected at least one URL")
        return tuple(endpoint(named, url, port, tls) for url in urls)
    found = [_parsed(url, port, tls) for url in re.split(r"[,\n]", urls) if trimmed(url)]
    if not found or None in found:
        raise _bad_url(named, urls, port, tls)  # as a whole, because a password may have a comma
    return tuple(one for one in found if one is not None)


class Http:
    """A connection to one of several endpoints, kept open between requests."""

    def __init__(
        self, endpoints: Sequence[Endpoint], tls: ssl.SSLContext | TlsFiles | None = None
    ) -> None:
        self.endpoints = tuple(endpoints)
        self.tls = tls or TlsFiles(None, None, None)
        self._server: tuple[int, str | None] = (0, None)  # the latest endpoint and its address
        self._connection: http.client.HTTPConnection | None = None
        self._context: ssl.SSLContext | None = None  # of the latest connection

    @property
    def endpoint(self) -> Endpoint:
        """The endpoint of the latest request."""
        return self.endpoints[self._server[0]]

    @property
    def route(self) -> Route:
        """The order in which the current node tries the servers."""
        return route_to([(one.host, one.port) for one in self.endpoints])

    def ask(
        self,
        method: str,
        path: str,
        timeout: float,
        body: Any = None,
        headers: Mapping[str, str] | None = None,
    ) -> Answer:
        """Make a request, with ``body`` as JSON. Raises ``StoreError`` without an answer."""
        until = time.monotonic() + timeout
        if self._connection is not None and self._context is not self._tls():
            self.close()  # a server judges a certificate at each request, and it has been replaced
        index = None if self._connection is None else self._server[0]
        while True:
            kept, self._connection = self._connection, None
            try:
                connection = kept or self._connect(until, index)
                response = self._send(connection, method, path, body, headers, until)
            except (http.client.RemoteDisconnected, ConnectionError, ssl.SSLEOFError) as error:
                if kept is not None:
                    kept.close()
                    continue  # the server had closed the idle connection
                raise self._failed(error) from None
            except (OSError, http.client.HTTPException) as error:
                raise self._failed(error) from None
            try:
                answer = Answer(
                    response.status, _read(connection, response, until), response.headers
                )
            except (OSError, http.client.HTTPException) as error:
                connection.close()
                raise self._failed(error) from None
            if kept is None:
                self.route.works(*self._server)
            if response.will_close:
                connection.close()
            else:
                self._connection = connection
            return answer

    def lines(
        self,
        method: str,
        path: str,
        seconds: float,
        body: Any = None,
        headers: Mapping[str, str] | None = None,
        *,
        first: float,
        silence: float = INFINITE,
    ) -> Generator[bytes, None, None]:
        """Yield the lines of an answer that goes on, until it ends or ``seconds`` have passed.

        The first item is the status as bytes. Raises ``StoreError`` as ``ask``, also if the answer
        has not begun after ``first`` seconds, or if nothing comes for ``silence`` seconds.
        """
        until = time.monotonic() + seconds
        begun = time.monotonic() + first
        try:
            connection = self._connect(begun)
        except (OSError, http.client.HTTPException) as error:
            raise self._failed(error) from None
        with closing(connection):
            try:
                response = self._send(connection, method, path, body, headers, begun)
            except (OSError, http.client.HTTPException) as error:
                raise self._failed(error) from None
            try:
                yield str(response.status).encode()
                rest = b""
                while True:
                    _limit(connection, min(until, time.monotonic() + silence))
                    piece = response.read1(READ_BYTES)
                    if not piece:
                        if rest:
                            yield rest
                        return
                    *lines, rest = (rest + piece).split(b"\n")
                    yield from lines
            except (OSError, http.client.HTTPException) as error:
                if isinstance(error, TimeoutError) and time.monotonic() >= until:
                    return
                raise self._failed(error) from None

    def next_endpoint(self) -> None:
        """Prefer the other servers from now on."""
        self.route.failed(*self._server)
        self.close()

    def close(self) -> None:
        """Close the connection."""
        kept, self._connection = self._connection, None
        if kept is not None:
            kept.close()

    def _tls(self) -> ssl.SSLContext | None:
        """Return the TLS settings for the endpoint as they are now, or None if it has no TLS."""
        if not self.endpoint.tls:
            return None
        try:
            return self.tls.context() if isinstance(self.tls, TlsFiles) else self.tls
        except BadArgument as error:
            raise StoreError(str(error)) from None

    def _connect(self, until: float, index: int | None = None) -> http.client.HTTPConnection:
        """Connect to the first address that takes it, of this endpoint or else of the best one."""
        route = self.route
        if index is None:
            index = route.hosts()[0]
        self._server = (index, None)
        at, self._context = self.endpoint, self._tls()
        *others, last = addresses = route.addresses(index, until)
        for tried, address in enumerate(others):
            try:
                return self._connect_to(at, address, share_of(until, len(addresses) - tried))
            except OSError:
                if time.monotonic() >= until:
                    raise
                route.failed(index, address)
        return self._connect_to(at, last, until)

    def _connect_to(self, at: Endpoint, address: str, until: float) -> http.client.HTTPConnection:
        self._server = (self._server[0], address)
        is_unix = is_socket_path(address)
        family = (
            socket.AF_UNIX if is_unix else socket.AF_INET6 if ":" in address else socket.AF_INET
        )
        sock = resources.own(socket.socket(family))
        try:
            sock.settimeout(_left(until))
            if is_unix:
                sock.connect(address)
            else:
                sock.connect(socket.getaddrinfo(address, at.port, family, socket.SOCK_STREAM)[0][4])
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self._context is not None:
                sock.settimeout(_left(until))
                sock = resources.own(self._context.wrap_socket(sock, server_hostname=at.host))
        except BaseException:
            sock.close()
            raise
        connection = http.client.HTTPConnection("localhost" if is_unix else at.host, at.port or 80)
        connection.default_port = 443 if at.tls else 80  # the header "Host" leaves it out
        connection.sock = sock
        return connection

    def _send(
        self,
        connection: http.client.HTTPConnection,
        method: str,
        path: str,
        body: Any,
        headers: Mapping[str, str] | None,
        until: float,
    ) -> http.client.HTTPResponse:
        given = {"Accept": "application/json", **(headers or {})}
        if body is not None:
            given.setdefault("Content-Type", "application/json")
        data = None if body is None else json.dumps(body).encode()
        try:
            _limit(connection, until)
            connection.request(method, self.endpoint.path + path, data, given)
            _limit(connection, until)
            return connection.getresponse()
        except ValueError as error:
            connection.close()
            if isinstance(error, OSError):
                raise
        except BaseException:
            connection.close()
            raise
        # The text of that error would show the header, which has the token.
        raise http.client.HTTPException("the token or the URL has characters that HTTP forbids")

    def _failed(self, error: Exception) -> StoreError:
        at, address = self.endpoint, self._server[1]
        self.next_endpoint()
        is_silent = isinstance(error, TimeoutError) and address is not None
        why = "no answer in time" if is_silent else str(error) or repr(error)
        return StoreError(f"{at}{'' if address in (None, at.host) else f' ({address})'}: {why}")


def _read(
    connection: http.client.HTTPConnection, response: http.client.HTTPResponse, until: float
) -> bytes:
    pieces: list[bytes] = []
    size = 0
    while True:
        _limit(connection, until)
        piece = response.read1(READ_BYTES)
        if not piece:
            response.close()  # else the connection takes no further request
            return b"".join(pieces)
        pieces.append(piece)
        size += len(piece)
        if size > LARGEST_ANSWER:
            raise http.client.HTTPException(f"an answer of more than {LARGEST_ANSWER} bytes")


def _limit(connection: http.client.HTTPConnection, until: float) -> None:
    # After the last byte of an answer the connection may have closed its socket already.
    if connection.sock is not None:
        connection.sock.settimeout(_left(until))


def _left(until: float) -> float:
    left = until - time.monotonic()
    if left <= 0:
        raise TimeoutError("no answer in time")
    return left
