"""Raising an exception in a process's own code, from another thread.

``PyThreadState_SetAsyncExc`` is unsafe, because the thread raises the exception wherever it next
checks for one. That may be between taking a lock and the ``try`` that releases it, or in otpy's own
code if the process has just returned control.

So ``sys.monitoring`` watches the user's functions that are on the stack, and the thread raises the
exception itself: only in a frame of the user's own code, only during the dispatch that is to be
ended, and only where a loop starts another iteration or a function begins. Code of the standard
library and of otpy is never interrupted, so it leaves no lock held. No call is interrupted either,
so a lock that user code takes just before a ``try`` is released, too.

For a thread that mostly sleeps, the ``PendingExit`` stays until the thread next runs any function
of the user.
"""

import os
import sys
import threading
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import accumulate, repeat
from traceback import FrameSummary, StackSummary
from types import CodeType, FrameType
from typing import TYPE_CHECKING, Any, Protocol

from otpy._runtime._watch import paused
from otpy._runtime._watch.loop_places import item_places, loop_places
from otpy._runtime.marks import begins_process, expects_exit, uninterrupted
from otpy._runtime.reports import function_name, server_class, user_function
from otpy._runtime.source_lines import OTPY
from otpy._system.gil import IS_FREE_THREADED
from otpy.terms.errors import Interruption, ProcessExit

if TYPE_CHECKING:
    from otpy._runtime.process_state import Process

# Relies on internals of CPython: the opcodes of loops, and the order of monitoring events. If these
# change, killed code keeps running, or is interrupted while it holds a lock. Check with
# tests/runtime/test_orphans.py, tests/runtime/test_watchdog.py and tests/runtime/test_marks.py.
#
# Relies on internals of CPython: the frames of other threads, greenlets and coroutines can be read
# without a switch of threads in between, and the frames of ``threading`` have known names. If that
# changes, stacks are wrong, or reading them hangs or crashes. Check with
# tests/runtime/test_stacks.py.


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
        *("psycopg", "pykka", "pymysql", "pytest", "redis", "sqlalchemy", "starlette", "tenacity"),
        *("uvicorn", "zmq"),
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
MONITORING = sys.monitoring
EVENTS = MONITORING.events
TOOLS = (4, 3)  # ids that Python reserves for no kind of tool
# An ``Interruption`` that tracebacks show under the documented name.
NamedAsExit = type(ProcessExit.__name__, (Interruption,), {"__module__": ProcessExit.__module__})


def frames_of(thread: threading.Thread | None) -> list[FrameType]:
    """Return the Python frames of a thread, the innermost first; none if the thread has ended."""
    return [] if thread is None else callers_of(top_frames().get(thread.ident or 0))


def all_stacks() -> Iterator[list[FrameType]]:
    return stacks_from(top_frames().values())


def stacks_from(tops: Iterable[FrameType]) -> Iterator[list[FrameType]]:
    """Yield ``callers_of`` each frame. Free-threaded Python pauses its threads only once."""
    return iter(paused.stacks_from(tops)) if IS_FREE_THREADED else map(callers_of, tops)


def frames_within(outer: FrameType) -> list[FrameType]:
    """Return the frames of the thread that runs ``outer``, from the innermost to that one."""
    for stack in all_stacks():
        if outer in stack:
            return stack[: stack.index(outer) + 1]
    return []


def top_frames() -> dict[int, FrameType]:
    """Return the innermost frame of each thread; for this thread, the innermost outside otpy.

    This thread's otpy frames are left out, because a function that holds its own frame in a
    variable creates a reference cycle. The cycle would keep every frame that the function has read
    alive, with its variables, until a full garbage collection.
    """
    tops = current_frames()
    me = threading.get_ident()
    frame = tops.pop(me, None)
    while frame is not None and frame.f_code.co_filename.startswith(OTPY):
        frame = frame.f_back
    if frame is not None:
        tops[me] = frame
    return tops


def callers_of(top: FrameType | None) -> list[FrameType]:
    """Return a frame of another thread and its callers, the innermost first.

    No bytecode runs while the frames are read, so the other thread cannot move in between.
    """
    if top is None:
        return []
    if IS_FREE_THREADED:
        return paused.stacks_from([top])[0]
    found: list[Any] = []
    try:
        found.extend(accumulate(repeat("f_back"), getattr, initial=top))
    except AttributeError:
        pass  # the outermost frame's ``f_back`` is None, which has none itself
    return found[:-1]


def outwards(frame: FrameType | None) -> Iterator[FrameType]:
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
    if type(thing) is partial:
        return package_of(thing.func)  # pyright: ignore[reportUnknownMemberType]
    return str(getattr(thing, "__module__", None) or "").partition(".")[0]


def package_of_process(proc: "Process") -> str:
    return package_of(server_class(proc) or user_function(proc.fn))


def is_own(frame: FrameType, package: str) -> bool:
    path = frame.f_code.co_filename
    if path.startswith("<") and not path.startswith("<frozen "):
        # Generated code, such as a dataclass's __init__: use its module's file. A prompt has none.
        name = str(frame.f_globals.get("__name__", "__main__"))
        if name not in sys.modules:
            return False  # the ``__new__`` of a named tuple, which otpy and libraries call too
        path = str(frame.f_globals.get("__file__") or getattr(sys.modules[name], "__file__", ""))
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


