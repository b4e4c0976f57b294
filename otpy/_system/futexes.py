"""Growing the hash table in which Linux keeps the waiting threads of this OS process.

Recent kernels size that table by the number of processors, so it may have as few as 16 slots. Each
wakeup searches one slot, which makes every lock several times slower beside 10,000 idle threads.
Older kernels have one large table for all programs, and need no help.

If the user has set a size with ``prctl``, otpy keeps it, unless the kernel could have chosen that
size by itself.
"""

import os
import sys
import threading
from functools import lru_cache

from otpy._system.forks import own_pid
from otpy._system.kernel import prctl_result

# Relies on internals of Linux: ``PR_FUTEX_HASH``, and the sizes that the kernel chooses by itself.
# If these change, every lock is slow in a program with thousands of threads. Check with
# tests/runtime/test_many_threads.py.

PR_FUTEX_HASH, SET_SLOTS, GET_SLOTS = 78, 1, 2
FEW_THREADS = 64  # the number of threads up to which the kernel's default table is large enough
FIRST_SLOTS = 4096  # a slot takes 64 bytes
SLOTS_PER_THREAD = 2


def grow_futex_table() -> None:
    """Enlarge the futex table in the background, if the threads have outgrown it.

    Call this wherever any number of threads may be started. A node's watchdog also calls it, for
    the threads that other code starts.
    """
    threads = threading.active_count()
    if threads > FEW_THREADS and sys.platform == "linux":
        _table_of(own_pid()).make_room(SLOTS_PER_THREAD * threads)


class _Table:
    """The sizes that otpy has requested for the futex table of one OS process."""

    def __init__(self) -> None:
        self._wanted = 0
        self._own_sizes: set[int] = set()
        self._resizing = threading.Lock()

    def make_room(self, needed: int) -> None:
        if needed <= self._wanted:
            return
        slots = self._wanted = max(FIRST_SLOTS, _power_of_two(needed))
        # Resize on a separate thread, because the system call blocks for about 20 ms, which is too
        # long for a scheduler.
        work = threading.Thread(target=self._resize, args=(slots,), name="otpy-futex", daemon=True)
        try:
            work.start()
        except RuntimeError:  # the system has no thread to spare, so the next caller tries again
            self._wanted = 0

    def _resize(self, slots: int) -> None:
        with self._resizing:
            present = prctl_result(PR_FUTEX_HASH, GET_SLOTS)
            if present < slots and (present in self._own_sizes or _is_default(present)):
                self._own_sizes.add(slots)
                prctl_result(PR_FUTEX_HASH, SET_SLOTS, slots)


@lru_cache(maxsize=1)
def _table_of(_pid: int) -> _Table:
    """Return the record of an OS process. A forked child does not inherit its parent's table."""
    return _Table()


def _is_default(slots: int) -> bool:
    """Return whether the kernel could have chosen this table size by itself.

    The kernel does not report whether the program has set the size, so this is a guess. Any other
    size must be the program's choice. That includes 0, which selects the system-wide table.
    """
    return 16 <= slots <= max(16, _power_of_two(4 * os.sysconf("SC_NPROCESSORS_ONLN")))


def _power_of_two(least: int) -> int:
    return 1 << (least - 1).bit_length()
