"""Count the work of some code, for tests of how a cost grows. Times would vary with the load."""

import gc
import sys
import time
import tracemalloc
from contextlib import contextmanager, nullcontext

from msgspec.structs import astuple

from otpy.terms.pid import Pid

BYTES_OF_A_STEP = 256  # copying so many takes about as long as a line of Python


class CountedPid(Pid, frozen=True):
    """A pid whose comparisons are lines of Python, so that a search in a list counts as work."""

    def __eq__(self, other):
        return isinstance(other, Pid) and astuple(self) == astuple(other)

    def __lt__(self, other):
        return astuple(self) < astuple(other)

    def __gt__(self, other):
        return astuple(self) > astuple(other)

    def __hash__(self):
        return self.number


class Work:
    """The steps of the current thread: lines of Python, and optionally the memory they take."""

    def __init__(self):
        self.steps = 0
        self._memory = 0

    def count_line(self, frame, event, arg):
        self.steps += 1
        return self.count_line

    def count_line_and_memory(self, frame, event, arg):
        memory, peak = tracemalloc.get_traced_memory()
        self.steps += 1 + max(0, peak - self._memory) // BYTES_OF_A_STEP
        self._memory = memory
        tracemalloc.reset_peak()
        return self.count_line_and_memory


@contextmanager
def without_collections():
    """Keep the garbage collector off, which would run the finalizers of earlier tests' objects."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@contextmanager
def without_other_threads():
    """Keep the interpreter's lock, so that other threads run only while this one waits."""
    interval = sys.getswitchinterval()
    sys.setswitchinterval(10)
    time.sleep(2 * interval)  # a thread that is already waiting for the lock has the old interval
    try:
        yield
    finally:
        sys.setswitchinterval(interval)


@contextmanager
def counted(*, copies=False):
    """Count the steps of a block. With ``copies``, a copy of a container counts by its size.

    Python measures the memory of all threads together, so ``copies`` keeps other threads from
    running. If the block waits for one, or fills a cache at its first use, take ``fewest_steps``.
    """
    work, before = Work(), sys.gettrace()
    with without_collections(), without_other_threads() if copies else nullcontext():
        if copies:
            tracemalloc.start()
        sys.settrace(work.count_line_and_memory if copies else work.count_line)
        try:
            yield work
        finally:
            sys.settrace(before)
            if copies:
                tracemalloc.stop()


def fewest_steps(function, *args):
    """Return the steps of the cheapest of three calls, including their copies."""
    steps = []
    for _ in range(3):
        with counted(copies=True) as work:
            function(*args)
        steps.append(work.steps)
    return min(steps)


def uncounted(function, *args):
    """Call a function inside ``counted``, at the same few steps whatever the function does."""
    before = sys.gettrace()
    sys.settrace(None)
    try:
        return function(*args)
    finally:
        sys.settrace(before)
