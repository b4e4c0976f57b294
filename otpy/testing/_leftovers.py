"""Threads and processes that a test leaves running."""

import threading
import time
from collections.abc import Callable
from typing import Any

from otpy._runtime._watch.frames import frames
from otpy._runtime._watch.interrupt import is_own
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process
from otpy._runtime.reports import first_function
from otpy._runtime.threads import ThreadProcess
from otpy._system import clocks
from otpy.application._controller import NAME as APPLICATIONS
from otpy.rpc import NAME as REX

END_TIMEOUT = 1.0  # seconds that threads and processes which are about to end may take
POLL_INTERVAL = 0.001  # seconds between two polls of them
LONGEST_POLL = 0.02  # seconds that one poll counts at most: nothing ends while the machine stalls
SHOWN_PROCESSES = 10  # processes that a failed test lists
NODES_OWN = (APPLICATIONS, REX)  # processes that a node starts on demand
KERNEL = "otpy-kernel-"  # a thread's name is such a prefix and the name of its node
STARTED_ON_DEMAND = ("otpy-blocking-", "otpy-telemetry-", "otpy-free-", "otpy-starter-")
ADVICE = (
    "start them with start_supervised or a link, stop them, or allow it with "
    "@pytest.mark.otpy_leaves_processes"
)


class Threads:
    """The threads that ran before the test began."""

    def __init__(self) -> None:
        self._known = set(threading.enumerate())
        # An older node, such as the default one, may start its other threads at any time. The
        # thread for log handlers serves all nodes.
        self._allowed = {"otpy-log"}
        for thread in self._known:
            if thread.name.startswith(KERNEL):
                node = thread.name.removeprefix(KERNEL)
                self._allowed.update(prefix + node for prefix in STARTED_ON_DEMAND)

    def left_behind(self) -> list[str]:
        """Return the test's threads that still run, as a list with one failure or none."""
        new = _remaining(self._new)
        return [f"threads still running after the test: {', '.join(new)}"] if new else []

    def _new(self) -> list[str]:
        return sorted(
            thread.name
            for thread in threading.enumerate()
            if thread not in self._known and thread.is_alive() and thread.name not in self._allowed
        )


class Processes:
    """The processes that the node had before the test began, all of them its own."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._known: set[Any] = set()
        for proc in list(node.procs.values()):
            self._known.update((proc.pid, proc.name) if proc.name else (proc.pid,))

    def left_behind(self) -> list[str]:
        """Return the test's processes that still run, and where, as one failure or none."""
        found = _remaining(lambda: list(filter(self._is_left, list(self._node.procs.values()))))
        lines = [f"  {_shown(proc)}" for proc in found[:SHOWN_PROCESSES]]
        if len(found) > SHOWN_PROCESSES:
            lines.append(f"  and {len(found) - SHOWN_PROCESSES} more")
        text = "\n".join(["processes still running after the test:", *lines, ADVICE])
        return [text] if found else []

    def _is_left(self, proc: Process) -> bool:
        if (
            proc.pid in self._known
            or proc.kind == "asker"
            or proc.name in NODES_OWN
            or proc.name in self._node.on_demand
            or not proc.alive
        ):
            return False
        if any(one in NODES_OWN or one in self._known for one in proc.ancestors):
            return False  # it belongs to a running application or the node, and ends with the node
        # A thread that acts as a process for a while is reported as a thread, if it still runs.
        return not isinstance(proc, ThreadProcess) or proc.has_body or proc.pooled


def _remaining[T](find: Callable[[], list[T]]) -> list[T]:
    """Return what ``find`` still finds after it has had the time to end."""
    left, before = END_TIMEOUT, clocks.monotonic()
    while (found := find()) and left > 0:
        time.sleep(POLL_INTERVAL)
        now = clocks.monotonic()
        left, before = left - min(now - before, LONGEST_POLL), now
    return found


def _shown(proc: Process) -> str:
    """Describe a process, with the innermost line of user code at which it runs or waits."""
    name = f" registered as {proc.name!r}" if proc.name is not None else ""
    begun = first_function(proc)
    beginning = f", started as {begun}" if begun is not None else ""
    place = "waits for messages" if proc.waiting else "runs"
    if own := next((frame for frame in frames(proc) if is_own(frame, "")), None):
        line = f"{own.f_code.co_filename}:{own.f_lineno} in {own.f_code.co_name}"
        place = f"{'waits' if proc.waiting else 'runs'} at {line}"
    return f"{proc.pid!r}{name}{beginning}, {place}"
