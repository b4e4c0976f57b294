"""The OS processes that this one has started. Linux has ``/proc``; other systems have ``ps``."""

import os
import subprocess
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple

from otpy._system import clocks
from otpy._system.kernel import kernel_file
from otpy._system.processes import LINUX, PS_TIMEOUT, children_of, marked_by, status_fields
from otpy._system.signals import process_exists

# The positions of some fields in ``status_fields``.
STATE, PARENT, GROUP, THREADS = 0, 1, 2, 17
POLL_INTERVAL = 0.01 if LINUX else 0.1  # seconds between calls of ``running`` that cost little


class Status(NamedTuple):
    """The parent and the process group of an OS process that has not ended."""

    parent: int
    group: int


def running(pids: Iterable[int]) -> set[int]:
    """Return those of the OS processes that have not ended. This reaps none of them."""
    return set(pids) & (_by_proc(pids) if LINUX else _by_ps()).keys()


def children(parent: int | None = None) -> set[int]:
    parent = os.getpid() if parent is None else parent
    found = _by_proc(children_of(parent)) if LINUX else _by_ps()
    return {pid for pid, status in found.items() if status.parent == parent}


def orphans() -> set[int]:
    """Return the running descendants of this process whose own parents have ended.

    This process must lead a process group. An orphan that has left the group is found only on
    Linux, if this process has called ``mark_descendants`` and its parent ``adopt_orphans``.
    """
    me = os.getpid()
    if LINUX:
        adopted = _by_proc(children_of(os.getppid()))
        found = {pid for pid, status in adopted.items() if me in (status.group, marked_by(pid))}
    else:
        group = {pid: status for pid, status in _by_ps().items() if status.group == me}
        found = {pid for pid, status in group.items() if status.parent not in group}
    return found - {me}


def adopted() -> set[int]:
    """Return the children of a process that has called ``adopt_orphans``, until it reaps them.

    Other systems than Linux adopt nothing, so there this returns the ``orphans``.
    """
    return set(children_of(os.getpid())) if LINUX else orphans()


def below(root: int, skips: Callable[[int], bool] = lambda _: False) -> list[int]:
    """Return the running descendants of a process, parents first. Linux only.

    ``skips`` selects children that are left out with their descendants. If ``root`` adopts orphans
    and reaps none meanwhile, an empty list proves that no other descendant runs.
    """
    seen: set[int] = set()
    # A process that ends during the search leaves its children to ``root``, so look there again.
    while found := [pid for pid in children_of(root) if pid not in seen and not skips(pid)]:
        seen.update(found)
        for pid in found:  # the loop appends to this list
            found += children_of(pid)
        if alive := [pid for pid in dict.fromkeys(found) if _by_proc([pid]) or _is_hidden(pid)]:
            return alive
    return []


def await_end(pid: int, seconds: float) -> None:
    until = clocks.monotonic() + seconds
    while running([pid]) and clocks.monotonic() < until:
        time.sleep(POLL_INTERVAL)


def send(pid: int, number: int) -> bool:
    """Send a signal to a process that may have ended; return False if that is not permitted."""
    try:
        os.kill(pid, number)
    except PermissionError:
        return False
    except ProcessLookupError:
        pass
    return True


def _is_hidden(pid: int) -> bool:
    """Return whether ``/proc`` hides a process of another user, as under ``ProtectProc=``."""
    return not os.path.exists(f"/proc/{pid}/stat") and process_exists(pid)


def _by_proc(pids: Iterable[int]) -> dict[int, Status]:
    found: dict[int, Status] = {}
    for pid in pids:
        with suppress(OSError):  # it has ended
            fields = status_fields(pid)
            # A process shows as a zombie as soon as its first thread has ended.
            if fields[STATE] not in b"ZX" or int(fields[THREADS]) > 1:
                found[pid] = Status(int(fields[PARENT]), int(fields[GROUP]))
    return found


def _by_ps() -> dict[int, Status]:
    command = ["ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid=", "-o", "state="]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as ps:
        lines = ps.communicate(timeout=PS_TIMEOUT)[0].splitlines()
    return {
        int(pid): Status(int(parent), int(group))
        for pid, parent, group, state in map(str.split, lines)
        if int(pid) != ps.pid and not state.startswith("Z")
    }


def command_line(pid: int) -> str:
    """Return the arguments of a process, joined by spaces, or "" if it has ended."""
    if not LINUX:
        command = ["ps", "-ww", "-o", "args=", "-p", str(pid)]
        done = subprocess.run(command, capture_output=True, timeout=PS_TIMEOUT, check=False)
        return os.fsdecode(done.stdout).strip()
    return kernel_file(f"/proc/{pid}/cmdline").replace("\0", " ").strip()
