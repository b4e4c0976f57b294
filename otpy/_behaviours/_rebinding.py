"""Refuses a callback that assigns to its state's parameter, and then returns no new state.

Rules:

- An assignment is fine if the callback itself can afterwards return a new state. On its other
  paths it has then discarded the value on purpose.
- An assignment of the same object does not count, as in ``state = checked(state)``.
- An assignment is *lost* if no ``return`` behind it can have a new state. The class is refused.
- ``+=`` and its like change a list in place, but rebind a number. They count only for a state
  whose type lacks the method, so the start is refused, or else the callback.
- A helper, ``super()`` or a decorator may add the new state. Such a callback is judged each time
  that it returns without one. It is refused if an assignment is lost even with these helpers, or if
  the callback cannot have reached its result without assigning.
"""

from collections.abc import Callable, Sequence
from functools import wraps
from types import FunctionType
from typing import Any, NamedTuple
from weakref import ref

from otpy._behaviours._bytecode import (
    ANYTHING,
    CALLS,
    UNKNOWN,
    Called,
    Constant,
    Flow,
    Path,
    Value,
    definition,
    may_assign,
)
from otpy._behaviours._outcomes import Outcome, Outcomes, replaces
from otpy.terms.awaitables import is_awaitable, is_coroutine_function
from otpy.terms.values import same, type_of

IN_PLACE = {
    "+=": "__iadd__",
    "-=": "__isub__",
    "*=": "__imul__",
    "/=": "__itruediv__",
    "//=": "__ifloordiv__",
    "%=": "__imod__",
    "**=": "__ipow__",
    "@=": "__imatmul__",
    "|=": "__ior__",
    "&=": "__iand__",
    "^=": "__ixor__",
    "<<=": "__ilshift__",
    ">>=": "__irshift__",
}


class Slot(NamedTuple):
    """A parameter of a callback that only a result can replace."""

    position: int  # counting ``self``
    field: str  # the result's field for the new value
    example: str  # such a result, with ``{0}`` for the value


class Assignment(NamedTuple):
    """An assignment to the parameter, behind which no ``return`` is known to have a new state."""

    offset: int
    line: int | None
    method: str | None  # the method with which it changes a value in place, as for ``+=``
    origins: Value  # of all that the function can return afterwards
    is_lost: bool

    def rebinds(self, state: object) -> bool:
        """Return whether this assignment rebinds the parameter, if that has this value."""
        return self.method is None or not (state is None or hasattr(type_of(state), self.method))


class Rebinding:
    """One function's assignments to the parameter. ``objects`` is as in ``Outcomes``."""

    def __init__(
        self, cls: type, function: FunctionType, slot: Slot, objects: Sequence[object] | None = None
    ) -> None:
        self.cls, self.function, self.slot = cls, function, slot
        own, self.variable = (function.__code__.co_varnames[at] for at in (0, slot.position))
        known = None if objects is None else dict(zip((own, self.variable), objects, strict=True))
        outcomes = Outcomes(function, slot.field, self.variable, known)
        self.flow, self.returns = outcomes.flow, outcomes.returns
        self.outcomes = {origin: outcomes.of(origin) for origin in outcomes.origins}
        self.assignments: list[Assignment] = []
        self.unassigned: dict[tuple[int, ...], set[int]] = {}  # a cache for ``lost_in``
        if any(
            one.opname == "LOAD_FAST_AND_CLEAR" and one.argval == self.variable
            for one in self.flow.instructions.values()
        ):
            return  # a comprehension has its own variable of the same name
        for offset, value in sorted(self.flow.assignments(self.variable).items()):
            if not self._is_same_object(outcomes, offset, value):
                self._add(offset)

    def _is_same_object(self, outcomes: Outcomes, offset: int, value: Value) -> bool:
        """Return whether a value is the parameter, or comes from a helper that returns that."""
        parameter: Value = frozenset({Path(self.variable)})
        call = self.flow.instructions[self.flow.preceding[offset]]
        match [*value]:
            case [Path(_, (*_, Called(int(count)))) as path] if call.opname in CALLS:
                arguments = self.flow.call_at(call.offset)[1][:count]
            case _:
                return value == parameter
        helper = outcomes.callee(path)[0]
        if path.variable == self.function.__code__.co_varnames[0] and len(path.steps) == 2:
            helper = definition(self.cls.__mro__, path.steps[0])
            arguments = [ANYTHING, *arguments]
        if type(helper) is not FunctionType:
            return False
        names = helper.__code__.co_varnames
        results = Flow(helper.__code__, names).returns().values()
        return any(
            argument == parameter and all([*one] == [Path(name)] for one in results)
            for argument, name in zip(arguments, names, strict=False)
        )

    def _add(self, offset: int) -> None:
        behind = self.flow.reachable(offset).intersection(self.returns)
        origins: Value = frozenset[Any]().union(*(self.returns[one] for one in behind))
        outcomes = {self.outcomes[origin] for origin in origins}
        if outcomes and Outcome.REPLACES not in outcomes:
            before = self.flow.instructions[self.flow.preceding[offset]]
            method = IN_PLACE.get(before.argrepr) if before.opname == "BINARY_OP" else None
            line = before.positions and before.positions.lineno
            is_lost = outcomes == {Outcome.KEEPS}
            self.assignments.append(Assignment(offset, line, method, origins, is_lost))

    def lost_in(self, state: object, result: object, is_own_result: bool) -> Assignment | None:
        """Return an assignment that is lost in a callback that has returned no new state."""
        rebinding = [one for one in self.assignments if one.rebinds(state)]
        if not rebinding:
            return None
        origins = {one for one in self.outcomes if self._may_give(one, result)}
        behind = [one for one in rebinding if one.origins & origins]
        if lost := next((one for one in behind if one.is_lost), None):
            return lost
        if not behind or len(origins) > 1 or UNKNOWN in origins or not is_own_result:
            return None
        offsets = tuple(one.offset for one in rebinding)
        if offsets not in self.unassigned:
            self.unassigned[offsets] = self.flow.reachable(0, offsets).intersection(self.returns)
        may_be_unassigned = any(self.returns[one] & origins for one in self.unassigned[offsets])
        return None if may_be_unassigned else behind[0]

    def _may_give(self, origin: object, result: object) -> bool:
        if isinstance(origin, Constant):
            return type_of(origin.value) is type_of(result) and same(origin.value, result)
        return self.outcomes[origin] is not Outcome.REPLACES

    def complaint(self, title: str, assignment: Assignment, state: object = None) -> str:
        result = self.slot.example.format(self.variable)
        remedy = f"Change it in place, or return {result}"
        if assignment.method is not None:
            remedy = f"{type_of(state).__name__} cannot be changed in place, so return {result}"
        return (
            f"{title} assigns to its parameter {self.variable!r} in line {assignment.line}, which "
            f"does not change the {self.slot.field}. {remedy}. If the {self.slot.field} should "
            "stay as it is, assign to another variable"
        )


