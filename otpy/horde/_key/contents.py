"""Distinguishes data from resources, and reads the parts of data.

*Data* is what a user would miss after a restart: sendable values, and instances of plain classes
that only hold such values. A *resource* belongs to the running process, as a connection, a task, a
pid or the ``From`` of a waiting caller does. A value that holds a resource counts as one too.
"""

import gc
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from enum import Enum
from functools import lru_cache, partial
from itertools import compress, islice
from types import FunctionType, MemberDescriptorType, MethodDescriptorType, ModuleType
from typing import Any, Literal

from otpy._distribution.codec import encode_stored
from otpy._distribution.codec.arrays import is_array
from otpy._distribution.codec.format import PLAIN
from otpy._distribution.codec.layouts import ConvertedLayout, ErrorLayout, layout_of
from otpy._distribution.codec.packing import OWN_TYPES
from otpy.terms.values import type_of

Kind = Literal["value", "collection", "mapping", "record", "resource"]

CACHED_CLASSES = 4096  # for how many classes the result of an analysis is kept
COLLECTIONS = (list, tuple, set, frozenset, deque, bytearray)
# The methods of these packages' base classes, such as ``append`` or ``model_dump``, do not make a
# subclass more than a holder of data.
DATA_PACKAGES = ("builtins", "collections", "pydantic", "msgspec")
ACTIVE_METHODS = ("__call__", "__enter__", "__aenter__", "__next__", "__anext__")
RESOURCE = object()  # the content of a value that is, or holds, a resource


@lru_cache(CACHED_CLASSES)
def kind_of(cls: Any) -> Kind:
    """Return what the instances of a class are. A ``"value"`` has no parts that are examined."""
    is_a = partial(issubclass, cls)
    if is_a((*PLAIN, Enum)):
        return "value"
    if is_a((type, ModuleType)) or package_of(cls) == "otpy":
        return "resource"
    if is_a(dict):
        return "mapping"
    if is_a(COLLECTIONS):
        return "collection"
    layout = None
    with suppress(Exception):  # the codec refuses such a class when it meets an instance
        layout = layout_of(cls)
    if cls in OWN_TYPES or is_array(cls) or isinstance(layout, (ConvertedLayout, ErrorLayout)):
        return "value"
    is_plain = bool(cls.__dictoffset__ or slots_of(cls)) and cls.__module__ != "builtins"
    return "record" if layout or (is_plain and not has_public_methods(cls)) else "resource"


@lru_cache(CACHED_CLASSES)
def has_public_methods(cls: type) -> bool:
    """Return whether the instances of a class manage their own insides, as a client does."""
    return any(
        not name.startswith(("_", "model_post_init")) or name in ACTIVE_METHODS
        for base in cls.__mro__
        if package_of(base) not in DATA_PACKAGES
        for name, member in vars(base).copy().items()
        if _is_method(member)
    )


def _is_method(member: object) -> bool:
    kind = type_of(member)
    is_decorated = callable(member) and hasattr(kind, "__get__") and kind is not staticmethod
    return kind in (FunctionType, MethodDescriptorType) or is_decorated


def package_of(cls: type) -> str:
    return str(cls.__module__).partition(".")[0]


@lru_cache(CACHED_CLASSES)
def slots_of(cls: type) -> dict[str, Any]:
    return {
        name: member
        for base in cls.__mro__
        for name, member in vars(base).copy().items()
        if type(member) is MemberDescriptorType and not name.startswith("__")
    }


@lru_cache(CACHED_CLASSES)
def cached_properties(cls: type) -> frozenset[str]:
    """Return the names of a class's cached properties, whichever library has made them."""
    members = (one for base in cls.__mro__ for one in vars(base).copy().items())
    return frozenset(name for name, one in members if type_of(one).__name__ == "cached_property")


def dict_of(owner: object) -> dict[str, Any]:
    return vars(owner) if type_of(owner).__dictoffset__ else {}


def attributes_of(owner: object) -> dict[str, Any]:
    """Return the attributes of an instance or a class, with slots and without cached properties."""
    cls = type_of(owner)
    found = dict_of(owner).copy()
    for name, slot in slots_of(cls).items():
        with suppress(AttributeError):
            found[name] = slot.__get__(owner)
    for name in cached_properties(cls):
        found.pop(name, None)
    return found


def entries_of(value: Any) -> dict[Any, Any]:
    match kind_of(type_of(value)):
        case "collection":
            return dict(enumerate([*value]))
        case "mapping":
            return dict([*value.items()])
        case _:
            return attributes_of(value)


def content_of(value: Any, outer: tuple[int, ...] = ()) -> Any:
    """Return something that is equal for equal data, or ``RESOURCE``.

    An empty container has the same content as None, because neither holds anything to lose.
    """
    cls = type_of(value)
    kind = kind_of(cls)
    if cls in PLAIN:
        return None if value is None else (cls, value)
    if kind == "resource":
        return RESOURCE
    if kind == "value":
        with suppress(Exception):  # a conversion is the user's code
            return encode_stored(value)
        return RESOURCE
    if id(value) in outer:
        return outer.index(id(value))
    outer = (*outer, id(value))
    contents: list[Any] = []
    for key, part in entries_of(value).items():
        contents += (content_of(key, outer), content_of(part, outer))
        if contents[-2] is RESOURCE or contents[-1] is RESOURCE:
            return RESOURCE
    return (cls, contents) if contents else None


def containers_in(values: Iterable[object]) -> dict[int, Any]:
    """Return the collections, mappings and records among some values and inside them, by id.

    This runs after each change of a state, so the loops over its objects are all left to C.
    """
    found: dict[int, Any] = {}
    level = [*values]
    while level:
        classes = set(map(type_of, level))
        wanted = {cls for cls in classes if kind_of(cls) not in ("value", "resource")}
        if not wanted:
            break
        if wanted != classes:
            level = [*compress(level, map(wanted.__contains__, map(type_of, level)))]
        known = len(found)
        found.update(zip(map(id, level), level, strict=True))
        level = gc.get_referents(*islice(reversed(found.values()), len(found) - known))
    return found
