"""A program without a guardian, on a system that cannot fork.

The program keeps the guardian's rules itself: it ends at a second signal, and when its stop takes
too long. Unlike a guardian, it can do neither while C code holds the interpreter's lock.
"""

import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from types import FrameType
from typing import NoReturn

from otpy._system.signals import existing
from otpy.tools.run.pipe import END_GRACE, LATE, ORPHANED, ORPHANED_EXIT_TIME, Pipe, StopRequests

POLL_INTERVAL = 0.1  # seconds between two checks of the deadline


class Unguarded(Pipe):
    """Takes the reports that a guardian would get."""

    def __init__(self) -> None:
        self.node = 1
        self.service = False
        self.watchdog = None
        self._asked = StopRequests()
        self._budget = 0.0  # seconds for a stop
        self._deadline = 0.0  # 0 until the stop begins
        self._code: int | None = None

    def listen(self, handler: Callable[[int, FrameType | None], None]) -> None:
        def signalled(number: int, frame: FrameType | None) -> None:
            self._asked.add(number, time.monotonic())
            if self._asked.count > 1:
                name = signal.Signals(number).name
                _exit(128 + number, f"killed at once because of {name}, the second signal")
            self._allow(self._budget)
            handler(number, frame)

        for number in existing("SIGINT", "SIGTERM", "SIGBREAK"):
            signal.signal(number, signalled)

    def report(self, what: str, value: object) -> None:
        match what, value:
            case "handles", float() | int():
                self._budget = value
            case "stops", float() | int():
                self._allow(value)
            case "ends", int():
                self._code = value
                if value == ORPHANED:  # Python may wait for the orphan's thread
                    self._deadline = time.monotonic() + ORPHANED_EXIT_TIME

    def _allow(self, seconds: float) -> None:
        """End the program after this time, unless it asks for more."""
        is_first = not self._deadline
        self._deadline = max(self._deadline, time.monotonic() + seconds + END_GRACE)
        if is_first:
            threading.Thread(target=self._end_late, daemon=True).start()

    def _end_late(self) -> None:
        while time.monotonic() < self._deadline:
            time.sleep(POLL_INTERVAL)
        if self._code is not None and self._code in (LATE, ORPHANED):
            os._exit(self._code)  # its last line has named the cause
        running = [one.name for one in threading.enumerate() if one.is_alive() and not one.daemon]
        what = ", ".join(running) or "an exit function"
        _exit(LATE, f"killed after {self._budget:g} s, because {what} did not end")


def _exit(code: int, text: str) -> NoReturn:
    try:
        print(f"otpy run: {text}", file=sys.stderr, flush=True)
    finally:
        os._exit(code)
