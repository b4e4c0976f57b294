"""The health of the program, for probes, systemd and people: does it live, and is it ready?

A thread of its own asks the node's kernel scheduler for a sign of life every second, and another
one answers the probes. So neither depends on what the processes do.
"""

import socket
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from typing import Any

from otpy.inspection.overview import leads
from otpy.runtime.node import Node
from otpy.tools.run.line import Line

LIVENESS_TIMEOUT = 10.0  # seconds without a sign of life of the kernel scheduler until /livez fails
PROBE_INTERVAL = 1.0  # seconds between two questions to the scheduler
SHOWN_NAMES = 10  # names in the status for systemd
TEXT = "text/plain; charset=utf-8"


class Health:
    """The state of the program. ``reason`` says why it is not ready; it is empty when it is."""

    def __init__(
        self,
        line: Line,
        min_nodes: int,
        silence: float = LIVENESS_TIMEOUT,
        interval: float = PROBE_INTERVAL,
    ) -> None:
        """``silence`` and ``interval`` are in seconds, and others than the defaults for tests."""
        self.line = line
        self.min_nodes = min_nodes
        self.silence = silence
        self.interval = interval
        self.started = False
        self.counts = False  # whether somebody may ask for metrics
        self.reason = "it starts"
        self.node: Node | None = None
        self._answered = float("inf")  # when the scheduler last did; it is asked from ``begin`` on

    def begin(self, node: Node) -> None:
        """Watch the node from now on."""
        self.node = node
        self._answered = time.monotonic()
        if self.counts:
            _metrics(node)  # events count from now on
        threading.Thread(target=self._watch, name="otpy-health", daemon=True).start()

    def ready(self) -> None:
        """Report that the tree is up."""
        self.started, self.reason = True, ""
        self.line.notify("READY=1", self._status())

    def leave(self, reason: str) -> None:
        """Report that the program is no longer ready, because it stops."""
        self.reason = reason
        self.line.notify("STOPPING=1", f"STATUS={reason}")

    def alive(self) -> str:
        """Return why the program must be started again; nothing if it lives."""
        silent = time.monotonic() - self._answered
        return f"the scheduler has not answered for {silent:.0f} s" if silent > self.silence else ""

    def unready(self) -> str:
        """Return why the program should get no requests; nothing if it is ready."""
        if self.reason or self.node is None:
            return self.reason
        seen = 1 + len(self.node.router.nodes()) if self.node.router is not None else 1
        return f"{seen} of {self.min_nodes} nodes" if seen < self.min_nodes else ""

    def _status(self) -> str:
        node = self.node
        assert node is not None
        others = len(node.router.nodes()) if node.router is not None else 0
        led = sorted(leads(node))
        more = ", ..." if len(led) > SHOWN_NAMES else ""
        listed = ", ".join(led[:SHOWN_NAMES]) or "nothing"
        return f"STATUS={node.name}, {others} other nodes; leads: {listed}{more}"

    def _watch(self) -> None:
        node = self.node
        assert node is not None
        every = self.line.watchdog  # seconds between two signs of life for systemd
        due = time.monotonic() if every is not None else float("inf")
        reported = ""
        while node.state == "running":
            node.kernel.post(None, self._answer)
            time.sleep(max(0.0, min(self.interval, due - time.monotonic())))
            if every is not None and due <= time.monotonic() and not self.alive():
                self.line.notify("WATCHDOG=1")
                due = time.monotonic() + every
            if self.line.service and self.started and not self.reason:
                status = self._status()
                if status != reported:
                    reported = status
                    self.line.notify(status)

    def _answer(self) -> None:
        self._answered = time.monotonic()


def serve(address: tuple[str, int], health: Health) -> ThreadingHTTPServer:
    """Answer ``/livez``, ``/readyz``, ``/startupz`` and ``/metrics``. Raises ``OSError``."""
    pages: dict[str, Callable[[], str]] = {
        "/livez": health.alive,
        "/readyz": health.unready,
        "/startupz": lambda: "" if health.started else health.reason,
    }

    health.counts = True

    class Probe(BaseHTTPRequestHandler):
        """Answers one probe."""

        def do_GET(self) -> None:
            """Answer 200, or 503 with the reason."""
            path = self.path.partition("?")[0]
            if path == "/metrics":
                self._send(*_metrics(health.node, self.headers.get("Accept", "")))
            elif path in pages:
                why = pages[path]()
                self._send(503 if why else 200, (why or "ok").encode() + b"\n")
            else:
                self._send(404, b"expected /livez, /readyz, /startupz or /metrics\n")

        def _send(self, code: int, body: bytes, kind: str = TEXT) -> None:
            self.send_response(code)
            self.send_header("Content-Type", kind)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: Any) -> None:
            """Log nothing: probes come every few seconds."""

    class ProbeServer(ThreadingHTTPServer):
        """Serves IPv4 or IPv6."""

        address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET

        def server_bind(self) -> None:
            """Bind, but do not look up the host's name, which takes long where no DNS answers."""
            TCPServer.server_bind(self)

    server = ProbeServer(address, Probe)
    threading.Thread(target=server.serve_forever, name="otpy-probes", daemon=True).start()
    return server


def _metrics(node: Node | None, accept: str = "") -> tuple[int, bytes, str]:
    """Return the answer of ``/metrics``."""
    try:
        from otpy.exporters.prometheus import page
    except ImportError:
        return 501, b"install otpy-actors[prometheus] to serve metrics\n", TEXT
    return 200, *page(node, accept)
