"""A second party that acts when a thread has come to a certain line of otpy's code.

``nth`` counts those lines. A test that goes through them all finds each instant in which a death,
say, comes at a bad time, whatever the machine and its load are.
"""

import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import otpy
from otpy import Node
from otpy._runtime.offload import Pool
from otpy.terms.signals import ExitSignal

CODE = str(Path(otpy.__file__).parent)
BLOCKED = 0.005  # seconds after which the act is taken to wait for a lock of the thread


class SecondParty:
    """Calls ``act`` once, on a thread of its own, at the ``nth`` line of the threads it watches."""

    def __init__(self, nth: int, act: Callable[[], None]) -> None:
        self.left = nth
        self.act = act
        self.where = ""  # the line, once it has come to it
        self.acting: threading.Thread | None = None

    def trace(self, frame: Any, event: str, _: Any) -> Any:
        """What ``sys.settrace`` takes."""
        if self.where or not frame.f_code.co_filename.startswith(CODE):
            return None
        if event == "line":
            if self.left == 0:
                self.where = f"{frame.f_code.co_filename}:{frame.f_lineno}"
                acting = threading.Thread(target=self.act)
                acting.start()
                self.acting = acting
                acting.join(BLOCKED)
                return None
            self.left -= 1
        return self.trace

    @contextmanager
    def in_new_threads(self) -> Iterator[None]:
        """Watch the threads that are started meanwhile."""
        threading.settrace(self.trace)
        try:
            yield
        finally:
            threading.settrace(None)  # type: ignore[arg-type]  # as it was
            self.join()

    @contextmanager
    def in_pool(self, node: Node) -> Iterator[None]:
        """Watch the threads that the node's pool starts; it has none yet that are idle."""
        node.pool.stop()
        node.pool = Pool("watched")
        with self.in_new_threads():
            yield

    @contextmanager
    def here(self) -> Iterator[None]:
        """Watch this thread."""
        before = sys.gettrace()
        sys.settrace(self.trace)
        try:
            yield
        finally:
            sys.settrace(before)
            self.join()

    @contextmanager
    def on_loop(self, node: Node) -> Iterator[None]:
        """Watch the thread of the node's event loop."""
        node.loop.call_soon_threadsafe(sys.settrace, self.trace)
        try:
            yield
        finally:
            node.loop.call_soon_threadsafe(sys.settrace, None)
            self.join()

    def join(self) -> None:
        """Wait until the act is over, if there was one."""
        while self.where and self.acting is None:
            time.sleep(0)  # it is being started
        if self.acting is not None:
            self.acting.join(5.0)
            assert not self.acting.is_alive(), f"stuck since {self.where}"


def kill_all_but(node: Node, known: set[Any]) -> None:
    """Kill every process that is not in ``known``."""
    for pid, proc in list(node.procs.items()):
        if pid not in known:
            proc.submit(ExitSignal(pid, pid, "kill", False))
