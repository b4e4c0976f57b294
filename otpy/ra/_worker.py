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


class SimulatedWorker:
    """A process that stands in for a thread, because a simulation has none."""

    def __init__(self, run: Callable[[], None]) -> None:
        self._ended = threading.Event()
        spawn(self._body, run)

    def _body(self, run: Callable[[], None]) -> None:
        try:
            run()
        finally:
            self._ended.set()

    def is_alive(self) -> bool:
        return not self._ended.is_set()

    def join(self, timeout: float | None = None) -> None:
        """Wait until the function has returned. A node that stops has ended its process already."""
        me = current_or_none()
        if me is not None and me.alive and me.node.state == "running":
            self._ended.wait(timeout)


def start_worker(run: Callable[[], None], name: str) -> threading.Thread | SimulatedWorker:
    """Run a function on a thread of its own, or in a simulation as a process."""
    me = current_or_none()
    if me is not None and me.node.simulated:
        return SimulatedWorker(run)
    thread = threading.Thread(target=run, name=name, daemon=True)
    start_thread(thread)
    return thread
