"""The connection of a program to its guardian (``guardian.py``), from the program's side."""

import faulthandler
import os
import signal
import socket
import threading
import time
from collections.abc import Callable, Mapping
from types import FrameType
from typing import Any

from otpy._system.forks import CAN_FORK
from otpy._system.kernel import signal_at_end_of_parent
from otpy._system.polling import becomes_readable
from otpy._system.signals import existing, spare_signals
from otpy.tools.run.systemd import Notifier

ENDED, MISUSED, NOT_STARTED, LATE, ORPHANED = 1, 2, 3, 4, 5  # exit codes; 0 is a graceful end
STOPS = (signal.SIGTERM, signal.SIGINT)
REPORTED = (*STOPS, *existing("SIGQUIT", "SIGUSR1"))  # signals that the program handles
# On this signal the program writes the stacks of its threads to a pipe of the guardian. C code does
# that, even while the interpreter is locked. macOS has no real-time signals.
STACKS = existing("SIGRTMAX", "SIGXCPU", "SIGABRT")[0]
# On this one it writes only the stack of the thread that gets the signal.
THREAD_STACK = spare_signals()[0] if existing("SIGRTMIN") else None
# Seconds between checks for the guardian, where the kernel does not report its end.
POLL_INTERVAL = 1.0
ORPHANED_EXIT_TIME = 3.0  # seconds for the exit functions of a program that has an orphan
END_GRACE = 1.0  # seconds after its time in which a program must end, or ask for more time
REPEAT_TIME = 0.25  # seconds in which the same signal again is no second request to stop


class StopRequests:
    """The number of requests to stop that one process has received.

    ``timeout`` sends its signal to the process and then to the group, which is one request.
    SIGTERM never counts as a second request, because platforms and wrappers repeat it.
    """

    def __init__(self) -> None:
        self.count = 0
        self._last, self._at = 0, 0.0

    def add(self, number: int, now: float) -> None:
        """Count a signal, unless it repeats the last one at once."""
        if self.count and number == signal.SIGTERM:
            return
        if number != self._last or now - self._at >= REPEAT_TIME:
            self.count += 1
            self._last, self._at = number, now


class Pipe:
    """The connection of a program. ``node`` is its number among ``--nodes``, from 1.

    ``service`` says whether systemd listens, and ``watchdog`` is the number of seconds between two
    signs of life, if it wants any. The program's last line begins with ``command``.

    Reports go to ``channel``, and Python writes the number of each signal to ``wakeup``.
    """

    has_guardian = True

    def __init__(
        self,
        channel: socket.socket,
        wakeup: socket.socket,
        node: int,
        notifier: Notifier,
        command: str,
    ) -> None:
        self.command = command
        self.node = node
        self.service = notifier.listens
        self.watchdog = notifier.watchdog
        self._channel, self._wakeup = channel, wakeup
        channel.setblocking(False)  # a guardian that is suspended must not hold up the program
        wakeup.setblocking(False)  # Python requires it
        if CAN_FORK:
            _fork_with_usual_handlers()

    def begin(self, guardian: int, stacks: int, handlers: Mapping[int, Any]) -> None:
        """Prepare a new process: report its signals, and end it when the guardian has ended.

        ``handlers`` are those of signals that the program does not handle.
        """
        self.listen(ignore)
        for number, handler in handlers.items():
            if number not in REPORTED and handler is not None:
                signal.signal(number, handler)
        if faulthandler.is_enabled():  # PYTHONFAULTHANDLER: the guardian has replaced a handler
            faulthandler.disable()
            faulthandler.enable()
        faulthandler.register(STACKS, file=stacks, all_threads=True)
        if THREAD_STACK is not None:
            faulthandler.register(THREAD_STACK, file=stacks, all_threads=False)
        _end_with(guardian)

    def listen(self, handler: Callable[[int, FrameType | None], None]) -> None:
        """Call ``handler`` on each signal for the program. The guardian receives them first."""
        signal.set_wakeup_fd(self._wakeup.fileno(), warn_on_full_buffer=False)
        for number in REPORTED:
            signal.signal(number, handler)

    def report(self, what: str, value: object) -> None:
        """Report a fact to the guardian, one of those in ``Guardian._read_reports``."""
        try:
            self._channel.send(f"{what} {value}".encode())
        except OSError:
            pass  # the guardian has ended, and soon the program will

    def receive_signal(self) -> int:
        """Wait until the guardian has got a signal of ``--forward``, and return its number."""
        becomes_readable(self._channel, None)
        return self._channel.recv(1)[0]

    def notify(self, *states: str) -> None:
        """Send states such as "READY=1" to systemd, if the program is a service."""
        self.report("notify", "\n".join(states))


def ignore(_number: int, _frame: FrameType | None) -> None:
    """Do nothing: the signal has been reported when Python calls its handler."""


def _fork_with_usual_handlers() -> None:
    """Give each process that user code forks the usual handlers: its signals are its own.

    Signals wait meanwhile, because the new process may be asked to end at once.
    """
    own = threading.local()

    def before() -> None:
        own.mask = signal.pthread_sigmask(signal.SIG_BLOCK, REPORTED)

    def after() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, own.mask)

    def after_in_child() -> None:
        signal.set_wakeup_fd(-1)
        for number in REPORTED:
            usual = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
            signal.signal(number, usual)
        after()

    os.register_at_fork(before=before, after_in_parent=after, after_in_child=after_in_child)


def _end_with(guardian: int) -> None:
    """End this process when its guardian is killed."""
    if not signal_at_end_of_parent(signal.SIGKILL):
        threading.Thread(target=_watch, args=(guardian,), daemon=True).start()
    if os.getppid() != guardian:
        os._exit(128 + signal.SIGKILL)


def _watch(guardian: int) -> None:
    while os.getppid() == guardian:
        time.sleep(POLL_INTERVAL)
    os._exit(128 + signal.SIGKILL)
