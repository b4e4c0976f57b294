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
LIBRARIES = ("otpy", "attr", "attrs", "msgspec", "pydantic")
CONSTANTS = (int, float, str, bytes, bool, type(None))


def code_digest(machine: type) -> bytes:
    """Return eight bytes that change with the code of a machine."""
    digest = hashlib.blake2b(digest_size=8)
    for part in parts_of(machine):
        for name, value in _named_by(part):
            if isinstance(value, CodeType) or (name.isupper() and _is_constant(value)):
                digest.update(f"{name}={_text(value)};".encode(errors="replace"))
    return digest.digest()


def parts_of(machine: type) -> list[Any]:
    """Return a machine's class, and the functions and classes that it names, however indirectly."""
    parts: list[Any] = [machine]
    seen, home = {id(machine)}, _package(machine)
    for part in parts:
        if _package(part) != home and _is_installed(part):
            continue
        for _, value in _named_by(part):
            for found in _definitions(value):
                wanted = _package(found) == home or not is_library(found)
                if wanted and id(found) not in seen and len(parts) < MAX_PARTS:
                    seen.add(id(found))
                    parts.append(found)
    return parts


def is_library(part: Any) -> bool:
    """Return whether a function or class belongs to Python, otpy or a library of data classes."""
    return _package(part) in LIBRARIES or _package(part) in sys.stdlib_module_names


def codes_in(code: CodeType) -> Iterator[CodeType]:
    """Yield a code object, and all that are nested in it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from codes_in(constant)


def _package(part: Any) -> str:
    return str(part.__module__).partition(".")[0]


def _is_installed(part: Any) -> bool:
    return "-packages" in (getattr(sys.modules.get(str(part.__module__)), "__file__", None) or "")


def _named_by(part: Any) -> Iterator[tuple[str, Any]]:
    return _members(part) if isinstance(part, type) else _uses(part)


def _members(kind: type) -> Iterator[tuple[str, Any]]:
    """Yield the bases and the attributes of a class."""
    yield "", kind.__bases__
    yield from sorted(vars(kind).items(), key=lambda item: item[0])


def _uses(function: FunctionType) -> Iterator[tuple[str, Any]]:
    """Yield the code of a function, and the values that it names."""
    yield function.__qualname__, function.__code__
    yield "DEFAULTS", function.__defaults__
    names = sorted({name for code in codes_in(function.__code__) for name in code.co_names})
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
    """Return a constant or a code object as a string that does not depend on the hash seed."""
    if isinstance(value, CodeType):
        return _text((value.co_code, value.co_names, value.co_consts))
    kind = type_of(value)
    if kind is tuple:
        return f"({','.join(map(_text, value))})"
    if kind is frozenset:
        return f"{{{','.join(sorted(map(_text, value)))}}}"
    return hex(value) if kind is int else repr(value)
