"""Releases of a user's module, loaded one after the other under the same name."""

import sys
import textwrap
import types

NAME = "shop_of_the_tests"
IMPORTS = """
import enum
from dataclasses import dataclass, field
from typing import Any, NamedTuple
import msgspec
from otpy import formerly
"""


def release(source, name=NAME):
    """Load a module in place of its last release, and return it."""
    module = sys.modules[name] = types.ModuleType(name)
    exec(IMPORTS + textwrap.dedent(source), vars(module))
    return module
