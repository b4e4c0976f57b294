"""The encoding of values for other nodes and for storage: MessagePack with a closed table of tags.

There is no pickle. The encoder raises an error that names the value that cannot be sent and the
path to it. The decoder creates only data classes, exceptions and registered types whose modules
are already loaded. ``format.py`` has the tags.

| function | fields | for |
|---|---|---|
| ``encode`` | by name | messages |
| ``encode_stored`` | by name | states, which may hold an object twice; read by ``decode_exact`` |
| ``encode_whole`` | by name | the same for a horde's table, which must get every attribute |
| ``encode_hashed`` | by name | the same for the work of a saved task, whose hash is its id |
| ``encode_released`` | by position | leases, Raft's format 1, and the hash that places a child |
| ``encode_key`` | by position | names and keys, which nodes compare by their bytes |
"""

from collections.abc import Callable, Collection
from functools import partial
from typing import Any

import msgspec

from otpy._distribution.codec.format import (
    GRAPH,
    PLAIN,
    Buffer,
    Form,
    RunsCode,
    Unfit,
    read,
    why_unreadable,
    write,
)
from otpy._distribution.codec.format import DecodeError as DecodeError
from otpy._distribution.codec.naming import function_of as function_of
from otpy._distribution.codec.naming import names_of, oldest
from otpy._distribution.codec.packing import Packing
from otpy._distribution.codec.projection import Projection
from otpy._distribution.codec.salvaging import salvaged
from otpy._distribution.codec.sharing import Search, pack_shared
from otpy._distribution.codec.unpacking import Unpacking
from otpy._runtime._current import ends_caller
from otpy.terms.errors import NotSendable
from otpy.terms.pid import Pid, Ref
from otpy.terms.texts import text_of
from otpy.terms.values import type_of

SIMPLE = PLAIN | {Pid, Ref}  # types that msgspec encodes without ``Packing``


class Unreadable(msgspec.Struct, frozen=True):
    """Replaces a payload that this node cannot read; ``why`` is the reason.

    ``salvage()`` returns the payload with gaps, if its bytes have arrived.
    """

    why: str
    salvage: Callable[[], Any] | None = None


def function_text(function: Any, what: str = "function") -> str:
    """``module:qualname``, the name of a function on every node. Raises ``NotSendable``."""
    try:
        return oldest(names_of(function))
    except Unfit as error:
        raise NotSendable(what, error.why) from None


def refusal(what: str, error: BaseException) -> NotSendable:
    """The ``NotSendable`` to raise when packing a value raised ``error``.

    ``error`` may be any exception, because packing runs code of the value, such as a property.
    All are converted, because callers that pack an exit reason expect only ``NotSendable``.
    """
    if isinstance(error, Unfit):
        return NotSendable("".join((what, *reversed(error.path)))[:200], error.why)
    if isinstance(error, UnicodeEncodeError):
        return NotSendable(what, f"a str that is not valid Unicode: {error}")
    return NotSendable(what, f"{type(error).__name__}: {text_of(error)}")


def _encode(value: Any, what: str, form: Form, is_whole: bool = False) -> bytes:
    if type(value) in SIMPLE:
        try:
            return write(value)
        except OverflowError, UnicodeEncodeError:
            pass  # an int of more than 64 bits, or text that cannot be sent
    try:
        if (form is Form.STORED or form is Form.HASHED) and not _is_flat(value):
            return pack_shared(value, form, is_whole)
        out = Packing(form)
        out.put(value)
        return out.get()
    except BaseException as error:
        if ends_caller(error):
            raise
        raise refusal(what, error) from None


def _is_flat(value: Any) -> bool:
    """Return whether a value is a tuple of scalars, as most commands are."""
    return type_of(value) is tuple and SIMPLE.issuperset(map(type_of, value))


def encode(value: Any, what: str = "message") -> bytes:
    """The bytes of a value. Raises ``NotSendable`` with the path to a part that cannot be sent."""
    return _encode(value, what, Form.MESSAGE)


def encode_stored(value: Any, what: str = "state") -> bytes:
    """The bytes of a value in which shared objects stay shared. Raises ``NotSendable``."""
    return _encode(value, what, Form.STORED)


