"""The control frames that nodes exchange, from the first greeting on.

| frame | meaning        | holds                                                              |
|-------|----------------|--------------------------------------------------------------------|
| H     | hello          | protocol, name, start, bits, address, name of the wanted node,     |
|       |                | whether hidden, words, base name, OS process, version of otpy      |
| A     | acknowledgment | the session id of the H that it answers, start, bits               |
| M     | members        | names and addresses of the connected nodes                         |
| V     | reachable      | the nodes it can reach: ``_machines/overlapping_partitions.py``    |
| N     | known members  | their digests; the answer is an M if the peer may know others      |
| S     | summary of a V | the digest of the reachable nodes: ``_machines/digests.py``        |
| L     | list wanted    | nothing; asks for the V of the last S                              |
| Q     | question       | a number; asks for the nodes that the peer is connected to         |
| W     | answer to Q    | that number, whether hidden, visible and hidden connections        |
| K     | unknown key    | a public key; asks whether the peer admits it: ``_listing.py``     |
| Y     | answer to K    | that key, if the peer admits it                                    |
| R     | refusal        | the reason why an H was refused                                    |
| I     | identity       | name and base name, in place of an R if the H wants another node:  |
|       |                | ``_machines/base_names.py``                                        |
| C     | conflict       | in place of an R if the H's version is too old: ``_releases.py``   |
| B     | goodbye        | start and bits of a node that drains, else nothing                 |
| E     | exit           | name, start and bits of a node that has ended: ``_exits.py``       |
| U     | Unix socket    | its name and secret, the ends of the link: ``_direct.py``          |
| X     | switch         | nothing; all later frames come through that socket                 |
| T     | tick           | nothing                                                            |
| D     | data           | signals                                                            |
| F     | fragment       | a piece of a large message: ``fragments.py``                       |

A node ignores fields that a later release adds at the end of a frame. A release that sends
something new adds a word for it to ``UNDERSTOOD``, and sends it only to nodes for which
``Mesh.understands`` returns True for that word.
"""

from typing import Any, cast

import msgspec

from otpy._distribution._machines.base_names import Named
from otpy._system.sockets import Ends
from otpy.terms.pid import Creation

PROTOCOL = 1
UNDERSTOOD = ("progress",)  # the stages of otpy 1.0 report their progress only to such a node
INSPECTS = "looks"  # sent by a hidden node that only inspects others, as ``otpy ls`` does
SERVES = "serves"  # sent by a node that was started as a service, as by ``otpy run``
STARTS = "starts"  # sent by a node that is still looking for its peers: ``_joining/meeting.py``
Members = list[tuple[str, str]]
Reachable = list[str]
Known = list[int]


class Hello(msgspec.Struct, frozen=True, array_like=True):
    """The H frame: a node introduces itself on a connection that it opened to ``wanted``."""

    protocol: int
    name: str
    started: int
    bits: int
    address: str
    wanted: str
    hidden: bool = False
    understood: tuple[str, ...] = ()
    base_name: str = ""
    os_process: str = ""  # see ``_system/exits.py``
    release: str = ""  # the version of otpy; a hello without one is refused

    @property
    def creation(self) -> Creation:
        return Creation(self.started, self.name, self.bits)


class Refusal(msgspec.Struct, frozen=True):
    name: str
    why: str
    misdirected: Hello | None = None  # the hello, if it is valid but addressed to another node


class Ack(msgspec.Struct, frozen=True, array_like=True):
    rid: bytes
    started: int
    bits: int


_decode_list = msgspec.msgpack.Decoder(list[Any]).decode
_decode_hello = msgspec.msgpack.Decoder(Hello).decode


def read_hello(data: bytes, me: str, barred_start: int | None = None) -> Hello | Refusal:
    """Decode an H frame at node ``me``. A node that started at ``barred_start`` is refused."""
    try:
        # The protocol and the name stand first in the hello of every release.
        protocol, name, *_ = _decode_list(data)
        if protocol != PROTOCOL:
            return Refusal(str(name), f"{me} speaks protocol {PROTOCOL}, {name} speaks {protocol}")
        heard = _decode_hello(data)
    except Exception as error:  # noqa: BLE001 - bytes from the network may raise anything
        return Refusal("a stranger with the right cookie", f"no proper hello: {error}")
    if heard.wanted != me:
        return Refusal(heard.name, wrong_node(me, heard.wanted), heard)
    if heard.name == me:
        return Refusal(heard.name, f"{me} is this node's own name")
    if heard.started == barred_start:
        return Refusal(heard.name, f"{me} got its name late, and began in the same millisecond")
    return heard


def wrong_node(name: str, wanted: str) -> str:
    return f"this is {name}, not {wanted}"


class Conflict(msgspec.Struct, frozen=True, array_like=True):
    """The content of a C frame: why a node refuses a release, its start, and if it is hidden."""

    why: str
    started: int
    hidden: bool


class Goodbye(msgspec.Struct, frozen=True, array_like=True):
    """The content of a B frame from a node that drains: the incarnation of that node."""

    started: int
    bits: int


class Exited(msgspec.Struct, frozen=True, array_like=True):
    """The content of an E frame: the incarnation of a node whose OS process has ended."""

    name: str
    started: int
    bits: int


class Answer(msgspec.Struct, frozen=True, array_like=True):
    """The content of a W frame: the nodes to which a node is connected."""

    number: int
    hidden: bool
    visible: list[str]
    concealed: list[str]


class Offer(msgspec.Struct, frozen=True, array_like=True):
    """The content of a U frame, which offers a Unix socket.

    ``ends`` are the endpoints of the sender's TCP connection. If the receiver has no connection
    with these endpoints, there is a proxy between the nodes.
    """

    name: str
    secret: bytes
    ends: Ends


_KINDS: Any = (Ack, Conflict, Goodbye, Exited, Members, Reachable, Known, Answer, Named, Offer, int)
_DECODERS: dict[Any, Any] = {kind: msgspec.msgpack.Decoder(kind) for kind in _KINDS}


class Malformed(Exception):
    """A control frame cannot be read."""


def frame(kind: bytes, content: object) -> bytes:
    return kind + msgspec.msgpack.encode(content)


def read[T](data: bytes, kind: type[T]) -> T:
    """Decode a frame without its first byte. Raises ``Malformed``."""
    decoder = _DECODERS[kind]
    try:
        return cast("T", decoder.decode(data))
    except Exception as error:  # noqa: BLE001 - deep nesting is a RecursionError, for example
        raise Malformed(f"{type(error).__name__}: {error}") from None
