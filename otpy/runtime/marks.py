"""Marks on otpy's own functions, for rules that inspect the call stack.

A rule that listed functions by name would break silently when one is renamed or moved. So each
function is marked where it is defined. A mark records the function's code object and returns the
function itself, so calls cost nothing. The rule then checks whether a frame runs a marked function,
or a module of a marked package.

Code objects with the same content are equal, even across files, so marks compare identities.
"""

from collections.abc import Callable
from types import CodeType, FrameType
from typing import Any, TypeVar

from otpy.terms.released_names import stable_module

F = TypeVar("F", bound=Callable[..., Any])


class Mark:
    """A decorator that remembers the functions it was put on."""

    def __init__(self) -> None:
        # The reference to the code object keeps its id from being reused.
        self.functions: dict[int, CodeType] = {}
        self.packages: dict[str, None] = {}

    def __call__(self, function: F) -> F:
        code: CodeType = getattr(function, "__code__")  # noqa: B009 - not every callable has it
        self.functions[id(code)] = code
        return function

    def package(self, name: str) -> None:
        """Mark every function of a package. Its ``__init__`` calls this with ``__name__``."""
        self.packages[f"{name}."] = None

    def is_on(self, frame: FrameType) -> bool:
        """Return whether the frame runs a marked function."""
        if id(frame.f_code) in self.functions:
            return True
        module = stable_module(str(frame.f_globals.get("__name__") or ""))
        return any(map(module.startswith, self.packages))


# The function calls a process's code and handles a ``ProcessExit`` that is raised there.
expects_exit = Mark()
# A process's code on a thread begins with a call of the function, which also expects an exit.
begins_process = Mark()
# The function is the scheduler's loop: its callers are not part of the process that runs.
runs_processes = Mark()
# The function may use files in a simulation.
may_use_files = Mark()
# The function is a method of a behaviour's loop, and its argument is the message being handled.
handles_message = Mark()
