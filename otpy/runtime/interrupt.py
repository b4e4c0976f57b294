"""Raising an exception in a process's own code, from another thread.

``PyThreadState_SetAsyncExc`` alone is unsafe, because the thread raises the exception wherever it
next checks for one. That may be between taking a lock and the ``try`` that releases it, or in
otpy's own code if the process has just returned control. Both methods below raise only in a frame
of the user's own code, only during the dispatch that is to be ended, and only where a loop starts
another iteration or a function begins. Code of the standard library and of otpy is never
interrupted, so it leaves no lock held. No call is interrupted either, so a lock that user code
takes just before a ``try`` is released, too.

- Python 3.12 and later: ``sys.monitoring`` watches the user's functions that are on the stack. The
  thread itself raises the exception when one of them starts another loop iteration or begins. It
  does so at the loop's first instruction, because an exception from the jump event itself bypasses
  the function's own ``except``, ``finally`` and ``with``.
- Python 3.11: ``PyThreadState_SetAsyncExc``, if the thread waits for the GIL at such a place. This
  version of the interpreter then raises the exception at once. Checking and setting are one C call,
  so the thread cannot move in between. A loop cannot be ended this way if at every check it is
  asleep or waits for a lock or a socket. One that is mostly inside calls of C takes many attempts.

Orphans (``orphans.py``) are interrupted by the second method on 3.12, too, because the few tool ids
of ``sys.monitoring`` are not spent on them. From 3.13 on a thread no longer checks for exceptions
when it gets the GIL, so only the first method works.
"""

import gc
import opcode
import os
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from itertools import accumulate, chain, repeat, starmap, tee
from operator import attrgetter, itemgetter, mul
from traceback import FrameSummary, StackSummary
from types import CodeType, FrameType
from typing import TYPE_CHECKING, Any, Protocol

from otpy.runtime.marks import begins_process, expects_exit, uninterrupted
from otpy.runtime.reports import function_name, server_class, user_function
from otpy.runtime.source_lines import OTPY
from otpy.terms.errors import Interruption, ProcessExit

if TYPE_CHECKING:
    from otpy.runtime.process_state import Process
    from otpy.runtime.scheduler import Scheduler


# Reading the stack of a thread: does it run user code, and may the process be ended there?
#
# A frame is the user's own if its code belongs neither to otpy nor to the standard library nor to
# an installed package. The package that the process itself comes from is an exception, because
# applications get installed, too.
#
# A process may be ended in any user code that otpy calls for it. otpy is prepared for that, because
# such code may raise any exception, and gets ``ProcessExit`` from each otpy function once the
# process is dead. There are two exceptions:
#
# - Functions with the mark ``uninterrupted``, such as the delivery of signals, reports and calls of
#   handlers. They would be left half done, or would take the exception for a fault of the handler.
# - Special methods such as ``__eq__`` and ``__repr__``, which Python may call in the middle of any
#   change of otpy's data, unless their caller has the mark ``expects_exit``.

INSTALLED = (f"{os.sep}site-packages{os.sep}", f"{os.sep}dist-packages{os.sep}")
LIBRARY = ("<frozen ", os.path.dirname(os.__file__) + os.sep)
# The installed packages that otpy calls for its own purposes.
DEPENDENCIES = frozenset(
    (
        "asgiref",
        *("django", "dns", "greenlet", "msgspec", "numpy", "opentelemetry", "prometheus_client"),
        *("psycopg", "pykka", "pymysql", "pytest", "redis", "starlette", "tenacity", "uvicorn"),
        "zmq",
    )
)
# The special methods that otpy calls on purpose, as it calls any other function of the user.
CALLED_ON_PURPOSE = frozenset(
    (
        *("__call__", "__new__", "__init__", "__post_init__", "__iter__", "__next__"),
        *("__enter__", "__exit__", "__aenter__", "__aexit__", "__anext__", "__await__"),
    )
)

current_frames = sys._current_frames  # documented
# No exception is raised where a function begins within one of these, because they release resources
# or swallow the exception.
SPARED = frozenset(("__exit__", "__aexit__", "__del__"))
INTERRUPT_INTERVAL = 0.002  # seconds between attempts to end a process
_JUMPS = frozenset(
    number
    for name, number in opcode.opmap.items()
    if "JUMP_BACKWARD" in name and "NO_INTERRUPT" not in name
)
_RESUME = opcode.opmap.get("RESUME", -1)


def frames_of(thread: threading.Thread | None) -> list[FrameType]:
    """Return the Python frames of a thread, the innermost first; none if the thread has ended."""
    return [] if thread is None else callers_of(_top_frames().get(thread.ident or 0))


