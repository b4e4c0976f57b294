"""The modules that a program can reach as attributes after a bare ``import otpy.testing``.

Tests that were written for otpy 0.7 may use ``otpy.runtime.node.Node`` without another import. Such
a module is imported on first use, so that other tests do not pay for it.
"""

from functools import partial
from importlib import import_module
from types import ModuleType

# Importing these costs next to nothing, because their own files contain only a docstring.
PACKAGES = ("otpy._system", "otpy.runtime", "otpy.simulation", "otpy.terms")


def _load(name: str) -> ModuleType:
    """Import a module. If it is a package, its own modules become attributes on first use."""
    module = import_module(name)
    if "__path__" in vars(module):
        vars(module).setdefault("__getattr__", partial(_submodule, name))
    return module


def _submodule(package: str, name: str) -> ModuleType:
    """Import a module of a package. Raises ``AttributeError`` if there is none of that name."""
    if name.isidentifier() and not name.startswith("__"):
        try:
            return _load(f"{package}.{name}")
        except ModuleNotFoundError as error:
            if error.name != f"{package}.{name}":
                raise
    raise AttributeError(f"module {package!r} has no attribute {name!r}")


def offer_submodules() -> None:
    """Let each of the packages import its modules when they are looked up as attributes."""
    for package in PACKAGES:
        _load(package)
