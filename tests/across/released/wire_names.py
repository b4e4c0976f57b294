"""The functions and classes of otpy that can travel or be stored, under their names on the wire.

``python wire_names.py`` prints those of the ``otpy`` that Python finds, one in each line:

    otpy.terms.messages:Down: fields ref pid reason
    otpy.distribution.erpc:call: def (node, fn, /, *args, timeout=None)

They are derived from the code: whatever is public, every class whose instances the codec can
encode, and every function or class that otpy's own code uses as a value, as in a child
specification, except those in ``local_names.txt``. Of an internal module that is newer than 0.3,
only what is public or in ``travelling_names.txt`` counts.

With an argument the script reads names from standard input instead, and prints what this version
finds under each.
"""

import ast
import dataclasses
import enum
import importlib
import inspect
import sys
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path
from types import ModuleType
from typing import Any

import msgspec
import surface
from django.conf import settings

import otpy
from otpy.distribution import codec
from otpy.terms.errors import OtpyError
from tests.helpers.releases import is_recorded

HOME = Path(otpy.__file__).parents[1]


def modules() -> Iterator[ModuleType]:
    """Import all modules of otpy."""
    for file in sorted(HOME.glob("otpy/**/*.py")):
        name = ".".join(file.relative_to(HOME).with_suffix("").parts).removesuffix(".__init__")
        if name != "otpy.__main__":
            yield importlib.import_module(name)


def public() -> Iterator[Any]:
    """What programs can name. Not ``aio``: a program does not have another node await for it."""
    for path, module in surface.public_modules().items():
        if "aio" not in path.split("."):
            yield from (getattr(module, name) for name in surface.listed(module))


def used_as_values(module: ModuleType) -> Iterator[Any]:
    """What a module passes on, returns or keeps, instead of calling it.

    The function of ``map`` or ``filter`` and the key of a sort do not count: they are only called.
    """
    for node in ast.walk(ast.parse(Path(module.__file__ or "").read_text())):
        match node:
            case ast.Call(ast.Name("isinstance" | "issubclass" | "partial" | "suppress")):
                continue
            case ast.Call(ast.Name("map" | "filter"), [_, *values]):
                given = values
            case ast.Call(ast.Name("sorted" | "min" | "max") | ast.Attribute(_, "sort")):
                given = [*node.args, *(one.value for one in node.keywords if one.arg != "key")]
            case ast.Call(_, values, keywords):
                given = [*values, *(one.value for one in keywords)]
            case ast.Tuple(values):
                given = values
            case ast.IfExp(_, one, other):
                given = [one, other]
            case ast.Return(one) | ast.Assign(_, one):
                given = [one]
            case _:
                continue
        for value in given:
            match value:
                case ast.Name(name):
                    yield vars(module).get(name)
                case ast.Attribute(ast.Name(owner), name):
                    yield getattr(vars(module).get(owner), name, None)


def fields(value: Any) -> str | None:
    """What nodes read the instances of a class by; None if they cannot travel."""
    if not inspect.isclass(value):
        return None
    if issubclass(value, enum.Enum):
        return " ".join(["members", *value.__members__])
    if issubclass(value, msgspec.Struct):
        return listing(value, [*value.__struct_fields__])
    if dataclasses.is_dataclass(value):
        return listing(value, [field.name for field in dataclasses.fields(value)])
    if issubclass(value, tuple) and hasattr(value, "_fields"):
        return " ".join(["fields", *value._fields])
    if issubclass(value, otpy.Request):
        return "fields"
    return None


def listing(cls: Any, names: list[str]) -> str:
    """The fields of a class. Those after a "+" travel by name, and not to 0.1 and 0.2."""
    known = getattr(cls, "__released_fields__", len(names))
    return " ".join(["fields", *names[:known], *(["+", *names[known:]] if names[known:] else [])])


def described(value: Any) -> str:
    """What another node relies on beside the name."""
    if inspect.isclass(value):
        return fields(value) or "class"
    return f"def {surface.signature(value)}"


def name_of(value: Any) -> str | None:
    """The name of a function or class of otpy; None for anything else."""
    if not (inspect.isclass(value) or inspect.isroutine(value)):
        return None
    try:
        name = codec.function_text(value)
    except (OtpyError, AttributeError):
        return None
    return name if name.startswith("otpy.") else None


def derived() -> dict[str, str]:
    """All that can travel in this version."""
    settings.configure()  # Django's lazy objects need settings, even for ``isinstance``
    values = list(public())
    for module in modules():
        values += used_as_values(module)
        values += (value for value in vars(module).values() if fields(value))
    travelling, local = lines_of("travelling_names.txt"), lines_of("local_names.txt")
    named = {name: value for value in values if (name := name_of(value))}
    kept = {name_of(value) for value in public()}

    def may_travel(name: str) -> bool:
        is_local = any(fnmatchcase(name, pattern) for pattern in local)
        return is_recorded(name.partition(":")[0]) and not is_local

    chosen = [name for name in named if name in kept or may_travel(name)]
    return {name: described(named[name]) for name in chosen} | dict(found(travelling))


def lines_of(file: str) -> list[str]:
    """The lines of a list in this folder, without its comments."""
    lines = Path(__file__).with_name(file).read_text().splitlines()
    return [line for line in lines if line and not line.startswith("#")]


def found(names: list[str]) -> Iterator[tuple[str, str]]:
    """What a node of this version finds under these names, once it has imported all of otpy."""
    list(modules())
    for name in names:
        try:
            value = codec.function_of(name)
        except OtpyError:
            continue
        sent = name_of(value)
        yield name, described(value) if sent == name else f"sent as {sent}"


if __name__ == "__main__":
    for pair in found(sys.stdin.read().split()) if sys.argv[1:] else sorted(derived().items()):
        print(*pair, sep=": ")
