"""The forms in which keys, values and child specifications stand in a replicated map.

A replica passes on what it cannot read, so a value that is not a scalar is encoded. Replicas of
otpy 0.2 read fields by position, and may join at any time or pass entries on to newer ones.

| what | stored as | otpy 0.2 |
|---|---|---|
| a key | ``(bytes,)`` by position, because nodes compare these bytes | the same |
| a value | ``(by position, by name)``, or one of them if both are equal | reads the first |
| a specification | by position, to place the child; also by name if needed | gets the first |
| a hand-off, a reason | by name | gets it encoded again |
"""

from typing import Any

from otpy.behaviours.child_spec import ChildSpec
from otpy.crdt._machines.replicated_map import Key
from otpy.distribution.codec import (
    DecodeError,
    as_released,
    decode,
    decode_exact,
    encode,
    encode_key,
    encode_released,
    encode_stored,
)
from otpy.horde._machines.supervisor import read
from otpy.terms.errors import BadArgument, NotSendable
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
    if not is_hashable(key):
        raise BadArgument(f"{shown(key):.80} is a {type(key).__name__}; expected a hashable key")
    return (encode_key(key, "key"),)


def stored(value: Any) -> Any:
    """Return the form in which a value is stored and sent. Raises ``NotSendable``."""
    if type(value) in SCALARS:
        return checked_scalar(value, "value")
    named = encode(value, "value")
    try:
        released = encode_released(value, "value")
    except NotSendable as error:  # a registry of otpy 0.2 crashes on a value that it cannot read
        released = encode_released(("unreadable", str(error)))
    return (named,) if named == released else (released, named)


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


def stored_spec(spec: ChildSpec) -> bytes:
    """Return the bytes that place a child, as otpy 0.2 has them. Raises ``NotSendable``."""
    try:
        return encode_released(spec, "child specification")
    except NotSendable:
        return encode_stored(spec, "child specification")


def named_spec(spec: ChildSpec) -> bytes | None:
    """Return a specification with the names of fields; None if ``stored_spec`` says as much."""
    own = (spec.id, spec.start)
    try:
        if encode_stored(own) == encode_released(own):
            return None
    except NotSendable:
        return None  # ``stored_spec`` has the names, or raises
    return encode_stored(spec, "child specification")


def released_entry(value: Any) -> Any:
    """Return a value of a supervisor's map as otpy 0.2 reads it.

    A hand-off that cannot be converted stays as it is, so that node declines the child.
    """
    entry = read(value)
    if entry is None:
        return value
    data = entry.data
    if data is not None:
        data = as_released(data)
        if entry.state in ("given_up", "ended") and not _is_released(data):
            data = encode_released(("failed", ("unreadable", "otpy 0.2 cannot read the reason")))
    return (entry.spec, entry.epoch, entry.owner, entry.state, entry.pid, data, entry.declined)


def _is_released(data: bytes) -> bool:
    try:
        return encode_released(decode_exact(data)) == data
    except (DecodeError, NotSendable):
        return False
