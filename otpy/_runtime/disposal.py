"""Freeing objects of users whose destructors must hold up nobody else.

A message that nobody receives is freed by whoever drops it: the scheduler that fires timers, the
thread that serves the sockets, or a process that kills another one. A destructor may take seconds,
as one that removes a directory or closes a connection does. So such objects are handed to a thread
of their own. Free-threaded Python may pass an object on to the thread that made it, and no code can
prevent that.
"""

import queue
import threading
import time
from collections import deque
from typing import Any

from otpy._runtime.thread_starter import hand_to_starter
from otpy._system import clocks
from otpy.terms.pid import Pid, Ref
from otpy.terms.values import is_exactly

PLAIN = frozenset((int, float, bool, str, bytes, type(None), Pid, Ref))  # without a destructor
IDLE_TIMEOUT = 0.2  # seconds after which an idle thread ends
RELEASE_DELAY = 0.01  # seconds for the functions that dropped a value to return
LAST_RELEASE_DELAY = 0.001  # the same after the node has stopped, so that its threads end soon
HOLD_LIMIT = 1.0  # seconds for which a destructor may hold up the objects behind it


class Disposal:
    def __init__(self, name: str, simulated: bool) -> None:
        self._name = name
        self._simulated = simulated  # a simulation has one thread, so it frees objects at once
        self._values: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self._ready: deque[Any] = deque()
        self._since: float | None = None  # when the present destructor began, by clocks.monotonic
        self._thread: threading.Thread | None = None  # not one that hangs and was replaced
        self.idle_timeout = IDLE_TIMEOUT
        self.hold_limit = HOLD_LIMIT
        self._stopped = threading.Event()

    def free(self, value: Any) -> None:
        """Free ``value`` soon, on a thread of its own, if the caller holds the last reference."""
        if is_exactly(value, PLAIN) or self._simulated:
            return
        # The start of a thread waits, and meanwhile that thread must not drop the value, or the
        # caller would hold the last reference. So the thread comes first.
        self._ensure_thread()
        self._values.put(value)
        del value
        self._ensure_thread()  # it may have ended in between

    def _ensure_thread(self) -> None:
        since = self._since
        hangs = since is not None and clocks.monotonic() - since > self.hold_limit
        if (self._thread is None or hangs) and not hand_to_starter(self._ensure_thread):
            self._begin()

    def leave(self) -> None:
        """End the thread when it has freed what waits, because the node has stopped."""
        self.idle_timeout = 0.0
        self._stopped.set()
        if self._thread is not None:
            self._values.put(None)  # wakes the thread

    def _begin(self) -> None:
        """Start a thread, in place of the present one if that hangs in a destructor."""
        name = f"otpy-free-{self._name}"
        self._thread = thread = threading.Thread(target=self._main, name=name, daemon=True)
        self._since = None
        try:
            thread.start()
        except RuntimeError:  # the system has no more threads, or the program ends
            self._thread = None

    def _main(self) -> None:
        me = threading.current_thread()
        self._free_ready()  # what waits behind a destructor that hangs
        while self._thread is me:
            try:
                values = [self._values.get(timeout=self.idle_timeout)]
            except queue.Empty:
                if self._thread is me:
                    self._thread = None
                    if not self._values.empty():  # a value came at the last moment
                        self._thread = me
                continue
            if values[0] is None:
                continue  # the node has stopped
            for _ in range(self._values.qsize()):
                try:
                    values.append(self._values.get_nowait())
                except queue.Empty:  # another thread has taken it
                    break
            if self._stopped.wait(RELEASE_DELAY):
                time.sleep(LAST_RELEASE_DELAY)
            self._ready.extend(values)
            values.clear()
            self._free_ready()

    def _free_ready(self) -> None:
        while self._ready:
            self._since = mine = clocks.monotonic()
            try:
                self._ready.popleft()
            except IndexError:  # another thread has taken it
                pass
            if self._since == mine:
                self._since = None
