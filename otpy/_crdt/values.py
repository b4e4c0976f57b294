"""The forms in which keys and values stand in a replicated map.

A replica passes on what it cannot read, so a value that is not a scalar is encoded. A key is
``(bytes,)`` by position, because nodes compare these bytes. A value is ``(bytes,)`` by name.
An entry outlives its node, and one from before otpy 1.0 may have a further encoding in front of
that. So ``loaded`` reads the last one.
"""

from typing import Any

from otpy._crdt._machines.replicated_map import Key
from otpy._distribution.codec import DecodeError, decode, encode, encode_key
from otpy.terms._nesting import check_depth
from otpy.terms.errors import BadArgument
from otpy.terms.patterns import PLAIN
from otpy.terms.pid import Pid, Ref
from otpy.terms.texts import shown
from otpy.terms.values import is_hashable, is_tuple

SCALARS = frozenset((str, int, float, bool, bytes, type(None), Pid, Ref))


def stored_key(key: Any) -> Key:
    """Return the form in which a key is stored and sent. Raises ``BadArgument``, ``NotSendable``.

    Two keys are the same if they are equal and have the same types.
    """
    if type(key) in PLAIN:
        return checked_scalar(key, "key")
    check_depth(key)
    if not is_hashable(key):
        raise BadArgument(f"{shown(key):.80} is a {type(key).__name__}; expected a hashable key")
    return (encode_key(key, "key"),)


def stored(value: Any) -> Any:
    """Return the form in which a value is stored and sent. Raises ``NotSendable``."""
    if type(value) in SCALARS:
        return checked_scalar(value, "value")
    return (encode(value, "value"),)


def checked_scalar(scalar: Any, what: str) -> Any:
    """Return a scalar. Raises ``NotSendable`` for a str that is not valid Unicode."""
    if type(scalar) is str and not scalar.isascii():
        encode(scalar, what)
    return scalar


def loaded(value: Any) -> Any:
    """Return the key or value of a stored form, a new copy each time. Raises ``DecodeError``."""
    return decode(value[-1]) if is_tuple(value) else value


def cause_of(*values: Any) -> str | None:
    """Return why one of these stored forms cannot be read here, or None."""
    try:
        for value in values:
            loaded(value)
    except DecodeError as error:
        return str(error)
    return None


def loaded_or_cause(value: Any) -> Any:
    """Return the value of a stored form for an exit reason, or ``("unreadable", why)``."""
    try:
        return loaded(value)
    except DecodeError as error:
        return ("unreadable", str(error))
