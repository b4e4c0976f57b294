"""TLS for the connections with BEAM nodes: the files, and sockets that never wait.

Erlang speaks TLS 1.2 between nodes if its options do not name 1.3. After many messages it then asks
for new keys, which must be allowed.
"""

import os
import socket
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from errno import ENOTCONN
from typing import Any

from otpy._system.thread_locks import RLock
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown

CLIENT_RENEGOTIATION = 1 << 8  # SSL_OP_ALLOW_CLIENT_RENEGOTIATION of OpenSSL 3
ENCRYPT_BYTES = 256 * 1024  # bytes that are encrypted at once


@dataclass(frozen=True, slots=True)
class Tls:
    """The files for encrypted connections with BEAM nodes, in PEM format.

    - ``ca``: the certificate of the authority that has signed the certificates of all nodes.
    - ``cert``: this node's certificate, followed by any intermediate certificates.
    - ``key``: this node's private key, without a password. Leave it out if the file ``cert``
      contains the key.

    A certificate must name the host exactly as it appears in the node's name, as in
    ``subjectAltName=DNS:db.example.com``. The node ``ex@10.0.0.5`` needs
    ``IP:10.0.0.5,DNS:10.0.0.5``, because Erlang looks for the second form. Each node is both client
    and server, so an ``extendedKeyUsage`` needs ``clientAuth`` and ``serverAuth``.

    The BEAM nodes read their TLS options from a file. With the following options, both sides must
    present a certificate that the same authority has signed:

    ```erlang
    [{server, [{cacertfile, "ca.pem"}, {certfile, "node.pem"}, {keyfile, "node.key"},
               {verify, verify_peer}, {fail_if_no_peer_cert, true}]},
     {client, [{cacertfile, "ca.pem"}, {certfile, "node.pem"}, {keyfile, "node.key"},
               {verify, verify_peer}]}].
    ```

    Name the file when you start the BEAM node:

    ```sh
    flags="-proto_dist inet_tls -ssl_dist_optfile /etc/beam/tls.conf"
    iex --name ex@db.example.com --cookie secret --erl "$flags"
    ```

    To fix the BEAM node's ports for a firewall, start it with
    ``-kernel inet_dist_listen_min 9100 inet_dist_listen_max 9105``.

    TLS 1.2 and 1.3 work. If you replace the files, new connections use them within a minute.
    """

    ca: str
    cert: str
    key: str | None = None

    def __post_init__(self) -> None:
        Contexts(self)


class Contexts:
    """The settings of both sides of TLS, read from the files. Raises ``BadArgument``."""

    def __init__(self, files: Tls) -> None:
        given = {"ca": files.ca, "cert": files.cert, "key": files.key}
        if files.key is None:
            del given["key"]
        for name, path in given.items():
            if not (isinstance(path, str) and os.path.isfile(path)):
                raise BadArgument(f"Tls({name}={shown(path)}): there is no such file")
        try:
            self._dialing = _context(ssl.PROTOCOL_TLS_CLIENT, files)
            self._answering = _context(ssl.PROTOCOL_TLS_SERVER, files)
        except (OSError, ValueError) as error:
            names = ", ".join(f"{name}={path!r}" for name, path in given.items())
            raise BadArgument(
                f"Tls({names}): {error}; expected PEM files, with the private key of the "
                "certificate in key= or behind the certificate, and without a password"
            ) from None

    def wrap(self, sock: socket.socket, host: str | None = None) -> "TlsSocket":
        """Encrypt a connection to ``host``, or else an incoming one. Raises ``OSError``."""
        context = self._answering if host is None else self._dialing
        sock.setblocking(False)
        try:
            found = context.wrap_socket(
                sock, server_side=host is None, server_hostname=host, do_handshake_on_connect=False
            )
        except ValueError as error:  # the host or the socket cannot be used
            raise OSError(str(error)) from None
        assert isinstance(found, TlsSocket)
        return found


def _context(side: Any, files: Tls) -> ssl.SSLContext:
    context = ssl.SSLContext(side)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= CLIENT_RENEGOTIATION
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(files.ca)
    context.load_cert_chain(files.cert, files.key, password="")  # else OpenSSL would ask for one
    context.sslsocket_class = TlsSocket
    return context


class TlsSocket(ssl.SSLSocket):
    """An encrypted socket that behaves like a plain one which never waits.

    One thread may send while another one reads. OpenSSL allows one of them at a time, so each has
    the lock for an instant. It is reentrant, because a destructor may send at any time.

    After ``BlockingIOError`` the next call of ``send`` must begin with the same data.
    """

    lock: RLock

    def __new__(cls, *args: Any, **options: Any) -> "TlsSocket":
        self = super().__new__(cls, *args, **options)
        self.lock = RLock()  # now, because ``wrap_socket`` reads already
        return self

    def _attempt[T](self, operation: Callable[..., T], *args: Any) -> T:
        """Call a method of ``SSLSocket``. Raises ``BlockingIOError`` if it would have to wait."""
        try:
            with self.lock:
                return operation(*args)
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            raise BlockingIOError from None

    def recv(self, buflen: int = 1024, flags: int = 0) -> bytes:
        return self._attempt(super().recv, buflen, flags)

    def recv_into(self, buffer: Any, nbytes: int | None = None, flags: int = 0) -> int:
        """Put what has arrived into a buffer. More may be ``pending``, which no poll reports."""
        return self._attempt(super().recv_into, buffer, nbytes, flags)

    def send(self, data: Any, flags: int = 0) -> int:
        return self._attempt(super().send, memoryview(data)[:ENCRYPT_BYTES], flags)


def failure(error: OSError) -> str:
    """Return why TLS has failed; the text completes the sentence "the node ..."."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"shows a certificate that is not accepted: {error.verify_message}"
    if has_ended(error):
        return "has closed the connection during the handshake of TLS"
    reason = (isinstance(error, ssl.SSLError) and error.reason) or str(error)
    if reason == "WRONG_VERSION_NUMBER":
        return "does not speak TLS"
    return f"fails the handshake of TLS: {reason.lower().replace('_', ' ')}"


def has_ended(error: OSError) -> bool:
    """Return whether the other side has closed the connection, without an alert of TLS."""
    return isinstance(error, (ssl.SSLEOFError, ConnectionError)) or error.errno == ENOTCONN
