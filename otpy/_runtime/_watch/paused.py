"""Reading the frames of other threads on free-threaded Python, while those threads are paused.

Python creates a frame object when somebody first asks for it, and takes no lock to do so. If its
own thread asks at the same moment, as greenlet does at each switch, one object replaces the other,
and the interpreter crashes soon afterwards. So ``f_back``, ``gr_frame``, ``cr_frame``, ``cr_await``
and the values of ``f_locals`` are read only here. ``f_code``, ``f_lineno`` and ``f_globals`` lock
their frame, and can be read anywhere.

No bytecode may run during a pause, because it could start a garbage collection or wait for a lock
of a paused thread, and then the program would hang. That is why the reads are written as iterators
that consist of C functions only.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import cache, partial
from itertools import accumulate, chain, compress, islice, repeat, takewhile, tee
from operator import attrgetter, is_
from types import CoroutineType, FrameType
from typing import Any

# Relies on internals of CPython: on the free-threaded build, ``PyUnstable_GC_VisitObjects`` pauses
# all other threads, and ``PySys_Audit`` reads its format only if there is an audit hook. If these
# change, reading a stack crashes or hangs. Check with tests/runtime/test_free_threads.py.


def stacks_from(tops: Iterable[FrameType]) -> list[list[FrameType]]:
    stacks = [[top] for top in tops]
    callers = [_follow(top, repeat("f_back")) for (top,) in stacks]
    _read(map(list[FrameType].extend, stacks, callers))
    return stacks


def stack_of_greenlet(body: object) -> list[FrameType]:
    """Return the frames of a greenlet, the innermost first; none unless it is suspended."""
    return _read(_follow(body, chain(["gr_frame"], repeat("f_back"))))


def stack_of_coroutine(coro: Any) -> list[FrameType]:
    """Return the frames of a coroutine and of those that it awaits, the innermost first."""
    if _has_audit_hook():  # ``cr_frame`` would call it during the pause
        return []
    awaited, again = tee(accumulate(repeat("cr_await"), getattr, initial=coro))
    are_coroutines = map(is_, map(type, again), repeat(CoroutineType))
    coroutines = compress(awaited, takewhile(bool, are_coroutines))
    frames: Iterator[FrameType | None] = map(attrgetter("cr_frame"), coroutines)
    return [frame for frame in reversed(_read(frames)) if frame is not None]


def variable(frame: FrameType, name: str) -> Any:
    values = _read(map(frame.f_locals.get, [name]))
    return values[0] if values else None


def _follow(start: Any, names: Iterable[str]) -> Iterator[FrameType]:
    """Return an iterator that goes from one attribute to the next, until one of them is None."""
    return takewhile(bool, islice(accumulate(names, getattr, initial=start), 1, None))


def _read[T](steps: Iterator[T]) -> list[T]:
    """Return the items of an iterator, which must not raise; none if Python has no ``ctypes``."""
    found: list[T] = []
    if (call_in_pause := _pauser()) is not None:
        call_in_pause(partial(any, map(found.append, steps)))
    return found


@cache
def _pauser() -> Callable[[Callable[[], bool]], None] | None:
    """Return a function that calls its argument while all other threads are paused.

    Python pauses them to call a visitor for each object, until the visitor returns False. Ours does
    so at once. Unlike a pair of calls that stop and start the threads, this cannot be interrupted
    halfway, and ``ctypes`` calls no audit hook in between.
    """
    try:
        from ctypes import PYFUNCTYPE, c_int, c_void_p, pythonapi

        visitor = PYFUNCTYPE(c_int)
        visit = PYFUNCTYPE(None, visitor, c_void_p)(("PyUnstable_GC_VisitObjects", pythonapi))
    except ImportError, AttributeError:  # this build has no ctypes, or hides its C functions
        return None
    return lambda function: visit(visitor(function), None)


def _has_audit_hook() -> bool:
    """Return whether the program may have an audit hook. Python has no function that tells."""
    try:
        _auditor()(b"otpy.probe", b"(")  # the format is invalid, so no hook gets this event
    except SystemError, ImportError, AttributeError:
        return True
    return False


@cache
def _auditor() -> Callable[[bytes, bytes], int]:
    from ctypes import PYFUNCTYPE, c_char_p, c_int, pythonapi

    return PYFUNCTYPE(c_int, c_char_p, c_char_p)(("PySys_Audit", pythonapi))
