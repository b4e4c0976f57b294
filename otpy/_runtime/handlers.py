"""Calls of users' handlers: log handlers and telemetry handlers.

Many processes share the thread of a scheduler, and one such thread runs the mesh. Records and
events from these threads are handed to another thread, which calls the handlers in order. So are
those of supervisors, because their children wait for them. A process whose event must be handled
before it goes on waits for the handlers, but not for one that hangs. On every other thread, and in
a simulation, handlers are called directly.
"""

import contextvars
import queue
import threading
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING

from otpy._runtime._current import THREAD, shares_thread
from otpy._runtime._wakeups import finish_from_thread
from otpy._runtime.offload import wait_until
from otpy._runtime.thread_starter import hand_to_starter
from otpy._system import clocks
from otpy._system.thread_locks import RLock

if TYPE_CHECKING:
    from otpy._runtime.tasks import TaskProcess

IDLE_TIMEOUT = 1.0  # seconds after which an idle thread ends
HANDLERS_TIMEOUT = 1.0  # seconds for which a process waits for handlers
MAX_QUEUED_CALLS = 10_000  # calls queued behind a handler that hangs; further ones are dropped


def _needs_other_thread() -> bool:
    me = THREAD.proc
    return shares_thread() or (me is not None and me.pooled)


class HandlerThread:
    """Calls functions in order, on a thread that exists only while there is work."""

    def __init__(self, name: str) -> None:
        self._name = name
        self.reset()

    def reset(self) -> None:
        """Start anew: a forked child does not have the thread."""
        # ``put`` may be interrupted by a finalizer that logs, so the queue must be reentrant.
        self._calls: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._unfinished: deque[None] = deque()  # one entry for each call queued or under way
        self._starting = RLock()
        self._thread: threading.Thread | None = None
        self._since: float | None = None  # when the call under way began, by clocks.monotonic
        self.dropped = 0

    def call(self, fn: Callable[[], None]) -> None:
        """Call ``fn``, which must not raise, on this thread or on the other one."""
        if not _needs_other_thread():
            fn()
        elif self._calls.qsize() >= MAX_QUEUED_CALLS:
            self.dropped += 1
        else:
            context = contextvars.copy_context()
            self._put(lambda: context.run(fn))

    def _put(self, fn: Callable[[], None]) -> None:
        self._unfinished.append(None)
        self._calls.put(fn)
        if self._thread is None and not hand_to_starter(self._begin):
            self._begin()

    def _begin(self) -> None:
        with self._starting:
            if self._thread is not None:
                return
            self._thread = threading.Thread(target=self._main, name=self._name, daemon=True)
            try:
                self._thread.start()
                return
            except RuntimeError:  # the system has no more threads, or the program ends
                self._thread = None
        self._work(block=False)

    def _main(self) -> None:
        while True:
            self._work(block=True)
            with self._starting:
                self._thread = None
                if self._calls.empty():
                    return
                self._thread = threading.current_thread()  # a call came at the last moment

    def _work(self, block: bool) -> None:
        while True:
            try:
                fn = self._calls.get(block, IDLE_TIMEOUT)
            except queue.Empty:
                return
            if fn is None:
                return
            self._since = clocks.monotonic()
            try:
                fn()
            finally:
                self._since = None
                self._unfinished.popleft()
                fn = None  # a log record may refer to the state of a server

    @property
    def hangs(self) -> bool:
        since = self._since
        return since is not None and clocks.monotonic() - since > HANDLERS_TIMEOUT

    def settle(self, timeout: float = HANDLERS_TIMEOUT) -> bool:
        """Wait for all queued calls; return whether they were done within ``timeout`` seconds.

        For code that reads what the handlers have produced. A handler that calls this does not
        wait.
        """
        if not self._unfinished or self._thread is threading.current_thread():
            return not self._unfinished
        if THREAD.sched is not None:
            self.wait()
            return not self._unfinished
        done = threading.Event()
        self._put(done.set)
        return done.wait(timeout)

    def leave(self, timeout: float) -> None:
        """Wait as ``settle`` does, and have the thread end once it has nothing left to do."""
        with self._starting:
            thread = self._thread
        if thread is None:
            return
        is_done = self.settle(timeout)
        self._calls.put(None)
        if is_done and thread is not threading.current_thread():
            thread.join(timeout)

    def wait(self) -> None:
        """Wait, as the current process, until its handler calls are done or a handler hangs.

        Returns at once where handlers are called directly. An async process uses ``wait_async``.
        Raises ``ProcessExit`` if the process is ended meanwhile.
        """
        me = THREAD.proc
        if me is None or not _needs_other_thread() or not self._unfinished or self.hangs:
            return
        wait_until(me, self._put, me.node.clock.now() + HANDLERS_TIMEOUT)

    async def wait_async(self, me: "TaskProcess") -> None:
        """Do what ``wait`` does, as the last step of an async process."""
        if not shares_thread() or not self._unfinished or self.hangs:
            return
        import asyncio

        heard = me.loop.create_future()
        self._put(lambda: finish_from_thread(heard))
        try:
            await asyncio.wait({heard}, timeout=HANDLERS_TIMEOUT)
        except asyncio.CancelledError:
            pass  # the process was killed, but it is ending anyway
