"""The clocks by which otpy times its own work, and the limit of a timeout.

``monotonic`` and ``unix_time`` are ``time.monotonic`` and ``time.time``, except that they keep
running while a test has frozen the time. A simulation replaces them, so call them through this
module, as in ``clocks.monotonic()``.
"""

import threading
import time
from collections.abc import Callable

from otpy._system.frozen_time import dir_hidden_from_freezes, original

monotonic: Callable[[], float] = original(time.monotonic)
unix_time: Callable[[], float] = original(time.time)
__dir__ = dir_hidden_from_freezes(globals())

# Seconds that stand for an endless wait: three years, and 24 days on Windows.
LONGEST_WAIT = min(1e8, threading.TIMEOUT_MAX / 2)
_BOOTTIME: int | None = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


def _boottime() -> float:
    """Return the time of a monotonic clock that advances while the machine is suspended."""
    return monotonic() if _BOOTTIME is None else time.clock_gettime(_BOOTTIME)


boottime = _boottime  # the released signature of election.MemoryServer shows the function's name


def own_cpu_clock() -> int | None:
    """Return the id of the calling thread's CPU clock; None on macOS and Windows."""
    clock_of: Callable[[int], int] | None = getattr(time, "pthread_getcpuclockid", None)
    return None if clock_of is None else clock_of(threading.get_ident())


def clock_seconds(clock: int | None) -> float | None:
    """Return the time of a thread's CPU clock; None if the thread has ended or has none."""
    if clock is None:
        return None
    try:
        return time.clock_gettime(clock)
    except OSError:
        return None
