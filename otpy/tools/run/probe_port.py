"""The HTTP server of ``otpy run --ops``, with limits for what its clients can hold.

The port is open to a network, and its connections use the files and threads of the program. So a
connection has ``CONNECTION_TIME`` to send its request, and a new one displaces the oldest of those
that have not sent theirs. A probe is answered however many clients keep silent.
"""

import contextlib
import socket
import sys
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from typing import Any

from otpy._runtime.logger import logger
from otpy._system import clocks

LOG = logger("otpy.run")
CONNECTION_TIME = 5.0  # seconds for a client to send its request, and again to read the answer
MAX_CONNECTIONS = 32  # open at the same time
ACCEPT_PAUSE = 0.1  # seconds without accepting when there is no file or no room for a connection
TEXT = "text/plain; charset=utf-8"
Answer = tuple[int, bytes, str]  # the status, the body and its content type
Pages = Callable[[str, str], Answer]  # gets the path and the header "Accept"


class ProbeServer(ThreadingHTTPServer):
    """Answers GET, HEAD and OPTIONS with ``pages``, on IPv4 or IPv6. Raises ``OSError``."""

    request_queue_size = 128

    def __init__(
        self, address: tuple[str, int], pages: Pages, connection_time: float = CONNECTION_TIME
    ) -> None:
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        self.pages = pages
        self.connection_time = connection_time
        self._changed = threading.Condition()
        self._open: set[socket.socket] = set()
        self._silent: dict[socket.socket, float] = {}  # without a request so far, and since when
        super().__init__(address, _Request)

    def server_bind(self) -> None:
        """Bind, but do not look up the host's name, which takes long where no DNS answers."""
        TCPServer.server_bind(self)

    def get_request(self) -> tuple[socket.socket, Any]:
        """Make room for a connection, and accept it. ``socketserver`` ignores an ``OSError``."""
        with self._changed:
            if len(self._open) >= MAX_CONNECTIONS and self._silent:
                self._hang_up(next(iter(self._silent)))
            if not self._changed.wait_for(lambda: len(self._open) < MAX_CONNECTIONS, ACCEPT_PAUSE):
                raise BlockingIOError
        try:
            connection, client = self.socket.accept()
        except OSError:
            time.sleep(ACCEPT_PAUSE)  # the socket stays readable, so the loop would spin
            raise
        connection.settimeout(self.connection_time)
        with self._changed:
            self._open.add(connection)
            self._silent[connection] = clocks.monotonic()
        return connection, client

    def service_actions(self) -> None:
        """Close the connections whose time is over, even if they send a byte now and then."""
        with self._changed:
            for connection, since in list(self._silent.items()):
                if clocks.monotonic() - since > self.connection_time:
                    self._hang_up(connection)

    def _hang_up(self, connection: socket.socket) -> None:
        """Wake the thread of a connection, which then closes it."""
        del self._silent[connection]
        with contextlib.suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)

    def heard(self, connection: socket.socket) -> None:
        with self._changed:
            self._silent.pop(connection, None)

    def close_request(self, request: Any) -> None:
        with self._changed:
            self._silent.pop(request, None)
            self._open.discard(request)
            request.close()
            self._changed.notify()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Log an error, unless the client has only gone away."""
        if not isinstance(sys.exception(), OSError):
            LOG.exception("a request to the port of --ops failed")


class _Request(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        server = self.server
        assert isinstance(server, ProbeServer)
        server.heard(self.connection)
        path = self.path.partition("?")[0]
        try:
            code, body, kind = server.pages(path, self.headers.get("Accept", ""))
        except Exception:  # a collector of the program may raise anything
            LOG.exception("the page %r failed", path)
            code, body, kind = 500, b"the page failed; the log has the error\n", TEXT
        self.send_response(code)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_HEAD = do_OPTIONS = do_GET  # HAProxy checks with OPTIONS by default

    def log_message(self, format: str, *args: Any) -> None:
        """Log nothing: probes come every few seconds."""
