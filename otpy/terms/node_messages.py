"""Typed messages that travel between nodes as tuples, and effects that such protocols share.

A message travels as the tuple of its tag and its fields. The nodes of a cluster may run different
releases, so neither the tag nor the fields of a message may change.
"""

from collections.abc import Callable
from typing import Any

import msgspec
from msgspec.structs import astuple

from otpy.terms.pid import Pid
from otpy.terms.typed_decoding import converter
from otpy.terms.values import is_tuple


class NodeMessage(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The base class of the messages; each class has a tag of its own."""

    def to_tuple(self) -> tuple[Any, ...]:
        return (self.__struct_config__.tag, *astuple(self))


class Watch(msgspec.Struct):
    """Monitor this process, because the machine keeps state for it."""

    pid: Pid


class Unwatch(msgspec.Struct):
    """Stop monitoring this process, because the machine keeps no more state for it."""

    pid: Pid


def by_tag[M: NodeMessage](kinds: tuple[type[M], ...]) -> dict[Any, Callable[[Any], M]]:
    """Return the table of these classes for ``from_tuple``. Call this at a module's top level."""
    return {kind.__struct_config__.tag: converter(kind) for kind in kinds}


def from_tuple[M: NodeMessage](message: Any, kinds: dict[Any, Callable[[Any], M]]) -> M | None:
    """Return the message that travelled as this tuple, or None if it fits none of the classes.

    Values in fields of the type ``Any`` are neither checked nor copied.
    """
    if not is_tuple(message) or not message or type(message[0]) is not str:
        return None
    convert = kinds.get(message[0])
    if convert is None:
        return None
    try:
        typed = convert(message)
    except msgspec.ValidationError:
        return None
    # ``convert`` also accepts a list in place of a tuple, and a tuple in place of a pid.
    return typed if astuple(typed) == message[1:] else None
