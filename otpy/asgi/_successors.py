"""The wait of a web worker for one that replaces it.

``kill -HUP`` lets gunicorn start all new workers and stop the old ones at the same moment. If the
old ones left at once, nobody would run their jobs while the new ones import the application. So an
old worker waits for the first of them. When the whole server stops, and when it starts no new
worker before an old one has ended, there is nobody to wait for.

New workers are found in ``/proc``. Where there is none, a worker does not wait.
"""

import asyncio
import os
import time
from pathlib import Path

from otpy.runtime.node import Node
from otpy.runtime.ports import SystemClock

PROCESSES = Path("/proc")
POLL_INTERVAL = 0.05  # seconds between two polls of the new workers
# What ``/proc/PID/stat`` has after the name of the program.
STATE, PARENT, STARTED = 0, 1, 19
ENDED = b"ZX"  # the states of a process that has ended


class Successors:
    """The workers that the same server has started since this one was up."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._up_since = SystemClock.boottime()
        self._starting: set[int] | None = None
        self._peers: set[str] = set()

    def note(self) -> None:
        """Note who starts just now, so that ``joined`` can tell when the first one is there."""
        if self._starting is None:
            self._peers = self._connected()
            names = " ".join(self._peers)  # ``worker_node`` puts the process id into a name
            self._starting = {pid for pid in _siblings(self._up_since) if f"-{pid}@" not in names}

    async def joined(self, seconds: float) -> None:
        """Wait until one of them has joined the cluster, all have ended, or the time is over."""
        self.note()
        until = time.monotonic() + seconds
        while self._connected() <= self._peers and time.monotonic() < until:
            if not any(map(_runs, self._starting or ())):
                return
            await asyncio.sleep(POLL_INTERVAL)

    def _connected(self) -> set[str]:
        """Return the connected nodes that run each horde which has children to hand over."""
        router, hordes = self._node.router, self._node.listings.get("horde")
        members = [one["members"] for one in hordes(False) if one["children"]] if hordes else []
        return set() if router is None else set(router.nodes()).intersection(*members)


def _siblings(since: float) -> set[int]:
    """Return the processes with this one's parent and command line that started after ``since``."""
    parent, command = b"%d" % os.getppid(), _command(os.getpid())
    ticks = os.sysconf("SC_CLK_TCK") if command else 1
    found: set[int] = set()
    for folder in PROCESSES.glob("[0-9]*") if command else ():
        pid = int(folder.name)
        stat = _stat(pid)
        if (
            stat
            and stat[PARENT] == parent
            and int(stat[STARTED]) / ticks > since
            and _command(pid) == command
        ):
            found.add(pid)
    return found


def _runs(pid: int) -> bool:
    stat = _stat(pid)
    return bool(stat) and stat[STATE] not in ENDED


def _stat(pid: int) -> list[bytes]:
    """Return the state of a process as ``/proc`` has it; an empty list if there is none."""
    try:
        return (PROCESSES / str(pid) / "stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return []


def _command(pid: int) -> bytes:
    try:
        return (PROCESSES / str(pid) / "cmdline").read_bytes()
    except OSError:
        return b""