def frames_within(outer: FrameType) -> list[FrameType]:
    """Return the frames of the thread that runs ``outer``, from the innermost to that one."""
    for stack in map(callers_of, _top_frames().values()):
        if outer in stack:
            return stack[: stack.index(outer) + 1]
    return []


def _top_frames() -> dict[int, FrameType]:
    """Return the innermost frame of each thread.

    The young garbage is collected first (``() * n`` is ``()``); ``callers_of`` says why.
    """
    (tops,) = starmap(current_frames, map(mul, repeat((), 1), map(gc.collect, repeat(0))))
    return tops


def callers_of(top: FrameType | None) -> list[FrameType]:
    """Return a frame of another thread and its callers, the innermost first.

    Frame objects are created on request. On Python 3.11 a garbage collection at that moment may let
    the thread continue and return from that very frame, which may crash the interpreter. So the
    young garbage is collected first, and no bytecode that could switch threads runs here until all
    frames have been read.
    """
    if top is None:
        return []
    found: list[Any] = []
    try:
        steps = accumulate(repeat("f_back"), getattr, initial=top)
        found.extend(chain(map(gc.collect, (0,)), steps))
    except AttributeError:
        pass  # the outermost frame's ``f_back`` is None, which has none itself
    return found[1:-1]


def outwards(frame: FrameType | None) -> Iterator[FrameType]:
    """Yield a frame of this thread, then its caller, and so on."""
    while frame is not None:
        yield frame
        frame = frame.f_back


def shown_stack(frames: list[FrameType]) -> list[str]:
    """Format a stack as tracebacks do, the innermost frame last."""
    rows = [
        FrameSummary(frame.f_code.co_filename, frame.f_lineno, frame.f_code.co_name)
        for frame in reversed(frames)
    ]
    return StackSummary.from_list(rows).format()


def package_of(thing: Any) -> str:
    """Return the top-level package of a class or function."""
    return str(getattr(thing, "__module__", None) or "").partition(".")[0]


def package_of_process(proc: "Process") -> str:
    """Return the top-level package of the code that a process runs."""
    return package_of(server_class(proc) or user_function(proc.fn))


def is_own(frame: FrameType, package: str) -> bool:
    """Return whether the frame runs the user's own code; ``package`` is that of the process."""
    path = frame.f_code.co_filename
    if path.startswith("<") and not path.startswith("<frozen "):
        # Generated code, such as a dataclass's __init__: use its module's file. A prompt has none.
        path = str(frame.f_globals.get("__file__") or "")
    if path.startswith(OTPY):
        return False
    if any(part in path for part in INSTALLED):
        return package != "" and _package_of_frame(frame) == package
    return not path.startswith(LIBRARY)


def _calls_from_otpy(frames: Iterable[FrameType]) -> Iterator[tuple[FrameType, FrameType | None]]:
    """Yield otpy's frames, from the innermost to the one that begins the process.

    Each comes with the frame that it has called, directly or through the standard library. That is
    None if it is otpy's own.
    """
    called: FrameType | None = None
    for frame in frames:
        path = frame.f_code.co_filename
        if path.startswith(OTPY):
            yield frame, called
            if begins_process.is_on(frame):
                return
            called = None
        elif not path.startswith(LIBRARY) or any(part in path for part in INSTALLED):
            called = frame


def may_end(frames: Iterable[FrameType]) -> bool:
    """Return whether this stack, the innermost frame first, runs the work of a process."""
    for frame, called in _calls_from_otpy(frames):
        if begins_process.is_on(frame):
            return True
        if uninterrupted.is_on(frame):
            return False
        if called is not None and _is_implicit(called.f_code) and not expects_exit.is_on(frame):
            return False
    return False


def _is_implicit(code: CodeType) -> bool:
    name = code.co_name
    return name.startswith("__") and name.endswith("__") and name not in CALLED_ON_PURPOSE


def own_package(frames: Iterable[FrameType], package: str) -> str:
    """Return the user's package on a stack, given the package of the process.

    A process of otpy's, such as an agent, works for the package whose function it has called. It
    calls the methods of an actor through Pykka.
    """
    if package != "otpy":
        return package
    for _, called in _calls_from_otpy(one for one in frames if _package_of_frame(one) != "pykka"):
        if called is not None:
            found = _package_of_frame(called)
            package = package if found in DEPENDENCIES else found
    return package


