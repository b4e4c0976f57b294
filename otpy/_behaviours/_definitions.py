"""Refuses the definitions of classes and callbacks that cannot do what they seem to do.

A wrong callback is wrong in every subclass, so its ``class`` statement fails. A class that only
lacks something may be a good base class, so it is refused when it starts.
"""

from collections.abc import Iterator
from types import FunctionType
from typing import Any

from otpy._behaviours._bytecode import (
    IS_KNOWN_PYTHON,
    Called,
    Flow,
    Path,
    closure_of,
    codes_in,
    definition,
    looked_up,
    names_of,
)
from otpy._behaviours._coroutines import MAX_DECORATORS
from otpy._behaviours._methods import GENERATOR, OK, POP_TOP
from otpy._behaviours._outcomes import Outcome, Outcomes, is_of_otpy
from otpy._behaviours._rebinding import Doubt, Slot
from otpy._behaviours.results import Ok
from otpy.terms.errors import BadArgument
from otpy.terms.values import UNSET, type_of

YIELDS = 0x20 | 0x200  # the flags of a generator's code, and of an async generator's
AWAITABLE = 0x100  # the flag that ``types.coroutine`` gives a generator
STATE_FIRST = ("self", "state")  # the parameters of a request method, and of ``handle_alarm``
OTHER_PARAMETERS = {"message", "msg", "request", "from_", "reason"}  # unlikely names for a state
RESULTS = ("Reply", "NoReply", "Stop", "Emit", "NextState", "KeepState", "RepeatState")
STATE_FUNCTION = ("self", "event_type", "content", "data")


def check_callbacks(cls: Any) -> None:
    """Raise ``BadArgument`` for a wrong callback. Note on the class what cannot be judged yet."""
    if is_of_otpy(cls):
        return
    own = [base for base in cls.__mro__ if is_of_otpy(base)]
    doubts: dict[str, list[Doubt]] = {}
    judged: list[str] = []
    functions: list[FunctionType] = []
    _check_order(cls, "terminate", _positional(definition(own, "terminate")))
    for name in dict.fromkeys((*cls._otpy_callbacks(), "handle_alarm", *cls._otpy_methods)):
        expected = _positional(definition(own, name))
        if name == "init" or not (layers := [*_layers(cls, name)]):
            continue
        functions += layers
        is_request = name in cls._otpy_methods
        if is_request or (name == "handle_alarm" and cls._otpy_results):
            expected = STATE_FIRST
        if not is_request:
            _check_order(cls, name, expected)
        found = [*_doubts(cls, name, layers, expected or STATE_FUNCTION)]
        # Any other method of a state machine may be a helper, and not the function of a state.
        if expected:
            _check_results(cls, name, layers[0])
            for layer in layers:
                _check_unused_results(cls, name, layer)
            for doubt in found:
                if complaint := doubt.complaint():
                    raise BadArgument(complaint)
        if found:
            doubts[name] = found
            if expected and not is_request:
                judged.append(name)
    cls._otpy_doubts = doubts
    cls._otpy_judged = tuple(judged)
    cls._otpy_keeps_first_state = bool(doubts) and not any(
        Outcome.REPLACES in Outcomes(one, "state").all() for one in functions
    )


def _positional(function: object) -> tuple[str, ...]:
    if type(function) is not FunctionType:
        return ()
    code = function.__code__
    return code.co_varnames[: code.co_argcount]


def _decorated(callback: Any, name: str) -> Iterator[FunctionType]:
    """Yield the functions of a method: first its decorators, and then the method itself.

    This avoids ``inspect``, whose slow import would delay every program that defines a server.
    """
    if is_of_otpy(type_of(callback)):  # a request method
        callback = getattr(callback, "function", None)
    for _ in range(MAX_DECORATORS):
        if type(callback) is not FunctionType:
            return
        yield callback
        inner = vars(callback).get("__wrapped__")
        if inner is None and callback.__closure__ and callback.__name__ != name:
            # A decorator without ``functools.wraps`` has the method in its closure.
            cells = closure_of(callback).values()
            inner = next((x for x in cells if type(x) is FunctionType and x.__name__ == name), None)
        callback = inner


def _layers(cls: type, name: str) -> Iterator[FunctionType]:
    """Yield a user's callback with its decorators, and those that it reaches with ``super()``."""
    for base in cls.__mro__:
        if name not in vars(base):
            continue
        if is_of_otpy(base) or not (functions := [*_decorated(vars(base)[name], name)]):
            return
        yield from functions
        if not {"super", name} <= {*functions[-1].__code__.co_names}:
            return


def _check_order(cls: Any, name: str, expected: tuple[str, ...]) -> None:
    """Refuse a callback whose parameters have the expected names, but in other places."""
    functions = [*_decorated(definition(cls.__mro__, name), name)]
    if not functions:
        return
    given = _positional(functions[-1])[: len(expected)]
    if len(given) < len(expected) or (len(functions) > 1 and given != _positional(functions[-1])):
        return  # a decorator may add arguments
    # Accept ``handle_cast(self, state, old_state)``, where the message is itself a state.
    moved = [
        one
        for one, there in zip(expected, given, strict=True)
        if one in given and one not in there.split("_") and one != there
    ]
    # The request methods show what the class calls its state.
    own = {method.state_name for method in cls._otpy_methods.values()}
    as_state = dict(zip(expected, given, strict=True)).get("state")
    is_displaced = as_state in OTHER_PARAMETERS - own and not own.isdisjoint(given)
    if "state" in moved or len(moved) > 1 or is_displaced:
        raise BadArgument(
            f"{cls.__qualname__}.{name}({', '.join(given)}) has swapped its parameters; write "
            f"{name}({', '.join(expected)}). If the order is right, rename the parameters"
        )


