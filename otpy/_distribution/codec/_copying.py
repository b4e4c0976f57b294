"""A copy of a value as another node would get it, but in which constants keep their identity.

A constant is an immutable object with immutable parts. So is an instance without fields, and one
that compares by identity if its class or a known module has a name for it.
"""

import enum
import sys
from collections import deque
from collections.abc import Iterable, Sequence
from copy import copy
from operator import is_
from typing import Any, cast

from msgspec import Struct

from otpy._distribution.codec.arrays import is_array
from otpy._distribution.codec.format import PLAIN, Unfit
from otpy._distribution.codec.layouts import ConvertedLayout, Layout, StructLayout, layout_of
from otpy._distribution.codec.naming import is_named
from otpy._distribution.codec.packing import OWN_TYPES
from otpy._distribution.codec.sharing import MAPPINGS, SEQUENCES
from otpy._runtime._current import ends_caller
from otpy._system.frozen_time import frozen_classes
from otpy.terms.errors import OtpyError
from otpy.terms.pid import Pid, Ref
from otpy.terms.values import type_of

_IMMUTABLE = PLAIN | {Pid, Ref, object} | (OWN_TYPES - {*SEQUENCES, *MAPPINGS, bytearray})


def needs_no_copy(value: Any) -> bool:
    """Return True for a scalar, or a tuple of scalars. Other constants need a closer look."""
    kind = type_of(value)
    return kind in _IMMUTABLE or (kind is tuple and _IMMUTABLE.issuperset(map(type_of, value)))


def copied(value: Any, module: str) -> Any:
    """Return a copy, or the value itself if a part cannot be copied. ``module`` names constants."""
    if needs_no_copy(value):
        return value
    return _Copying([sys.modules.get(module)]).copy_if_possible(value)


def copied_template(value: Any, owners: Sequence[object]) -> tuple[Any, dict[int, Any]]:
    """Return a copy as ``copied`` does, and a dict of the originals that were copied, by id.

    ``owners`` are the modules and classes whose attributes may be constants, which are not copied.
    ``value`` itself is copied even if it is such an attribute.
    """
    copying = _Copying(owners, template=value)
    if (made := copying.copy_if_possible(value)) is value:
        return value, {}
    return made, {id(old): old for old, new in copying.made.values() if new is not old}


def is_named_instance(value: Any, module: str) -> bool:
    kind = type_of(value)
    if kind in OWN_TYPES or layout_of(kind) is None:
        return False
    return _has_name(value, [sys.modules.get(module)])


def _has_name(value: Any, other_owners: Sequence[object]) -> bool:
    kind = type_of(value)
    owners = kind, sys.modules.get(kind.__module__), *other_owners
    return any(id(value) in map(id, [*vars(one).values()]) for one in owners if one)


class _Copying:
    def __init__(self, owners: Sequence[object], template: Any = None) -> None:
        self.owners = owners
        self.template = template
        # By the id of the original, which is kept so that its id is not used again.
        self.made: dict[int, tuple[Any, Any]] = {}

    def copy_if_possible(self, value: Any) -> Any:
        try:
            return self.copy(value)
        except Exception as error:
            if ends_caller(error):
                raise
            return value

    def copy(self, value: Any) -> Any:
        kind = type_of(value)
        if kind in _IMMUTABLE:
            return value
        if (known := self.made.get(id(value))) is not None:
            return known[1]
        return self._note(value, self._make(value, kind))

    def _note(self, original: Any, made: Any) -> Any:
        """Remember a copy. A container does that before it is filled, which ends a cycle."""
        return self.made.setdefault(id(original), (original, made))[1]

    def _each(self, values: Iterable[Any]) -> list[Any]:
        items = list(values)
        return items if _IMMUTABLE.issuperset(map(type_of, items)) else [*map(self.copy, items)]

    def _make(self, value: Any, kind: Any) -> Any:
        if kind is list or kind is deque:
            made = self._note(value, [] if kind is list else deque[Any](maxlen=value.maxlen))
            made.extend(self._each(value))
            return made
        if kind in SEQUENCES:
            items = self._each(value)
            is_constant = kind is not set and all(map(is_, items, value))
            return value if is_constant else cast(Any, kind(items))
        if kind in MAPPINGS:
            return self._mapping(value, kind)
        if is_named(value) or issubclass(kind, (enum.Enum, OtpyError)):
            return value
        if (layout := layout_of(kind)) is not None:
            return self._instance(value, layout)
        if kind is bytearray or (is_array(kind) and not value.dtype.hasobject):
            return copy(value)
        if kind in frozen_classes():
            return value
        raise Unfit("it cannot be sent")

    def _mapping(self, value: Any, kind: Any) -> Any:
        if not issubclass(kind, dict):  # a ``frozendict``
            pairs = tuple(value.items())
            return value if self.copy(pairs) is pairs else kind(self.copy(pairs))
        made = self._note(value, value.copy())
        keys = self._each(made)
        values = self._each(made.values())
        made.clear()
        for key, one in zip(keys, values, strict=True):
            made[key] = one
        return made

    def _instance(self, value: Any, layout: Layout) -> Any:
        attributes = layout.attributes.of(value)
        parts = [*layout.values(value), *attributes.values()]
        is_error = issubclass(layout.kind, BaseException)
        may_be_constant = layout.hashed() == "identity" and value is not self.template
        if not parts or (may_be_constant and _has_name(value, self.owners)):
            return value
        if isinstance(layout, ConvertedLayout) and layout.hashed() == "fields":
            return value
        is_mutable = isinstance(layout, ConvertedLayout) or not (layout.frozen or is_error)
        made = self._note(value, layout.blank()) if is_mutable and layout.can_be_blank else None
        copies = self._each(parts)
        if not is_mutable and all(map(is_, copies, parts)):
            return value
        count = len(layout.names)
        if made is None and isinstance(layout, StructLayout):
            made = cast(Any, Struct).__copy__(value)  # ``make`` would run ``__post_init__`` again
        if made is None:
            made = layout.make(*copies[:count])
        else:
            layout.fill(made, copies[:count])
        if is_error:
            for name in ("__traceback__", "__context__", "__cause__", "__suppress_context__"):
                object.__setattr__(made, name, getattr(value, name))
        return layout.attributes.restore(made, dict(zip(attributes, copies[count:], strict=True)))
