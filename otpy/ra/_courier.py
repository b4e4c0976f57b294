"""Commands of many processes of one node, which travel and are answered together.

A call costs both nodes several times as much as a message of a stream. So while many processes of a
node wait for answers to their commands, the commands leave as one stream, in the name of a process
that they share, the *courier*. It gets the answers to a whole batch in one message, and hands them
out.

A command that has to be sent again goes by a call.
"""

from typing import Any

from otpy.behaviours import gen_server
from otpy.behaviours._loop import answer
from otpy.behaviours._start import TIMED_OUT, await_reply
from otpy.behaviours.gen_server import GenServer
from otpy.behaviours.results import Ok
from otpy.distribution.codec import decode, encode
from otpy.machines.raft_messages import pack
from otpy.ra._applier import read_answers
from otpy.ra._member import Carried, Propose
from otpy.runtime._current import current
from otpy.runtime.process_state import NO_REPLY, From, Process
from otpy.runtime.traces import TRACING
from otpy.terms.errors import CallExit, CallTimeout
from otpy.terms.names import At
from otpy.terms.pid import Pid

MANY_CALLERS = 4  # processes of a node that wait for answers; further commands leave as a stream


class Courier(GenServer["Couriers"]):
    """The process that gets the answers for processes with threads or tasks of their own."""

    kind = "cluster"

    def init(self, arg: "Couriers") -> Ok["Couriers"]:
        return Ok(arg)

    def handle_info(self, message: Any, state: "Couriers") -> None:
        if type(message) is bytes:
            state.hand_out(message)


class GreenCourier(Courier):
    """The process that gets the answers for green processes. It needs no other thread for that."""

    kind = "green"


class Couriers:
    """The couriers of a node, and the processes that wait for answers. Any thread may use it."""

    def __init__(self) -> None:
        self.asking: set[Process] = set()  # all that wait for an answer, whoever brings it
        self.waiting: dict[int, From] = {}  # those to whom the courier brings it, by their tags
        self.started: dict[type[Courier], tuple[Pid, bytes]] = {}  # each pid, also encoded
        self.starting = False
        self.members: dict[At, At] = {}  # a stream needs the same object each time

    def takes(self, me: Process, target: At, request: Propose) -> bool:
        """Return whether a command is to leave in the stream.

        A command of a process that is sending a large one does not: it would arrive first.
        """
        node = me.node
        return (
            len(self.asking) > MANY_CALLERS
            and not self.starting
            and not request.reply_from
            and target.node in node.peers
            and not (node.connections.busy and node.connections.is_busy(me, target.node))
            and TRACING.tracer is None  # a stream has no spans
            and not node.renamed  # its pids are translated only in objects
            and not (me.call_tag or me.reply is not None)  # or a signal handler interrupts a call
        )

    def call(self, me: Process, target: At, request: Propose, timeout: float) -> Any:
        """Send a command and wait for its answer, as ``gen_server.call`` does."""
        node = me.node
        kind = GreenCourier if me.sched is node.user else Courier
        courier = self.started.get(kind)
        if courier is None or courier[0] not in node.procs:
            courier = self.start(kind)
        (pid, address), router = courier, node.router
        assert router is not None
        node.connections.sessions.of(me, target.node)  # its end is an answer
        tag = next(node.numbers)
        me.reply, me.call_tag, me.call_to = NO_REPLY, tag, (tag, target)
        self.waiting[tag] = From(me.pid, tag, pid)
        body, client, number = request.body, request.client, request.number
        carried = Carried(body, client, number, tag, address, pack(me.pid))
        try:
            member = self.members.setdefault(target, target)
            router.stream_from_thread(pid, member, True, pack(carried))
            ok, value = await_reply(me, timeout, lambda: None)
        finally:
            self.waiting.pop(tag, None)
            me.call_tag = 0
        if ok:
            what, data, leader = value
            refused = what in ("not_leader", "lost")
            return (what, leader) if refused else (what, decode(data), leader)
        called = ("ra", "process_command", (target,))
        if value is TIMED_OUT:
            raise CallTimeout("timeout", called)
        raise CallExit(value, called)

    def start(self, kind: type[Courier]) -> tuple[Pid, bytes]:
        """Start a courier. Commands go by calls meanwhile."""
        self.starting = True
        try:
            pid = gen_server.start(kind, self)
        finally:
            self.starting = False
        self.started[kind] = pid, encode(pid)
        return self.started[kind]

    def hand_out(self, message: bytes) -> None:
        """Give the answers to a batch to the processes that wait for them."""
        me = current()
        try:
            leader, answers = read_answers(message)
        except ValueError:
            return  # no member has sent that
        for tag, kind, data in answers:
            from_ = self.waiting.pop(tag, None)
            if from_ is not None:
                answer(me, from_, True, (kind, data, leader))
