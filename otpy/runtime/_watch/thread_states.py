"""Running a function on another thread under Python 3.11, which lacks ``sys.monitoring``.

``sys.settrace`` affects only its caller. Debuggers reach other threads through a C function that
takes the address of the thread's state, and so does this module.
"""

import sys
from collections.abc import Callable
from functools import cache
from types import FrameType
from typing import Any

# Relies on internals of CPython: ``_PyEval_SetTrace``, on Python 3.11 only. Without that function,
# a sleeping orphan is reported but not interrupted. Check with
# tests/election/test_orphans_of_terms.py.


@cache
def _state_getter() -> Callable[[], int | None]:
    if sys.version_info >= (3, 12):
        return lambda: None
    try:
        import ctypes

        return ctypes.PYFUNCTYPE(ctypes.c_void_p)(("PyThreadState_Get", ctypes.pythonapi))
    except (ImportError, AttributeError):  # this build has no ctypes, or hides its C functions
        return lambda: None


def own_thread_state() -> int | None:
    """Return the address of the calling thread's state; None where it is of no use."""
    return _state_getter()()


@cache
def _trace_function() -> Any:
    """Return the C trace function. It is kept forever, because a thread may wake up at any time."""
    from ctypes import PYFUNCTYPE, c_int, c_void_p, py_object

    def trace(hook: Callable[[FrameType], None], frame: FrameType, *_: object) -> int:
        hook(frame)
        return 0

    return PYFUNCTYPE(c_int, py_object, py_object, c_int, c_void_p)(trace)


def call_on_thread(state: int, hook: Callable[[FrameType], None]) -> None:
    """Have a thread call ``hook(frame)`` as soon as it runs Python code.

    The hook must replace itself with ``sys.settrace``. The thread must not end during this call.
    """
    from ctypes import PYFUNCTYPE, c_int, c_void_p, py_object, pythonapi

    set_trace = PYFUNCTYPE(c_int, c_void_p, c_void_p, py_object)(("_PyEval_SetTrace", pythonapi))
    set_trace(state, _trace_function(), hook)
