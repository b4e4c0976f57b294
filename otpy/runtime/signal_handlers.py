"""Signal handlers of users, which Python runs on the main thread between any two instructions.

A handler may use otpy, and even wait for an answer. The code that it interrupts holds its locks
meanwhile. All locks that are held on a user's thread are reentrant. Where another thread needs such
a lock before an answer can come, the main thread must not take it at all.
"""

import signal
import threading
from collections.abc import Callable
from typing import Any, TypeVar

from otpy._system.signals import existing

T = TypeVar("T")
WITHOUT_WAITS = frozenset(
    ("asyncio", "gunicorn", "otpy", "pytest_timeout", "signal", "uvicorn")
)  # packages
MAIN_THREAD = threading.main_thread().ident
_SIGNALS = existing(
    "SIGINT", "SIGTERM", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGCHLD", "SIGQUIT", "SIGBREAK"
)


def may_interrupt() -> bool:
    """Return whether a signal handler of the user may run on the main thread."""
    return any(_of_user(number, signal.getsignal(number)) for number in _SIGNALS)


def finish_first(fn: Callable[[], T]) -> T:
    """Call ``fn`` on the main thread. Ctrl-C raises only when it has returned."""
    if signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
        return fn()
    came: list[int] = []

    def later(number: int, _: object) -> None:
        came.append(number)

    signal.signal(signal.SIGINT, later)
    try:
        result = fn()
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if came:
        raise KeyboardInterrupt
    return result


def _of_user(number: int, handler: Any) -> bool:
    if handler is None or isinstance(handler, int):
        return False
    if number == signal.SIGINT and handler is signal.default_int_handler:
        return False  # see ``finish_first``
    module = getattr(handler, "__module__", None)
    return not (isinstance(module, str) and module.partition(".")[0] in WITHOUT_WAITS)
