"""Asks a program for the stacks of its threads, from the guardian's side."""

import os
import select
from contextlib import suppress
from functools import partial

from otpy._system import clocks
from otpy._system.signal_states import is_pending_or_blocked, threads_of
from otpy.tools.run.pipe import STACKS, THREAD_STACK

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
        """Wait for the stacks that were asked for, and return them."""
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
