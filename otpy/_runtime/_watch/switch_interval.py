"""Python's switch interval, and the warning when it makes otpy's own threads late.

"Threads that compute" in ``docs/processes.md`` describes the problem.

The watchdog measures how late it wakes up. Only the share of that time in which this program used
the processor counts, because a shorter interval does not help on a host that is busy otherwise.
"""

import sys
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from otpy._runtime._current import has_gil
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._system import clocks
from otpy.terms.defaults import SWITCH_INTERVAL
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import is_seconds

if TYPE_CHECKING:
    from otpy._runtime.node import Node

LOG = logger("otpy.scheduler")
SHORTEST, LONGEST = 1e-6, 1.0  # seconds that the option may be
PERIOD = 0.9  # seconds over which delays are averaged; an idle watchdog wakes once a second
LATE = 0.015  # seconds of average delay that make a period late
LATE_PERIODS = 3  # late periods, less the timely ones between them, before the warning


def check_switch_interval(seconds: object) -> None:
    if seconds is not None and not (is_seconds(seconds) and SHORTEST <= seconds <= LONGEST):
        raise BadArgument(
            f"switch_interval={shown(seconds)}; expected seconds from {SHORTEST:f} to {LONGEST:g}, "
            f"such as {SWITCH_INTERVAL:g}, or None"
        )


def set_switch_interval(seconds: float | None) -> None:
    if seconds is not None:
        sys.setswitchinterval(seconds)


class Lateness:
    """The delays with which one thread of a node wakes up."""

    def __init__(self, node: "Node", submit: Callable[[Callable[[], None]], Any]) -> None:
        self._problem = Problem(node, LOG, "late_threads", "node", outlives=True)
        self._submit = submit  # runs a job on another thread, because log handlers may block
        self._score = 0
        self._begin(clocks.monotonic(), time.process_time())

    def _begin(self, now: float, cpu: float) -> None:
        self._since, self._cpu, self._delays, self._count = now, cpu, 0.0, 0

    def add(self, now: float, delay: float) -> None:
        """Record a wakeup; ``now`` is of ``time.monotonic``."""
        self._delays += delay
        self._count += 1
        if now - self._since < PERIOD:
            return
        cpu = time.process_time()
        average, share = self._delays / self._count, (cpu - self._cpu) / (now - self._since)
        self._begin(now, cpu)
        is_late = average * min(share, 1.0) >= LATE and has_gil()
        self._score = min(self._score + 1, LATE_PERIODS) if is_late else max(self._score - 1, 0)
        if self._score == LATE_PERIODS:
            self._submit(lambda: self._report(average))
        elif self._score == 0 and self._problem.is_open:
            self._submit(lambda: self._problem.clear("otpy's own threads are on time again"))

    def _report(self, delay: float) -> None:
        interval = sys.getswitchinterval()
        remedy = "Move long computations to other OS processes"
        if interval > 2 * SWITCH_INTERVAL:
            remedy = f"Start the node with switch_interval={SWITCH_INTERVAL:g}, or m{remedy[1:]}"
        self._problem.report(
            f"{self._problem.node.name}: otpy's own threads wait {delay * 1000:.0f} ms at a time "
            f"for the interpreter's lock, because other threads compute (the switch interval is "
            f"{interval * 1000:g} ms). Calls are slow, and the node may lose its leases and peers. "
            f"{remedy}"
        )
