"""The lock on which a thread sleeps until another thread has a message or a reply for it.

Free-threaded Python assumes that a lock is held only briefly, so a thread yields its core 40 times
before it sleeps on one. That costs several times as much as a whole call. ``Event``, ``Condition``
and ``Future`` wait on locks too, but a ``SimpleQueue`` sleeps at once.

The ordinary build keeps a real lock, which sleeps at once there and takes less memory. Besides,
before Python 3.13, ``SimpleQueue.get`` can miss a very short timeout and wait forever.
"""

import sys
import threading
from collections.abc import Callable
from functools import partial
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING

# This depends on the build, so it stays true if an import turns the GIL back on.
LOCKS_SPIN = "free-threading" in sys.version


class QueueLock:
    """A lock that is free while its queue has an item. Only one thread may acquire it at a time.

    Releasing it twice is the same as releasing it once, whereas a real lock raises an exception.
    """

    __slots__ = ("_queue", "release")

    def __init__(self) -> None:
        self._queue: SimpleQueue[None] = SimpleQueue()
        # Not a method, because Ctrl-C can interrupt a Python function before its first line. The
        # caller has marked the sleeper as woken by then, so nobody would wake it again.
        self.release: Callable[[], None] = partial(self._queue.put, None)
        self.release()

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Do what ``threading.Lock.acquire`` does, without spinning."""
        queue = self._queue
        if not blocking and queue.empty():
            return False
        acquired = False
        try:
            queue.get(blocking, None if timeout < 0 else timeout)
            acquired = True
            while not queue.empty():
                queue.get_nowait()
        except Empty:
            pass  # the time is up, or a signal handler has taken the item
        return acquired


if TYPE_CHECKING:
    WakeupLock = QueueLock
else:
    WakeupLock = QueueLock if LOCKS_SPIN else threading.Lock
