"""The import paths of modules that have moved, for programs and pickles that use them."""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

from otpy.terms.released_names import PRESENT

GONE = ("otpy.bridges", "otpy.exporters", "otpy.machines")  # packages without a successor


def _present(name: str) -> str | None:
    """Return the present name of a module that has moved."""
    if name.startswith("otpy.bridges.aio."):
        return name.replace(".bridges.", ".", 1)
    return PRESENT.get(name)


class OldPaths:
    """The finder and loader of old paths. otpy itself imports none of them."""

    def find_spec(self: Any, name: str, path: object, target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, self, is_package=True) if _present(name) or name in GONE else None

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        if present := _present(module.__name__):
            sys.modules[module.__name__] = import_module(present)


sys.meta_path.insert(0, OldPaths())  # first, or the files of a moved package would load twice
