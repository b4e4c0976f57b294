"""Starting threads for a scheduler that must not wait.

``Thread.start`` waits until the new thread runs, which takes long on a busy host. The kernel
scheduler renews leases, so a node with elections has a thread that starts the others for it.
"""

import contextvars
import queue
import threading
import time
from collections.abc import Callable
from contextlib import suppress

from otpy._runtime._current import THREAD

NO_THREAD_RETRY = 0.05  # seconds until the next attempt if the system gave no thread


def hand_to_starter(start: Callable[[], None]) -> bool:
    """Return whether the current thread has a starter, which will then call ``start``.

    The starter repeats that call for as long as it raises ``RuntimeError``.
    """
    sched = THREAD.sched
    if sched is None or sched.starter is None:
        return False
    sched.starter.starts.put(start)
    return True


class ThreadStarter:
    """``warn(error)`` is called when the system first refuses a thread. Raises ``RuntimeError``."""

    def __init__(self, name: str, warn: Callable[[RuntimeError], None]) -> None:
        self.starts: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._warn = warn
        # The new threads must inherit nothing from the process that has made the starter.
        context = contextvars.Context()
        self._thread = threading.Thread(target=self._main, name=name, daemon=True, context=context)
        self._thread.start()

    def stop(self, timeout: float) -> None:
        """Make one more attempt for each start that waits, and end."""
        self.starts.put(None)
        self._thread.join(timeout)

    def _main(self) -> None:
        has_warned = False
        while (start := self.starts.get()) is not None:
            try:
                start()
            except RuntimeError as error:
                if not has_warned:
                    has_warned = True
                    self._warn(error)
                self.starts.put(start)
                time.sleep(NO_THREAD_RETRY)
            del start  # it may refer to all that a process has
        self.starts.put(None)
        while (start := self.starts.get()) is not None:
            with suppress(RuntimeError):
                start()
