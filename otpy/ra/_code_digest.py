"""A digest of a machine's code, by which members know whether they run the same.

It covers the methods of the class, and the functions, classes and constants of the program that
they name, however indirectly. It leaves out line numbers, files and all that may differ between two
nodes with the same code, such as variables. Of Python's own library only the names count, and of
other installed packages only what the program names itself.
"""

import hashlib
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from types import CodeType, FunctionType, ModuleType
from typing import Any

from otpy.terms.values import is_list, is_mapping, is_tuple, type_of

MAX_PARTS = 2000  # functions and classes; those that are nearest to the machine come first
MAX_TABLE = 500  # items of a list or dict in which functions are looked for
CONSTANTS = (int, float, str, bytes, bool, type(None))


def code_digest(machine: type) -> bytes:
    """Return eight bytes that change with the code of a machine."""
    digest = hashlib.blake2b(digest_size=8)
    parts: list[Any] = [machine]
    seen = {id(machine)}
    home = machine.__module__.partition(".")[0]
    for part in parts:
        follows = not _is_installed(part, home)
        for name, value in _members(part) if isinstance(part, type) else _uses(part):
            if isinstance(value, CodeType) or (name.isupper() and _is_constant(value)):
                digest.update(f"{name}={_text(value)};".encode(errors="replace"))
            for found in _definitions(value) if follows else ():
                if id(found) not in seen and len(parts) < MAX_PARTS and _is_own(found, home):
                    seen.add(id(found))
                    parts.append(found)
    return digest.digest()


def _is_own(part: Any, home: str) -> bool:
    package = str(part.__module__).partition(".")[0]
    return package == home or not (package == "otpy" or package in sys.stdlib_module_names)


def _is_installed(part: Any, home: str) -> bool:
    file = getattr(sys.modules.get(str(part.__module__)), "__file__", None) or ""
    return "-packages" in file and str(part.__module__).partition(".")[0] != home


def _members(kind: type) -> Iterator[tuple[str, Any]]:
    """Yield the bases and the attributes of a class."""
    yield "", kind.__bases__
    yield from sorted(vars(kind).items(), key=lambda item: item[0])


def _uses(function: FunctionType) -> Iterator[tuple[str, Any]]:
    """Yield the code of a function, and the values that it names."""
    yield function.__qualname__, function.__code__
    yield "DEFAULTS", function.__defaults__
    names = sorted(set(_names(function.__code__)))
    for name in names:
        value = function.__globals__.get(name)
        if isinstance(value, ModuleType):
            if value.__name__.partition(".")[0] not in sys.stdlib_module_names:
                yield from ((inner, vars(value)[inner]) for inner in names if inner in vars(value))
        elif value is not None:
            yield name, value
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # the cell is empty
            yield "", cell.cell_contents


def _names(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names(constant)


def _definitions(value: Any) -> Iterable[Any]:
    """Return the functions and classes that a value is, wraps or lists."""
    found: list[Any] = [value]
    if type_of(value) in (staticmethod, classmethod):
        found = [value.__func__]
    elif type_of(value) is property:
        found = [value.fget, value.fset]
    elif type_of(value) is dict and is_mapping(value) and len(value) <= MAX_TABLE:
        found = list(value.values())
    elif (is_list(value) or is_tuple(value)) and len(value) <= MAX_TABLE:
        found = list(value)
    return [one for one in found if issubclass(type_of(one), (type, FunctionType))]


def _is_constant(value: Any) -> bool:
    kind = type_of(value)
    return kind in CONSTANTS or (kind in (tuple, frozenset) and all(map(_is_constant, value)))


def _text(value: Any) -> str:
    """Return a constant or a code object as a text that does not depend on the hash seed."""
    if isinstance(value, CodeType):
        return _text((value.co_code, value.co_names, value.co_consts))
    kind = type_of(value)
    if kind is tuple:
        return f"({','.join(map(_text, value))})"
    if kind is frozenset:
        return f"{{{','.join(sorted(map(_text, value)))}}}"
    return hex(value) if kind is int else repr(value)
