"""Tells whether a callback can have changed an attribute of its server's class.

Other code may change such an attribute while a callback runs, as when a thread refreshes a table of
prices. That change must not be undone. The callback is cleared only if its bytecode shows that it
and its helpers at most read the attribute.
"""

from collections.abc import Iterator
from functools import lru_cache
from types import CodeType, FunctionType

from otpy._behaviours._bytecode import (
    CALLS,
    IS_KNOWN_PYTHON,
    Called,
    Flow,
    Path,
    Value,
    codes_in,
    definition,
)
from otpy.horde._key.code_facts import functions_reached
from otpy.terms.values import type_of

CHANGING_METHODS = (
    *("add", "append", "appendleft", "clear", "discard", "extend", "extendleft", "insert", "pop"),
    *("move_to_end", "popitem", "popleft", "remove", "reverse", "rotate", "setdefault", "sort"),
    *("subtract", "update", "difference_update", "intersection_update", "__setitem__"),
    "symmetric_difference_update",
)
READING_FUNCTIONS = ("dict", "len", "list", "max", "min", "set", "sorted", "sum", "super", "type")
# Instructions that change or hand on a value, with the value's place on the stack.
PLACES = {"STORE_SUBSCR": -2, "DELETE_SUBSCR": -2, "STORE_SLICE": -3, "RETURN_VALUE": -1}


@lru_cache(maxsize=256)
def only_reads(cls: type, callback: str, name: str, is_deep: bool) -> bool:
    """Return whether a callback is known to leave an attribute alone.

    With ``is_deep``, the question is about an object further inside the attribute's value.
    """
    functions = functions_reached(cls, [callback])
    codes = [code for function in functions for code in codes_in(function.__code__)]
    names = {callback, *(one for code in codes for one in code.co_names)}
    if not (IS_KNOWN_PYTHON and functions) or (is_deep and name in names):
        return False
    if any(_hides_code(definition(cls.__mro__[:-1], one)) for one in names):
        return False
    owners = {"self", "cls", *(base.__name__ for base in cls.__mro__)}
    return not any(
        _is_attribute(origin, name) or _is_owner(origin, owners)
        for code in codes
        for value in _exposed(code, name)
        for origin in value
    )


def _hides_code(member: object) -> bool:
    """Return whether a member of a class has code besides a function, as a decorator has."""
    if not hasattr(type_of(member), "__get__"):
        return False
    function = getattr(member, "function", member)  # of a request method
    return type(function) is not FunctionType or hasattr(function, "__wrapped__")


def _exposed(code: CodeType, name: str) -> Iterator[Value]:
    """Yield the values that some code changes, or passes on to other code."""
    flow = Flow(code, set(code.co_varnames).difference(code.co_cellvars))
    for offset, stack in flow.stacks.items():
        one = flow.instructions[offset]
        if one.opname in PLACES:
            yield stack[PLACES[one.opname]]
        elif one.opname in ("STORE_ATTR", "DELETE_ATTR"):
            yield frozenset([Path("", (one.argval,))])
            yield _attribute_among(stack[-1:], name)
        elif one.opname == "LOAD_ATTR" and one.argval in CHANGING_METHODS:
            yield _attribute_among(stack[-1:], name)
        elif one.opname == "BINARY_OP" and one.argrepr.endswith("="):
            yield stack[-2]
        elif one.opname in CALLS:
            callee, arguments = flow.call_at(offset)
            if not callee <= {*map(Path, READING_FUNCTIONS)}:
                yield from arguments
        elif one.opname in ("BUILD_LIST", "BUILD_TUPLE") and one.arg:
            yield _attribute_among(stack[-one.arg :], name)


def _attribute_among(values: list[Value], name: str) -> Value:
    return frozenset(one for value in values for one in value if _is_attribute(one, name))


def _is_attribute(origin: object, name: str) -> bool:
    return isinstance(origin, Path) and origin.steps[-1:] == (name,)


def _is_owner(origin: object, owners: set[str]) -> bool:
    if not isinstance(origin, Path):
        return False
    is_class = origin.steps[-1:] == ("__class__",) or origin == Path("type", (Called(1),))
    return is_class or (origin.variable in owners and not origin.steps)
