"""Learning from the kernel that another OS process has ended. This needs Linux 5.3 or later.

A pid alone does not identify a process, because pids are reused, and other hosts and containers
have the same ones. So an *identity* adds the boot of the kernel, the namespaces and the start time.
"""

import ctypes
import os
import sys

from otpy._system.kernel import kernel_file
from otpy._system.polling import READABLE, new_poll
from otpy._system.siblings import start_time

# Relies on internals of Linux: the number of ``pidfd_open``, which many builds of Python lack. If
# that call stops working, a killed node is taken over only after ``takeover_after``. Check with
# tests/distribution/test_exits.py.

PIDFD_OPEN = 434


def own_identity() -> str:
    """Return the identity of this OS process, or "" if the system does not offer one."""
    pid = os.getpid()
    boot = kernel_file("/proc/sys/kernel/random/boot_id").strip()
    try:
        # If ``/proc`` belongs to another pid namespace, its pids refer to different processes.
        if not boot or os.readlink("/proc/self") != str(pid):
            return ""
        namespaces = [os.readlink(f"/proc/self/ns/{kind}") for kind in ("pid", "net")]
    except OSError:
        return ""
    return f"{','.join([boot, *namespaces])} {pid} {start_time(pid)}"


def open_process(identity: str, own: str) -> int | None:
    """Return a descriptor that becomes readable when the OS process ``identity`` has ended.

    Return None unless that process exists now, on the same host as the process ``own``.
    """
    match identity.split():
        case [host, pid, started] if host == own.partition(" ")[0] and pid.isdecimal():
            file = _open_pid(int(pid))
        case _:
            return None
    # Check the start time after opening the descriptor, because the pid could be reused between an
    # earlier check and the opening.
    if file is not None and start_time(int(pid)) != started:
        os.close(file)
        return None
    return file


def _open_pid(pid: int) -> int | None:
    if sys.platform != "linux":
        return None
    try:
        file: int = ctypes.CDLL(None).syscall(*map(ctypes.c_long, (PIDFD_OPEN, pid, 0)))
    except OSError:  # this Python is linked statically
        return None
    return file if file >= 0 else None


def events_of(file: int) -> int:
    """Poll a descriptor without waiting. ``READABLE`` means that the OS process has ended."""
    poll = new_poll()
    poll.register(file, READABLE)
    return sum(events for _, events in poll.poll(0))