def _package_of_frame(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def callback_of(frames: list[FrameType], cls: type | None, fn: Any) -> str | None:
    """Return the name of the callback that runs: the outermost method of ``cls``, or ``fn``."""
    if cls is None:
        return function_name(fn) if fn is not None else None
    for frame in reversed(frames):
        if _method(cls, frame.f_code):
            return frame.f_code.co_name
    return None


def _method(cls: type, code: CodeType) -> bool:
    # Not getattr, because it could run a user's metaclass or descriptor on this thread.
    found = next((vars(c)[code.co_name] for c in cls.__mro__ if code.co_name in vars(c)), None)
    return getattr(found, "__code__", None) is code


class Target(Protocol):
    """A scheduler or a thread process; ``turn`` changes with each dispatch on its thread."""

    @property
    def thread(self) -> threading.Thread | None: ...
    @property
    def turn(self) -> int: ...


class Interrupter(Protocol):
    """Raises an exception in one thread."""

    def interrupt(self, turn: int, package: str, reason: Any) -> bool:
        """Try to raise ``ProcessExit(reason)`` in the process that runs in ``turn``.

        Return whether it has been raised; the caller repeats the call until then. ``package`` is
        the package of the process's code.
        """
        ...

    def cancel(self) -> None:
        """Stop trying."""
        ...


class NoInterrupter:
    """Interrupts nothing, on interpreters for which no method is known."""

    def __init__(self, sched: "Scheduler") -> None:
        self.sched = sched

    def interrupt(self, turn: int, package: str, reason: Any) -> bool:
        """Return False."""
        return False

    def cancel(self) -> None:
        """Do nothing."""


def exit_class(reason: Any) -> type[Interruption]:
    """Return a subclass of ``Interruption``, shown as ``ProcessExit``, that takes no arguments."""

    def init(self: Interruption) -> None:
        Interruption.__init__(self, reason)

    members = {"__init__": init, "__module__": ProcessExit.__module__}
    return type(ProcessExit.__name__, (Interruption,), members)


class AsyncExcInterrupter:
    """Sets the exception from outside, at a place where the thread raises it at once."""

    def __init__(self, target: Target) -> None:
        self.target = target

    @cached_property
    def _set(self) -> Callable[[int, int], int]:
        """Python's function that sets an exception, given by its id, in a thread."""
        import ctypes  # takes 4 ms, and most programs end no busy process

        # A private prototype, because the whole program shares the attributes of ctypes.pythonapi.
        prototype = ctypes.PYFUNCTYPE(ctypes.c_int, ctypes.c_ulong, ctypes.c_void_p)
        return prototype(("PyThreadState_SetAsyncExc", ctypes.pythonapi))

    def interrupt(self, turn: int, package: str, reason: Any) -> bool:
        """See ``Interrupter``."""
        frames = frames_of(self.target.thread)
        if not frames or not _stands_safe(frames):
            return False
        if not is_own(frames[0], own_package(frames, package)) or not may_end(frames):
            return False
        return self._set_if_still(turn, frames[0], exit_class(reason))

    def _set_if_still(self, turn: int, frame: FrameType, error: type[Interruption]) -> bool:
        """Set ``error`` if the thread is still at the same instruction, in a single C call.

        No bytecode runs within ``next``, so this thread keeps the GIL and the other cannot move.
        """
        ident = self.target.thread.ident  # type: ignore[union-attr]  # it has frames
        wanted = {(turn, frame, frame.f_lasti): (ident, id(error))}
        # The young garbage is collected first (`() * n` is `()`), because a finalizer that ran
        # later could release the GIL.
        collected = map(mul, repeat(()), map(gc.collect, repeat(0)))
        tops: Iterator[Any] = map(itemgetter(ident), starmap(current_frames, collected))
        top, again = tee(tops)
        turns = map(attrgetter("turn"), repeat(self.target))
        found = zip(turns, top, map(attrgetter("f_lasti"), again), strict=False)
        chosen = map(wanted.get, found, repeat((0, None)))  # no thread has the id 0
        try:
            return bool(next(starmap(self._set, chosen)))
        except KeyError:  # the thread has ended
            return False

    def cancel(self) -> None:
        """Do nothing, because an exception that was set has been raised already."""


def _stands_safe(frames: list[FrameType]) -> bool:
    """Return whether the thread waits for the GIL and will then check for exceptions at once.

    At a backward jump and at a function's beginning, only that check can release the GIL.
    """
    code, at = frames[0].f_code, frames[0].f_lasti
    if at < 0:
        return False
    bytecode = code.co_code
    if bytecode[at] == _RESUME:
        return bytecode[at + 1] == 0 and not _spared(frames)
    return bytecode[at] in _JUMPS


def _spared(frames: Iterable[FrameType]) -> bool:
    """Return whether one of these frames runs a function of ``SPARED``."""
    return any(outer.f_code.co_name in SPARED for outer in frames)


if sys.version_info >= (3, 12):
    MONITORING = sys.monitoring
    TOOLS = (4, 3)  # ids that Python reserves for no kind of tool

    class MonitoringInterrupter:
        """Lets the thread itself raise the exception, at the next safe place."""

        def __init__(self, target: Target) -> None:
            self.target = target
            self._tool: int | None = None
            self._codes: list[CodeType] = []
            self._aim: tuple[int, str, Any] | None = None
            self._raised = False
            self._round: tuple[CodeType, int] | None = None  # where a loop's next iteration begins

        def interrupt(self, turn: int, package: str, reason: Any) -> bool:
            """See ``Interrupter``."""
            if self._aim is None and not self._arm(turn, package, reason):
                return False
            if not self._raised:
                self._watch(package)
            return self._raised

        def _arm(self, turn: int, package: str, reason: Any) -> bool:
            for tool in TOOLS:
                try:
                    MONITORING.use_tool_id(tool, "otpy watchdog")
                except ValueError:
                    continue  # another tool uses this id
                self._tool, self._aim, self._raised = tool, (turn, package, reason), False
                events = MONITORING.events
                MONITORING.register_callback(tool, events.JUMP, self._jumped)
                MONITORING.register_callback(tool, events.PY_START, self._begun)
                MONITORING.register_callback(tool, events.INSTRUCTION, self._went_round)
                return True
            return False  # all ids are taken; the next call tries again

        def _watch(self, package: str) -> None:
            """Watch the user's functions that are on the stack now."""
            assert self._tool is not None
            events = MONITORING.events
            frames = frames_of(self.target.thread)
            package = own_package(frames, package)
            for frame in frames:
                code = frame.f_code
                if code not in self._codes and is_own(frame, package):
                    self._codes.append(code)
                    MONITORING.set_local_events(self._tool, code, events.JUMP | events.PY_START)

        def _jumped(self, code: CodeType, at: int, to: int) -> None:
            if to <= at and self._tool is not None and self._is_meant(sys._getframe(1)):
                self._round = (code, to)
                events = MONITORING.events
                wanted = events.JUMP | events.PY_START | events.INSTRUCTION
                MONITORING.set_local_events(self._tool, code, wanted)

        def _went_round(self, code: CodeType, at: int) -> None:
            begins, self._round = (code, at) == self._round, None
            if begins:
                self._raise(sys._getframe(1))
            elif self._tool is not None:
                events = MONITORING.events
                MONITORING.set_local_events(self._tool, code, events.JUMP | events.PY_START)

        def _begun(self, code: CodeType, at: int) -> None:
            frame = sys._getframe(1)
            if not _spared(outwards(frame)):
                self._raise(frame)

        def _is_meant(self, frame: FrameType) -> bool:
            """Return whether the current thread is the target, and may be ended in this frame."""
            thread, aim = self.target.thread, self._aim
            if aim is None or self._raised or thread is None:
                return False
            if threading.get_ident() != thread.ident or self.target.turn != aim[0]:
                return False
            return may_end(outwards(frame))

        def _raise(self, frame: FrameType) -> None:
            """Raise the exception if the current thread is the target; any thread may get here."""
            if self._is_meant(frame) and self._aim is not None:
                self._raised = True
                raise exit_class(self._aim[2])

        def cancel(self) -> None:
            """Stop watching and release the tool id."""
            tool, self._tool, self._aim = self._tool, None, None
            codes, self._codes = self._codes, []
            if tool is None:
                return
            for code in codes:
                MONITORING.set_local_events(tool, code, 0)
            MONITORING.register_callback(tool, MONITORING.events.JUMP, None)
            MONITORING.register_callback(tool, MONITORING.events.PY_START, None)
            MONITORING.register_callback(tool, MONITORING.events.INSTRUCTION, None)
            MONITORING.free_tool_id(tool)


def orphan_interrupter(target: Target) -> Interrupter:
    """Return the interrupter for an orphan's thread on this version of Python."""
    if sys.version_info >= (3, 13):
        return MonitoringInterrupter(target)
    return AsyncExcInterrupter(target)


def interrupter(sched: "Scheduler") -> Interrupter:
    """Return the interrupter for a scheduler's thread on this interpreter."""
    if sys.implementation.name != "cpython":
        return NoInterrupter(sched)
    if sys.version_info >= (3, 12):
        return MonitoringInterrupter(sched)
    return AsyncExcInterrupter(sched)
