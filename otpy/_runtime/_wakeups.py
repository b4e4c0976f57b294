"""How a thread sleeps until another thread has a message or a reply for it.

On the path of a request, use a ``Wakeup`` or the ``WakeupLock`` on which it is built. "Waiting
without the GIL" in ``docs/internals.md`` says why. The lock depends on the build:

- On the ordinary build it is a ``threading.Lock``, which sleeps at once there.
- On the free-threaded build it is a semaphore of the C library.
- Where that is missing, it is a ``SimpleQueue``. This also sleeps at once, but a woken thread may
  spin on the queue's own lock, which ``put`` still holds.

A second ``release`` raises ``RuntimeError`` with the first kind, and ends one more wait with the
others. ``release`` is never a Python function, because Ctrl-C could interrupt that before its first
line. The caller has marked the sleeper as woken by then, so nobody would wake it again.
"""

import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial, wraps
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any, cast

from otpy._runtime._current import THREAD
from otpy._system.gil import IS_FREE_THREADED

# This depends on the build, so it stays true if an import turns the GIL back on.
LOCKS_SPIN = IS_FREE_THREADED


class QueueLock:
    """A lock that is free while its queue has an item."""

    __slots__ = ("_queue", "release")

    def __init__(self) -> None:
        self._queue: SimpleQueue[None] = SimpleQueue()
        self.release: Callable[[], object] = partial(self._queue.put, None)
        self.release()

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if not blocking and self._queue.empty():
            return False  # the usual case, without the cost of an exception
        try:
            self._queue.get(blocking, None if timeout < 0 else timeout)
        except Empty:
            return False
        return True


def best_lock() -> Callable[[], Any]:
    """Return the kind of lock on which a thread of this interpreter sleeps most cheaply."""
    if not LOCKS_SPIN:
        return threading.Lock
    try:
        from otpy._system.semaphores import HAS_SEMAPHORES, Semaphore
    except ImportError, OSError:  # this Python has no ctypes, or is linked statically
        return QueueLock
    return Semaphore if HAS_SEMAPHORES else QueueLock


if TYPE_CHECKING:
    from asyncio import AbstractEventLoop, Future

    WakeupLock = QueueLock  # all kinds have its methods
else:
    WakeupLock = best_lock()


class Wakeup:
    """Lets one thread sleep until another wakes it. A wakeup that comes early is kept."""

    def __init__(self) -> None:
        self._lock = WakeupLock()
        self._lock.acquire()

    def wait(self, seconds: float = -1) -> None:
        """Wait for ``wake``, or for ``seconds``; -1 means no limit."""
        self._lock.acquire(timeout=seconds)

    def wake(self) -> None:
        """End the wait, from any thread."""
        try:
            self._lock.release()
        except RuntimeError:
            pass  # another thread has woken it already


def finish_future(future: "Future[None]") -> None:
    """End the wait for a future unless it is over, on the thread of its event loop."""
    if not future.done():
        future.set_result(None)


def finish_from_thread(future: "Future[None]") -> None:
    call_from_thread(future.get_loop(), finish_future, future)


def call_from_thread(loop: "AbstractEventLoop", callback: Callable[..., None], *args: Any) -> None:
    with suppress(RuntimeError):  # the loop is closed, so no task waits any more
        loop.call_soon_threadsafe(callback, *args)


def wakes_after_unlocking[F: Callable[..., Any]](deliver: F) -> F:
    """Make a function that locks the process ``THREAD.at`` wake it only after unlocking it.

    A woken thread often takes the core of the thread that woke it, and first needs its own lock. If
    the other thread still held that lock, the woken one would spin in vain. The ordinary build
    does not spin, so there the function is returned as it is.
    """
    if not LOCKS_SPIN:
        return deliver

    @wraps(deliver)
    def deliver_and_wake(*args: Any) -> Any:
        here = THREAD
        try:
            here.defers_wakeup = True
            return deliver(*args)
        finally:
            # This repeats ``finish_wakeup``, because Ctrl-C could interrupt a call of that.
            here.defers_wakeup = False
            if (lock := here.deferred_wakeup) is not None:
                here.deferred_wakeup = None
                lock.release()

    return cast("F", deliver_and_wake)


def finish_wakeup() -> None:
    """Make the wakeup that this thread has deferred, if any, because the thread may wait next."""
    THREAD.defers_wakeup = False
    if (lock := THREAD.deferred_wakeup) is not None:
        THREAD.deferred_wakeup = None
        lock.release()
