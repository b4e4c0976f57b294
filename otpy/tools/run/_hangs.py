"""Finds out where a program hangs, from the guardian's side.

Unless a unit has ``KillMode=mixed``, systemd sends SIGABRT to all of its processes at once, and the
program is gone before the guardian could ask it. So the guardian examines a silent program shortly
before the watchdog fires, and says nothing if the program recovers.
"""

import os
import select
from contextlib import suppress
from functools import partial
from math import inf

from otpy._system import clocks
from otpy._system.signal_states import is_pending_or_blocked, is_suspended, threads_of
from otpy.tools.run.pipe import STACKS, THREAD_STACK
from otpy.tools.run.stacks import NO_PLACE, suspects

# A program sends two signs of life within ``WatchdogSec``. It is examined after this many of these
# intervals without one.
SILENT_INTERVALS = 1.6
MAX_LATENESS = 1.0  # seconds; a guardian that wakes up later than that was paused itself
STACKS_TIMEOUT = 3.0  # seconds in which a program on a busy machine begins to write its stacks
QUIET_TIME = 0.25  # seconds without output after which the stacks of a program are complete
POLL_INTERVAL = 0.001  # seconds between two checks whether a thread has written its stack
MAX_READ_BYTES = 1 << 16
OMISSION = "\n...\n"  # ``faulthandler`` writes this in place of all threads but the newest 100


class StackReader:
    """The pipe to which a program's ``faulthandler`` writes."""

    def __init__(self, pid: int, pipe: int) -> None:
        self.is_open = True  # until the program has closed its end
        self._pid = pid
        self._pipe = pipe
        self._found = b""
        self._until = 0.0  # when to stop waiting for more

    def fileno(self) -> int:
        return self._pipe

    def close(self) -> None:
        os.close(self._pipe)

    def ask(self) -> None:
        """Let the program write its stacks. Call ``read`` or ``answer``, or it may block."""
        self._found, self._until = b"", clocks.monotonic() + STACKS_TIMEOUT
        os.kill(self._pid, STACKS)

    def read(self, timeout: float = 0.0) -> bool:
        """Take what the program has written; return False if nothing came in time."""
        if not self.is_open or not select.select([self._pipe], [], [], max(0.0, timeout))[0]:
            return False
        part = os.read(self._pipe, MAX_READ_BYTES)
        self.is_open = bool(part)
        self._found += part
        self._until = clocks.monotonic() + QUIET_TIME
        return self.is_open

    def answer(self) -> str:
        while self.read(self._until - clocks.monotonic()):
            pass
        return self._found.decode(errors="replace")

    def ask_each_thread(self) -> str:
        """Return the stacks of any number of threads, or nothing on other systems than Linux.

        This cuts short some of the system calls in which the threads wait. So use it only on a
        program that is about to be ended.
        """
        if THREAD_STACK is None:
            return ""
        self._found, until = b"", clocks.monotonic() + STACKS_TIMEOUT
        for thread in threads_of(self._pid):
            if clocks.monotonic() > until:
                break
            is_busy = partial(is_pending_or_blocked, self._pid, thread, THREAD_STACK)
            if is_busy():  # the threads of C libraries block all signals
                continue
            with suppress(ProcessLookupError):
                os.kill(thread, THREAD_STACK)  # Linux prefers the thread whose id is given
            # Two threads that write at once would mix their lines.
            while is_busy() and clocks.monotonic() < until:
                self.read(POLL_INTERVAL)
            while self.read():
                pass
            self._found += b"\n"
        return self._found.decode(errors="replace").strip()


class Countdown:
    """Follows the timer of systemd's watchdog, which runs between "ready" and "stopping"."""

    def __init__(self, interval: float | None) -> None:
        self.due = inf  # when to examine the silent programs
        self._seconds = inf if interval is None else interval * SILENT_INTERVALS
        self._runs = False

    def note(self, state: str) -> None:
        """Note a state that systemd is sent."""
        if state in ("READY=1", "STOPPING=1"):
            self._runs = state == "READY=1"
        elif state != "WATCHDOG=1":
            return
        self.due = clocks.monotonic() + self._seconds if self._runs else inf

    def expires(self) -> bool:
        """Return True, once, when the watchdog is about to fire."""
        now = clocks.monotonic()
        if now < self.due:
            return False
        # After a pause of the whole service, the programs have had no time to give a sign of life.
        was_paused = now > self.due + MAX_LATENESS
        self.due = now + self._seconds if was_paused else inf
        return not was_paused


class Hang:
    """What the guardian knows about the time since a program's last sign of life."""

    def __init__(self, pid: int, stacks: StackReader) -> None:
        self.is_examined = False
        self.cause = ""  # if it is known without the stacks
        self._pid = pid
        self._stacks = stacks

    def forget(self) -> None:
        """Note a sign of life."""
        self.is_examined, self.cause = False, ""

    def examine(self) -> None:
        """Begin to find out what the program does, without waiting for it."""
        self.is_examined = True
        if is_suspended(self._pid):
            self.cause = "it is suspended, as by SIGSTOP"
        elif not self.cause:
            self._stacks.ask()

    def finding(self) -> str:
        """Return the result of ``examine``, for a program that is about to be ended."""
        if self.cause:
            return self.cause
        stacks = self._stacks.answer()
        if not stacks:
            return "it did not answer the request for its stacks"
        unseen: list[str] = []
        if stacks.endswith(OMISSION):
            all_stacks = self._stacks.ask_each_thread()
            unseen = [] if all_stacks else ["in a thread that is older than the newest 100"]
            stacks += f"\n{all_stacks}"
        return "; or ".join([*suspects(stacks), *unseen]) or NO_PLACE
