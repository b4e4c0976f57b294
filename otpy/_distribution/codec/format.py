"""The tags and limits of the encoding, and its errors.

A scalar is encoded as it is. Any other value is a MessagePack array whose first item is a tag:

| tag | items after it |
|---|---|
| ``TUPLE``, ``LIST``, ``SET``, ``FROZENSET`` | the members |
| ``DICT`` | keys and values in turn |
| ``PID``, ``REF`` | the fields |
| ``BIG`` | an int of more than 64 bits, in hexadecimal digits |
| ``NAMED`` | the name of a class or function, ``module:qualname`` |
| ``DATA`` | the name of a class, and the values of its fields by position |
| ``ENUM`` | the name of the class, and that of the member; of flags a tuple of bits and names |
| ``TEXT`` | the kind of a value such as a date, and its text |
| ``BYTEARRAY`` | its bytes |
| ``PART`` | the number of a long buffer that is sent beside the message |

Version 2 of the encoding adds these tags:

| tag | items after it |
|---|---|
| ``RECORD`` | a shape, and the values of its fields |
| ``ROWS`` | a list of instances: their shape, or None for tuples, and a list for each field |
| ``NATIVE`` | a list that holds only scalars, lists and dicts, as bytes of plain MessagePack |
| ``PAIRS`` | a dict: the list of its keys, and the list of its values |
| ``JOINED`` | a long list or dict, in slices |
| ``COLLECTION`` | the kind, such as "deque"; a list or dict; the ``maxlen`` or default factory |
| ``ARRAY`` | of NumPy: dtype, shape (None for a scalar), whether in Fortran order, bytes |
| ``MODULE`` | the name of the registry in a ``Via`` |
| ``ERROR`` | one of otpy's exceptions: its class, ``args`` and attributes |
| ``GRAPH``, ``SAME``, ``BLANK`` | a value with shared objects: see ``sharing.py`` |

A shape names a class and its fields (``layouts.py``). It is written out with the first instance
that is complete. Later instances have its number, which counts the shapes in that order.

Two further things have no tags of their own:

- Attributes beside the fields are a last field, ``ATTRIBUTES``, with the default None. Its value is
  ``[NATIVE, NIL, name, value, ...]``. In ``ROWS`` it is a ``NATIVE`` with two lists, of Nones and
  of dicts.
- An exception or a converted value is a record whose class has ``NEWER`` before its name.
"""

import enum

import msgspec

from otpy.terms.errors import OtpyError
from otpy.terms.texts import text_of

TUPLE, LIST, DICT, SET, FROZENSET, PID, REF, BIG, NAMED, DATA, ENUM, TEXT = range(12)
BYTEARRAY, PART = 12, 13
RECORD, ROWS, NATIVE, PAIRS, JOINED, COLLECTION, ARRAY, MODULE, ERROR = range(14, 23)
GRAPH, SAME, BLANK = 23, 24, 25
ATTRIBUTES, NEWER, NIL = "$attributes", "otpy-0.4/", b"\xc0"
WHOLE = -1  # among the blanks of a graph without attributes: the bytes of the graph with them

MAX_DEPTH = 200
# From this length on, bytes objects can be sent beside their container.
MIN_SEPARATE_BYTES = 64 * 1024
ITEMS_PER_STEP = 4096  # items that are encoded or read in one step, during which nothing else runs
PLAIN: frozenset[type] = frozenset((str, int, float, bool, bytes, type(None)))  # packed unchanged
Buffer = bytes | memoryview  # a view lends the memory of an array

write = msgspec.msgpack.Encoder().encode
read = msgspec.msgpack.Decoder().decode


class Form(enum.Enum):
    MESSAGE = "fields by name"
    STORED = "fields by name, with their defaults"
    HASHED = "as STORED, but in short slices; ids and digests depend on these bytes for good"
    RELEASED = "fields by position, and only the tags of version 1"
    KEY = "fields by position, so that a value has the same bytes in every version"


class DecodeError(OtpyError, ValueError):
    """The bytes are not a value that this node can read."""


class RunsCode(Exception):
    """Reading a value would run code of its class on a thread where none may run."""


class Unfit(Exception):
    """Raised for a value that has no encoding. ``path`` leads to that value, last step first."""

    def __init__(self, why: str, *path: str) -> None:
        super().__init__(why)
        self.why = why
        self.path = [*path]


def why_unreadable(error: BaseException) -> str:
    if isinstance(error, DecodeError):
        return str(error)
    if isinstance(error, MemoryError):
        return "no memory for it"
    return f"malformed message: {type(error).__name__}: {text_of(error)}"


def array_head(count: int) -> bytes:
    if count < 16:
        return bytes((0x90 | count,))
    if count < 1 << 16:
        return b"\xdc" + count.to_bytes(2, "big")
    return b"\xdd" + count.to_bytes(4, "big")
