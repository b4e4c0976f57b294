"""The forms in which child specifications and hand-offs stand in a horde's map.

Replicas of otpy 0.2 read fields by position, and may join at any time or pass entries on to newer
ones.

| what | stored as | otpy 0.2 |
|---|---|---|
| a specification | by position, to place the child; also by name if needed | gets the first |
| a hand-off, a reason | by name | gets it encoded again |
"""

from typing import Any

from otpy.behaviours.child_spec import ChildSpec
from otpy.distribution.codec import (
    DecodeError,
    as_released,
    decode_exact,
    encode_released,
    encode_stored,
)
from otpy.horde._machines.entries import read
from otpy.terms.errors import NotSendable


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
        if spec.backoff is None and encode_stored(own) == encode_released(own):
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
