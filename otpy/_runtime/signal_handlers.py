"""Signal handlers of users, which Python runs on the main thread between any two instructions.

A handler may use otpy, and even wait for an answer. The code that it interrupts holds its locks
meanwhile. All locks that are held on a user's thread are reentrant. Where another thread needs such
a lock before an answer can come, the main thread must not take it at all.
"""

import _signal  # type: ignore[import-not-found]
import signal
import sys
import threading
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from traceback import walk_tb
from types import FrameType
from typing import Any

from otpy._system.signals import existing
from otpy.terms.values import is_tuple, type_of

CO_VARARGS = 0x04  # as in ``inspect``, whose import would slow down the start of a node
# The functions of ``signal`` try to turn each handler into an enum, which takes ten times as long.
_get_handler: Callable[[int], Any] = vars(_signal)["getsignal"]
_set_handler: Callable[[int, Any], Any] = vars(_signal)["signal"]
# The signal handlers of these packages never wait for an answer from otpy.
HARMLESS_PACKAGES = frozenset(
    ("asyncio", "gunicorn", "otpy", "pytest_timeout", "signal", "uvicorn")
)
MAIN_THREAD = threading.main_thread().ident
_SIGNALS = existing(
    "SIGINT", "SIGTERM", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGCHLD", "SIGQUIT", "SIGBREAK"
)


def may_interrupt() -> bool:
    """Return whether a signal handler of the user may run on the main thread."""
    return any(_of_user(number, _get_handler(number)) for number in _SIGNALS)


def finish_first[T](fn: Callable[[], T]) -> T:
    """Call ``fn`` on the main thread. Ctrl-C raises only when it has returned."""
    handler = _get_handler(signal.SIGINT)
    if not _is_usual_for_ctrl_c(handler):
        return fn()
    came: list[int] = []

    def later(number: int, _: object) -> None:
        came.append(number)

    _set_handler(signal.SIGINT, later)
    try:
        result = fn()
    finally:
        _set_handler(signal.SIGINT, handler)
    for number in came:
        handler(number, None)
    return result


def own[E: BaseException](*kinds: type[E]) -> tuple[type[E], ...]:
    """Let the exceptions of signal handlers pass a clause such as ``except own(OSError)``.

    A handler may raise any class, and the usual ``TimeoutError`` is even an ``OSError``. If other
    code has replaced a handler's exception by one of ``kinds``, the handler's is raised again.
    """
    error = sys.exception()
    if not isinstance(error, kinds):
        return kinds
    one: BaseException | None = error
    while one is not None:
        frames = [frame for frame, _ in walk_tb(one.__traceback__)]
        if any(_is_handler(frame, caller) for caller, frame in pairwise(frames)):
            raise one
        one = one.__context__ if one.__suppress_context__ else None
    return kinds


def is_in_handler(above: str) -> bool:
    """Return whether a signal handler has begun since the innermost function with this name."""
    frame = sys._getframe()
    while frame.f_code.co_name != above and (caller := frame.f_back) is not None:
        if _is_handler(frame, caller):
            return True
        frame = caller
    return False


def _is_handler(frame: FrameType, caller: FrameType) -> bool:
    """Return whether a frame has got its caller as an argument, or runs an installed handler."""
    code = frame.f_code
    count = code.co_argcount + code.co_kwonlyargcount
    arguments = [frame.f_locals.get(name) for name in code.co_varnames[:count]]
    if code.co_flags & CO_VARARGS and is_tuple(more := frame.f_locals.get(code.co_varnames[count])):
        arguments += more
    if any(argument is caller for argument in arguments):
        return True
    # A handler may have deleted its arguments.
    return any(getattr(_get_handler(number), "__code__", None) is code for number in _SIGNALS)


def _is_usual_for_ctrl_c(handler: Any) -> bool:
    """Return whether Python, ``asyncio.run`` or ``asgi.running`` installed this Ctrl-C handler.

    The handlers of Python and ``asyncio.run`` may raise an exception. The handler of
    ``asgi.running`` calls the handler that it has replaced.
    """
    if type_of(handler) is partial:
        return getattr(handler.func, "__module__", None) == "asyncio.runners"
    is_chained = getattr(handler, "__module__", None) == "otpy.asgi"
    return is_chained or handler is signal.default_int_handler


def _of_user(number: int, handler: Any) -> bool:
    if handler is None or isinstance(handler, int):
        return False
    if number == signal.SIGINT and _is_usual_for_ctrl_c(handler):
        return False  # see ``finish_first``
    module = getattr(handler, "__module__", None)
    return not (isinstance(module, str) and module.partition(".")[0] in HARMLESS_PACKAGES)
