"""The import paths of modules that have moved, for programs and pickles that use them."""

import sys
from functools import partial
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

from otpy.terms.released_names import MERGED, PRESENT, current_name

GONE = ("otpy.bridges", "otpy.exporters", "otpy.machines")  # packages without a successor


def _present(name: str) -> str | None:
    """Return the present name of a module that has moved."""
    if name.startswith("otpy.bridges.aio.") and name not in MERGED:
        return name.replace(".bridges.", ".", 1)
    return PRESENT.get(name)


def _member(module: str, name: str) -> Any:
    """Return a name of a merged module from where it is now. Raises ``AttributeError``."""
    home, name = current_name(module, name)
    return getattr(import_module(MERGED.get(home, home)), name)


class OldPaths:
    """The finder and loader of old paths. otpy itself imports none of them."""

    def find_spec(self: Any, name: str, path: object, target: object = None) -> ModuleSpec | None:
        is_old = _present(name) or name in MERGED or name in GONE
        return ModuleSpec(name, self, is_package=True) if is_old else None

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        name = module.__name__
        if present := _present(name):
            sys.modules[name] = import_module(present)
        elif name in MERGED:
            import_module(MERGED[name])
            vars(module)["__getattr__"] = partial(_member, name)


sys.meta_path.insert(0, OldPaths())  # first, or the files of a moved package would load twice
