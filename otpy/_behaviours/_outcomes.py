"""What a callback's bytecode says about its results: can they carry a new state?

A helper can be overridden, so a class statement cannot know what a helper returns. Helpers are
therefore followed only once the server's object is known.
"""

from enum import Enum, auto
from types import FunctionType, MethodDescriptorType
from typing import Any

from otpy._behaviours._bytecode import (
    AWAIT,
    COMPUTED,
    Called,
    Constant,
    Flow,
    Path,
    definition,
    looked_up,
    names_of,
    parameters_of,
)
from otpy.terms.values import UNSET, type_of

MAX_HELPERS = 3  # levels of helpers to follow at most, because they may be recursive
# Functions that never return a result such as ``Reply``.
PLAIN_BUILTINS = (abs, all, any, format, isinstance, len, repr, round, sorted, sum)


class Outcome(Enum):
    """What a returned value does to the state."""

    KEEPS = auto()
    REPLACES = auto()
    UNKNOWN = auto()


def is_of_otpy(defined: object) -> bool:
    return str(defined.__module__).startswith("otpy.")


def replaces(result: object, field: str) -> bool:
    """Return whether a result has a new value for ``field``, or may pass one on to a next step."""
    return any(map(is_of_otpy, type_of(result).__mro__)) and any(
        getattr(result, name, UNSET) is not UNSET for name in (field, "continue_")
    )


class Outcomes:
    """The outcomes of one function. ``field`` is the field of a result that replaces the state.

    ``state`` is the parameter with the state; it is None for a helper. ``objects`` has the values
    of parameters such as ``self``, and is None until the server runs.
    """

    def __init__(
        self,
        function: FunctionType,
        field: str,
        state: str | None = None,
        objects: dict[str, Any] | None = None,
        depth: int = 0,
    ) -> None:
        self.code = code = function.__code__
        self.field, self.state, self.objects, self.depth = field, state, objects, depth
        self.names = names_of(function)
        self.flow = Flow(code, set(code.co_varnames).difference(code.co_cellvars, [state]))
        self.returns = self.flow.returns()
        self.origins = frozenset[Any]().union(*self.returns.values())

    def all(self) -> set[Outcome]:
        return set(map(self.of, self.origins))

    def of(self, origin: object) -> Outcome:
        if not isinstance(origin, Path):
            is_plain = isinstance(origin, Constant) or origin == COMPUTED
            return Outcome.KEEPS if is_plain else Outcome.UNKNOWN
        if self.objects is not None and origin.steps[-1:] == (AWAIT,):
            origin = Path(origin.variable, origin.steps[:-1])
        if origin.steps and isinstance(call := origin.steps[-1], Called):
            return self._of_call(origin, call)
        return Outcome.KEEPS if self._is_data(origin) else Outcome.UNKNOWN

    def _is_data(self, path: Path) -> bool:
        """Return whether a variable, or a part of it, is known to hold no result."""
        if self.state is None or any(isinstance(x, Called) or x == AWAIT for x in path.steps):
            return False
        parameters = parameters_of(self.code)
        if self.objects is not None:
            return path.variable in parameters or path.variable in self.names
        if path != Path(self.state):
            return path.variable in parameters[1:]
        assigned = frozenset[Any]().union(*self.flow.assignments(self.state).values()) - {path}
        return all(self.of(origin) is Outcome.KEEPS for origin in assigned)

    def callee(self, path: Path) -> tuple[Any, Any]:
        """Return what a path calls in its last step, and the object if that is a method."""
        objects = self.objects or {}
        match path.variable, path.steps[:-1]:
            case "super", (Called(0), name) if self.code.co_argcount:
                owner = objects.get(self.code.co_varnames[0], UNSET)
                own, classes = self.names.get("__class__"), type_of(owner).__mro__
                later = classes[classes.index(own) + 1 :] if own in classes else ()
                return definition(later, name), owner
            case variable, (name,) if variable in objects:
                owner = objects[variable]
                found = definition(type_of(owner).__mro__, name)
                return UNSET if _has_own(owner, name, found) else found, owner
            case variable, steps:
                return looked_up(self.names, variable, steps), UNSET

    def _of_call(self, path: Path, call: Called) -> Outcome:
        callee, owner = self.callee(path)
        kind = type_of(callee)
        if issubclass(kind, type):
            return self._of_construction(callee, call)
        if kind is MethodDescriptorType or any(callee is one for one in PLAIN_BUILTINS):
            return Outcome.KEEPS
        if kind is staticmethod or kind is classmethod:
            callee, owner = callee.__func__, UNSET
        elif is_of_otpy(kind):  # a request method
            callee = getattr(callee, "function", None)
        if type(callee) is not FunctionType or self.objects is None or self.depth == MAX_HELPERS:
            return Outcome.UNKNOWN
        objects = {} if owner is UNSET else dict.fromkeys(callee.__code__.co_varnames[:1], owner)
        outcomes = Outcomes(callee, self.field, None, objects, self.depth + 1).all()
        return outcomes.pop() if len(outcomes) == 1 else Outcome.UNKNOWN

    def _of_construction(self, cls: type, call: Called) -> Outcome:
        if not is_of_otpy(cls):
            is_result = any(map(is_of_otpy, cls.__mro__))
            is_factory = type(definition(cls.__mro__, "__new__")) is staticmethod
            return Outcome.UNKNOWN if is_result or is_factory else Outcome.KEEPS
        fields: tuple[str, ...] = getattr(cls, "__match_args__", ())
        given = {*fields[: call.positional], *call.keywords}
        return Outcome.KEEPS if given.isdisjoint((self.field, "continue_")) else Outcome.REPLACES


def _has_own(owner: object, name: object, inherited: object) -> bool:
    """Return whether an attribute of an object hides a method, other than by wrapping it."""
    own: dict[object, object] = getattr(owner, "__dict__", {})
    return name in own and getattr(own[name], "__wrapped__", None) is not inherited
