"""The answers to commands and queries, for each kind of caller."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import msgspec

from otpy import gen_server, process
from otpy._distribution.codec import DecodeError, decode, encode_released, encode_stored
from otpy._distribution.codec.format import PLAIN
from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy._runtime.process_state import From
from otpy.ra._backlog import Backlog
from otpy.ra._machines.messages import pack
from otpy.ra._machines.user_machine import Failure, Outcome
from otpy.terms.errors import NotSendable
from otpy.terms.messages import Notice
from otpy.terms.names import At
from otpy.terms.pid import Pid

LOG = logger("otpy.ra")


@dataclass(frozen=True, slots=True)
class Applied(Notice):
    """The message that brings you the replies to commands from ``ra.pipeline_command``.

    ``replies`` holds ``(correlation, reply)`` pairs, in the order in which the commands were
    applied.
    """

    leader: str | None
    replies: tuple[tuple[Any, Any], ...]


@dataclass(frozen=True, slots=True)
class Rejected(Notice):
    """The message that tells you that a command from ``ra.pipeline_command`` was not accepted.

    ``why`` is "not_leader", "disk_full" or "lost". A "lost" command may still be applied.
    ``leader`` is the node to which you should send your next command, if that is known.
    """

    why: str
    leader: str | None
    correlation: Any


read_reply: Callable[[bytes], tuple[str | None, bytes]] = msgspec.msgpack.Decoder(
    tuple[str | None, bytes]
).decode


class Piped(msgspec.Struct):
    """The sender of a pipelined command."""

    pid: Pid
    correlation: Any


class Posted(msgspec.Struct, gc=False):
    """The sender of a command that a batcher has sent: see ``_batcher.py``."""

    batcher: Pid
    tag: int


Caller = From | Piped | Posted
Answers = list[tuple[int, str, bytes]]  # tags, each with what happened and the encoded reply
Replies = dict[Pid, list[tuple[Any, Any]]]  # to pipelined commands: correlations and replies
read_answers: Callable[[bytes], tuple[str | None, Answers]] = msgspec.msgpack.Decoder(
    tuple[str | None, Answers]
).decode
NOTHING = encode_released(None)


def send_if_connected(to: Any, message: Any) -> None:
    process.send(to, message, noconnect=True)


def cast_if_connected(to: Any, message: Any) -> None:
    node = current().node
    if not isinstance(to, (Pid, At)) or node.is_here(to) or to.node in node.peers:
        gen_server.cast(to, message)


def own_copy(value: Any) -> Any:
    """Return a value that later commands cannot change, as another node would get it."""
    if type(value) in PLAIN:
        return value
    try:
        return decode(encode_stored(value))
    except NotSendable, DecodeError:
        return value  # only a process of this node can get it


def answer_of(reply: Any) -> tuple[str, Any]:
    """Return what happened to a command, and the reply or error."""
    if isinstance(reply, Failure):
        return "unknown" if reply.unknown else "failed", reply.error
    return "ok", reply


class Answering:
    """The part of an applier that sends answers. ``leader`` goes with each of them."""

    __slots__ = ("backlog", "cluster", "leader")

    def __init__(self, cluster: str, backlog: Backlog) -> None:
        self.cluster, self.backlog = cluster, backlog
        self.leader: str | None = None

    def answer_command(
        self, caller: Caller, outcome: Outcome, posted: dict[Pid, Answers], piped: Replies
    ) -> bool:
        """Answer a caller, or add the answer to those that leave together.

        Returns False if the caller wants no answer.
        """
        if isinstance(caller, Posted):
            if outcome.data:
                posted[caller.batcher].append((caller.tag, "ok", outcome.data))
            else:
                what, value = answer_of(outcome.reply)
                posted[caller.batcher].append((caller.tag, what, encode_released(value)))
        elif isinstance(caller, From):
            if data := outcome.data:
                self.reply(caller, pack((self.leader, data)))
            else:
                self.answer(caller, outcome.reply)
        elif caller.correlation is None:
            return False
        else:
            piped.setdefault(caller.pid, []).append((caller.correlation, own_copy(outcome.reply)))
        return True

    def post(self, posted: dict[Pid, Answers]) -> None:
        """Send batchers the answers that leave together."""
        for batcher, answers in posted.items():
            message = pack((self.leader, answers))
            self.backlog.send(batcher.node, send_if_connected, batcher, message)

    def answer(self, caller: From, reply: Any) -> None:
        self.reply(caller, (*answer_of(reply), self.leader))

    def reply(self, caller: From, answer: Any) -> None:
        """Answer a call, without waiting for a busy node."""
        self.backlog.send(caller.pid.node, gen_server.reply, caller, answer)

    def notify(self, pid: Pid, message: Applied) -> None:
        try:
            self.backlog.send(pid.node, send_if_connected, pid, message)
        except NotSendable as error:
            LOG.error("%s: the replies for %r cannot be sent: %s", self.cluster, pid, error)
