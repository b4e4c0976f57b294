"""The handshake of Erlang's distribution protocol, version 6, for both sides.

Rules. A side takes the messages of the other one, without their lengths, and answers each with a
``Step``. Its ``verdict`` is None as long as the handshake goes on. Nothing about a node is believed
before it has proved that it knows the cookie: only then may its connection replace another one.

| step | dialing node                  | answering node                                  |
|------|-------------------------------|-------------------------------------------------|
| 1    | ``N``, flags, creation, name  |                                                 |
| 2    |                               | ``s`` and a status, see ``status``              |
| 2a   | after ``alive``: ``s`` and    |                                                 |
|      | ``true`` or ``false``         |                                                 |
| 3    |                               | ``N``, flags, challenge, creation, name         |
| 4    | ``r``, challenge, digest      |                                                 |
| 5    |                               | ``a``, digest                                   |
"""

import hmac
from collections.abc import Callable
from dataclasses import dataclass, field
from hashlib import md5
from struct import Struct
from struct import error as StructError
from typing import Literal

from otpy.terms.names import is_node_name

# What a node understands. The names are those of Erlang's documentation, without ``DFLAG_``.
PUBLISHED = 1 << 0
EXTENDED_REFERENCES = 1 << 2
DIST_MONITOR = 1 << 3
FUN_TAGS = 1 << 4
DIST_MONITOR_NAME = 1 << 5
NEW_FUN_TAGS = 1 << 7
EXTENDED_PIDS_PORTS = 1 << 8
EXPORT_PTR_TAG = 1 << 9
BIT_BINARIES = 1 << 10
NEW_FLOATS = 1 << 11
UTF8_ATOMS = 1 << 16
MAP_TAG = 1 << 17
BIG_CREATION = 1 << 18
EXIT_PAYLOAD = 1 << 22
FRAGMENTS = 1 << 23
HANDSHAKE_23 = 1 << 24
UNLINK_ID = 1 << 25
SPAWN = 1 << 32
NAME_ME = 1 << 33
V4_NC = 1 << 34
ALIAS = 1 << 35
MANDATORY_25_DIGEST = 1 << 26 | 1 << 36  # the bit in Erlang's source, and that in its manual
# What the other node must understand; OTP 23 and all later releases do. Since OTP 25 a node may say
# so with the digest only.
MANDATORY_25 = (
    EXTENDED_REFERENCES
    | FUN_TAGS
    | NEW_FUN_TAGS
    | EXTENDED_PIDS_PORTS
    | EXPORT_PTR_TAG
    | BIT_BINARIES
    | NEW_FLOATS
    | UTF8_ATOMS
    | MAP_TAG
    | BIG_CREATION
    | HANDSHAKE_23
)
# Without PUBLISHED the node is hidden. Without DIST_HDR_ATOM_CACHE no frame has a table of atoms.
FLAGS = (
    MANDATORY_25
    | DIST_MONITOR
    | DIST_MONITOR_NAME
    | EXIT_PAYLOAD
    | FRAGMENTS
    | UNLINK_ID
    | SPAWN
    | V4_NC
    | ALIAS
    | MANDATORY_25_DIGEST
)
HELLO = Struct(">cQIH")  # tag, flags, creation, length of the name
CHALLENGE = Struct(">cQIIH")  # tag, flags, challenge, creation, length of the name
REPLY = Struct(">cI16s")  # tag, challenge, digest
ACK = Struct(">c16s")  # tag, digest

Status = Literal["ok", "ok_simultaneous", "nok", "alive", "not_allowed"]
# The other connections with a node at this moment: none, one that this node is opening and on which
# it has introduced itself, or one that is up. "taken" means that another node has this name: this
# one, or a node in the mesh of otpy.
Standing = Literal["none", "dialing", "connected", "taken"]
Ask = Callable[[str], Standing]  # asked with the name of a node


