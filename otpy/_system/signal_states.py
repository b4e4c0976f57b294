"""What signals have done to another OS process, and to each of its threads. Only Linux tells."""

import os
import re
from contextlib import suppress

from otpy._system.kernel import kernel_file


def is_suspended(pid: int) -> bool:
    return "\nState:\tT" in kernel_file(f"/proc/{pid}/status")


def threads_of(pid: int) -> list[int]:
    """Return the ids of a process's threads, the oldest first."""
    with suppress(OSError):
        if os.readlink("/proc/self") == str(os.getpid()):  # else it has another namespace's ids
            return [int(name) for name in os.listdir(f"/proc/{pid}/task")]
    return []


def is_pending_or_blocked(pid: int, thread: int, number: int) -> bool:
    """Return whether a process has yet to take a signal, or one of its threads blocks it.

    A thread also blocks a signal while it runs the signal's handler.
    """
    status = kernel_file(f"/proc/{pid}/task/{thread}/status")
    masks = re.findall(r"(?m)^(?:ShdPnd|SigBlk):\s*(\w+)", status)
    return any(int(mask, 16) >> (number - 1) & 1 for mask in masks)
