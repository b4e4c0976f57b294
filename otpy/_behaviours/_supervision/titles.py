"""The names of children in warnings, and in events, metrics and probes."""

from types import MethodType
from typing import Any

from otpy._behaviours._machines.supervision import Child
from otpy._behaviours.child_spec import ChildSpec
from otpy._runtime.node import Node
from otpy._runtime.reports import code_name
from otpy._system.thread_locks import RLock
from otpy.terms.plain import class_name
from otpy.terms.texts import shown
from otpy.terms.values import is_tuple, type_of

MAX_NUMBERED = 1_000  # commands that a node numbers, because a program may make endless ones


def title_of(spec: ChildSpec) -> str:
    """Return the class of a child, or else the function or class that otpy's own class runs.

    The id is only the last resort, because dynamic children have none, or each has its own.
    """
    code = spec.code[0] if is_tuple(spec.code) and spec.code else None
    is_class = issubclass(type_of(code), type)
    if is_class and not code_name(code).startswith("otpy."):
        return class_name(code)
    function, args = spec.start
    if code_name(function).startswith("otpy."):
        given = next(filter(callable, args), None)
        if given is not None:
            return code_name(given)
    if issubclass(type_of(spec.id), type):
        return class_name(spec.id)
    return shown(spec.id)


class Numbers:
    """The names that a node has given to commands. They outlast children and supervisors."""

    def __init__(self) -> None:
        self._lock = RLock()  # supervisors and scrapes ask on different threads
        self._names: dict[str, str] = {}  # by the child's id
        self._counts: dict[str, int] = {}  # by program

    def name(self, program: str, id_: str) -> str:
        """Return the program, with a number unless this is the first of its commands."""
        with self._lock:
            if id_ not in self._names and len(self._names) < MAX_NUMBERED:
                number = self._counts[program] = self._counts.get(program, 0) + 1
                self._names[id_] = program if number == 1 else f"{program} #{number}"
            return self._names.get(id_, program)


def public_id(node: Node, child: Child) -> Any:
    """Return a child's id for events: of a command line only the program, never the arguments."""
    function, args = child.spec.start
    owner = function.__self__ if type(function) is MethodType else None
    find = getattr(owner, "_otpy_program", None) if issubclass(type(owner), type) else None
    program = find(child.id, args) if find is not None and type(child.id) is str else None
    if program is None:
        return child.id
    return program if child.id == "undefined" else node.own(Numbers).name(program, child.id)
