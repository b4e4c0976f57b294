"""The messages between the members of a Raft cluster, and the entries of their logs.

An entry is a tuple of its term, its kind and its data.

A message travels as one bytes object, which is packed and read in one step. Each command costs
several messages, so this counts. The nodes of a cluster may run different releases, so neither the
tag nor the fields of a message may change.
"""

from collections.abc import Callable, Iterable
from operator import itemgetter

import msgspec

from otpy.terms.node_messages import NodeMessage

NOTHING, COMMAND, MEMBERS = 0, 1, 2  # the kinds of entries

Entry = tuple[int, int, bytes]
_data = itemgetter(2)
read_entries: Callable[[bytes], list[Entry]] = msgspec.msgpack.Decoder(list[Entry]).decode
pack = msgspec.msgpack.Encoder().encode


class Membership(msgspec.Struct, frozen=True, array_like=True):
    """The members of a cluster.

    ``joining`` has those without a vote, each with the index at which it gets one, or ``NEVER``.
    """

    voters: tuple[str, ...]
    joining: dict[str, int] = {}

    @property
    def names(self) -> tuple[str, ...]:
        return (*self.voters, *self.joining)

    @property
    def majority(self) -> int:
        return len(self.voters) // 2 + 1


NEVER = -1
read_membership = msgspec.msgpack.Decoder(Membership).decode


def weight_of(entries: Iterable[Entry]) -> int:
    return sum(map(len, map(_data, entries)))


class AskPreVote(NodeMessage, frozen=True, tag="pre_vote"):
    """Ask whether the sender would win an election in ``term``; nothing changes by it."""

    term: int
    sender: str
    last: int
    last_term: int
    poll: int


class PreVote(NodeMessage, frozen=True, tag="pre_voted"):
    """Answer ``AskPreVote`` with the term of the member that was asked."""

    term: int
    sender: str
    poll: int
    granted: bool


class AskVote(NodeMessage, frozen=True, tag="vote"):
    """Ask for a vote. ``handed_over``: the leader itself wants the sender to succeed it."""

    term: int
    sender: str
    last: int
    last_term: int
    handed_over: bool


class Vote(NodeMessage, frozen=True, tag="voted"):
    term: int
    sender: str
    granted: bool


class Append(NodeMessage, frozen=True, tag="append"):
    """Send the entries after ``before``, or none as a heartbeat. ``round`` is the one of reads."""

    term: int
    sender: str
    before: int
    before_term: int
    entries: bytes
    commit: int
    round: int


class Appended(NodeMessage, frozen=True, tag="appended"):
    """Report that the sender's disk has the leader's entries up to ``index``."""

    term: int
    sender: str
    index: int
    round: int


class Refused(NodeMessage, frozen=True, tag="refused"):
    """Refuse an ``Append`` because its term is over, or because the entry ``before`` is missing.

    The sender's log can agree with the leader's at most up to ``index``, in ``index_term``.
    """

    term: int
    sender: str
    before: int
    index: int
    index_term: int
    round: int


class Install(NodeMessage, frozen=True, tag="install"):
    """Send a snapshot, in place of the entries up to ``index``."""

    term: int
    sender: str
    index: int
    index_term: int
    members: bytes
    data: bytes


class TakeOver(NodeMessage, frozen=True, tag="take_over"):
    """Ask a member to stand for election at once."""

    term: int
    sender: str


class Removed(NodeMessage, frozen=True, tag="removed"):
    """Notify the receiver that it is no member since the entry at ``index``, which is committed."""

    term: int
    sender: str
    index: int


Message = (
    AskPreVote
    | PreVote
    | AskVote
    | Vote
    | Append
    | Appended
    | Refused
    | Install
    | TakeOver
    | Removed
)
_message = msgspec.msgpack.Decoder(tuple[str, Message])


def read(data: bytes) -> tuple[str, Message] | None:
    """Return the cluster's uid and the message that ``pack`` was given; None if neither fits."""
    try:
        return _message.decode(data)
    except ValueError:
        return None
