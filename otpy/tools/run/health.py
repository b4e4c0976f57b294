"""The health of the program, for probes, systemd and people: does it live, and is it ready?

A thread of its own asks the node's kernel scheduler for a sign of life every second, and another
one answers the probes. So neither depends on what the processes do.

A lasting problem fails neither ``/livez`` nor ``/readyz``. A restart does not repair a database,
and its outage must not take all programs out of service at once. ``/problemz`` shows problems.
"""

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

from otpy._inspection.overview import leads
from otpy._runtime._watch.interrupt import frames_of
from otpy._runtime.node import Node
from otpy._runtime.problems import duration_text
from otpy._system import clocks
from otpy.terms.secrets import redacted
from otpy.tools.look.text import clean
from otpy.tools.run.log_formats import escaped
from otpy.tools.run.pipe import Pipe
from otpy.tools.run.probe_port import MAX_CONNECTIONS, TEXT, Answer, ProbeServer
from otpy.tools.run.stacks import place_of_thread

LIVENESS_TIMEOUT = 10.0  # seconds without a sign of life of the kernel scheduler until /livez fails
PROBE_INTERVAL = 1.0  # seconds between two questions to the scheduler
RETRIES = 10  # a silent scheduler is checked this many times as often
SHOWN_NAMES = 10  # names in the status for systemd
MAX_SCRAPES = MAX_CONNECTIONS // 2  # scrapes at once, so that slow ones leave room for probes


@dataclass(eq=False)
class Health:
    """The state of the program. ``reason`` says why it is not ready; it is empty when it is."""

    pipe: Pipe
    min_nodes: int
    silence: float = LIVENESS_TIMEOUT
    interval: float = PROBE_INTERVAL
    started: bool = False
    counts: bool = False  # whether somebody may ask for metrics
    reason: str = "it starts"
    node: Node | None = None
    _answered: float = float("inf")  # when the scheduler last did; it is asked from ``begin`` on

    def begin(self, node: Node) -> None:
        self.node = node
        self._answered = clocks.monotonic()
        if self.counts:
            _metrics(node)  # events count from now on
        threading.Thread(target=self._watch, name="otpy-health", daemon=True).start()

    def ready(self) -> None:
        self.started, self.reason = True, ""
        self.pipe.notify("READY=1", self._status())

    def leave(self, reason: str) -> None:
        """Report that the program is no longer ready, because it stops."""
        self.reason = reason
        self.pipe.notify("STOPPING=1", f"STATUS={reason}")

    def alive(self) -> str:
        """Return why the program must be started again; nothing if it lives."""
        silent = clocks.monotonic() - self._answered
        return f"the scheduler has not answered for {silent:.0f} s" if silent > self.silence else ""

    def unready(self) -> str:
        """Return why the program should get no requests; nothing if it is ready."""
        if self.reason or self.node is None:
            return self.reason
        router = self.node.router
        seen = 1 + len(router.nodes()) if router is not None else 1
        return f"{seen} of {self.min_nodes} nodes" if seen < self.min_nodes else ""

    def problems(self) -> str:
        """Return a line for each lasting problem; nothing if there is none.

        The causes are left out, because they may quote data and the port has no authentication.
        """
        return "\n".join(
            f"{one['level']}: {one['kind']} of {clean(one['subject'])}, "
            f"for {duration_text(one['seconds'])}"
            for one in ([] if self.node is None else self.node.problems.current())
        )

    def _status(self) -> str:
        node = self.node
        assert node is not None
        others = len(router.nodes()) if (router := node.router) is not None else 0
        led = sorted(map(redacted, leads(node)))
        more = ", ..." if len(led) > SHOWN_NAMES else ""
        listed = ", ".join(led[:SHOWN_NAMES]) or "nothing"
        status = f"{node.name}, {others} other nodes; leads: {listed}{more}"
        kinds = sorted({one["kind"] for one in node.problems.current()})
        return "STATUS=" + clean(f"{status}; problems: {', '.join(kinds)}" if kinds else status)

    def _watch(self) -> None:
        node = self.node
        assert node is not None
        every = self.pipe.watchdog  # seconds between two signs of life for systemd
        due = clocks.monotonic() if every is not None else float("inf")
        reported = ""
        misses = 0  # checks in a row that have found the scheduler silent
        while node.state == "running":
            node.kernel.post(None, self._answer)
            time.sleep(max(0.0, min(self.interval, due - clocks.monotonic())))
            if every is not None and due <= clocks.monotonic():
                misses = misses + 1 if self.alive() else 0
                if misses == 0:
                    self.pipe.notify("WATCHDOG=1")
                elif misses == 2:  # the first may follow a pause of the whole program
                    self.pipe.report("stuck", _stuck_text(node))
                pause = min(every, self.interval) / RETRIES if misses else every
                due = clocks.monotonic() + pause
            if self.pipe.service and self.started and not self.reason:
                status = self._status()
                if status != reported:
                    reported = status
                    self.pipe.notify(status)

    def _answer(self) -> None:
        self._answered = clocks.monotonic()


def _stuck_text(node: Node) -> str:
    frames = [
        (frame.f_code.co_filename, str(frame.f_lineno), frame.f_code.co_name)
        for frame in frames_of(node.kernel.thread)
    ]
    return escaped(f"the scheduler is stuck: {place_of_thread(frames)}")


def serve(address: tuple[str, int], health: Health) -> ProbeServer:
    """Answer the probes and ``/metrics``: 200, or 503 with the reason. Raises ``OSError``."""
    probes: dict[str, Callable[[], str]] = {
        "/livez": health.alive,
        "/readyz": health.unready,
        "/startupz": lambda: "" if health.started else health.reason,
        "/problemz": health.problems,
    }
    scrapes = threading.Semaphore(MAX_SCRAPES)

    def answer(path: str, accept: str) -> Answer:
        if path in probes:
            why = probes[path]()
            return 503 if why else 200, (why or "ok").encode() + b"\n", TEXT
        if path != "/metrics":
            return 404, f"expected {', '.join(probes)} or /metrics\n".encode(), TEXT
        if not scrapes.acquire(blocking=False):
            return 503, f"{MAX_SCRAPES} other scrapes have not ended yet\n".encode(), TEXT
        try:
            return _metrics(health.node, accept)
        finally:
            scrapes.release()

    health.counts = True
    server = ProbeServer(address, answer)
    threading.Thread(target=server.serve_forever, name="otpy-probes", daemon=True).start()
    return server


def _metrics(node: Node | None, accept: str = "") -> Answer:
    try:
        from otpy.metrics import _page
    except ImportError:
        return 501, b"install otpy-actors[prometheus] to serve metrics\n", TEXT
    return 200, *_page(node, accept)
