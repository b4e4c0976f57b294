"""What tests ask about OS processes. Linux answers through ``/proc``, and macOS through ``ps``."""

import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple


class Status(NamedTuple):
    pid: int
    state: str  # "Z" for a zombie, "T" if it is stopped
    parent: int
    group: int


def from_proc(files):
    found = []
    for file in files:
        with suppress(FileNotFoundError, ProcessLookupError):  # it has ended
            state, parent, group, *_ = file.read_bytes().rpartition(b")")[2].decode().split()
            found.append(Status(int(file.parent.name), state, int(parent), int(group)))
    return found


def from_ps(*selection):
    command = ["ps", *selection, "-opid=", "-ostate=", "-oppid=", "-opgid="]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as ps:
        return [
            Status(int(pid), state[0], int(parent), int(group))
            for pid, state, parent, group in map(str.split, ps.stdout)
            if int(pid) != ps.pid
        ]


def all_processes():
    if sys.platform != "linux":
        return from_ps("-A")
    return from_proc(folder / "stat" for folder in Path("/proc").glob("[0-9]*"))


def states_of(pid):
    """Return the states of a process's threads. The set is empty if there is no such process."""
    if sys.platform != "linux":
        return {one.state for one in from_ps("-p", str(pid))}
    try:
        threads = list(Path(f"/proc/{pid}/task").iterdir())
    except FileNotFoundError, ProcessLookupError:
        return set()
    return {one.state for one in from_proc(thread / "stat" for thread in threads)}


def runs(pid):
    """Whether an OS process has not ended. Nobody may be left to reap it."""
    return bool(states_of(pid) - {"Z", "X"})


def children_of(pid):
    return [one.pid for one in all_processes() if one.parent == pid]
