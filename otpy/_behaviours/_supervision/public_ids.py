"""The names of children in events, metrics and probes: never a command's arguments."""

from types import MethodType
from typing import Any

from otpy._behaviours._machines.supervision import Child
from otpy._runtime.node import Node
from otpy._system.thread_locks import RLock

MAX_NUMBERED = 1_000  # commands that a node numbers, because a program may make endless ones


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
    """Return a child's id, or the name of its program if the id is a command line."""
    function, args = child.spec.start
    owner = function.__self__ if type(function) is MethodType else None
    find = getattr(owner, "_otpy_program", None) if issubclass(type(owner), type) else None
    program = find(child.id, args) if find is not None and type(child.id) is str else None
    if program is None:
        return child.id
    return program if child.id == "undefined" else node.own(Numbers).name(program, child.id)
