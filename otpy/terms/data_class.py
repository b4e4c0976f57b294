"""The base of the public frozen data classes.

A ``DataClass`` is a msgspec ``Struct``, which Python defines thirty times as fast as a dataclass.
Each program that imports otpy would wait for that. The functions of ``dataclasses`` accept it, too:
``replace``, ``asdict``, ``fields`` and ``is_dataclass``.
"""

import functools
from typing import TYPE_CHECKING, Any, ClassVar

import msgspec

if TYPE_CHECKING:
    from dataclasses import Field

# Relies on internals of CPython: ``__dataclass_fields__``. If that attribute changes, dataclasses
# cannot be sent. Check with tests/runtime/test_data_class.py and tests/distribution/test_codec.py.


@functools.cache
def _fields_of(kind: "type[DataClass]") -> "dict[str, Field[Any]]":
    """Return the fields by their names, from a dataclass that is like ``kind``."""
    import dataclasses  # takes longer to import than all of these to define

    made: dict[str, Any] = {}
    for one in msgspec.structs.fields(kind):
        options: Any = {"compare": one.name not in kind.__uncompared__}
        if one.default is not msgspec.NODEFAULT:
            options["default"] = one.default
        elif one.default_factory is not msgspec.NODEFAULT:
            options["default_factory"] = one.default_factory
        made[one.name] = (one.name, one.type, dataclasses.field(**options))
    like: Any = dataclasses.make_dataclass(kind.__name__, made.values())
    fields: dict[str, Field[Any]] = like.__dataclass_fields__
    return fields


class _Fields:
    """The fields of a class as ``dataclasses`` describes them. They are made when asked for."""

    def __get__(self, instance: Any, kind: "type[DataClass]") -> "dict[str, Field[Any]]":
        return _fields_of(kind)


class DataClass(msgspec.Struct, frozen=True):
    """The base of a frozen data class."""

    __uncompared__: ClassVar[tuple[str, ...]] = ()  # fields that its own ``__eq__`` leaves out

    if TYPE_CHECKING:
        __dataclass_fields__: ClassVar[dict[str, Field[Any]]]
    else:
        __dataclass_fields__ = _Fields()
