"""Decides whether two functions that give a store's address always give the same one.

Programs often make such a function in a loop, once for each horde or election. Functions with equal
keys share their connections, so in case of doubt the keys differ.
"""

import dis
import sys
from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import PurePath
from types import CellType, CodeType, FunctionType
from typing import Any
from weakref import WeakKeyDictionary

# Relies on internals of CPython: the reference count of a closure's cell. If its meaning changes,
# closures share too much or too little. Check with tests/election/test_function_keys.py.

IMMUTABLE = (str, bytes, int, bool, type(None))
# A function keeps its first key, although the reference counts of its cells change.
_PARTS = WeakKeyDictionary[FunctionType, Hashable]()


@dataclass(frozen=True)
class _Key:
    parts: Hashable
    # ``parts`` has the ids of objects, which stay unique while the function keeps those alive.
    function: object = field(compare=False, repr=False)


def function_key(function: Any) -> Hashable:
    """Return a key that is equal for functions with the same code and the same values."""
    return _Key(_parts(function), function)


def _parts(function: Any) -> Hashable:
    if type(function) is partial:
        return _parts(function.func), _value_key(function.args), _named(function.keywords)
    if type(function) is FunctionType:
        return _PARTS.get(function) or _PARTS.setdefault(function, _plain_parts(function))
    try:
        hash(function)
    except TypeError:
        return id(function)
    itself: Hashable = function
    return itself


def _plain_parts(function: FunctionType) -> Hashable:
    code = function.__code__
    cells = function.__closure__ or ()
    may_assign = bool(cells) and _assigns_to_cells(code)
    variables = tuple(
        _value_key(cells[at].cell_contents)
        if not may_assign and _is_constant(cells, at)
        else id(cells[at])
        for at in range(len(cells))
    )
    return (
        code.replace(co_firstlineno=1, co_linetable=b""),
        id(function.__globals__),
        _value_key(function.__defaults__),
        _named(function.__kwdefaults__ or {}),
        variables,
    )


def _is_constant(cells: tuple[CellType, ...], at: int) -> bool:
    """Return whether a cell has a value, and no other function or frame could assign to it."""
    unshared = (CellType(),)
    return sys.getrefcount(cells[at]) == sys.getrefcount(unshared[0]) and cells[at] != unshared[0]


def _assigns_to_cells(code: CodeType) -> bool:
    inner = (one for one in code.co_consts if isinstance(one, CodeType))
    names = {one.opname for one in dis.get_instructions(code)}
    return bool(names & {"STORE_DEREF", "DELETE_DEREF"}) or any(map(_assigns_to_cells, inner))


def _named(values: Mapping[str, object]) -> Hashable:
    return _value_key(tuple(values.items()))


def _value_key(value: Any) -> Hashable:
    """Compare immutable values by equality. Two equal dicts, for example, may differ later."""
    if type(value) is tuple:
        return tuple(map(_value_key, value))
    if type(value) in IMMUTABLE or isinstance(value, PurePath):
        return type(value), value
    return id(value)
