"""What a stop by signal has to know about the processes of ``multiprocessing`` and joblib.

A stop signals the code's subprocesses and waits for them before it interrupts the code. But some
processes end only when their library says so, which it cannot do until the code has been
interrupted:

- Resource trackers and the fork server of ``multiprocessing`` get no signal. Neither do the workers
  of a ``Pool``, because the pool hangs if one dies while it holds the lock of a queue. The children
  of all these get the signal instead.
- The server of a ``Manager`` gets the signal, but is not awaited after SIGINT, which it ignores.
- The workers of an executor get the signal. If they survive it, only their jobs are awaited.

All this runs in a signal handler, which may have interrupted one of these libraries. So it only
reads their attributes, because their methods take locks and reap children.
"""

import inspect
import re
import signal
import sys
import time
from contextlib import suppress
from itertools import islice
from types import FrameType
from typing import Any

from otpy._system import clocks, descendants

# Relies on internals of CPython and joblib: the command lines of their helpers, and their records
# of pools, managers, executors and futures. If one changes, the stop of code that uses it may last
# until the deadline. Check with tests/peer/test_stop_signal_workers.py.

RESOURCE_TRACKER = re.compile(r" -c from [\w.]+\.resource_tracker import main;")
FORK_SERVER = re.compile(r" -c (import sys; )?from multiprocessing\.forkserver import main;")
EXECUTOR_MODULES = ("concurrent.futures.process", "joblib.externals.loky.process_executor")
STARTS = {
    *(f"{module}.ProcessPoolExecutor.submit" for module in EXECUTOR_MODULES),
    "multiprocessing.managers.BaseManager.start",
    "multiprocessing.pool.Pool.__init__",
    "multiprocessing.process.BaseProcess.start",
}
START_TIMEOUT = 1.0  # seconds for a library to record the processes that it is starting
FORK_TIME = 0.1  # seconds for a new child of the fork server to stop ignoring SIGINT
WATCHED_JOBS = 1000  # jobs of an executor; its workers begin fewer before the signal reaches them
SURVIVAL_TIME = 0.2  # seconds after which a worker without a job has probably survived the signal


def unfinished_start() -> FrameType | None:
    """Return the outermost call in which the interrupted code starts a process or submits a job.

    A stop during that call would miss the role of a new process, or leave an executor's lock held.
    """
    found = None
    frame = inspect.currentframe()
    while frame is not None:
        if f"{frame.f_globals.get('__name__')}.{frame.f_code.co_qualname}" in STARTS:
            found = frame
        frame = frame.f_back
    return found


def children_to_signal(number: int) -> set[int]:
    """Return the children that get the signal. For one that is spared, its children get it."""
    found = descendants.children()
    fork_servers = _matching(FORK_SERVER, found)
    if fork_servers and number == signal.SIGINT:
        time.sleep(FORK_TIME)  # this comes first, because a pool replaces workers during the pause
    found = _replace_by_children(found, fork_servers)
    found = _replace_by_children(found, found & _pool_workers())
    return found - _matching(RESOURCE_TRACKER, found)


class SurvivingWorkers:
    """Finds the processes that the signal ``number`` will not end. Create it before the signal."""

    def __init__(self, number: int) -> None:
        self._managers: set[int] = set()
        self._executors: list[_Executor] = []
        with suppress(AttributeError):
            if number == signal.SIGINT:
                managers = _open_instances("multiprocessing.managers", "BaseManager")
                self._managers = {manager._process.pid for manager in managers}
        for module in filter(None, map(sys.modules.get, EXECUTOR_MODULES)):
            with suppress(AttributeError):
                threads = [reference() for reference in module._threads_wakeups.keyrefs()]
                self._executors += [_Executor(thread) for thread in threads if thread is not None]
        self._began = clocks.monotonic()

    def survivors(self) -> set[int]:
        """Return the processes for which the stop need not wait any longer."""
        found = set(self._managers)
        if clocks.monotonic() - self._began > SURVIVAL_TIME:
            for executor in self._executors:
                with suppress(AttributeError):
                    found |= executor.survivors()
        return found

    def end_replacements(self) -> None:
        """End the workers that take the place of interrupted ones, as with ``max_tasks_per_child``.

        Call this once the signalled processes have ended, or count as survivors.
        """
        deadline = clocks.monotonic() + START_TIMEOUT
        for executor in self._executors:
            with suppress(AttributeError):
                while executor.has_jobs_left() and clocks.monotonic() < deadline:
                    executor.end_if_interrupted()
                    time.sleep(descendants.POLL_INTERVAL)


