"""Tell otpy's internal processes from those that run the user's code.

A process belongs to the user if its class or function does, or if otpy started it in order to call
a function of the user's, as it does for a saved task or a remote call.
"""

from functools import partial
from types import FunctionType, MethodType
from typing import Any

from otpy._runtime.process_state import Process
from otpy._runtime.reports import class_of, without_arguments
from otpy._runtime.threads import ThreadProcess
from otpy.terms.plain import class_name
from otpy.terms.values import is_exactly

# These servers belong to otpy, but count as user code because they only run the user's functions or
# objects. They are listed by name, because most nodes never import their modules.
SERVERS_OF_USER_CODE = frozenset(("Agent", "Applier", "_FromEnumerable"))
FUNCTIONS = (FunctionType, MethodType, partial)


def code_of(proc: Process) -> Any:
    """Return the class or function that a process runs.

    If that is a function of otpy that was passed a user's function, return the user's function.
    """
    code = class_of(proc)
    if proc.server is not None or not _is_part_of_otpy(code):
        return code
    given = (without_arguments(one) for one in proc.args if is_exactly(one, FUNCTIONS))
    return next((one for one in given if not _is_part_of_otpy(one)), code)


def is_internal(proc: Process) -> bool:
    """Return whether a process only does otpy's own work."""
    code = code_of(proc)
    # An existing thread that has attached itself as a process is judged by the thread's target.
    if code is None and isinstance(proc, ThreadProcess):
        code = getattr(proc.thread, "_target", None)
    return _is_part_of_otpy(code) and class_name(code) not in SERVERS_OF_USER_CODE


def _is_part_of_otpy(code: Any) -> bool:
    try:
        return str(code.__module__).partition(".")[0] == "otpy"
    except BaseException:  # noqa: BLE001 - a metaclass may run user code
        return False
