"""Figures and settings that only Linux offers: processors, memory, locks and ``prctl``."""

import os
import re
import sys
from contextlib import suppress
from math import ceil
from pathlib import Path

# Relies on internals of Linux: ``prctl``, called through ctypes. If that call stops working, a
# child may outlive its parent. Check with tests/tools/test_guardian.py and
# tests/peer/test_programs.py.

PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36


def kernel_file(path: str | Path) -> str:
    """Return the text of a file in ``/proc`` or ``/sys``; "" if this system does not offer it."""
    if sys.platform == "linux":
        with suppress(OSError), open(path, "rb") as file:
            return os.fsdecode(file.read())
    return ""


def usable_cpus() -> int:
    """Return the number of CPUs that this OS process may use, at least 1: ``schedulers_online``.

    If the system has an affinity mask, which ``taskset`` and containers narrow, only its CPUs
    count.
    """
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def granted_cpus(root: str = "") -> int:
    """Return ``PYTHON_CPU_COUNT``, or else the usable CPUs within all control groups' quotas."""
    if (given := os.environ.get("PYTHON_CPU_COUNT", "")).isdecimal():
        return max(1, int(given))
    count, groups = usable_cpus(), kernel_file(f"{root}/proc/self/cgroup")
    for version_1, group in re.findall(r"(?m)^\d+:([^:]*\bcpu\b[^:]*|):(.*)", groups):
        names = ("cpu.cfs_quota_us", "cpu.cfs_period_us") if version_1 else ("cpu.max",)
        for one in (group, *Path(group).parents):
            folder = f"{root}/sys/fs/cgroup/{'cpu' if version_1 else ''}{one}"
            text = " ".join(kernel_file(f"{folder}/{name}") for name in names)
            if quota := re.match(r"(\d+)\s+(\d+)", text):  # "max" and -1 mean none
                count = min(count, ceil(int(quota[1]) / int(quota[2])))
    return count


def own_memory() -> int | None:
    """Return the memory of this OS process in bytes; None if the system does not report it."""
    pages = kernel_file("/proc/self/statm").split()
    return int(pages[1]) * os.sysconf("SC_PAGE_SIZE") if pages else None


def lock_holders(path: str) -> set[int]:
    """Return the OS processes that have locked a part of a file, as SQLite does."""
    try:
        lock = rf"POSIX +ADVISORY +\w+ +(\d+) +\w+:\w+:{os.stat(path).st_ino} "
    except OSError:
        return set()
    return set(map(int, re.findall(lock, kernel_file("/proc/locks"))))


def adopt_orphans() -> None:
    """Become the parent of each descendant whose own parent ends."""
    prctl_result(PR_SET_CHILD_SUBREAPER, 1)


def signal_at_end_of_parent(number: int) -> bool:
    """Choose the one signal that this process gets when its parent ends; False if it gets none."""
    return prctl_result(PR_SET_PDEATHSIG, number) == 0


def prctl_result(option: int, first: int, second: int = 0) -> int:
    """Return the result of ``prctl``; -1 if it has failed, or cannot be called here."""
    if sys.platform != "linux":
        return -1
    try:
        import ctypes

        return int(ctypes.CDLL(None).prctl(option, first, second, 0, 0))
    except ImportError, OSError:  # this Python has no ctypes, or is linked statically
        return -1
