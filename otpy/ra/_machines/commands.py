"""Commands as they stand in a Raft log, and the mark of data that earlier releases cannot use.

| kind        | body                     | meaning                                                 |
|-------------|--------------------------|---------------------------------------------------------|
| none        | the command              | a command of a client, or of ``AppendCommand``          |
| "down"      | pid, reason              | a monitored process has ended                           |
| "node"      | name, whether it is up   | a monitored node has come or gone                       |
| "timeout"   | name, due time           | a timer has fired                                       |
| "version"   | version, None            | all members have this version of the machine            |
| "format"    | ``MARK``, code digest    | all members read format 2, which is used from here on   |
| "failed"    | index, error             | the leader's verdict that a command has failed          |
| "undecided" | index, None              | this term's leader can neither apply nor fail a command |
| "settled"   | None                     | nothing but the field ``settled``                       |

The bodies of the last four are plain MessagePack, and the machine never gets them.
"""

from collections.abc import Callable

import msgspec

from otpy.ra._machines.messages import pack

# A release that knows only format 1 reads this as a tuple that begins with a class that is not
# loaded. So it refuses the data, and its error has this name.
MARK = (0, (8, "newer_otpy:raft_format_2"))
BOOKKEEPING = frozenset(("format", "failed", "undecided", "settled"))


class Command(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A command as it stands in the log. Earlier releases ignore fields that they do not know."""

    time: float
    body: bytes
    client: str = ""
    number: int = 0
    kind: str = ""
    source: bytes = b""
    answer: bytes = b""  # the caller and the node whose member answers it, if that was chosen
    settled: int = -1  # the last entry that the leader had applied; -1 in format 1


write_command = msgspec.msgpack.Encoder().encode
read_command = msgspec.msgpack.Decoder(Command).decode
read_verdict: Callable[[bytes], tuple[int, str | None]] = msgspec.msgpack.Decoder(
    tuple[int, str | None]
).decode
_marked = msgspec.msgpack.Decoder(tuple[int, tuple[int, str], bytes])
_MARK = pack((*MARK, b""))[:-2]


def marked(data: bytes) -> bytes:
    return pack((*MARK, data))


def unmarked(data: bytes) -> bytes | None:
    return _marked.decode(data)[2] if data.startswith(_MARK) else None
