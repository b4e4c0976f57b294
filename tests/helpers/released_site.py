"""Lets a script of the tests import the internals of a release under their present paths.

Releases before 1.0 have no underscore in paths such as ``otpy._runtime``. ``releases.unpack``
copies this file beside such a release, as ``sitecustomize.py``. It changes no name in the release.
"""

import importlib
import sys
from importlib.machinery import ModuleSpec
from pathlib import Path

HOME = Path(__file__).parent


def exists(parts):
    path = HOME.joinpath(*parts)
    return path.is_dir() or path.with_suffix(".py").is_file()


def released_path(name):
    """The path of a module in the release, which is ``name`` unless the module has moved."""
    parts = []
    for part in name.split("."):
        plain = part.removeprefix("_")
        has_moved = not exists([*parts, part]) and exists([*parts, plain])
        parts.append(plain if has_moved else part)
    return ".".join(parts)


class Aliases:
    def find_spec(self, name, path, target=None):
        if name.startswith("otpy.") and released_path(name) != name:
            return ModuleSpec(name, self)
        return None

    def create_module(self, spec):
        return None

    def exec_module(self, module):
        sys.modules[module.__name__] = importlib.import_module(released_path(module.__name__))


sys.meta_path.insert(0, Aliases())
