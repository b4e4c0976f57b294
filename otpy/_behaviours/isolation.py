"""The option ``isolated=True``, and the seam through which it loads ``otpy.peer`` on demand.

A simulation has no OS processes, so the option has no effect there.
"""

import atexit
import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from importlib import import_module
from typing import Any, NamedTuple

from otpy._runtime.arguments import check_flag, check_function
from otpy._system.executables import why_no_python
from otpy._system.forks import require_fork
from otpy._system.signals import stop_signals
from otpy.terms.data_class import DataClass
from otpy.terms.errors import BadArgument, StartError
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import UNSET, in_seconds, is_seconds, is_whole

MIN_MEMORY = 10_000_000  # bytes; less than Python itself needs, so the unit must be wrong
SHUTDOWN_TIMEOUT = 5.0  # seconds for a worker to stop, unless its class says otherwise
START_TIMEOUT = 60.0  # seconds for the imports of a new OS process, and for a server's ``init``
# A leader's isolated children repeat these calls at their start, for example to install a fence.
# Each entry is (module name, function name, argument).
REPEATED_IN_TERMS: set[tuple[str, str, str]] = set()


class Isolation(NamedTuple):
    """The checked options of code that runs in an OS process of its own."""

    max_memory: int | None = None
    start_timeout: float | None = START_TIMEOUT  # seconds for the start of a server


class StopSignal(NamedTuple):
    """The signal that stops an isolated task, if it has one.

    If no supervisor sets the deadline, as when a link ends the task, it has ``seconds`` to end.
    """

    number: int | None = None
    seconds: float = SHUTDOWN_TIMEOUT


class TimeLimit(DataClass, frozen=True):
    """A timeout that the process ``keeper`` enforces once it has received ``message``.

    That is sent when the function begins, so the imports of a new OS process do not count.
    """

    seconds: float
    keeper: Pid
    message: Any
    import_seconds: float = START_TIMEOUT  # or ``seconds``, if that is more


class IsolatedFunction(DataClass, frozen=True):
    """The function of an isolated task. A stream has ``workers``, which reuse OS processes."""

    fn: Callable[..., Any]
    max_memory: int | None
    workers: Any = None
    limit: TimeLimit | None = None

    def __call__(self, *args: Any) -> Any:
        return self.fn(*args)


def marked(what: str, fn: Any, green: Any, isolated: Any, max_memory: Any) -> Any:
    """Return the function of a task with its options. Raises ``BadArgument``, ``NotSendable``."""
    if isolated is False and max_memory is None:
        return fn
    check_function(what, fn)
    check_flag("isolated", isolated)
    isolation_of(isolated, max_memory, green)
    functions().check(fn)
    return IsolatedFunction(fn, max_memory)


def unmarked(fn: Any) -> Any:
    return fn.fn if type(fn) is IsolatedFunction else fn


def check_max_memory(max_memory: Any, what: str = "") -> None:
    if max_memory is not None and not is_whole(max_memory, MIN_MEMORY):
        raise BadArgument(
            f"{what}max_memory={shown(max_memory)}; expected a whole number of bytes, such as "
            "500 * 2**20 for 500 MiB"
        )


def check_stop_signal(number: Any, is_isolated: bool, what: str) -> None:
    """Raise ``BadArgument`` unless the value is None, or a signal that can stop this code."""
    if number is None:
        return
    if not is_isolated:
        raise BadArgument(f"{what}stop_signal= goes to an OS process; add isolated=True")
    if not isinstance(number, int) or isinstance(number, bool) or number not in stop_signals():
        raise BadArgument(
            f"{what}stop_signal={shown(number)}; expected a signal that code can handle and that "
            "otpy does not use itself, such as signal.SIGTERM or signal.SIGINT"
        )


def isolation_of(
    isolated: Any,
    max_memory: Any,
    green: Any = False,
    *,
    start_timeout: Any = UNSET,
    inherited: Isolation | None = None,
    what: str = "",
) -> Isolation | None:
    """Check the options of a class or a call; return None if the code is not isolated.

    ``isolated=None`` keeps what is ``inherited``. Errors begin with ``what``.
    """
    if isolated is None:
        isolated = inherited is not None
    check_flag(f"{what}isolated", isolated)
    check_max_memory(max_memory, what)
    seconds = in_seconds(start_timeout)
    if not (seconds is UNSET or seconds is None or (is_seconds(seconds) and seconds > 0)):
        raise BadArgument(
            f"{what}start_timeout={shown(seconds)}; expected seconds above 0, or None"
        )
    if not isolated:
        if max_memory is not None or start_timeout is not UNSET:
            option = "start_timeout" if max_memory is None else "max_memory"
            raise BadArgument(f"{what}{option}= limits an OS process; add isolated=True")
        return None
    if green is True:
        raise BadArgument(f"{what}isolated code has an OS process of its own; remove green=True")
    chosen = inherited or Isolation()
    if max_memory is not None:
        chosen = chosen._replace(max_memory=max_memory)
    if seconds is not UNSET:
        chosen = chosen._replace(start_timeout=seconds)
    return chosen


def repeat_in_isolated_terms(function: Callable[[str], None], argument: str) -> None:
    """Have each isolated child that works for a leader call a function before the user's code.

    The child takes part in no election, and may never import the module that calls
    ``election.fence``, so it could not install the fence by itself.
    """
    REPEATED_IN_TERMS.add((function.__module__, function.__name__, argument))


def shutdown_of(module: Any) -> float:
    """Return the seconds that the class option ``shutdown`` gives a worker."""
    shutdown = in_seconds(module._otpy_child_options.get("shutdown"))
    if is_seconds(shutdown):
        return float(shutdown)
    return {"brutal_kill": 0.0, "infinity": float("inf")}.get(str(shutdown), SHUTDOWN_TIMEOUT)


@cache
def pinned(folder: str) -> str:
    """Resolve each symbolic link as the first time, so that a child loads its parent's release."""
    if not os.path.isabs(folder) or os.path.dirname(folder) == folder:
        return folder
    return os.path.realpath(pinned_file(folder))


def pinned_file(file: str) -> str:
    return os.path.join(pinned(os.path.dirname(file)), os.path.basename(file))


with suppress(OSError):  # the working directory has been deleted
    for _path in (*sys.path, *sys.argv[:1]):  # now, because a deploy may precede the first child
        pinned(os.path.abspath(str(_path)))


@atexit.register  # this early, so that the program's own exit functions can still use its children
def _end_children() -> None:
    if any(one.name == "otpy-peer" for one in threading.enumerate()):
        import_module("otpy.peer._program").end_at_exit()


def require_python() -> None:
    """Raise ``StartError`` if the program is a bundle that cannot start a new Python."""
    if why := why_no_python():
        raise StartError(("no_interpreter", why), why)


def _load(module: str) -> Any:
    try:
        return import_module(module)
    except ImportError:
        require_python()  # a bundle lacks the modules that are imported by name
        raise


def servers() -> Any:
    require_fork("isolated=True", BadArgument)
    return _load("otpy.peer._server")


def functions() -> Any:
    require_fork("isolated=True", BadArgument)
    return _load("otpy.peer._functions")


def commands() -> Any:
    return _load("otpy.peer._commands")
