"""The functions and classes of otpy that can travel or be stored, under their names on the wire.

``python wire_names.py`` prints those of the ``otpy`` that Python finds, one in each line:

    otpy.terms.messages:Down: fields ref pid reason
    otpy.distribution.erpc:call: def (node, fn, /, *args, timeout=None)

The list begins with the names in ``wire_names.txt``, which stored data may still have, and with
those in ``travelling_names.txt``. The rest is derived from the code:

- whatever is public, and the classes that a public value holds;
- every class whose instances the codec can encode, and every function or class that otpy's own code
  uses as a value, as in a child specification. This leaves out the names in ``local_names.txt``,
  and the modules with an underscore.

With an argument the script reads names from standard input instead, and prints what this version
finds under each.
"""

import ast
import dataclasses
import enum
import importlib
import inspect
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from types import ModuleType
from typing import Any

import msgspec
import pickles
import surface
from django.conf import settings

import otpy
from otpy._distribution import codec
from otpy.terms.errors import OtpyError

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


def held_by_public_values() -> Iterator[str]:
    """The names in the bytes of a sample of each public value."""
    for path in pickles.paths():
        with suppress(OtpyError):
            parts = msgspec.msgpack.decode(codec.encode_stored(pickles.sample(path)))
            yield from re.findall(r"otpy\.[\w.]+:[\w.]+", repr(parts))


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
    """The fields of a class. Those after a "+" are missing from the encoding by position."""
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
    except OtpyError, AttributeError:
        return None
    return name if name.startswith("otpy.") else None


def derived() -> dict[str, str]:
    """All that can travel in this version."""
    settings.configure()  # Django's lazy objects need settings, even for ``isinstance``
    values = list(public())
    for module in modules():
        values += used_as_values(module)
        values += (value for value in vars(module).values() if fields(value))
    named = {name for value in values if (name := name_of(value))}
    kept = {name_of(value) for value in public()}
    local = lines_of("local_names.txt")

    def is_local(name: str) -> bool:
        return name not in kept and any(fnmatchcase(name, pattern) for pattern in local)

    recorded = [line.partition(": ")[0] for line in lines_of("wire_names.txt")]
    unmarked = [name for name in named if "._" not in name.partition(":")[0]]
    chosen = [name for name in (*recorded, *unmarked) if not is_local(name)]
    chosen += [*filter(None, kept), *held_by_public_values(), *lines_of("travelling_names.txt")]
    return dict(found(chosen))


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