class Doubt:
    """A function of a callback whose assignments can be judged only while the server runs.

    ``outer`` are the decorators and the overriding methods through which its result passes.
    """

    def __init__(self, title: str, first: Rebinding, outer: Sequence[FunctionType]) -> None:
        self.title, self.first, self.slot = title, first, first.slot
        around = [Outcomes(one, first.slot.field) for one in outer]
        self.is_outermost = not outer
        self.is_own_result = all(len(one.origins) == 1 for one in around)
        self.may_get_state = any(Outcome.REPLACES in one.all() for one in around)
        self.rebindings: dict[type, Rebinding] = {}  # with helpers followed, by type of state

    @classmethod
    def of(
        cls,
        owner: type,
        name: str,
        function: FunctionType,
        slot: Slot,
        outer: Sequence[FunctionType],
    ) -> "Doubt | None":
        """Return None if a function is certain to lose no assignment."""
        code = function.__code__
        is_throwaway = not code.co_varnames[slot.position].strip("_")
        if is_throwaway or not may_assign(code, slot.position):
            return None
        first = Rebinding(owner, function, slot)
        doubt = cls(f"{owner.__qualname__}.{name}", first, outer) if first.assignments else None
        return None if doubt is None or doubt.may_get_state else doubt

    def complaint(self, state: object = None) -> str | None:
        """Return the error if an assignment is lost whatever helpers do."""
        for one in self.first.assignments:
            if self.is_outermost and one.is_lost and one.rebinds(state):
                return self.first.complaint(self.title, one, state)
        return None

    def judge(self, server: object, state: object, result: object) -> None:
        """Raise ``TypeError`` if the callback, which has got ``state``, loses an assignment."""
        if not any(one.rebinds(state) for one in self.first.assignments):
            return
        if replaces(result, self.slot.field):
            return
        if (rebinding := self.rebindings.get(type_of(state))) is None:
            rebinding = Rebinding(self.first.cls, self.first.function, self.slot, (server, state))
            self.rebindings[type_of(state)] = rebinding
        if lost := rebinding.lost_in(state, result, self.is_own_result):
            raise TypeError(rebinding.complaint(self.title, lost, state))


def judged(server: object, name: str, doubts: Sequence[Doubt]) -> Callable[..., Any]:
    """Return a server's callback, wrapped so that its results are judged."""
    function = getattr(type_of(server), name)
    weak = ref(server)  # the wrapper is stored on the server, which should not become a cycle

    def judge(args: tuple[Any, ...], result: Any) -> Any:
        for doubt in doubts:
            if len(args) >= doubt.slot.position:
                doubt.judge(weak(), args[doubt.slot.position - 1], result)
        return result

    async def judge_later(args: tuple[Any, ...], result: Any) -> Any:
        return judge(args, await result)

    def callback(*args: Any, **keywords: Any) -> Any:
        own = weak()
        present = definition(type_of(own).__mro__, name)  # a test may have patched the class
        method = present.__get__(own, type_of(own)) if hasattr(present, "__get__") else present
        result = method(*args, **keywords)
        return judge_later(args, result) if is_awaitable(result) else judge(args, result)

    async def async_callback(*args: Any, **keywords: Any) -> Any:
        return await callback(*args, **keywords)

    return wraps(function)(async_callback if is_coroutine_function(function) else callback)
