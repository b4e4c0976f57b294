"""The two things that a simulation replaces for Raft: the thread of the disk, and the folders."""

import threading
from collections.abc import Callable
from pathlib import Path

from otpy._runtime._current import current_or_none
from otpy._runtime.scheduler import start_thread
from otpy._runtime.spawning import spawn
from otpy.ra._store import Store


class Folders:
    """The function with which a simulated node opens a data folder; kept with ``Node.own``."""

    def __init__(self) -> None:
        self.open: Callable[[Path], Store] | None = None


class ThreadWorker:
    """A function that runs on a thread of its own."""

    def __init__(self, run: Callable[[], None], name: str) -> None:
        self._thread = threading.Thread(target=run, name=name, daemon=True)

    def start(self) -> None:
        """Start the function."""
        start_thread(self._thread)

    def is_alive(self) -> bool:
        """Return whether the function runs."""
        return self._thread.is_alive()

    def join(self, timeout: float | None = None) -> None:
        """Wait until the function has returned, for ``timeout`` seconds at most."""
        self._thread.join(timeout)


class SimulatedWorker:
    """A ``ThreadWorker`` in a simulation, which has no threads. The function runs as a process."""

    def __init__(self, run: Callable[[], None]) -> None:
        self._run = run
        self._started = False
        self._ended = threading.Event()

    def start(self) -> None:
        """Start the function."""
        self._started = True
        spawn(self._body)

    def _body(self) -> None:
        try:
            self._run()
        finally:
            self._ended.set()

    def is_alive(self) -> bool:
        """Return whether the function runs."""
        return self._started and not self._ended.is_set()

    def join(self, timeout: float | None = None) -> None:
        """Wait until the function has returned. A node that stops has ended its process already."""
        me = current_or_none()
        if me is not None and me.alive and me.node.state == "running":
            self._ended.wait(timeout)


def worker(run: Callable[[], None], name: str) -> ThreadWorker | SimulatedWorker:
    """Return the worker that suits the current node; it is not started yet."""
    me = current_or_none()
    return SimulatedWorker(run) if me is not None and me.node.simulated else ThreadWorker(run, name)