@dataclass(frozen=True, slots=True)
class Peer:
    """The other node, as it has introduced itself."""

    name: str
    flags: int
    creation: int

    @property
    def fragments(self) -> bool:
        return bool(self.flags & FRAGMENTS)

    @property
    def is_otp_23(self) -> bool:
        """True if the node knows neither long identifiers nor aliases; see ``otp23.py``."""
        return not self.flags & V4_NC

    @property
    def acknowledges_unlink(self) -> bool:
        """True if the node acknowledges the end of a link. Those before OTP 23.3 do not."""
        return bool(self.flags & UNLINK_ID)

    @property
    def reads_all(self) -> bool:
        """True if the node understands all frames that otpy sends, as they are."""
        return self.fragments and self.acknowledges_unlink and not self.is_otp_23


@dataclass(frozen=True, slots=True)
class Accepted:
    """Both sides have proved that they know the cookie."""

    peer: Peer


@dataclass(frozen=True, slots=True)
class Yielded:
    """The other node has an attempt of its own under way, or a connection: that one counts."""


@dataclass(frozen=True, slots=True)
class Refused:
    """The handshake has failed; ``why`` completes the sentence "the node ..."."""

    why: str


Verdict = Accepted | Yielded | Refused


@dataclass(frozen=True, slots=True)
class Step:
    send: tuple[bytes, ...] = ()
    verdict: Verdict | None = None


@dataclass(frozen=True, slots=True)
class Here:
    """This node: its name, the creation that EPMD gave it, and the cookie, which is never shown."""

    name: str
    creation: int
    cookie: str = field(repr=False)
    flags: int = FLAGS


def status(here: str, peer: str, standing: Standing) -> Status:
    """Return the answer of the node ``here`` to ``peer``, which dials it.

    If both dial at the same time, the connection that the greater name opens remains.
    """
    match standing:
        case "none":
            return "ok"
        case "connected":
            return "alive"
        case "dialing":
            return "nok" if here > peer else "ok_simultaneous"
        case "taken":
            return "not_allowed"


def digest(cookie: str, challenge: int) -> bytes:
    """Return the proof that a node knows the cookie."""
    return md5(f"{cookie}{challenge}".encode(), usedforsecurity=False).digest()


def _is_proof(given: bytes, cookie: str, challenge: int) -> bool:
    return hmac.compare_digest(given, digest(cookie, challenge))


def _peer(name: bytes, length: int, flags: int, creation: int) -> Peer | Refused:
    """Return the node that has introduced itself, if its connection can be used."""
    try:
        text = name[:length].decode()
    except UnicodeDecodeError:
        return Refused("has a name that is no text")
    if len(name) < length or not is_node_name(text):
        return Refused("has a name that is none of a node")
    if flags & MANDATORY_25_DIGEST:
        flags |= MANDATORY_25
    if flags & MANDATORY_25 != MANDATORY_25:
        return Refused(f"is older than OTP 23: it lacks the flags {MANDATORY_25 & ~flags:#x}")
    return Peer(text, flags, creation)


CLOSED = "has closed the connection during the handshake"
MALFORMED = Step((), Refused("does not speak version 6 of the distribution protocol"))


class Side:
    def __init__(self, here: Here, challenge: int, standing: Ask) -> None:
        self._here = here
        self._challenge = challenge
        self._standing = standing
        self.peer: Peer | None = None  # what the other node claims to be, without proof

    def _expect(self, tag: bytes, handler: Callable[[bytes], Step]) -> None:
        self._next = tag
        self._handler = handler

    def take(self, message: bytes) -> Step:
        try:
            return self._handler(message) if message[:1] == self._next else MALFORMED
        except StructError:
            return MALFORMED

    def closed(self) -> str:
        """Return why the other node has closed the connection."""
        return "has another cookie" if self._next == b"a" else CLOSED


