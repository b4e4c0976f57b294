"""JSON over HTTP for the stores that speak it, with a deadline for each request.

A request goes to one endpoint. If that gives no answer, ``StoreError`` is raised and the next
request goes to the next endpoint. Sockets belong to the current process, so killing it ends a wait.
"""

import http.client
import json
import os
import socket
import ssl
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from otpy.runtime import resources
from otpy.terms.errors import BadArgument, StoreError
from otpy.terms.texts import shown
from otpy.terms.values import INFINITE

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
    """The address of one server."""

    tls: bool
    host: str
    port: int
    path: str = ""

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"http{'s' if self.tls else ''}://{host}:{self.port}{self.path}"


def endpoint(what: str, url: object, port: int | None, tls: bool = False) -> Endpoint:
    """Return the endpoint for a URL, or for ``host`` or ``host:port``. Raises ``BadArgument``.

    Without ``port`` a URL that has none leads to 80 or 443.
    """
    example = f"http{'s' * tls}://10.0.0.1:{port or (443 if tls else 80)}"
    expected = f"{what}={shown(url)}: expected a URL such as {example}"
    if not (isinstance(url, str) and url.strip()):
        raise BadArgument(expected)
    text = url.strip()
    try:
        parts = urlsplit(text if "://" in text else f"http{'s' * tls}://{text}")
        given = parts.port
    except ValueError:
        raise BadArgument(expected) from None
    odd = parts.username or parts.query or parts.fragment
    if parts.scheme not in ("http", "https") or not parts.hostname or odd:
        raise BadArgument(expected)
    is_tls = parts.scheme == "https"
    port = given or port or (443 if is_tls else 80)
    return Endpoint(is_tls, parts.hostname, port, parts.path.rstrip("/"))


def frozen_urls(
    what: str, urls: str | Sequence[str] | None, option: str = "endpoints"
) -> str | tuple[str, ...] | None:
    """Return the URLs as a value that never changes. Raises ``BadArgument``."""
    if urls is None or isinstance(urls, str):
        return urls
    try:
        return tuple(urls)
    except TypeError:
        raise BadArgument(f"{what}({option}={shown(urls)}): expected URLs") from None


def endpoints_of(
    what: str,
    urls: str | Sequence[str],
    port: int | None,
    tls: bool,
    option: str = "endpoints",
) -> tuple[Endpoint, ...]:
    """Return the endpoints for URLs in a list or separated by commas. Raises ``BadArgument``."""
    given = urls.split(",") if isinstance(urls, str) else urls
    found = tuple(endpoint(f"{what}: {option}", url, port, tls) for url in given)
    if not found:
        raise BadArgument(f"{what}({option}=[]): expected at least one URL")
    return found


def tls_context(
    ca: str | None = None,
    cert: str | None = None,
    key: str | None = None,
    names: tuple[str, str, str] = ("ca", "cert", "key"),
) -> ssl.SSLContext:
    """Return the TLS settings for these files. Raises ``BadArgument`` if one cannot be used.

    ``names`` are the names that the user knows the files by.
    """
    for name, path in zip(names, (ca, cert, key), strict=True):
        if path is not None and not (isinstance(path, str) and os.path.isfile(path)):
            raise BadArgument(f"{name}={shown(path)}: there is no such file")
    if key is not None and cert is None:
        _, of_cert, of_key = names
        raise BadArgument(
            f"{of_key}= without {of_cert}=: expected the certificate that belongs to it"
        )
    try:
        context = ssl.create_default_context(cafile=ca)
        if ca is not None:
            # Python 3.13 refuses an authority whose certificate lacks optional extensions, though
            # earlier versions, etcdctl and kubectl accept it. Chain and host are verified anyway.
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if cert is not None:
            context.load_cert_chain(cert, key)
    except (OSError, ssl.SSLError) as error:
        files = ", ".join(f"{n}={f!r}" for n, f in zip(names, (ca, cert, key), strict=True) if f)
        raise BadArgument(f"TLS files {files}: {error}") from None
    return context


class Http:
    """A connection to one of several endpoints, kept open between requests."""

    def __init__(self, endpoints: Sequence[Endpoint], tls: ssl.SSLContext | None = None) -> None:
        self.endpoints = tuple(endpoints)
        self.tls = tls  # for the next connection; a certificate may be replaced at any time
        self._at = 0
        self._connection: http.client.HTTPConnection | None = None

    @property
    def endpoint(self) -> Endpoint:
        """The endpoint of the next request."""
        return self.endpoints[self._at % len(self.endpoints)]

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
        while True:
            kept, self._connection = self._connection, None
            try:
                connection = kept or self._connect(until)
                response = self._send(connection, method, path, body, headers, until)
            except (http.client.RemoteDisconnected, ConnectionError) as error:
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
    ) -> Iterator[bytes]:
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
        """Use the next endpoint from now on."""
        self._at += 1
        self.close()

    def close(self) -> None:
        """Close the connection."""
        kept, self._connection = self._connection, None
        if kept is not None:
            kept.close()

    def _connect(self, until: float) -> http.client.HTTPConnection:
        at, left = self.endpoint, _left(until)
        if at.tls:
            connection: http.client.HTTPConnection = http.client.HTTPSConnection(
                at.host, at.port, timeout=left, context=self.tls or ssl.create_default_context()
            )
        else:
            connection = http.client.HTTPConnection(at.host, at.port, timeout=left)
        connection.connect()
        connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        resources.own(connection.sock)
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
        except BaseException:
            connection.close()
            raise

    def _failed(self, error: Exception) -> StoreError:
        at = self.endpoint
        self.next_endpoint()
        why = "no answer in time" if isinstance(error, TimeoutError) else str(error) or repr(error)
        return StoreError(f"{at}: {why}")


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
