"""The check of frames for a node of OTP 23. Later releases understand all that otpy sends.

| subject           | later releases              | OTP 23                                   |
|-------------------|-----------------------------|------------------------------------------|
| pids and ports    | 64 bits                     | 28 bits                                  |
| references        | up to five words            | up to three                              |
| aliases           | answers go to them          | none, so answers go to the pid           |
| the end of a link | ``UNLINK_ID``, acknowledged | before 23.3 ``UNLINK``, not acknowledged |

A node of OTP 23 ends the connection when it gets a longer identifier. Those of otpy fit, see
``etf``. Those of OTP 26 and later may not. OTP 23 could only send them back, because these releases
do not connect with it.
"""

from typing import Final

from otpy.beam._machines import etf
from otpy.beam._machines.fragments import HEADER, spans
from otpy.beam._machines.link import ALIAS_SEND
from otpy.terms.errors import NotSendable

MAX_REF_WORDS = 3  # words of a reference
TO_ALIAS: Final = HEADER + bytes((etf.SMALL_TUPLE, 3, etf.SMALL_INTEGER, ALIAS_SEND))

# Bytes behind the tags of terms. What a tuple, list, map or fun contains follows as further terms.
_FIXED: Final = {
    etf.VERSION: 0,
    etf.NIL: 0,
    etf.EXPORT: 0,
    etf.SMALL_INTEGER: 1,
    etf.SMALL_TUPLE: 1,
    etf.INTEGER: 4,
    etf.LARGE_TUPLE: 4,
    etf.LIST: 4,
    etf.MAP: 4,
    etf.NEW_FLOAT: 8,
    etf.NEW_FUN: 29,
    etf.OLD_FLOAT: 31,
}
# The same for terms with a length: its bytes, and those that are not counted in it.
_COUNTED: Final = {
    etf.SMALL_ATOM_UTF8: (1, 0),
    etf.SMALL_ATOM_LATIN1: (1, 0),
    etf.ATOM_UTF8: (2, 0),
    etf.ATOM_LATIN1: (2, 0),
    etf.STRING: (2, 0),
    etf.BINARY: (4, 0),
    etf.BIT_BINARY: (4, 1),
    etf.SMALL_BIG: (1, 1),
    etf.LARGE_BIG: (4, 1),
}


def check(frames: bytes | bytearray) -> None:
    """Raise ``NotSendable`` if frames contain an identifier that is too long for OTP 23."""
    for start, end in spans(frames):
        at = start + (len(HEADER) if frames.startswith(HEADER, start) else 1)
        while at < end:
            tag = frames[at]
            at += 1
            if tag in _FIXED:
                at += _FIXED[tag]
            elif tag in _COUNTED:
                at = _after(frames, at, tag)
            else:
                at = _check_identifier(frames, at, tag)


def _after(data: bytes | bytearray, at: int, tag: int) -> int:
    """Return the end of a term with a length, which is at ``at``."""
    width, more = _COUNTED[tag]
    return at + width + more + int.from_bytes(data[at : at + width], "big")


def _check_identifier(data: bytes | bytearray, at: int, tag: int) -> int:
    """Return the end of a pid, reference or port. Raises ``NotSendable`` if it is too long."""
    words = 0
    if tag == etf.NEWER_REFERENCE:
        words = int.from_bytes(data[at : at + 2], "big")
        at += 2
    name, at = at, _after(data, at + 1, data[at])
    if tag == etf.NEW_PID:
        number, serial = (int.from_bytes(data[i : i + 4], "big") for i in (at, at + 4))
        what, fits, size = "pid", not (number >> etf.ID_BITS or serial >> etf.SERIAL_BITS), 12
    elif tag == etf.NEWER_REFERENCE:
        what, fits, size = "reference", words <= MAX_REF_WORDS, 4 + 4 * words
    else:
        what, fits, size = "port", tag == etf.NEW_PORT, 8
    if not fits:
        node = bytes(data[name + 1 + _COUNTED[data[name]][0] : at]).decode(errors="replace")
        raise NotSendable("message", f"a {what} of {node} is too long for a node of OTP 23")
    return at + size