class PendingExit:
    """An exception that a thread is to raise itself, at the next safe place in the user's code."""

    def __init__(self, target: Target, turn: int, package: str, reason: Any) -> None:
        self.target = target
        self.ident = target.thread.ident if target.thread else None
        self.turn = turn
        self.package = package
        self.reason = reason
        self.is_raised = False
        self.is_cancelled = False

    def own_frames(self, frames: list[FrameType]) -> list[FrameType]:
        self.package = own_package(frames, self.package)
        return [frame for frame in frames if is_own(frame, self.package)]

    def function_begins(self, frame: FrameType) -> None:
        callers = (one.f_code.co_name for one in outwards(frame))
        if is_own(frame, self.package) and SPARED.isdisjoint(callers):
            self.raise_in(frame)

    def stops_at(self, frame: FrameType, at: int) -> bool:
        """Return whether to raise the exception at an instruction that ``PendingExits`` watches."""
        return at in loop_places(frame.f_code)

    def raise_in(self, frame: FrameType) -> None:
        """Raise the exception in a frame of the user, if the process may be ended there."""
        if self.is_raised or self.is_cancelled or self.target.turn != self.turn:
            return
        # A new thread may have the id of one that has ended.
        if self.target.thread is threading.current_thread() and may_end(outwards(frame)):
            self.is_raised = True
            raise NamedAsExit(self.reason)


class PendingExits:
    """Pending exits that share one tool id of ``sys.monitoring``, while there are any."""

    def __init__(self) -> None:
        self._tool: int | None = None
        self._exits: dict[int | None, PendingExit] = {}  # by the id of the thread
        self._places: dict[int, tuple[CodeType, frozenset[int]]] = {}  # by the id of the code
        self._packages: frozenset[str] = frozenset()  # all of their functions are watched
        self._own_codes: set[int] = set()  # the ids of those functions that have run

    def watch_stack(self, pending: PendingExit) -> bool:
        """Watch the user's functions on the thread's stack; False if no tool id is free."""
        tool = self._tool = self._tool or self._take_tool()
        if tool is None:
            return False
        self._exits[pending.ident] = pending
        for frame in pending.own_frames(frames_of(pending.target.thread)):
            code = frame.f_code
            if id(code) not in self._places:
                self._places[id(code)] = code, loop_places(code).union(item_places(code))
                MONITORING.set_local_events(tool, code, EVENTS.INSTRUCTION | EVENTS.PY_START)
        return True

    def watch_thread(self, pending: PendingExit) -> bool:
        """Do as ``watch_stack``, and also watch the functions that a library may call."""
        if not self.watch_stack(pending) or self._tool is None:
            return False
        if pending.package not in self._packages:
            self._packages |= {pending.package}
            MONITORING.set_events(self._tool, EVENTS.PY_START)
            MONITORING.restart_events()  # ``_begun`` may have disabled them in this package
        return True

    def _take_tool(self) -> int | None:
        for tool in TOOLS:
            try:
                MONITORING.use_tool_id(tool, "otpy watchdog")
            except ValueError:
                continue  # another tool uses this id
            MONITORING.register_callback(tool, EVENTS.PY_START, self._begun)
            MONITORING.register_callback(tool, EVENTS.INSTRUCTION, self._reached)
            return tool
        return None

    def _reached(self, code: CodeType, at: int) -> object:
        _, places = self._places.get(id(code), (code, None))
        if places is not None and at not in places:
            return MONITORING.DISABLE
        if places and (pending := self._exits.get(threading.get_ident())):
            frame = sys._getframe(1)
            if pending.stops_at(frame, at):
                pending.raise_in(frame)
        return None

    def _begun(self, code: CodeType, at: int) -> object:
        frame = sys._getframe(1)
        if pending := self._exits.get(threading.get_ident()):
            pending.function_begins(frame)
        if id(code) in self._places or id(code) in self._own_codes:
            return None
        if not any(is_own(frame, package) for package in self._packages):
            return MONITORING.DISABLE  # so that libraries run at full speed on all threads
        self._own_codes.add(id(code))
        return None

    def cancel(self, pending: PendingExit) -> None:
        """Stop watching for an exit; release the tool id with the last one."""
        pending.is_cancelled = True
        if self._exits.get(pending.ident) is pending:
            del self._exits[pending.ident]
        tool = self._tool
        if self._exits or tool is None:
            return
        MONITORING.register_callback(tool, EVENTS.PY_START, None)
        MONITORING.register_callback(tool, EVENTS.INSTRUCTION, None)
        for code, _ in self._places.values():
            MONITORING.set_local_events(tool, code, 0)
        if self._packages:
            MONITORING.set_events(tool, 0)
            MONITORING.restart_events()  # for the next user of the id
        MONITORING.free_tool_id(tool)
        self._tool = None
        self._places = {}
        self._packages = frozenset()
        self._own_codes = set()


class Interrupter:
    """Lets one thread raise an exception, at the next safe place."""

    def __init__(self, target: Target) -> None:
        self.target = target
        self._exits = PendingExits()
        self._pending: PendingExit | None = None

    def interrupt(self, turn: int, package: str, reason: Any) -> bool:
        """Try to raise ``ProcessExit(reason)`` in the process that runs in ``turn``.

        Return whether it has been raised; the caller repeats the call until then. ``package`` is
        the package of the process's code.
        """
        if self._pending is None:
            self._pending = PendingExit(self.target, turn, package, reason)
        if not self._pending.is_raised:
            self._exits.watch_stack(self._pending)
        return self._pending.is_raised

    def cancel(self) -> None:
        if self._pending is not None:
            self._exits.cancel(self._pending)
            self._pending = None
