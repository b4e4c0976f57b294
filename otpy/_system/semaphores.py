"""The semaphores of the C library, which wake a thread without taking any of Python's locks."""

import ctypes
import sys
import time
from collections.abc import Callable
from functools import partial
from struct import Struct
from typing import Any

# Relies on internals of Linux: on a 64-bit system, a ``sem_t`` has 32 bytes. A larger one would
# corrupt memory. Check with tests/runtime/test_wakeups.py.

_Memory = ctypes.c_int64 * 4
_pack_timespec = Struct("qq").pack
_LIBC: Any = ctypes.CDLL(None) if sys.platform == "linux" and sys.maxsize > 2**32 else None
HAS_SEMAPHORES = hasattr(_LIBC, "sem_clockwait")  # glibc has it from version 2.30 on


class Semaphore:
    """A semaphore that has the methods of ``threading.Lock``, and begins with the value 1."""

    __slots__ = ("_try_wait", "_wait", "_wait_until", "release")

    def __init__(self) -> None:
        address = ctypes.byref(_Memory())  # this also keeps the memory alive
        _LIBC.sem_init(address, 0, 1)
        # Each of these returns 0 on success.
        self.release: Callable[[], object] = partial(_LIBC.sem_post, address)
        self._try_wait = partial(_LIBC.sem_trywait, address)
        self._wait = partial(_LIBC.sem_wait, address)
        self._wait_until = partial(_LIBC.sem_clockwait, address, time.CLOCK_MONOTONIC)

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Wait for a ``release``, and return whether one came in time."""
        if not blocking or timeout == 0:
            return not self._try_wait()
        # A signal ends a wait early. Python then runs its handler, and the loop waits again.
        if timeout < 0:
            while self._wait():
                pass
            return True
        deadline = time.clock_gettime_ns(time.CLOCK_MONOTONIC) + int(timeout * 1e9)
        timespec = _pack_timespec(*divmod(deadline, 1_000_000_000))
        while self._wait_until(timespec):
            if time.clock_gettime_ns(time.CLOCK_MONOTONIC) >= deadline:
                return False
        return True
