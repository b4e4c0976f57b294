"""Commands of many processes of one node, which travel and are answered together.

A call costs both nodes several times as much as a message of a stream. So while many processes of a
node wait for answers to their commands, the commands leave as one stream, in the name of a process
that they share, the *batcher*. It gets the answers to a whole batch in one message, and hands them
out.

Green processes have a batcher on their own scheduler. It runs when those that were ready have given
it their commands, and sends all of them in one message. Other processes send for themselves,
because the notice of their end could otherwise overtake their last command.

A command that has to be sent again goes by a call.
"""

from typing import Any

from otpy import gen_server
from otpy._behaviours.results import Ok
from otpy._distribution.codec import decode
from otpy._distribution.codec.format import MIN_SEPARATE_BYTES
from otpy._runtime._current import current
from otpy._runtime._replies import REPLY_TIMED_OUT, await_reply, forget_call
from otpy._runtime.delivery import answer
from otpy._runtime.process_state import From, Process
from otpy._runtime.traces import TRACING
from otpy.gen_server import GenServer
from otpy.ra._answers import read_answers
from otpy.ra._machines.messages import pack
from otpy.ra._member import BatchedCommand, CommandBatch, Propose
from otpy.terms.errors import CallExit, CallTimeout
from otpy.terms.names import At

MANY_CALLERS = 4  # processes of a node that wait for answers; further commands leave as a stream
MAX_COMMANDS = 128  # commands in one message


class Batcher(GenServer["Batchers"]):
    """The process that gets the answers for processes with threads or tasks of their own."""

    _otpy_kind = "cluster"

    def init(self, arg: "Batchers") -> Ok["Batchers"]:
        return Ok(arg)

    def handle_info(self, message: Any, state: "Batchers") -> None:
        if type(message) is bytes:
            state.hand_out(message)
        elif message is state:
            state.send_gathered()


class GreenBatcher(Batcher):
    """The process that sends the commands of green processes, and gets their answers."""

    _otpy_kind = "green"


class Batchers:
    """The batchers of a node, and the processes that wait for answers. Any thread may use it."""

    def __init__(self) -> None:
        self.asking: set[Process] = set()  # all that wait for an answer, whoever brings it
        self.waiting: dict[int, From] = {}  # those to whom a batcher brings it, by their tags
        self.started: dict[type[Batcher], Process] = {}
        self.starting = False
        self.members: dict[At, At] = {}  # a stream needs the same object each time
        self.gathered: dict[At, list[tuple[Process, BatchedCommand]]] = {}  # for the green batcher

    def takes(self, me: Process, target: At, request: Propose) -> bool:
        """Return whether a command is to leave in the stream.

        It must not while its process is sending a large command, which it would overtake.
        """
        node = me.node
        return (
            len(self.asking) > MANY_CALLERS
            and not self.starting
            and not request.reply_from
            and len(request.body) < MIN_SEPARATE_BYTES  # or the others would wait for its pieces
            and not node.is_here(target)
            and not (node.connections.busy and node.connections.is_busy(me, target.node))
            and TRACING.tracer is None  # a stream has no spans
            and not node.renamed  # its pids are translated only in objects
            and not me.is_calling  # or a signal handler interrupts a call
        )

    def call(self, me: Process, target: At, request: Propose, timeout: float) -> Any:
        """Send a command and wait for its answer, as ``gen_server.call`` does."""
        kind = GreenBatcher if me.sched is me.node.user else Batcher
        batcher = self.started.get(kind)
        if batcher is None or not batcher.alive:
            batcher = self.start(kind)
        tag = me.expect_reply(target)
        self.waiting[tag] = From(me.pid, tag, batcher.pid)
        command = BatchedCommand(request.body, request.client, request.number, tag, pack(me.pid))
        try:
            if kind is Batcher:
                self.send(batcher, target, [command])
            elif target in self.gathered:
                self.gathered[target].append((me, command))
            else:
                self.gathered[target] = [(me, command)]
                batcher.put(self)
            ok, value = await_reply(me, timeout, lambda: None)
        finally:
            self.waiting.pop(tag, None)
            forget_call(me, lambda: None)
        if ok:
            what, data, leader = value
            refused = what in ("not_leader", "lost")
            return (what, leader) if refused else (what, decode(data), leader)
        called = ("ra", "process_command", (target,))
        if value is REPLY_TIMED_OUT:
            raise CallTimeout("timeout", called)
        raise CallExit(value, called)

    def start(self, kind: type[Batcher]) -> Process:
        """Start a batcher. Commands go by calls meanwhile."""
        self.starting = True
        try:
            pid = gen_server.start(kind, self)
        finally:
            self.starting = False
        batcher = current().node.procs.get(pid)
        if batcher is None:
            raise CallExit("killed")
        if kind is GreenBatcher:
            self.gathered = {}  # the one before was killed; their senders try again
        self.started[kind] = batcher
        return batcher

    def send(self, batcher: Process, target: At, commands: list[BatchedCommand]) -> None:
        member = self.members.setdefault(target, target)
        message = pack(CommandBatch(batcher.pid, commands))
        batcher.node.delivery.stream_as(batcher.pid, member, message)

    def send_gathered(self) -> None:
        """Send the commands of the green processes that still wait for their answers."""
        gathered, self.gathered = self.gathered, {}
        for target, given in gathered.items():
            commands = [command for sender, command in given if sender.awaits(command.tag)]
            for at in range(0, len(commands), MAX_COMMANDS):
                self.send(current(), target, commands[at : at + MAX_COMMANDS])

    def hand_out(self, message: bytes) -> None:
        me = current()
        try:
            leader, answers = read_answers(message)
        except ValueError:
            return  # no member has sent that
        for tag, kind, data in answers:
            from_ = self.waiting.pop(tag, None)
            if from_ is not None:
                answer(me, from_, True, (kind, data, leader))
