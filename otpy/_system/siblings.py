"""The other workers of a web server. They are found only on Linux."""

import os
from pathlib import Path

from otpy._system.kernel import kernel_file

# What ``/proc/PID/stat`` has after the name of the program.
STATE, PARENT, STARTED = 0, 1, 19
ENDED = "ZX"  # the states of a process that has ended


def siblings(since: float) -> set[int]:
    """Return the processes with this one's parent and command line that started after ``since``."""
    parent, command = str(os.getppid()), _command(os.getpid())
    ticks = os.sysconf("SC_CLK_TCK") if command else 1
    found: set[int] = set()
    for folder in Path("/proc").glob("[0-9]*") if command else ():
        pid = int(folder.name)
        stat = _stat(pid)
        if (
            stat
            and stat[PARENT] == parent
            and (int(stat[STARTED]) + 1) / ticks > since  # the kernel rounds down to a tick
            and _command(pid) == command
        ):
            found.add(pid)
    return found


def is_running(pid: int) -> bool:
    stat = _stat(pid)
    return bool(stat) and stat[STATE] not in ENDED


def start_time(pid: int) -> str:
    """Return the start time of an OS process in clock ticks since boot, or "" if unknown."""
    stat = _stat(pid)
    return stat[STARTED] if stat else ""


def _stat(pid: int) -> list[str]:
    return kernel_file(f"/proc/{pid}/stat").rpartition(")")[2].split()


def _command(pid: int) -> str:
    return kernel_file(f"/proc/{pid}/cmdline")
