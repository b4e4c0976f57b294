"""Whether the system can fork, which Windows cannot, and a cheap way to notice a fork."""

import mmap
import os
import sys
from collections.abc import Callable

# Relies on internals of Linux: ``MADV_WIPEONFORK``. Without that flag, each call or cast from a
# plain thread costs one more system call. Check with tests/runtime/test_plain_threads.py.

CAN_FORK = hasattr(os, "fork")
MADV_WIPEONFORK = 18  # Python's ``mmap`` module lacks this constant


def require_fork(feature: str, error: Callable[[str], BaseException]) -> None:
    if not CAN_FORK:
        raise error(f"{feature} needs Linux or macOS; on Windows, use WSL")


def register_at_fork(**hooks: Callable[[], object]) -> None:
    if CAN_FORK:
        os.register_at_fork(**hooks)


def _pid_reader() -> Callable[[], int]:
    """Return a function like ``os.getpid`` that avoids the system call, where that is possible.

    The call can take a fifth of the time of a cast. An ordinary variable cannot replace it, because
    servers such as uWSGI fork without running Python's hooks. So the pid is kept in a page that
    Linux fills with zeros in every child.
    """
    if sys.platform != "linux":
        return os.getpid
    try:
        page = mmap.mmap(-1, mmap.PAGESIZE, mmap.MAP_PRIVATE)
        page.madvise(MADV_WIPEONFORK)
    except OSError:
        return os.getpid
    known = memoryview(page).cast("i")

    def ask_system() -> int:
        known[0] = os.getpid()
        return known[0]

    # Refresh the pid in Python's fork hook too, because an emulator may accept ``MADV_WIPEONFORK``
    # and then ignore it.
    register_at_fork(after_in_child=ask_system)
    return lambda: known[0] or ask_system()


own_pid = _pid_reader()
