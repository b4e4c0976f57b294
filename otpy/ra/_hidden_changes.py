"""Properties and operators of data classes that change something although their use only reads."""

import dis
from functools import cached_property
from types import FunctionType
from typing import Any

from otpy.distribution.codec.layouts import layout_of
from otpy.ra._code_digest import codes_in, is_library

STORES = ("STORE_ATTR", "STORE_SUBSCR", "STORE_SLICE", "DELETE_ATTR", "DELETE_SUBSCR")
CHANGING_METHODS = """
    __setattr__ __setitem__ add append appendleft clear difference_update discard extend extendleft
    heappop heappush insert intersection_update move_to_end pop popitem popleft remove reverse
    rotate setattr setdefault sort subtract update
"""
# Special methods that run only where an object is made, assigned to, called or entered.
OVERT = """
    __attrs_init__ __attrs_post_init__ __call__ __class_getitem__ __copy__ __deepcopy__ __del__
    __delattr__ __delitem__ __enter__ __exit__ __iadd__ __iand__ __imul__ __init__ __init_subclass__
    __ior__ __isub__ __new__ __post_init__ __replace__ __setattr__ __setitem__ __setstate__
"""


def changing_readers(kind: type[Any]) -> frozenset[str]:
    """Return the properties and special methods of a data class that seem to change something."""
    if layout_of(kind) is None:
        return frozenset()
    found: set[str] = set()
    for base in kind.__mro__:
        for name, member in () if is_library(base) else vars(base).items():
            if isinstance(member, cached_property):
                found.add(name)
            elif isinstance(member, property):
                if _changes(member.fget, kind, set()):
                    found.add(name)
            elif name.startswith("__") and name not in OVERT.split():
                generated = isinstance(member, FunctionType) and _is_generated(member)
                if not generated and _changes(member, kind, set()):
                    found.add(name)
    return frozenset(found)


def _is_generated(function: FunctionType) -> bool:
    code = getattr(function, "__wrapped__", function).__code__
    return bool(code.co_filename.startswith("<")) or function.__module__ == "dataclasses"


def _changes(function: Any, kind: type[Any], seen: set[FunctionType]) -> bool:
    """Return whether a function, or one that it names, stores something or calls ``append``."""
    if isinstance(function, property):
        function = function.fget
    if not isinstance(function, FunctionType) or function in seen or is_library(function):
        return False
    seen.add(function)
    for code in codes_in(function.__code__):
        if any(one.opname in STORES for one in dis.get_instructions(code)):
            return True
        for name in code.co_names:
            named = (getattr(kind, name, None), function.__globals__.get(name))
            if name in CHANGING_METHODS.split() or any(_changes(one, kind, seen) for one in named):
                return True
    return False
