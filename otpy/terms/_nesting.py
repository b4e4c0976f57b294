"""The limit on the nesting of keys, names and ids.

Check it before a value is hashed. Python hashes a tuple recursively without watching the stack, so
a deep one would crash the interpreter.
"""

from typing import Any

from otpy.terms.errors import BadArgument

MAX_KEY_DEPTH = 200  # levels; other nodes and the stores take no deeper value
CONTAINERS = (tuple, frozenset)


def check_depth(key: Any, what: str = "key") -> None:
    """Raise ``BadArgument`` if a key has too many levels of tuples. ``what`` names the key."""
    if issubclass(type(key), CONTAINERS) and _is_deeper(key, MAX_KEY_DEPTH):
        raise BadArgument(
            f"the {what} is nested more than {MAX_KEY_DEPTH} levels deep; use a flat tuple or a str"
        )


def _is_deeper(container: Any, levels: int) -> bool:
    for part in container:
        if issubclass(type(part), CONTAINERS) and (levels == 1 or _is_deeper(part, levels - 1)):
            return True
    return False
