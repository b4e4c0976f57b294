"""The check whether reading an instance of a class runs code of the class's author.

Such code may wait, for a lock or a server, and the I/O thread must not wait with it.
"""

import enum
import functools
import types
from typing import Any

import msgspec

# Relies on internals of CPython and attrs: the names and file names of the methods that dataclasses
# and attrs generate. If these change, plain values are read more slowly, on another thread. Check
# with tests/distribution/test_inbox.py.

_BUILT_IN = (
    types.WrapperDescriptorType,
    types.MethodDescriptorType,
    types.BuiltinFunctionType,
    type(None),  # the hash of a class without one
)
_GENERATED = "__create_fn__."  # the functions that dataclasses writes


@functools.cache
def runs_code(kind: type[Any], fields: tuple[str, ...] = ()) -> bool:
    """Return whether code of the class runs when an instance is created, hashed or compared.

    Fields count with their own classes.
    """
    if kind.__module__.partition(".")[0] == "otpy":
        return False
    if _is_written(kind.__eq__) or _is_written(kind.__hash__):
        return True
    if issubclass(kind, enum.Enum):
        return _is_written(kind._missing_)
    if issubclass(kind, msgspec.Struct):
        return hasattr(kind, "__post_init__")
    return not issubclass(kind, tuple) and any(
        hasattr(value, "__set__") and not isinstance(value, types.MemberDescriptorType)
        for base in kind.__mro__
        for name, value in vars(base).items()
        if name in fields
    )


def _is_written(function: Any) -> bool:
    if isinstance(function, _BUILT_IN):
        return False
    function = getattr(function, "__func__", function)
    code = getattr(function, "__code__", None)
    if code is None:
        return True
    if code.co_qualname.startswith(_GENERATED) or code.co_filename.startswith("<attrs generated"):
        return False
    return str(function.__module__).partition(".")[0] not in ("enum", "pydantic")
