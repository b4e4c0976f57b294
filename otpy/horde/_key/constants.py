"""Replaces the program's constants in a durable server's state with copies.

After ``Reply(None, EMPTY)`` or ``cart.items = NO_ITEMS``, all servers would otherwise change the
same object, and save each other's data. Only the constant is replaced, so references to the rest of
the state stay valid.
"""

import gc
import sys
from collections.abc import Container, Iterable
from functools import cache
from threading import Lock
from types import FunctionType, MappingProxyType, ModuleType
from typing import Any

from otpy._behaviours._bytecode import closure_of, parameters_of
from otpy._behaviours._read_only import is_of_program
from otpy._distribution.codec._copying import copied_template
from otpy._distribution.codec.format import PLAIN
from otpy.gen_server import GenServer
from otpy.horde._key.code_facts import function_of
from otpy.horde._key.contents import (
    attributes_of,
    containers_in,
    dict_of,
    entries_of,
    kind_of,
    slots_of,
)
from otpy.terms.values import is_hashable, type_of

CACHED_FUNCTION: type = type(cache(len))
_tuple: Any = tuple  # to a checker, its items may be anything


def own_classes(cls: type) -> list[type]:
    return [one for one in cls.__mro__ if one not in GenServer.__mro__]


def _owners_of(cls: type) -> list[object]:
    classes = own_classes(cls)
    return [*classes, *filter(None, (sys.modules.get(one.__module__) for one in classes))]


def program_variables(cls: type) -> list[Any]:
    """Return the values that a server's code can name, or get from a function that it names.

    These are the variables of its classes and modules, of the program's modules from which those
    import, and of the program's classes in all of them.
    """
    found = _variables(_owners_of(cls))
    names = {one.__name__ for one in found if type_of(one) is ModuleType}
    imported = [one for one in found if issubclass(type_of(one), (type, FunctionType))]
    names |= {str(one.__module__) for one in imported}
    found += _variables([sys.modules.get(name) for name in names if is_of_program(name, cls)])
    classes = {id(one): one for one in found if issubclass(type_of(one), type)}.values()
    return found + _variables([one for one in classes if is_of_program(str(one.__module__), cls)])


def _variables(owners: list[Any]) -> list[Any]:
    variables = (one for owner in owners for one in dict_of(owner).copy().items())
    return [value for name, value in variables if not name.startswith(("__", "_otpy_"))]


def _held_by(value: Any, cls: type) -> Iterable[object]:
    """Return the values inside a function, a read-only mapping or an object of the program."""
    if type_of(value) is MappingProxyType:
        return gc.get_referents(value)
    if function := function_of(value):
        defaults = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
        return [*defaults, *closure_of(function).values()]
    is_own = is_of_program(str(type_of(value).__module__), cls)
    return attributes_of(value).values() if is_own else ()


def _containers_of(values: list[Any], cls: type) -> dict[int, Any]:
    return containers_in([*values, *(part for one in values for part in _held_by(one, cls))])


def _is_lazy_constant(value: Any) -> bool:
    if type_of(value) is not CACHED_FUNCTION or (function := function_of(value)) is None:
        return False
    return not parameters_of(function.__code__)


class Constants:
    """The mutable data in the variables of one class of servers.

    It is listed once, before any ``init`` can have put its own state into such a variable. Only the
    results of cached functions are added later.
    """

    def __init__(self, cls: type) -> None:
        self.cls = cls
        self.owners = _owners_of(cls)
        self.kept = program_variables(cls)  # so that their ids are not used again
        self.variables = {*map(id, self.kept)}
        self.containers = _containers_of(self.kept, cls)
        self.lazy = [*filter(_is_lazy_constant, self.kept)]
        self.lock = Lock()
        self._list([])

    def _list(self, results: list[Any]) -> None:
        found = self.containers | _containers_of(results, self.cls)
        # An instance that is compared by identity may be a sentinel. It is copied only if it is the
        # whole state.
        sentinels = {x: one for x, one in found.items() if has_identity(one)}
        mutable = {x: one for x, one in found.items() if not (x in sentinels or is_hashable(one))}
        with self.lock:
            self.sentinels, self.mutable = sentinels, mutable
            self.results = results

    def _follow_caches(self) -> None:
        results = [function() for function in self.lazy if function.cache_info().currsize]
        if [*map(id, results)] != [*map(id, self.results)]:
            self._list(results)

    def is_constant(self, value: object) -> bool:
        return id(value) in self.mutable or id(value) in self.sentinels

    def find(self, state: object) -> set[int]:
        """Return the ids of the constants that a state is or contains."""
        if self.lazy:
            self._follow_caches()
        if id(state) in self.sentinels:
            return {id(state)}
        if not self.mutable or type_of(state) in PLAIN:
            return set()
        return containers_in([state]).keys() & self.mutable.keys()

    def replaced(self, state: Any, constants: Container[int]) -> Any:
        """Return the state, in which copies have taken the place of some constants."""
        made: dict[int, Any] = {}

        def visit(value: Any) -> Any:
            if kind_of(type_of(value)) in ("value", "resource"):
                return value
            if id(value) not in made:
                made[id(value)] = value
                if id(value) in constants:
                    made[id(value)], _ = copied_template(value, self.owners)
                elif id(value) not in self.sentinels and id(value) not in self.mutable:
                    entries = entries_of(value)
                    new = {x: part for x, old in entries.items() if (part := visit(old)) is not old}
                    made[id(value)] = _with_entries(value, entries, new) if new else value
            return made[id(value)]

        return visit(state)


class ClassConstants(dict[type, Constants]):
    def __missing__(self, cls: type) -> Constants:
        return self.setdefault(cls, Constants(cls))


def has_identity(value: object) -> bool:
    hashing: object = type_of(value).__hash__
    return hashing is object.__hash__


def _with_entries(container: Any, entries: dict[Any, Any], new: dict[Any, Any]) -> Any:
    cls = type_of(container)
    if issubclass(cls, tuple):
        return _tuple.__new__(cls, (entries | new).values())
    for key, part in new.items():
        if kind_of(cls) != "record":
            container[key] = part
        elif (slot := slots_of(cls).get(key)) is not None:
            slot.__set__(container, part)
        else:
            vars(container)[key] = part
    return container
