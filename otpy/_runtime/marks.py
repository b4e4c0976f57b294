"""Marks on otpy's own functions, for rules that inspect the call stack.

A rule that listed functions by name would break silently when one is renamed or moved. So each
function is marked where it is defined. A mark returns the function itself, so calls cost nothing.

Code objects with the same content are equal, even across files, so marks compare identities.
"""

from collections.abc import Callable
from types import CodeType, FrameType
from typing import Any


class Mark:
    def __init__(self) -> None:
        # The reference to the code object keeps its id from being reused.
        self.functions: dict[int, CodeType] = {}

    def __call__[F: Callable[..., Any]](self, function: F) -> F:
        code: CodeType = getattr(function, "__code__")  # noqa: B009 - not every callable has it
        self.functions[id(code)] = code
        return function

    def is_on(self, frame: FrameType) -> bool:
        return id(frame.f_code) in self.functions


# The function runs a process's code. Whatever user code runs within it may be interrupted.
begins_process = Mark()
# The user code that runs within the function is not the process's work, and is never interrupted.
uninterrupted = Mark()
# The special methods that the function calls, such as ``__eq__``, may be interrupted, too.
expects_exit = Mark()
# The function is the scheduler's loop: its callers are not part of the process that runs.
runs_processes = Mark()
# The function may use files in a simulation.
may_use_files = Mark()
# The function is a method of a behaviour's loop, and its argument is the message being handled.
handles_message = Mark()