def _check_results(cls: Any, name: str, function: FunctionType) -> None:
    """Refuse a callback that is a generator, or that builds an ``Ok`` and returns it."""
    code, title = function.__code__, f"{cls.__qualname__}.{name}"
    is_request = name in cls._otpy_methods
    if code.co_flags & YIELDS and not code.co_flags & AWAITABLE:
        why = "is a generator, which otpy would never run. Write return instead of yield"
        raise BadArgument(f"{title} {GENERATOR if is_request else why}")
    if not (IS_KNOWN_PYTHON and cls._otpy_results and "Ok" in code.co_names):
        return
    outcomes = Outcomes(function, "state")
    for origin in (one for one in outcomes.origins if isinstance(one, Path)):
        is_call = origin.steps and isinstance(origin.steps[-1], Called)
        if is_call and outcomes.callee(origin)[0] is Ok:
            why = f"returns Ok(...), which is only for init. Return {_example(cls, name)}"
            raise BadArgument(f"{title} {OK if is_request else why.format('new_state')}")


def _check_unused_results(cls: Any, name: str, function: FunctionType) -> None:
    """Refuse a callback that builds a result such as ``Reply``, and lacks the ``return``."""
    code = function.__code__
    if POP_TOP is None or POP_TOP not in code.co_code[::2] or {*code.co_names}.isdisjoint(RESULTS):
        return
    flow = Flow(code)
    names = names_of(function)
    for offset, stack in flow.stacks.items():
        one = flow.instructions[offset]
        match [*stack[-1]] if one.opcode == POP_TOP else None:
            case [Path(variable, (*steps, Called()))]:
                made = looked_up(names, variable, steps)
                if isinstance(made, type) and is_of_otpy(made) and made.__name__ in RESULTS:
                    raise BadArgument(
                        f"{cls.__qualname__}.{name} builds {made.__name__}(...) in line "
                        f"{one.positions and one.positions.lineno}, and throws it away. Put return "
                        "before it"
                    )
            case _:
                pass


def _example(cls: Any, name: str) -> str:
    has_reply = name == "handle_call" or name in cls._otpy_methods
    return "Reply(answer, {0})" if has_reply else "NoReply({0})"


def _doubts(
    cls: Any, name: str, layers: list[FunctionType], expected: tuple[str, ...]
) -> Iterator[Doubt]:
    examples = {"state": _example(cls, name)}
    if "data" in expected:
        examples = {"state": "NextState({0})", "data": "KeepState({0}) or NextState(state, {0})"}
    slots = [Slot(at, one, examples[one]) for at, one in enumerate(expected) if one in examples]
    for depth, function in enumerate(layers):
        count = function.__code__.co_argcount
        # Behind a decorator, further parameters may have moved the state.
        has_room = depth == 0 or name in cls._otpy_methods
        if count == len(expected) or (has_room and count > len(expected)):
            for slot in slots:
                if doubt := Doubt.of(cls, name, function, slot, layers[:depth]):
                    yield doubt


def check_start(cls: Any) -> None:
    if flaw := getattr(cls, "_otpy_flaw", None):
        raise BadArgument(flaw)


def misspelling(cls: type) -> str | None:
    """Return the error for a class that has a name such as ``startlink``, but no ``start_link``."""
    if not is_of_otpy(next(base for base in cls.__mro__ if "start_link" in vars(base))):
        return None
    for name, value in _own_attributes(cls):
        is_public = type(value) is classmethod and not name.startswith("_")
        if is_public and _is_misspelt(name.replace("_", "").lower()):
            return f"class {cls.__name__} has {name}, but a supervisor calls start_link; rename it"
    return None


def _own_attributes(cls: type) -> list[tuple[str, Any]]:
    return [x for base in cls.__mro__[:-1] if not is_of_otpy(base) for x in vars(base).items()]


def _is_misspelt(letters: str) -> bool:
    """Return whether these are the letters of ``start_link`` in any order, less one at most."""
    right = "startlink"
    slips = (right[:at] + right[at + 1 :] for at in range(len(right) + 1))
    return sorted(letters) in map(sorted, slips)


def check_save_state(cls: type) -> None:
    """Raise ``BadArgument`` if nothing would call a class's ``save_state`` outside a horde."""
    if definition(cls.__mro__, "save_state") in (None, UNSET):
        return
    for name, value in _own_attributes(cls):
        codes = (code for layer in _decorated(value, name) for code in codes_in(layer.__code__))
        if name != "save_state" and any("save_state" in code.co_names for code in codes):
            return
    raise BadArgument(
        f"{cls.__qualname__} has save_state, but otpy calls that only for the server of a key; "
        f"reach it with horde.call(horde, ({cls.__qualname__}, key), request). To run it unsaved, "
        "as in a test, set its save_state to None"
    )
