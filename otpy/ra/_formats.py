"""Values in the two formats of a cluster, and for nodes of earlier releases.

``ra/_machines/user_machine.py`` compares the formats. A client does not know the format of a
cluster. It encodes a command as the member's node can read it, and the leader converts it.
"""

import re
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

import msgspec

from otpy.distribution.codec import (
    DecodeError,
    decode,
    decode_exact,
    encode_released,
    encode_stored,
)
from otpy.distribution.handshake import NAMED_FIELDS
from otpy.ra._machines.commands import marked, unmarked
from otpy.ra._machines.messages import pack
from otpy.ra._machines.user_machine import Machine
from otpy.runtime._current import current
from otpy.runtime.node import Node
from otpy.terms.errors import NotSendable

REFUSED = "the leader cannot "  # begins the error of a command that has not entered the log
MAX_CHECKED_BYTES = 256 << 10  # reading more would delay heartbeats, so the applier fails it later
_parts = msgspec.msgpack.Decoder(tuple[int, msgspec.Raw, msgspec.Raw, int]).decode
_named_parts = msgspec.msgpack.Decoder(tuple[bytes, bytes, int]).decode
# Only a class, a function or a module can be missing on a node. Their names have a colon, and the
# other two are the tags of arrays and modules after the head of a MessagePack array.
_NEEDS_CODE = re.compile(rb":|[\x92-\x9f][\x14\x15]")
_ARRAYS = frozenset((*range(0x90, 0xA0), 0xDC, 0xDD))


class Origin(NamedTuple):
    """The machine with which a cluster was started. ``config`` is read only if needed."""

    machine: type[Machine[Any]]
    config: bytes
    version: int
    format: int


class Unfit(Exception):
    """A command cannot enter the log."""


def is_current(node: Node, name: str) -> bool:
    """Return whether a node is known to read format 2: it is this one, or has said so."""
    router = node.router
    if name == node.name or router is None or router.understands(name, NAMED_FIELDS):
        return True
    return name == node.original_identity.node


def write_origin(machine: type[Machine[Any]], config: Any) -> bytes:
    """Return the origin of a new cluster in format 2. Raises ``NotSendable``."""
    encode_stored(machine().init(config), "state")
    parts = (encode_stored(machine, "machine"), encode_stored(config, "config"))
    return marked(pack((*parts, machine.version)))


def origin_for(nodes: Iterable[str], data: bytes) -> bytes:
    """Return an origin in format 1 if a node needs that. Raises ``NotSendable``."""
    here = current().node
    if all(is_current(here, name) for name in nodes):
        return data
    machine, encoded, version, _ = read_origin(data)
    config = decode(encoded)
    encode_released(machine().init(config), "state")
    return encode_released((machine, config, version), "config")


def read_origin(data: bytes) -> Origin:
    """Return what ``write_origin`` was given. Raises ``DecodeError`` for its machine."""
    try:
        content = unmarked(data)
        machine, config, version = _parts(data)[1:] if content is None else _named_parts(content)
    except ValueError as error:
        raise DecodeError(f"the machine of the cluster cannot be read: {error}") from None
    return Origin(decode(bytes(machine)), bytes(config), version, 1 if content is None else 2)


def for_earlier_release(data: bytes) -> bytes:
    """Return an encoded value with fields by position.

    A value that has no such form gets the mark of format 2, so that its reader refuses it.
    """
    try:
        return _converted(data, encode_released)
    except (DecodeError, NotSendable):
        return marked(b"")


def admitted(body: bytes, by_name: bool, named: bool) -> bytes:
    """Return a command as it enters a log with fields ``by_name``; ``named``: it has them so.

    Raises ``Unfit``, because a command in the log that no member can read would stop them all.
    """
    if not body or body[0] not in _ARRAYS:
        return body  # a scalar, which is the same in both formats
    try:
        if not by_name:
            return _converted(body, encode_released)
        if not named:
            return _converted(body, encode_stored)
        if len(body) <= MAX_CHECKED_BYTES and _NEEDS_CODE.search(body):
            decode_exact(body)
    except DecodeError as error:
        raise Unfit(f"{REFUSED}read the command: {error}") from None
    except NotSendable as error:
        raise Unfit(f"{REFUSED}store the command until all members are upgraded: {error}") from None
    return body


def _converted(data: bytes, encode: Callable[[Any, str], bytes]) -> bytes:
    return encode(decode_exact(data), "command") if data and data[0] in _ARRAYS else data
