"""Reads from the bytecode of a server's callbacks which names and objects they refer to."""

import dis
import sys
from collections.abc import Iterable, Iterator
from functools import partial
from inspect import getattr_static, unwrap
from types import FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from otpy._behaviours._bytecode import closure_of, codes_in
from otpy._behaviours._methods import RequestMethod
from otpy._behaviours._outcomes import is_of_otpy
from otpy._behaviours._read_only import is_of_program
from otpy.terms.values import type_of

# Relies on internals of CPython: the names of the opcodes that load variables and attributes, that
# import, and that return. If these change, a first state with a random value is not saved before
# its first change. Check with tests/horde/test_fresh_states.py.


class Reference(NamedTuple):
    """An object that code refers to, perhaps as the attribute ``name`` of ``owner``."""

    value: Any
    owner: Any
    name: str
    is_returned: bool  # True if the reference is part of a ``return`` statement


def function_of(value: Any) -> FunctionType | None:
    """Return the Python function behind a method, a property, a partial or a decorator."""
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
    """Return the functions that a class and its bases, other than otpy's, define under names."""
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
    """Return the attributes and global variables that some callbacks and their helpers name."""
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
