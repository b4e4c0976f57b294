"""Reads from the bytecode of a server's callbacks what they refer to, and what they change."""

import dis
import sys
from collections.abc import Iterable, Iterator
from functools import lru_cache, partial
from inspect import getattr_static, unwrap
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from otpy._behaviours._bytecode import (
    CALLS,
    IS_KNOWN_PYTHON,
    Called,
    Flow,
    Path,
    Value,
    closure_of,
    codes_in,
    definition,
)
from otpy._behaviours._methods import RequestMethod
from otpy._behaviours._outcomes import is_of_otpy
from otpy._behaviours._read_only import is_of_program
from otpy.terms.values import type_of

# Relies on internals of CPython: the names of the opcodes that load variables and attributes, that
# import, and that return. If these change, a first state with a random value is not saved before
# its first change. Check with tests/horde/test_fresh_states.py.
CHANGING_METHODS = (
    *("add", "append", "appendleft", "clear", "discard", "extend", "extendleft", "insert", "pop"),
    *("move_to_end", "popitem", "popleft", "remove", "reverse", "rotate", "setdefault", "sort"),
    *("subtract", "update", "difference_update", "intersection_update", "__setitem__"),
    "symmetric_difference_update",
)
READING_FUNCTIONS = ("dict", "len", "list", "max", "min", "set", "sorted", "sum", "super", "type")
# Instructions that change or hand on a value, with the value's place on the stack.
PLACES = {"STORE_SUBSCR": -2, "DELETE_SUBSCR": -2, "STORE_SLICE": -3, "RETURN_VALUE": -1}


class Reference(NamedTuple):
    """An object that code refers to, perhaps as the attribute ``name`` of ``owner``."""

    value: Any
    owner: Any
    name: str
    is_returned: bool  # True if the reference is part of a ``return`` statement


def function_of(value: Any) -> FunctionType | None:
    kind = type_of(value)
    if kind in (staticmethod, classmethod, MethodType):
        return function_of(value.__func__)
    if kind is RequestMethod:
        return function_of(value.function)
    if issubclass(kind, property):
        return function_of(value.fget)
    if kind is partial or kind.__name__ == "cached_property":
        return function_of(getattr(value, "func", None))
    if kind is not FunctionType:
        wrapped = getattr_static(value, "__wrapped__", None)
        return wrapped if type_of(wrapped) is FunctionType else None
    inner = unwrap(value)
    return inner if type_of(inner) is FunctionType else None


def definitions(cls: type, names: Iterable[str]) -> list[FunctionType]:
    bases = [base for base in cls.__mro__ if not is_of_otpy(base)]
    found = (function_of(vars(base).get(name)) for name in names for base in bases)
    return [one for one in found if one is not None]


def _names_of(function: FunctionType) -> set[str]:
    return {name for code in codes_in(function.__code__) for name in code.co_names}


def functions_reached(cls: type, callbacks: Iterable[str]) -> list[FunctionType]:
    """Return the functions of some callbacks, and of the helpers that they name."""
    functions = definitions(cls, callbacks)
    for function in functions:  # the list grows meanwhile
        others = (function_of(one.value) for one in references(function, cls))
        helpers = [one for one in others if one and is_of_program(str(one.__module__), cls)]
        functions += {*definitions(cls, _names_of(function)), *helpers}.difference(functions)
    return functions


def names_in(cls: type, callbacks: Iterable[str]) -> frozenset[str]:
    return frozenset[str]().union(*map(_names_of, functions_reached(cls, callbacks)))


def _variables_loaded(instruction: dis.Instruction) -> tuple[str, ...]:
    """Return the local variables that an instruction loads. Some load or store two at once."""
    operation = instruction.opname
    if "LOAD_FAST" not in operation and operation != "LOAD_DEREF":
        return ()
    value: Any = instruction.argval
    names: tuple[str, ...] = (value,) if isinstance(value, str) else value
    return names[1:] if operation.startswith("STORE") else names


def references(function: FunctionType, cls: type | None) -> Iterator[Reference]:
    """Yield the objects that a function names. In a method of ``cls``, ``self`` stands for it."""
    own = function.__code__
    variables = closure_of(function)
    if own.co_argcount and own.co_varnames[0] in ("self", "cls"):
        variables[own.co_varnames[0]] = cls
    returns = [x.positions for x in dis.get_instructions(own) if x.opname == "RETURN_VALUE"]
    spans = [range(x.lineno, (x.end_lineno or x.lineno) + 1) for x in returns if x and x.lineno]
    for code in codes_in(own):
        value: Any = None
        module = ""
        for one in dis.get_instructions(code):
            owner = None
            name = str(one.argval) if isinstance(one.argval, str) else ""
            if one.opname == "LOAD_GLOBAL":
                value = function.__globals__.get(name)
            elif one.opname == "IMPORT_NAME":
                module = name
                value = sys.modules.get(module)
            elif one.opname in ("LOAD_ATTR", "IMPORT_FROM"):
                owner = sys.modules.get(module) if one.opname == "IMPORT_FROM" else value
                value = _attribute(owner, name)
            elif one.opname != "EXTENDED_ARG":
                if one.opname.startswith(("STORE_FAST", "STORE_DEREF")) and value is not None:
                    variables[name or one.argval[0]] = value
                loaded = _variables_loaded(one)
                value = variables.get(loaded[-1]) if loaded else None
            if value is not None:
                line = one.positions.lineno if one.positions else None
                is_returned = own.co_name == "<lambda>" or any(line in span for span in spans)
                yield Reference(value, owner, name, is_returned)


def _attribute(owner: object, name: str) -> Any:
    if issubclass(type_of(owner), ModuleType):
        return vars(owner).get(name)
    return None if owner is None else getattr_static(owner, name, None)


@lru_cache(maxsize=256)
def only_reads(cls: type, callback: str, name: str, is_deep: bool) -> bool:
    """Return whether a callback and its helpers are known to at most read a class attribute.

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
