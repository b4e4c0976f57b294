"""The option ``stop_signal`` in the child: its handler for code that has none of its own.

The signal goes to the child alone, and not to its process group, because a program such as a Celery
worker loses its job if its helpers get the signal too. So for code without a handler, this one
passes the signal on from the top down: to the code's programs, and then to those that they leave
behind. ``_multiprocessing.py`` has the exceptions for pools of workers.

Others may send the same signal, as systemd does to all processes of a service. So the parent shuts
a socket down before it sends its signal, and the handler ignores a signal that comes without that.
"""

import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Generator
from contextlib import contextmanager, suppress
from typing import NoReturn

from otpy._system import clocks, descendants
from otpy._system.polling import becomes_readable
from otpy.peer._fork_server import IGNORED, INTERRUPT_SIGNAL, do_nothing
from otpy.peer._multiprocessing import (
    START_TIMEOUT,
    SurvivingWorkers,
    children_to_signal,
    unfinished_start,
)
from otpy.terms.errors import ProcessExit
from otpy.terms.reasons import SHUTDOWN

REPEAT_DELAY = 0.02  # seconds after which the main thread has probably left a destructor
WAKE_INTERVAL = 0.1  # seconds after which a main thread is woken that has missed the signal


class Terminated(ProcessExit, SystemExit):
    """Ends the code. Unlike a plain ``ProcessExit``, it also ends a running event loop."""


class Interrupted(ProcessExit, KeyboardInterrupt):
    """Ends the code after SIGINT, for which a Python program expects ``KeyboardInterrupt``."""


def is_graceful(code: object, number: int) -> bool:
    """Return whether an exit code is normal for a program that this signal has stopped."""
    return code in (None, 0, -number, 128 + number)


def handled_signal() -> str | None:
    """Return the name of a usual stop signal for which the code has installed a handler."""
    for number in reversed(IGNORED):
        handler = signal.getsignal(number)
        if callable(handler) and handler is not do_nothing:
            return number.name
    return None


class StopHandler:
    """The child's side of a stop by the signal ``number``."""

    def __init__(self, number: int, notice: socket.socket) -> None:
        self.number = number
        self._notice = notice
        self._postponed_until: float | None = None
        self._unraisablehook, sys.unraisablehook = sys.unraisablehook, self._repeat_if_swallowed
        with suppress(RuntimeError):  # a child that cannot start threads refuses to run code
            threading.Thread(target=self._wake_main_thread, name="otpy-stop", daemon=True).start()

    @property
    def is_asked(self) -> bool:
        """True once the parent has begun the stop."""
        return becomes_readable(self._notice, 0)

    @property
    def _is_installed(self) -> bool:
        return signal.getsignal(self.number) == self.handle

    @contextmanager
    def installed(self) -> Generator[None]:
        """Handle the signal during a block. Raises ``ProcessExit`` if the signal ends it."""
        signal.signal(self.number, self.handle)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [self.number])
        try:
            self.handle()  # the signal may have come before the handler was installed
            yield
        except (SystemExit, KeyboardInterrupt) as error:
            if self.is_asked and is_graceful(getattr(error, "code", None), self.number):
                raise ProcessExit(SHUTDOWN) from None
            raise
        finally:
            if self._is_installed:
                signal.signal(self.number, do_nothing)
                if self.is_asked:  # the code has returned before the signal could reach it
                    self._stop_programs()

    def handle(self, *_: object) -> None:
        """Stop the code's programs, and then the code, unless the signal is not the parent's."""
        # If the code has a handler of its own that calls this one, the code decides when it stops.
        if self.is_asked and self._is_installed and not self._postpone():
            self._stop()

    def _stop(self) -> NoReturn:
        signal.signal(self.number, do_nothing)
        # The programs end first, because ``subprocess.run`` kills its program at an exception.
        self._stop_programs()
        raise (Interrupted if self.number == signal.SIGINT else Terminated)(SHUTDOWN)

    def _postpone(self) -> bool:
        """Put the stop off while the code starts a worker or a job; return whether it does."""
        start = unfinished_start()
        if start is None or self._is_overdue:
            return False

        def handle_at_return(frame: object, event: str, _: object) -> None:
            if frame is start and event == "return":
                sys.setprofile(None)
                if self._is_installed:
                    self._stop()

        if self._postponed_until is None:
            self._postponed_until = clocks.monotonic() + START_TIMEOUT
        # A timer would not do, because a loop that submits jobs is almost always inside a start.
        sys.setprofile(handle_at_return)
        return True

    @property
    def _is_overdue(self) -> bool:
        return self._postponed_until is not None and clocks.monotonic() > self._postponed_until

    def _wake_main_thread(self) -> None:
        """After the notice, interrupt the main thread for as long as ``handle`` is installed.

        Python runs a handler only in the main thread, once its system call has returned. That call
        goes on if another thread takes the signal, or if it begins just after the signal. This
        sends a signal without an effect, so that the code still gets its stop signal only once. It
        repeats the stop signal only if ``handle`` has postponed the stop for too long.
        """
        main = threading.main_thread().ident
        assert main is not None
        becomes_readable(self._notice, None)
        while True:
            time.sleep(WAKE_INTERVAL)
            if self._is_installed:
                signal.pthread_kill(main, self.number if self._is_overdue else INTERRUPT_SIGNAL)

    def _repeat_if_swallowed(self, unraisable: "sys.UnraisableHookArgs") -> None:
        """Repeat the signal if Python has dropped its exception, as it does in a destructor."""
        if not isinstance(unraisable.exc_value, (Terminated, Interrupted)):
            self._unraisablehook(unraisable)
            return
        signal.signal(self.number, self.handle)
        threading.Timer(REPEAT_DELAY, os.kill, (os.getpid(), self.number)).start()

    def _stop_programs(self) -> None:
        """Send the signal to each program once, and wait until all have ended."""
        signalled: set[int] = set()
        awaited: set[int] = set()
        found = children_to_signal(self.number) or descendants.orphans()
        workers = SurvivingWorkers(self.number)
        while awaited := awaited | (found - signalled):
            for pid in awaited - signalled:
                descendants.send(pid, self.number)
            signalled |= awaited
            while (running := descendants.running(awaited) - workers.survivors()) == awaited:
                time.sleep(descendants.POLL_INTERVAL)
            awaited, found = running, descendants.orphans()
        workers.end_replacements()
