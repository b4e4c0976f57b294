"""``python -m tests.typing.aio_stub``: write the stub of ``otpy.aio`` from the table of its names.

Python's types cannot say "each function of that module, as a coroutine function". So type checkers
need a line for each function.
"""

import inspect
import json
import textwrap
from collections.abc import Iterator
from operator import attrgetter
from pathlib import Path

import otpy
from otpy.aio import _modules
from otpy.aio._modules import MEMBERS, NAMES, WRITTEN_OUT, wrapper_of

STUB = Path(_modules.__file__).with_name("__init__.pyi")
HEAD = """\
# Generated from _modules.py by: python -m tests.typing.aio_stub
# The functions are attributes of instances, because in a class body they would count as methods.

import otpy
from otpy.aio import _functions as _functions
from otpy.aio import _keys as _keys
from otpy.aio import _run as _run
from otpy.aio import _stream as _stream
from otpy.aio import _types
"""
OVERLOADED = {"async_", "call", "call_statem"}  # of the functions that are written out


def type_of(path: str) -> str:
    """Return an expression that has the type of a function of ``aio``."""
    if path == "gen_server.multi_call":
        return "_types.multi_call"
    if path == "horde.call":
        return "_keys.call"
    if path in WRITTEN_OUT:
        module, name = WRITTEN_OUT[path].__module__, WRITTEN_OUT[path].__name__
        return f"{'_types' if name in OVERLOADED else module.rpartition('.')[2]}.{name}"
    match wrapper_of(path):
        case "unchanged":
            return f"otpy.{path}"
        case "streamed":
            return f"_stream.streamed(otpy.{path})"
        case "on_node" | "linking_on_node":
            has_node = "node" in inspect.signature(attrgetter(path)(otpy)).parameters
            return f"_types.{'calling_node' if has_node else 'on_node'}(otpy.{path})"
        case _:
            return f"_types.awaited(otpy.{path})"


def class_of(path: str) -> str:
    """Return the name of the class that describes a module or class of ``aio``."""
    return "_" + path.replace(".", "_")


def value_of(path: str) -> str:
    """Return an expression that has the type of whatever ``aio`` has at ``path``."""
    return f"{class_of(path)}()" if path in MEMBERS else type_of(path)


def lines() -> Iterator[str]:
    """Yield the lines of the stub."""
    yield HEAD
    names = textwrap.indent(textwrap.fill(json.dumps(sorted(NAMES))[1:-1], 96), "    ")
    yield f"__all__ = [\n{names}\n]  # fmt: skip\n"
    for path, members in MEMBERS.items():
        yield f"class {class_of(path)}:\n    def __init__(self) -> None:"
        for name in members.split():
            yield f"        self.{name} = {value_of(f'{path}.{name}')}"
        yield ""
    for name, path in NAMES.items():
        yield f"{name} = {value_of(path) if name == path else path}"


def text() -> str:
    """Return the whole stub."""
    return "".join(f"{line}\n" for line in lines())


if __name__ == "__main__":
    STUB.write_text(text())