class Dialing(Side):
    def __init__(self, here: Here, peer: str, challenge: int, standing: Ask) -> None:
        super().__init__(here, challenge, standing)
        self._name = peer
        self._expect(b"s", self._on_status)

    def begin(self) -> bytes:
        name = self._here.name.encode()
        return HELLO.pack(b"N", self._here.flags, self._here.creation, len(name)) + name

    def _on_status(self, message: bytes) -> Step:
        self._expect(b"N", self._on_challenge)
        match message[1:]:
            case b"ok" | b"ok_simultaneous":
                return Step()
            case b"alive" if self._standing(self._name) == "connected":
                return Step((b"sfalse",), Yielded())
            case b"alive":  # the end of an earlier connection has not reached the other node yet
                return Step((b"strue",))
            case b"nok":
                return Step((), Yielded())
            case b"not_allowed":
                return Step((), Refused("does not allow connections of this node"))
            case _:
                return MALFORMED

    def _on_challenge(self, message: bytes) -> Step:
        _, flags, challenge, creation, length = CHALLENGE.unpack_from(message)
        peer = _peer(message[CHALLENGE.size :], length, flags, creation)
        if isinstance(peer, Refused):
            return Step((), peer)
        if peer.name != self._name:
            return Step((), Refused(f"is called {peer.name}"))
        self.peer = peer
        self._expect(b"a", self._on_ack)
        proof = digest(self._here.cookie, challenge)
        return Step((REPLY.pack(b"r", self._challenge, proof),))

    def _on_ack(self, message: bytes) -> Step:
        _, proof = ACK.unpack(message)
        if self.peer is None or not _is_proof(proof, self._here.cookie, self._challenge):
            return Step((), Refused("has another cookie"))
        return Step((), Accepted(self.peer))


class Answering(Side):
    def __init__(self, here: Here, challenge: int, standing: Ask) -> None:
        super().__init__(here, challenge, standing)
        self._expect(b"N", self._on_hello)

    def _on_hello(self, message: bytes) -> Step:
        _, flags, creation, length = HELLO.unpack_from(message)
        name = message[HELLO.size :]
        if flags & NAME_ME:
            return self._name(name[:length], flags)
        peer = _peer(name, length, flags, creation)
        if isinstance(peer, Refused):
            return Step((b"snot_allowed",), peer)
        self.peer = peer
        answer = status(self._here.name, peer.name, self._standing(peer.name))
        status_frame = b"s" + answer.encode()
        if answer == "not_allowed":
            return Step(
                (status_frame,), Refused("has the name of another node, here or in otpy's mesh")
            )
        if answer == "nok":
            return Step((status_frame,), Yielded())
        if answer == "alive":
            self._expect(b"s", self._on_claim)
            return Step((status_frame,))
        return Step((status_frame, self._asked()))

    def _name(self, host: bytes, flags: int) -> Step:
        """Give a new name to a node that has none, such as that of ``erl -name undefined``."""
        name, creation = b"otpy%08x@%b" % (self._challenge, host), self._here.creation
        peer = _peer(name, len(name), flags, creation)
        if isinstance(peer, Refused):
            return Step((b"snot_allowed",), peer)
        if self._standing(peer.name) != "none":
            return Step((b"snok",), Yielded())
        self.peer = peer
        named = b"snamed:" + len(name).to_bytes(2) + name + creation.to_bytes(4)
        return Step((named, self._asked(NAME_ME)))  # it keeps only the flags that both sides have

    def _on_claim(self, message: bytes) -> Step:
        if message != b"strue":
            return Step((), Yielded())
        return Step((self._asked(),))

    def _asked(self, more: int = 0) -> bytes:
        self._expect(b"r", self._on_reply)
        here, name = self._here, self._here.name.encode()
        flags = here.flags | more
        return CHALLENGE.pack(b"N", flags, self._challenge, here.creation, len(name)) + name

    def _on_reply(self, message: bytes) -> Step:
        _, challenge, proof = REPLY.unpack(message)
        if self.peer is None or not _is_proof(proof, self._here.cookie, self._challenge):
            return Step((), Refused("has another cookie"))
        return Step((ACK.pack(b"a", digest(self._here.cookie, challenge)),), Accepted(self.peer))
