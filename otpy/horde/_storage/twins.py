"""The *twins* of a key: the keys that differ from it only in which parts are strings.

An id that has passed through a URL or through JSON comes back as a string. So ``7`` and ``"7"`` are
twins, and so are a UUID and its string, and ``("eu", 7)`` and ``("eu", "7")``.
"""

from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, combinations, islice
from typing import Any
from uuid import UUID

from otpy.terms.values import is_tuple

MAX_LENGTH = 40  # characters of a string that may stand for an int or a UUID
# The number of twins doubles with each id in a tuple. This limit covers all twins of four ids.
MAX_COMBINATIONS = 15


def twins_of(key: Any) -> list[Any]:
    """Return the twins of a plain key.

    For a tuple with many ids, these are the twins that differ in the fewest ids, the twin that has
    only strings, and the twin that has none.
    """
    if not is_tuple(key):
        twin = _converted(key)
        return [] if twin is None else [twin]
    parts = [*_parts(key)]
    converted = {at: x for at, part in enumerate(parts) if (x := _converted(part)) is not None}
    sizes = range(1, len(converted) + 1)
    subsets = chain.from_iterable(combinations(converted, size) for size in sizes)
    to_strings = tuple(at for at in converted if type(parts[at]) is not str)
    from_strings = tuple(at for at in converted if type(parts[at]) is str)
    chosen = dict.fromkeys([*islice(subsets, MAX_COMBINATIONS), to_strings, from_strings])
    return [
        _rebuilt(key, (converted[at] if at in subset else part for at, part in enumerate(parts)))
        for subset in chosen
        if subset
    ]


def _parts(key: Any) -> Iterator[Any]:
    if is_tuple(key):
        for item in key:
            yield from _parts(item)
    else:
        yield key


def _rebuilt(key: Any, parts: Iterator[Any]) -> Any:
    """Return a key with the nesting of ``key``, and with ``parts`` as its values."""
    return tuple(_rebuilt(item, parts) for item in key) if is_tuple(key) else next(parts)


def _converted(part: object) -> str | int | UUID | None:
    """Return the string of an int or a UUID, or the int or UUID whose string is ``part``."""
    if isinstance(part, UUID) or (isinstance(part, int) and abs(part) < 10**MAX_LENGTH):
        return str(part)
    if isinstance(part, str) and len(part.removeprefix("-")) <= MAX_LENGTH:
        for kind in (int, UUID):
            with suppress(ValueError):
                if str(twin := kind(part)) == part:
                    return twin
    return None