class _Executor:
    """The workers of a ``ProcessPoolExecutor``, and the jobs that they had at the signal."""

    def __init__(self, thread: Any) -> None:
        self._workers: dict[int, object] = thread.processes
        items = islice(thread.pending_work_items.copy().values(), WATCHED_JOBS)
        self._watched = [item.future for item in items]
        # A job counts as running once it is in the workers' queue, from which they take the oldest.
        self._begun = list(filter(_is_running, self._watched))[: len(self._workers)]
        self._terminated: set[int] = set()

    def survivors(self) -> set[int]:
        """Return the workers that need not be awaited, because their signalled jobs have ended."""
        workers = set(self._workers.copy())
        is_broken = descendants.running(workers) != workers  # the executor then ends the others
        if is_broken or any(map(_is_running, self._begun)):
            return set()
        return workers - self.end_if_interrupted()

    def end_if_interrupted(self) -> set[int]:
        """If SIGINT has failed a job, send each worker SIGTERM once; return those that get it now.

        A worker takes an unhandled SIGINT for the failure of one job. It would go on with the next,
        and the executor's ``shutdown`` would wait for the whole queue.
        """
        if not self._is_interrupted():
            return set()
        workers = self._workers.copy().keys() - self._terminated
        for pid in workers:
            descendants.send(pid, signal.SIGTERM)
        self._terminated |= workers
        return workers

    def has_jobs_left(self) -> bool:
        """Return whether a job that got the signal still runs, or another follows its SIGINT."""
        if any(map(_is_running, self._begun)):
            return True
        return self._is_interrupted() and any(map(_is_running, self._watched))

    def _is_interrupted(self) -> bool:
        return any(isinstance(future._exception, KeyboardInterrupt) for future in self._watched)


def _is_running(future: Any) -> bool:
    return bool(future._state == "RUNNING")


def _matching(command: re.Pattern[str], pids: set[int]) -> set[int]:
    return {pid for pid in pids if command.search(descendants.command_line(pid))}


def _replace_by_children(pids: set[int], spared: set[int]) -> set[int]:
    return (pids - spared).union(*map(descendants.children, spared))


def _pool_workers() -> set[int]:
    """Return the workers of all pools, including each that was forked before this call."""
    found: set[int] = set()
    for pool in _open_instances("multiprocessing.pool", "Pool"):
        with suppress(AttributeError):  # for example, the workers of a ``ThreadPool`` have no pid
            _await_starting_worker(pool._pool, pool._processes)
            found |= {worker.pid for worker in pool._pool.copy()}
    return found


def _await_starting_worker(workers: list[object], size: int) -> None:
    """Wait until a pool has recorded the worker that it is starting, if it is starting one."""
    known = set(workers)
    # The wait has a limit, because that thread may need a lock of the interrupted code.
    deadline = clocks.monotonic() + START_TIMEOUT
    while len(workers) < size and known >= set(workers) and clocks.monotonic() < deadline:
        time.sleep(descendants.POLL_INTERVAL)


def _open_instances(module: str, class_name: str) -> list[Any]:
    try:
        kind = getattr(sys.modules[module], class_name)
        finalizers = sys.modules["multiprocessing.util"]._finalizer_registry.copy().values()
    except KeyError, AttributeError:  # the code has not imported it
        return []
    references = [getattr(finalizer, "_weakref", None) for finalizer in finalizers]
    owners = [reference() for reference in references if reference is not None]
    return [owner for owner in owners if isinstance(owner, kind)]
