"""The sandbox of a simulation, which has its own time and randomness and no I/O.

Operations with an audit event (sockets, OS processes and threads, files) are refused by one audit
hook, whatever name they were called by. Functions without one (clocks, randomness, locks) are
replaced in their modules while a simulation runs; a name that was imported from the module earlier
is not replaced. Both apply only to the simulation's thread, so other threads still use the real
world. Every refusal is recorded, in case the code swallows the exception. Finalizers are exempt
from the hook, because the garbage collector runs them wherever it happens to start.
"""

import sys
import threading
import weakref
from collections.abc import Generator
from contextlib import contextmanager
from functools import cache
from itertools import count
from random import Random
from types import FrameType
from typing import TYPE_CHECKING, Any, NoReturn

from otpy._runtime._current import THREAD, current_or_none
from otpy._runtime.marks import may_use_files, runs_processes
from otpy._simulation._real_dates import RealDates
from otpy.terms.errors import NotSimulated
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy._simulation.scheduler import SimulatedScheduler

# Relies on internals of CPython: audit events, and the module names in the frames of callers. If
# these change, real I/O goes unnoticed, or an import is refused. Check with
# tests/simulation/test_sandbox.py.


FILES = frozenset(
    f"os.{name}"
    for name in (
        *("chmod", "chown", "link", "listdir", "mkdir", "remove", "rename", "rmdir", "scandir"),
        *("symlink", "truncate", "utime"),
    )
) | {"open", "sqlite3.connect"}
REFUSED = FILES | {
    *("socket.__new__", "socket.getaddrinfo", "socket.gethostbyaddr", "socket.gethostbyname"),
    *("os.exec", "os.fork", "os.forkpty", "os.posix_spawn", "os.spawn", "os.system", "os.kill"),
    *(
        "signal.pthread_kill",
        "subprocess.Popen",
        "_thread.start_new_thread",
        "_thread.start_joinable_thread",
    ),
}
# Modules that may use files, because they load code, read its source or write logs.
EXCUSED = frozenset(
    {
        *("_frozen_importlib", "_frozen_importlib_external", "importlib", "zipimport", "coverage"),
        *("encodings", "inspect", "linecache", "logging", "tokenize", "traceback", "zoneinfo"),
    }
)
SHOWN_FRAMES = 8  # stack frames in the text of a refusal


class Sandbox:
    """The randomness and threads of one simulation, and the operations that were refused to it."""

    def __init__(self, sched: "SimulatedScheduler", seed: int) -> None:
        self.clock = sched.clock
        self.random = Random(f"fence {seed}")  # another text would change the run of every seed
        self.refused: list[NotSimulated] = []
        self.dates = RealDates()
        self.threads: dict[Any, threading.Thread] = {}  # simulated ones
        self.thread_numbers = count(1)
        self.many_threads = 0  # number at which ended ones are next removed

    def now(self) -> float:
        """Return the time of the node whose code runs, or else of the simulation, in seconds."""
        me = current_or_none()
        node = me.node if me is not None else THREAD.node
        return self.clock.time if node is None else node.clock.now()

    def wall(self) -> float:
        """Return the same time as ``now``, in seconds since the epoch."""
        return self.now() + self.clock.jumped

    def shown_time(self) -> float:
        """Return ``wall()`` to the user's code, which may compute a date from it."""
        return self.dates.note(self.wall())

    def check_date(self, what: str, date: float) -> None:
        """Raise ``NotSimulated`` if a date comes from the real clock."""
        if advice := self.dates.why_refused(what, date, self.wall()):
            self.refused.append(error := NotSimulated(advice))
            raise error

    @contextmanager
    def up(self) -> Generator[None]:
        """Install the replacements while the block runs; blocks may be nested."""
        if self in _UP:
            yield
            return
        from otpy._simulation import sandbox_stdlib

        with _LOCK:
            _add_audit_hook()
            if not _UP:
                sandbox_stdlib.replace()
            _UP.append(self)
        try:
            yield
        finally:
            with _LOCK:
                _UP.remove(self)
                if not _UP:
                    sandbox_stdlib.restore()


_LOCK = threading.Lock()
_UP: list[Sandbox] = []  # all simulations share the replaced names


def here() -> Sandbox | None:
    """Return the sandbox of the simulation that runs on this thread, or None."""
    sched: Any = THREAD.sched
    return getattr(sched, "sandbox", None)


@cache  # because a hook cannot be removed
def _add_audit_hook() -> None:
    sys.addaudithook(_hook)


def _hook(event: str, args: tuple[Any, ...]) -> None:
    if event not in REFUSED or here() is None:
        return
    frame = sys._getframe(1)
    if _finalizes(frame) or (event in FILES and _excused(frame)):
        return
    if event == "socket.__new__":
        what = "a socket"
    elif event.startswith("_thread."):
        what = "an OS thread"
    else:
        what = f"{event} of {shown(args[0])}" if args else event
    refuse(what)


def _finalizes(frame: FrameType | None) -> bool:
    """Return whether a finalizer runs. Its object may be the garbage of an earlier test."""
    finalize = vars(weakref.finalize)["__call__"].__code__
    while frame is not None and not runs_processes.is_on(frame):
        if frame.f_code.co_name == "__del__" or frame.f_code is finalize:
            return True
        frame = frame.f_back
    return False


def _excused(frame: FrameType | None) -> bool:
    """Return whether the interpreter, logging or a function with ``may_use_files`` wants a file."""
    while frame is not None:
        name = str(frame.f_globals.get("__name__"))
        if name.partition(".")[0] in EXCUSED or may_use_files.is_on(frame):
            return True
        if runs_processes.is_on(frame):
            return False
        frame = frame.f_back
    return False


def refuse(what: str) -> NoReturn:
    me = current_or_none()
    who = f", asked for by {me.pid!r}" if me is not None else ""
    error = NotSimulated(
        f"{what} needs the world outside{who}; a simulation has virtual time and its own "
        "network only: put it behind a process that the test replaces\n" + _stack()
    )
    if (sandbox := here()) is not None:
        sandbox.refused.append(error)
    raise error


def _stack() -> str:
    lines: list[str] = []
    frame: FrameType | None = sys._getframe(2)
    while frame is not None and len(lines) < SHOWN_FRAMES:
        code = frame.f_code
        if not str(frame.f_globals.get("__name__")).startswith("otpy._runtime."):
            lines.append(f'  File "{code.co_filename}", line {frame.f_lineno}, in {code.co_name}')
        frame = frame.f_back
    return "\n".join(reversed(lines))
