"""Requests to EPMD, the Erlang port mapper daemon, and its answers.

A node keeps the connection on which it has registered: the registration ends with it.
"""

from dataclasses import dataclass
from struct import Struct
from struct import error as StructError

ALIVE2, ALIVE2_X, ALIVE2_OLD = 120, 118, 121  # a registration, and its two kinds of answer
PORT_PLEASE2, PORT2 = 122, 119
HIDDEN = 72  # the type of hidden nodes and C nodes
TCP = 0
VERSION = 6  # the version of the distribution protocol
OTPY = b"otpy"  # the "extra" field of otpy's nodes, which reach each other by their own mesh

SIZE = Struct(">H")
REGISTRATION = Struct(">BHBBHHH")  # tag, port, type, protocol, versions, length of the name
FOUND = Struct(">BBHBBHHH")  # tag, result, port, type, protocol, versions, length of the name


class Malformed(ValueError):
    """The answer is not one of EPMD."""


@dataclass(frozen=True, slots=True)
class Registered:
    """The creation that EPMD has given to a node; None if the name is taken."""

    creation: int | None


@dataclass(frozen=True, slots=True)
class Place:
    port: int
    otpy: bool


def _request(body: bytes) -> bytes:
    return SIZE.pack(len(body)) + body


def registration(name: str, port: int) -> bytes:
    """Return the request to register a hidden node; ``name`` is the part before the @."""
    alive = name.encode()
    head = REGISTRATION.pack(ALIVE2, port, HIDDEN, TCP, VERSION, VERSION, len(alive))
    return _request(head + alive + SIZE.pack(len(OTPY)) + OTPY)


def registered(answer: bytes) -> Registered | None:
    """Return the answer to a registration; None if it is not complete. Raises ``Malformed``."""
    if len(answer) < 2:
        return None
    tag, result = answer[:2]
    if tag not in (ALIVE2_X, ALIVE2_OLD):
        raise Malformed(f"unknown answer {tag}")
    if result:
        return Registered(None)
    size = 4 if tag == ALIVE2_X else 2
    if len(answer) < 2 + size:
        return None
    return Registered(int.from_bytes(answer[2 : 2 + size], "big"))


def question(name: str) -> bytes:
    """Return the request for the port of a node; ``name`` is the part before the @."""
    return _request(bytes((PORT_PLEASE2,)) + name.encode())


def answered(answer: bytes) -> Place | None:
    """Return the place of a node from a whole answer; None if no node has the name.

    EPMD closes the connection after the answer. Raises ``Malformed``.
    """
    if len(answer) >= 2 and answer[0] == PORT2 and answer[1]:
        return None
    try:
        tag, _, port, _, protocol, highest, lowest, length = FOUND.unpack_from(answer)
        (size,) = SIZE.unpack_from(answer, FOUND.size + length)
    except StructError:
        raise Malformed("an answer that is cut short") from None
    if tag != PORT2 or protocol != TCP or not lowest <= VERSION <= highest:
        raise Malformed("a node that speaks another protocol")
    extra = answer[FOUND.size + length + SIZE.size :][:size]
    return Place(port, extra == OTPY)
