"""Decides whether two functions that give a store's address always give the same one.

Programs often make such a function in a loop, once for each horde or election. Functions with equal
keys share their connections, so in case of doubt the keys differ.
"""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path, PurePath
from types import FunctionType, MethodType
from typing import Any
from weakref import WeakKeyDictionary

from otpy._behaviours._bytecode import constants_of
from otpy.terms.values import type_of

IMMUTABLE = (str, bytes, int, bool, type(None), type(Path()), type(PurePath()))
# A function keeps its first key, which is slow to make.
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
    if type(function) is MethodType:
        return _parts(function.__func__), _value_key(function.__self__)
    if type(function) is FunctionType:
        return _PARTS.get(function) or _PARTS.setdefault(function, _plain_parts(function))
    try:
        hash(function)
    except TypeError:
        return id(function)
    itself: Hashable = function
    return itself


def _plain_parts(function: FunctionType) -> Hashable:
    code, constants = function.__code__, constants_of(function)
    variables = tuple(
        _value_key(constants[name]) if name in constants else id(cell)
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True)
    )
    return (
        code.replace(co_firstlineno=1, co_linetable=b""),
        id(function.__globals__),
        _value_key(function.__defaults__),
        _named(function.__kwdefaults__ or {}),
        variables,
    )


def _named(values: Mapping[str, object]) -> Hashable:
    return _value_key(tuple(values.items()))


def _value_key(value: Any) -> Hashable:
    """Compare immutable values by equality. Two equal dicts, for example, may differ later."""
    kind = type_of(value)
    if kind is tuple:
        return tuple(map(_value_key, value))
    key: Hashable = (kind, value) if kind in IMMUTABLE else id(value)
    return key
