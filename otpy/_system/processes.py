"""Figures and settings of OS processes. Linux has ``/proc``; other systems have ``ps``."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from otpy._system.kernel import kernel_file, signal_at_end_of_parent

if sys.platform != "win32":
    import resource

LINUX = sys.platform == "linux"
RLIMIT_LOCKS, MARK = 10, 1 << 40  # Linux passes this limit on, but has not enforced it since 2.4
OOM_SCORE = 500  # the scale ends at 1000; the kernel kills such a process before its parent
PS_TIMEOUT = 5.0  # seconds
USAGE_INTERVAL = 0.05 if LINUX else 0.5  # seconds between calls of ``usage`` that cost little


class Usage(NamedTuple):
    """The resident bytes of an OS process, and its processor time in seconds."""

    memory: int
    cpu_seconds: float


def usage(pid: int) -> Usage | None:
    """Return what an OS process uses; None if it has ended."""
    if not LINUX:
        return usage_by_ps(pid)
    try:
        fields = status_fields(pid)
    except OSError:
        return None
    ticks = sum(map(int, fields[11:15]))  # with those of the children that it has waited for
    return Usage(int(fields[21]) * os.sysconf("SC_PAGE_SIZE"), ticks / os.sysconf("SC_CLK_TCK"))


def usage_by_ps(pid: int) -> Usage | None:
    """Do as ``usage``, on a system without ``/proc``."""
    command = ["ps", "-o", "rss=", "-o", "time=", "-p", str(pid)]
    try:
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=PS_TIMEOUT, check=True
        )
    except OSError, subprocess.SubprocessError:
        return None
    kilobytes, time = done.stdout.split()
    days, _, clock = time.rpartition("-")
    seconds = 0.0
    for part in clock.split(":"):
        seconds = 60 * seconds + float(part)
    return Usage(1024 * int(kilobytes), seconds + 86_400 * int(days or 0))


def own_peak_memory() -> int:
    """Return the most bytes that this process has had resident."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1024 if LINUX else 1)


def status_fields(pid: int | str) -> list[bytes]:
    """Return the fields of ``/proc/PID/stat`` behind the command, which may have any character."""
    return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()


def children_of(parent: int) -> list[int]:
    """Return the children of a process, including those that it has not reaped. Linux only."""
    if not LINUX:
        return []
    try:
        threads = os.listdir(f"/proc/{parent}/task")
    except OSError:  # it has ended
        return []
    if os.path.exists("/proc/thread-self/children"):  # not on every kernel
        files = (f"/proc/{parent}/task/{thread}/children" for thread in threads)
        return [int(pid) for file in files for pid in kernel_file(file).split()]
    found: list[int] = []
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        with suppress(OSError):  # it has just ended
            if int(status_fields(pid)[1]) == parent:
                found.append(int(pid))
    return found


def reap_children() -> Iterator[tuple[int, int]]:
    """Reap the children that have ended, and yield the pid and the exit code of each."""
    while True:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            return
        if pid == 0:
            return
        yield pid, os.waitstatus_to_exitcode(status)


def name_of(pid: int) -> str:
    """Return the short name of a process's program, or "" if that is unknown. Linux only."""
    return os.fsencode(kernel_file(f"/proc/{pid}/comm")).decode(errors="replace").strip()


def mark_descendants() -> None:
    """Put this process's id where its descendants keep it, even in a new session or environment."""
    with suppress(OSError, ValueError):  # only Linux has the limit
        resource.setrlimit(RLIMIT_LOCKS, (MARK + os.getpid(), resource.RLIM_INFINITY))


def marked_by(pid: int) -> int | None:
    """Return the ancestor of a process that has called ``mark_descendants``, if that is known."""
    found = re.search(r"file locks +(\d{13})", kernel_file(f"/proc/{pid}/limits"))
    return int(found[1]) - MARK if found else None


def rights(pid: int) -> list[str]:
    """Return the users and groups of a process. Linux only."""
    return re.findall(r"\n(?:Uid|Gid|Groups):.*", kernel_file(f"/proc/{pid}/status"))


def oom_kills() -> int:
    """Return how many processes the kernel has killed for lack of memory, or 0 if that is unknown.

    It counts those of this control group if it can, else those of the machine.
    """
    groups = re.findall(r"(?m)^0::(.*)", kernel_file("/proc/self/cgroup"))
    for file in (*(f"/sys/fs/cgroup{one}/memory.events" for one in groups), "/proc/vmstat"):
        if found := re.search(r"(?m)^oom_kill (\d+)", kernel_file(file)):
            return int(found[1])
    return 0


def prefer_for_oom_kill() -> None:
    """Have the kernel kill this process before its parent when memory runs out. Linux only."""
    with suppress(OSError), open("/proc/self/oom_score_adj", "r+b", buffering=0) as file:
        file.write(b"%d" % max(OOM_SCORE, int(file.read())))


def die_with_parent() -> None:
    """Have the kernel kill this process when its parent ends. Linux only."""
    signal_at_end_of_parent(signal.SIGKILL)


def prepare_program() -> None:
    """Run between the fork and the exec of a program, which is to inherit nothing about signals."""
    die_with_parent()
    for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
