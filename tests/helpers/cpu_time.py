"""The time that tests have used, including that of the programs which they start.

A program that is killed together with its parent is missed, because no process here waits for it.
"""

import os
import time
from collections import Counter
from contextlib import contextmanager, suppress
from pathlib import Path

_uncharged = Counter()


def spent():
    """Return the CPU time and the elapsed time for which tests have been charged so far."""
    began = time.thread_time()
    so_far = Counter(cpu=cpu_seconds_with_descendants(), elapsed=time.monotonic()) - _uncharged
    _uncharged["cpu"] += time.thread_time() - began  # reading /proc costs more than a small test
    return so_far


@contextmanager
def not_charged():
    """Do not charge the start of something shared to the test that happens to need it first."""
    before = spent()
    try:
        yield
    finally:
        _uncharged.update(spent() - before)


def cpu_seconds_with_descendants():
    """Return the CPU time of this process and all that it has started. Only Linux has all of it."""
    times = os.times()
    ended = times.children_user + times.children_system
    return time.process_time() + ended + cpu_seconds_below(os.getpid())


def cpu_seconds_below(pid):
    seconds = 0.0
    with suppress(OSError):  # a process or thread may end at any step
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(OSError):
                for child in Path(f"/proc/{pid}/task/{thread}/children").read_text().split():
                    fields = Path(f"/proc/{child}/stat").read_bytes().rpartition(b")")[2].split()
                    ticks = sum(map(int, fields[11:15]))  # its own, and its ended children's
                    seconds += ticks / os.sysconf("SC_CLK_TCK") + cpu_seconds_below(child)
    return seconds