def encode_whole(value: Any, what: str = "state") -> bytes:
    """Do as ``encode_stored``, but raise ``NotSendable`` instead of leaving an attribute behind."""
    return _encode(value, what, Form.STORED, is_whole=True)


def encode_hashed(value: Any, what: str, is_whole: bool = True) -> bytes:
    """Do as ``encode_whole`` or ``encode_stored``, with the same bytes in every version."""
    return _encode(value, what, Form.HASHED, is_whole)


def encode_released(value: Any, what: str = "message") -> bytes:
    """The bytes of a value in version 1 of the encoding. Raises ``NotSendable``."""
    return _encode(value, what, Form.RELEASED)


def encode_key(value: Any, what: str = "key") -> bytes:
    """The bytes by which all nodes and versions identify a key. Raises ``NotSendable``."""
    return _encode(value, what, Form.KEY)


def encode_apart(value: Any) -> list[Buffer]:
    """The bytes of a message, followed by the long buffers in it. Raises ``NotSendable``."""
    out = Packing(Form.MESSAGE, True)
    try:
        out.put(value)
        return [out.get()] if out.parts is None else [out.get(), *out.parts]
    except BaseException as error:
        if ends_caller(error):
            raise
        raise refusal("message", error) from None


def shares_objects(value: Any) -> bool:
    return bool(Search(value, immutable=False).shared)


def common_fingerprint(
    value: Any, leave_out: Collection[str] = (), *, loose_dicts: bool = False
) -> tuple[tuple[str, ...], bytes]:
    """The classes and fields in a value, and a digest of its content. Raises ``NotSendable``.

    Equal values have the same digest in every OS process, whichever objects they share, and in
    releases that differ only in names, in the order of fields, or in what ``leave_out`` has. Two
    digests can be compared only if their classes and fields are the same.

    With ``loose_dicts``, neither the order of a dict counts, nor the empty entries that a
    ``defaultdict`` gets when a missing key is read.
    """
    projection = Projection(leave_out, loose_dicts)
    try:
        digest = projection.digest(value)
    except BaseException as error:
        if ends_caller(error):
            raise
        encode_stored(value)  # its error has the path to the part that cannot be sent
        raise refusal("state", error) from None
    return tuple(sorted(projection.used)), digest


def decoding(work: Callable[[Any], Any], data: Any) -> Any:
    """Return ``work(data)``. Any failure is raised as a ``DecodeError``."""
    try:
        return work(data)
    except DecodeError:
        raise
    except BaseException as error:  # hostile bytes or the value's code may break anything
        if ends_caller(error):
            raise
        raise DecodeError(why_unreadable(error)) from None


def decode(data: bytes, exact: bool = False) -> Any:
    """The value that the bytes encode, in any form. Raises ``DecodeError``.

    A field that the class lacks on this node becomes an attribute, and travels on as that.
    """
    try:
        value = read(data)
        if type_of(value) in PLAIN:
            return value
        reader = Unpacking()
        reader.exact = exact
        is_graph = type_of(value) is list and value[0] == GRAPH
        return reader.whole(reader.graph(value) if is_graph else reader.unpack(value))
    except DecodeError:
        raise
    except BaseException as error:  # hostile bytes or the value's code may break anything
        if ends_caller(error):
            raise
        raise DecodeError(why_unreadable(error)) from None


def decode_exact(data: bytes) -> Any:
    """Do as ``decode``, but raise ``DecodeError`` for an unknown field that has been set."""
    return decode(data, True)


def open_payload(packed: Any, shared: bool = False) -> Any:
    """Unpack the payload of a signal.

    A payload that cannot be read here, for example because its class is not loaded, becomes an
    ``Unreadable``, so that it affects only that signal. Raises ``RunsCode`` on a ``shared`` thread.
    """
    reader = Unpacking()
    reader.shared = shared
    try:
        value = reader.unpack(packed)
        return reader.whole(value) if reader.missing else value
    except RunsCode:
        raise
    except BaseException as error:  # hostile bytes or the value's code may break anything
        if ends_caller(error):
            raise
        return Unreadable(why_unreadable(error), partial(salvaged, packed))
