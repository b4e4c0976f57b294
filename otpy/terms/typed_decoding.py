"""Checking values against types with msgspec, safely from several threads.

msgspec analyses a class at its first use. Before version 0.23 another thread can use the
half-built result, and the interpreter crashes. So each module makes its converters and decoders
when it is imported. The linter refuses the functions that take the type with each call.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec


def converter[T](kind: type[T]) -> Callable[[Any], T]:
    """Return ``msgspec.convert`` for a class. Call this at the top level of a module."""
    msgspec.msgpack.Decoder(kind)  # analyses the class, and stores the result on it
    return partial(msgspec.convert, type=kind)  # noqa: TID251
