"""Tells from the files of a program whether it could load a server class, without importing any.

The name of the class comes from a stored row, and a row must never make a program run code.
"""

import ast
import sys
from collections.abc import Iterator
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec
from pathlib import Path

from otpy.horde._storage.scripts import scripts_with


def module_may_define(module: str, qualname: str) -> bool:
    """Return whether importing ``module`` might add a class that the program lacks so far."""
    if module in sys.modules or (spec := _spec_of(module)) is None or spec.origin is None:
        return False
    # A module whose source cannot be read, such as a compiled one, may define anything.
    return not spec.origin.endswith(".py") or _file_may_define(Path(spec.origin), qualname)


def script_may_define(marks: frozenset[str], qualname: str) -> bool:
    """Return whether the script with these marks is beside this program, and has the class."""
    return any(_file_may_define(Path(file), qualname) for file in scripts_with(marks))


def _spec_of(module: str) -> ModuleSpec | None:
    """Find a module. Given a dotted name, ``find_spec`` would import the module's packages."""
    name, *parts = module.split(".")
    try:
        spec = find_spec(name)
        for part in parts:
            folders = getattr(sys.modules.get(name), "__path__", None)
            if folders is None and spec is not None:
                folders = spec.submodule_search_locations
            spec = PathFinder.find_spec(part, list(folders or ()))
            name = f"{name}.{part}"
    except ImportError, ValueError, OSError:
        return None
    return spec


def _file_may_define(file: Path, qualname: str) -> bool:
    try:
        tree = ast.parse(file.read_bytes())
    except OSError, SyntaxError, ValueError:
        return True
    return qualname in _defined_names(tree)


def _defined_names(parent: ast.AST, prefix: str = "") -> Iterator[str]:
    """Yield the qualified names under which the statements in ``parent`` may create a subclass.

    An import or an alias does not count, because it is what a moved class leaves behind.
    """
    for node in ast.iter_child_nodes(parent):
        match node:
            case ast.ClassDef():
                if node.bases:
                    yield prefix + node.name
                yield from _defined_names(node, f"{prefix}{node.name}.")
            case ast.Assign(targets=[ast.Name() as target], value=ast.Call()):
                yield prefix + target.id
            case ast.AnnAssign(target=ast.Name() as target, value=ast.Call()):
                yield prefix + target.id
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.expr():
                pass  # a class inside a function has no name that could be stored
            case _:
                yield from _defined_names(node, prefix)
