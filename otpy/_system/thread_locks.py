"""Locks that Ctrl-C does not leave held, and the repair of an interrupted ``Thread.start``.

Python 3.14 runs signal handlers after ``with`` has called an ``__enter__`` that is written in C,
but before the block has begun (CPython issue 148874). If a handler raises there, ``__exit__`` is
never called. The main thread does not notice that it still holds a reentrant lock, but the next
thread that needs the lock waits forever.
"""

import _thread
import sys
import threading
from typing import TYPE_CHECKING

# Relies on internals of CPython: ``_is_owned`` of an ``RLock``, ``threading._active_limbo_lock`` on
# Python 3.14, and the message for releasing a free lock. If these change, Ctrl-C during a start
# raises another exception. Check with tests/runtime/test_interrupted_starts.py.

WITH_CAN_LEAK = sys.version_info[:2] == (3, 14)

if TYPE_CHECKING or not WITH_CAN_LEAK:
    RLock = _thread.RLock
else:

    class RLock(_thread.RLock):
        """A lock with an ``__enter__`` in Python, after whose return no signal handler runs."""

        __slots__ = ()

        def __enter__(self) -> bool:
            try:
                return self.acquire()
            except BaseException:
                if self._is_owned():  # otherwise the wait for the lock was interrupted
                    self.release()
                raise


def recover_from_thread_start(error: BaseException) -> None:
    """Clean up after ``Thread.start`` has raised ``error``, possibly from a signal handler.

    The new thread may or may not run. If ``threading`` has hidden the handler's exception behind
    one of its own, this raises the original, so that it is not taken for a lack of threads.
    """
    if WITH_CAN_LEAK:
        lock = vars(threading)["_active_limbo_lock"]  # every thread needs it to begin and to end
        if lock._is_owned():
            lock.release()
    if error.args == ("release unlocked lock",) and error.__context__ is not None:
        raise error.__context__ from None
