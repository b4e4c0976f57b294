"""Replaces the guardian process under ``otpy.run``, and on systems that cannot fork.

A thread enforces the guardian's rules: it ends the program at a second signal, and when a stop
takes too long. Unlike a guardian, the thread can do neither while C code holds the GIL.
"""

import os
import signal
import socket
import threading
from collections.abc import Callable, Generator
from contextlib import contextmanager, suppress
from math import inf
from types import FrameType
from typing import NoReturn

from otpy._system import clocks
from otpy._system.exit_hooks import call_after_main_thread
from otpy._system.journal import print_to_stderr
from otpy._system.signals import QUIT, existing
from otpy.tools.run.pipe import (
    END_GRACE,
    LATE,
    ORPHANED,
    ORPHANED_EXIT_TIME,
    REPORTED,
    Pipe,
    StopRequests,
    ignore,
)
from otpy.tools.run.systemd import Notifier

STOPS = existing("SIGINT", "SIGTERM", "SIGBREAK", "SIGQUIT")
POLL_INTERVAL = 0.25  # seconds between two checks of the deadline


class Unguarded(Pipe):
    """Takes the reports that a guardian would get."""

    has_guardian = False

    def __init__(self, command: str = "otpy run") -> None:
        self._notifier = Notifier(os.environ)
        self._asked = StopRequests()
        self._budget = 0.0  # seconds for a stop
        self._deadline = 0.0  # 0 until the stop begins
        self._code: int | None = None
        # Python's C code writes signals here, also while the main thread cannot run a handler.
        self._signals, wakeup = socket.socketpair()
        super().__init__(wakeup, wakeup, 1, self._notifier, command)  # it sends no reports
        self._signals.settimeout(POLL_INTERVAL)
        threading.Thread(target=self._guard, name="otpy-guardian", daemon=True).start()

    def listen(self, handler: Callable[[int, FrameType | None], None]) -> None:
        signal.set_wakeup_fd(self._wakeup.fileno(), warn_on_full_buffer=False)
        for number in STOPS:
            signal.signal(number, handler)

    @contextmanager
    def returning_to_caller(self) -> Generator[None]:
        """After the block, restore the signal handlers and pause the deadline until Python exits.

        The deadline must not kill a caller of ``otpy.run`` that catches ``SystemExit`` and goes on.
        """
        handlers = {number: signal.getsignal(number) for number in (*STOPS, *REPORTED)}
        wakeup = signal.set_wakeup_fd(-1)
        try:
            yield
        finally:
            signal.set_wakeup_fd(wakeup)
            for number, handler in handlers.items():
                signal.signal(number, handler or signal.SIG_DFL)
            deadline, self._deadline = self._deadline, 0.0
            # An ``atexit`` handler would resume the deadline too late, because Python waits for all
            # non-daemon threads before it calls those handlers.
            if deadline:
                left = max(0.0, deadline - END_GRACE - clocks.monotonic())
                call_after_main_thread(self._resume, left)

    def _resume(self, seconds: float) -> None:
        self.listen(ignore)  # the ``_guard`` thread still ends the program at a second signal
        self._allow(seconds)

    def notify(self, *states: str) -> None:
        self._notifier.send(*states)

    def report(self, what: str, value: object) -> None:
        match what, value:
            case "handles", float() | int():
                self._budget = value
            case "stops", float() | int():
                self._allow(value)
            case "stuck", str():  # nobody could say it later, when the watchdog fires
                with suppress(OSError, ValueError):  # stderr is broken or closed
                    print_to_stderr(f"{self.command}: {value}")
            case "ends", int():
                self._code = value
                if value == ORPHANED:  # Python may wait for the orphan's thread
                    self._deadline = clocks.monotonic() + ORPHANED_EXIT_TIME

    def _allow(self, seconds: float) -> None:
        """End the program after this time, unless it asks for more."""
        self._deadline = max(self._deadline, clocks.monotonic() + seconds + END_GRACE)

    def _guard(self) -> None:
        while clocks.monotonic() < (self._deadline or inf):
            try:
                (number,) = self._signals.recv(1)
            except TimeoutError:
                continue
            if number == QUIT:
                _exit(128 + number, "killed at once because of SIGQUIT")
            if number in STOPS:
                if not self._asked.count:
                    self._allow(self._budget)
                self._asked.add(number, clocks.monotonic())
            if self._asked.count > 1:
                name = signal.Signals(number).name
                _exit(128 + number, f"killed at once because of {name}, the second signal")
        self._end_late()

    def _end_late(self) -> NoReturn:
        if self._code is not None and self._code in (LATE, ORPHANED):
            os._exit(self._code)  # its last line has named the cause
        running = [one.name for one in threading.enumerate() if one.is_alive() and not one.daemon]
        what = ", ".join(running) or "an exit function"
        _exit(LATE, f"killed after {self._budget:g} s, because {what} did not end")


def _exit(code: int, text: str) -> NoReturn:
    try:
        print_to_stderr(f"otpy run: {text}")
    finally:
        os._exit(code)
