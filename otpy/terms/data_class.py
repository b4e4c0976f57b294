"""The base of the public frozen data classes, and the attributes that mark a dataclass.

A ``DataClass`` is a msgspec ``Struct``, which Python defines thirty times as fast as a dataclass.
Each program that imports otpy would wait for that. The functions of ``dataclasses`` accept it, too:
``replace``, ``asdict``, ``fields`` and ``is_dataclass``.
"""

import functools
from typing import TYPE_CHECKING, Any, ClassVar

import msgspec

if TYPE_CHECKING:
    from dataclasses import Field

# Relies on internals of CPython: the attributes that describe a dataclass (``__dataclass_fields__``
# and ``__dataclass_params__``). If these change, dataclasses cannot be sent, or Raft rebuilds a
# frozen state needlessly. Check with tests/runtime/test_data_class.py,
# tests/distribution/test_codec.py and tests/ra/test_immutable.py.


def is_dataclass(kind: type) -> bool:
    """Do as ``dataclasses.is_dataclass``, whose module takes long to import."""
    return hasattr(kind, "__dataclass_fields__")


def is_decorated(kind: type) -> bool:
    """Return whether a dataclass has ``@dataclass`` itself, and does not only inherit from one."""
    return "__dataclass_fields__" in vars(kind)


def is_frozen(kind: type[Any]) -> bool:
    """Return whether a dataclass is frozen. Raises ``AttributeError`` for any other class."""
    return bool(kind.__dataclass_params__.frozen)


def is_frozen_instance(value: object) -> bool:
    return bool(getattr(getattr(value, "__dataclass_params__", None), "frozen", False))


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
