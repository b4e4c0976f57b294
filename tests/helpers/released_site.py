"""Lets a script of the tests import the internals of a release under their present paths.

Releases before 1.0 have no underscore in paths such as ``otpy._runtime``. ``releases.unpack``
copies this file beside such a release, as ``sitecustomize.py``. It changes no name in the release.

It avoids ``pathlib``, whose imports would make the release's start look faster in a benchmark.
"""

import importlib
import os
import sys
from importlib.machinery import ModuleSpec

HOME = os.path.dirname(__file__)


def exists(parts):
    path = os.path.join(HOME, *parts)
    return os.path.isdir(path) or os.path.isfile(f"{path}.py")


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
