"""The process that runs a member's machine.

It is apart from the member's own process, so a command or a query that takes long delays neither
heartbeats nor elections. It answers callers itself.

On the leader it also does what the machine wants: it sends messages, and turns timers and the ends
of monitored processes into commands. Timers and monitors are part of the replicated state, so the
next leader goes on with them.

When the member is stopped in order, the process writes a checkpoint. A restart then applies nothing
again.
"""

import contextlib
import re
import zlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from otpy.behaviours import gen_server
from otpy.behaviours.gen_server import GenServer
from otpy.behaviours.results import Ok
from otpy.distribution.codec import PLAIN, DecodeError, decode, encode_released
from otpy.machines.raft_log import Log, Snapshot
from otpy.machines.raft_messages import COMMAND, MEMBERS, Entry, pack, read_membership
from otpy.machines.raft_state import Timings
from otpy.machines.replicated import (
    AppendCommand,
    Aux,
    AuxMeta,
    Call,
    Checkpoint,
    Command,
    Demonitor,
    Failure,
    Machine,
    MachineEffect,
    MachineTooOld,
    Monitor,
    Outcome,
    ReadLog,
    ReleaseCursor,
    Replicated,
    Role,
    SendMessage,
    Timer,
    checked_effects,
    checked_result,
    error_text,
    read_command,
)
from otpy.ra._addresses import Addresses
from otpy.ra._backlog import Backlog, Writable
from otpy.ra._checkpoints import MAX_CHECKPOINTS, Checkpoints
from otpy.runtime import process
from otpy.runtime._current import current, ends_caller
from otpy.runtime.delivery import Together
from otpy.runtime.logger import logger
from otpy.runtime.process_state import From
from otpy.terms.errors import BadArgument, CallExit, CallTimeout, NotSendable
from otpy.terms.messages import Down, NodeDown, NodeUp
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import SHUTDOWN
from otpy.terms.texts import shown, text_of
from otpy.terms.values import is_whole

LOG = logger("otpy.ra")
TICK_INTERVAL = 1.0  # seconds between two calls of a machine's ``tick``
ANSWERS_AT_ONCE = 64  # commands whose answers leave together
ANSWER_DELAY = 0.005  # seconds after which answers wait for no further command
SLOW_COMMAND = 0.1  # seconds from which on the metrics name a command or query
READ_TIMEOUT = 2.0  # seconds for a read from the log of the own member
STOP_TIMEOUT = 5.0  # seconds for the last command and the checkpoint when a member is stopped
EOL = ("shutdown", "eol")  # the reason of a member whose cluster is deleted
# The encoding of every value that needs a class is an array, and has one of three tags in it.
CLASSES = re.compile(rb"[\x90-\x9f\xdc\xdd][^\x08-\x0a]*[\x08-\x0a]")


@dataclass(frozen=True, slots=True)
class Applied:
    """Notify a process of the results of its pipelined commands, in the order of application.

    ``replies`` has pairs of a correlation and the reply.
    """

    leader: str | None
    replies: tuple[tuple[Any, Any], ...]


@dataclass(frozen=True, slots=True)
class Rejected:
    """Notify a process that its pipelined command was not taken; ``leader`` is a better address.

    ``why`` is "not_leader", "disk_full", or "lost" if the command may still be applied.
    """

    why: str
    leader: str | None
    correlation: Any


read_reply: Callable[[bytes], tuple[str | None, bytes]] = msgspec.msgpack.Decoder(
    tuple[str | None, bytes]
).decode


@dataclass(frozen=True, slots=True)
class MachineEvent:
    """Wrap a message of a machine: ``SendMessage(..., event=True)``. ``server`` has sent it."""

    server: At
    message: Any


class Piped(msgspec.Struct):
    """The sender of a pipelined command."""

    pid: Pid
    correlation: Any


class Posted(msgspec.Struct, gc=False):
    """The sender of a command that a courier has brought: see ``_courier.py``."""

    courier: Pid
    tag: int


Caller = From | Piped | Posted
Answers = list[tuple[int, str, bytes]]  # tags, each with what happened and the encoded reply
Replies = dict[Pid, list[tuple[Any, Any]]]  # to pipelined commands: correlations and replies
read_answers: Callable[[bytes], tuple[str | None, Answers]] = msgspec.msgpack.Decoder(
    tuple[str | None, Answers]
).decode
NOTHING = encode_released(None)


def send_if_connected(to: Any, message: Any) -> None:
    """Send a message, unless the node of its receiver is not connected."""
    process.send(to, message, noconnect=True)


def cast_if_connected(to: Any, message: Any) -> None:
    """Cast a message, unless the node of its receiver is not connected."""
    node = current().node
    if not isinstance(to, (Pid, At)) or node.is_here(to) or to.node in node.peers:
        gen_server.cast(to, message)


def own_copy(value: Any) -> Any:
    """Return a value that later commands cannot change, as another node would get it."""
    if type(value) in PLAIN:
        return value
    try:
        return decode(encode_released(value))
    except (NotSendable, DecodeError):
        return value  # only a process of this node can get it


class Batch(msgspec.Struct):
    """Apply entries. ``callers`` wait for the results of some, by index."""

    first: int
    entries: list[Entry]
    leads: bool
    callers: dict[int, Caller | None] = {}


@dataclass(slots=True)
class Query:
    """Call a function with the state as soon as the entry at ``index`` is applied."""

    caller: From
    function: Callable[[Any], Any]
    index: int = 0


@dataclass(frozen=True, slots=True)
class AuxCommand:
    """Give a command to the machine's ``handle_aux``."""

    command: Any
    caller: From | None = None


@dataclass(frozen=True, slots=True)
class ReadEntries:
    """Ask the member for commands of its log; it answers with None if one of them is gone."""

    indexes: tuple[int, ...]

    def of(self, log: Log) -> list[bytes] | None:
        """Return the commands as they stand in the log."""
        there = all(log.base < index <= log.last for index in self.indexes)
        found = [log.between(index, index)[0] for index in self.indexes] if there else []
        whole = there and all(kind == COMMAND for _, kind, _ in found)
        return [data for _, _, data in found] if whole else None


class Activity:
    """The present work of a member's machine. Any thread may read it."""

    __slots__ = ("began", "failed", "slow", "what")

    def __init__(self) -> None:
        self.what: Any = None  # an index with its entry, a function, or None
        self.began = 0.0
        self.slow: tuple[str, float] | None = None  # the latest that took long, and its seconds
        self.failed = "none"  # the latest command that failed, and why

    def metrics(self, now: float) -> dict[str, tuple[str, float] | None]:
        """Return the present command or query, and the latest that took long."""
        what, began = self.what, self.began
        busy = None if what is None else (activity_text(what), max(0.0, now - began))
        return {"busy": busy, "slow": self.slow}

    def note(self, what: Any, seconds: float) -> None:
        """Keep a command or query that took long."""
        self.slow = (activity_text(what), seconds)


def activity_text(what: Any) -> str:
    """Return a text that names a command or a query."""
    match what:
        case (int(index), bytes(data)):
            command = read_command(data)
            try:
                return f"the command {index}: {shown(decode(command.body), 200)}"
            except DecodeError as error:
                return f"the command {index}: {error}"
        case _:
            return f"the query {shown(what, 200)}"


@dataclass(slots=True)
class Lead:
    """Begin or cease to do what the machine wants."""

    leads: bool
    leader: str | None


@dataclass(slots=True)
class Taken:
    """The state after ``index`` as bytes, for the member."""

    index: int
    data: bytes


@dataclass(slots=True)
class Event:
    """A command that the leader makes, for the member. ``kind`` is as in ``Command``."""

    kind: str
    value: Any
    caller: Piped | None = None


@dataclass(slots=True)
class Digest:
    """A checksum of the state after ``index``, for the member."""

    index: int
    digest: int


@dataclass(frozen=True, slots=True)
class TimerDue:
    """A timer of the machine, due at this time."""

    name: Any
    due: float


@dataclass(slots=True)
class Setup:
    """The arguments of an applier."""

    cluster: str
    member: Pid
    machine: type[Machine[Any]]
    config: Any
    version: int  # of the machine, when the cluster was started
    snapshot: Snapshot  # or a later checkpoint
    replayed: int  # the last entry that was applied before the restart
    uid: str
    checkpoints: Checkpoints
    activity: Activity
    timings: Timings
    addresses: Addresses


class Applier(GenServer["Applying"]):
    """The process."""

    kind = "pooled"

    def init(self, arg: Setup) -> Ok["Applying"]:
        return Ok(Applying(arg))

    def handle_cast(self, request: Any, state: "Applying") -> None:
        match request:
            case Batch():
                state.apply(request)
            case Query():
                state.query(request)
            case AuxCommand():
                state.run_aux(request)
            case Snapshot():
                state.load(request)
            case Lead(leads, leader):
                state.leader = leader
                state.lead(leads)
            case _:
                pass

    def handle_info(self, message: Any, state: "Applying") -> None:
        match message:
            case Down(ref, _, reason):
                state.down(ref, reason)
            case Writable(node):
                state.backlog.resume(node)
            case TimerDue():
                state.due(message)
            case NodeUp(node):
                state.node_changed(node, True)
            case NodeDown(node):
                state.node_changed(node, False)
            case "tick":
                state.tick()
            case _:
                pass

    def terminate(self, reason: Any, state: "Applying") -> None:
        if reason == EOL:
            state.want("state_enter", lambda machine: machine.state_enter("eol", state.state))
        elif reason == SHUTDOWN:
            state.take_checkpoint()


def answer_of(reply: Any) -> tuple[str, Any]:
    """Return what happened to a command, and the reply or error."""
    if isinstance(reply, Failure):
        return "unknown" if reply.unknown else "failed", reply.error
    return "ok", reply


def end(applier: Pid, reason: Any) -> None:
    """Stop an applier with the reason of its member, in order.

    One that is busy for too long ends without a checkpoint.
    """
    with contextlib.suppress(CallExit, CallTimeout):
        gen_server.stop(applier, reason, STOP_TIMEOUT)


def why_unreadable(body: bytes) -> str | None:
    """Return why a command cannot be read on this node, or None.

    A command in the log that no member can read would stop the whole cluster.
    """
    if CLASSES.match(body):
        try:
            decode(body)
        except DecodeError as error:
            return f"the leader cannot read the command: {error}"
    return None


class Applying:
    """The replicated state, the queries that wait, and what the leader does for the machine."""

    def __init__(self, setup: Setup) -> None:
        self.cluster, self.member = setup.cluster, setup.member
        self.node = current().node
        self.replicated = Replicated(
            setup.machine(), setup.config, encode_released, decode, setup.version
        )
        self.replicated.ends_caller = ends_caller
        self.term = 0
        self.leads = False
        self.leader: str | None = None
        self.waiting: list[Query] = []
        self.backlog = Backlog(self.cluster)
        self.monitors: dict[Pid | str, Ref | None] = {}  # None for a node, which needs no monitor
        self.ticks = False
        current().node.connections.watch(current())
        self.timers: dict[Any, tuple[float, Ref]] = {}
        self.weight = 0
        self.snapshot_entries = setup.timings.snapshot_entries
        self.snapshot_bytes = setup.timings.snapshot_bytes
        self.replayed = setup.replayed
        self.members = setup.snapshot.members  # as of the last applied entry
        self.addresses = setup.addresses
        self.uid, self.checkpoints = setup.uid, setup.checkpoints
        self.activity = setup.activity
        self.covered = 0  # the last entry that a snapshot or checkpoint covers
        self.copies: set[type[MachineEffect]] = set()  # copies of the state that the machine wants
        self.cursor = 0  # the greatest index of a ``ReleaseCursor``
        self.wants = False  # the latest batch may have changed timers or monitors
        self.spreads = False  # another member must act on what was applied
        if setup.snapshot.data:
            self.load(setup.snapshot)
        self.aux = self.replicated.machine.init_aux(self.cluster)
        self.keep_ticking()

    @property
    def state(self) -> Any:
        """The replicated state."""
        return self.replicated.state

    def load(self, snapshot: Snapshot) -> None:
        """Replace the state by that of a snapshot."""
        try:
            self.replicated.load(snapshot.data)
        except (DecodeError, MachineTooOld) as error:
            self.report_unreadable(snapshot.index, error)
            raise
        self.term, self.weight = snapshot.term, 0
        self.members, self.covered = snapshot.members, snapshot.index
        self.answer_waiting()

    def apply(self, batch: Batch) -> None:
        """Apply entries, and answer their callers."""
        self.activity.began, self.wants = self.node.clock.now(), False
        piped: Replies = {}
        if len(batch.entries) == 1:  # its answer leaves at once, before the rest of the work
            self.apply_some(batch, 0, piped)
        else:
            at = 0
            while at < len(batch.entries):
                with Together():
                    at = self.apply_some(batch, at, piped)
        self.activity.what = None
        for pid, replies in piped.items():
            self.notify(pid, Applied(self.leader, tuple(replies)))
        if self.wants or self.timers or self.monitors:
            self.keep_up()
        self.answer_waiting()
        if self.weight >= self.snapshot_bytes:
            self.copy_state()
        if self.copies or self.cursor:
            self.copy_as_wanted()
        if self.spreads:
            self.spreads = False
            gen_server.cast(self.member, "spread")

    def apply_some(self, batch: Batch, at: int, piped: Replies) -> int:
        """Apply a share of a batch, from this place on; return the place of the next share."""
        replicated, activity, clock = self.replicated, self.activity, self.node.clock.now
        share, callers = batch.entries[at : at + ANSWERS_AT_ONCE], batch.callers
        posted: dict[Pid, Answers] = defaultdict(list)
        until, index = activity.began + ANSWER_DELAY, batch.first + at
        for index, (term, kind, data) in enumerate(share, batch.first + at):
            self.term = term
            if kind != COMMAND:
                if kind == MEMBERS:
                    self.members = read_membership(data)
                replicated.index = index
                continue
            self.weight += len(data)
            activity.what = (index, data)
            command = read_command(data)
            try:
                outcome = replicated.apply(index, term, command)
            except (DecodeError, MachineTooOld) as error:
                self.report_unreadable(index, error)
                raise
            caller = callers.get(index)
            if command.answer:
                caller = self.chosen(command.answer, caller, index > self.replayed)
            answered = caller is not None and self.answer_command(caller, outcome, posted, piped)
            if isinstance(outcome.reply, Failure):
                activity.failed = f"the entry {index}, with {outcome.reply.error}"
                if not answered and batch.leads and index > self.replayed:
                    self.report_failure(index, data, outcome.reply)
            if command.kind or outcome.effects:
                self.follow_up(command, outcome.effects, batch.leads, index > self.replayed)
            if not index % self.snapshot_entries:
                self.copy_state(compare=True)
            now = clock()
            if now - activity.began > SLOW_COMMAND:
                activity.note((index, data), now - activity.began)
            activity.began = now
            if now > until:
                break
        for courier, answers in posted.items():
            self.backlog.send(
                courier.node, send_if_connected, courier, pack((self.leader, answers))
            )
        return index + 1 - batch.first

    def answer_command(
        self, caller: Caller, outcome: Outcome, posted: dict[Pid, Answers], piped: Replies
    ) -> bool:
        """Answer a caller, or add the answer to those that leave together.

        Returns False if the caller wants no answer.
        """
        if isinstance(caller, Posted):
            if outcome.data:
                posted[caller.courier].append((caller.tag, "ok", outcome.data))
            else:
                what, value = answer_of(outcome.reply)
                posted[caller.courier].append((caller.tag, what, encode_released(value)))
        elif isinstance(caller, From):
            if outcome.data:
                self.reply(caller, pack((self.leader, outcome.data)))
            else:
                self.answer(caller, outcome.reply)
        elif caller.correlation is None:
            return False
        else:
            piped.setdefault(caller.pid, []).append((caller.correlation, own_copy(outcome.reply)))
        return True

    def follow_up(
        self, command: Command, effects: Sequence[MachineEffect], leads: bool, new: bool
    ) -> None:
        """Carry out the effects of a command, and drop the monitor or timer that led to it."""
        self.wants = True
        if command.kind:
            self.forget_cause(command)
        self.do_all(effect for effect in effects if self.is_mine(effect, leads, new))

    def report_failure(self, index: int, data: bytes, failure: Failure) -> None:
        """Report a command that failed, and whose failure nobody else learns."""
        what = activity_text((index, data))
        LOG.error("%s: %s has failed: %s", self.cluster, what, failure.error)

    def report_unreadable(self, index: int, error: Exception) -> None:
        """Report a command or a snapshot that this node cannot use, as it lacks the code."""
        LOG.critical(
            "%s: this member cannot go on at the entry %d: %s. It stays down until the code is "
            "there; then call ra.restart_server(%r)",
            self.cluster,
            index,
            text_of(error),
            self.cluster,
        )

    def chosen(self, answer: bytes, caller: Caller | None, new: bool) -> Caller | None:
        """Return the caller if this member answers it, because that was chosen or no other can."""
        from_, node = decode(answer)
        if self.addresses.name_of(node) not in self.members.names:
            return caller
        if node != self.node.name:
            self.spreads |= caller is not None
            return None
        return from_ if new else None

    def answer(self, caller: From, reply: Any) -> None:
        """Answer the caller of a command."""
        self.reply(caller, (*answer_of(reply), self.leader))

    def reply(self, caller: From, answer: Any) -> None:
        """Answer a call, without waiting for a busy node."""
        self.backlog.send(caller.pid.node, self.reply_now, caller, answer)

    def reply_now(self, caller: From, answer: Any) -> None:
        """Answer a call, with an error if the answer cannot be sent."""
        try:
            gen_server.reply(caller, answer)
        except NotSendable as error:
            gen_server.reply(caller, ("failed", str(error), self.leader))

    def notify(self, pid: Pid, message: Applied) -> None:
        """Send the results of pipelined commands."""
        try:
            self.backlog.send(pid.node, send_if_connected, pid, message)
        except NotSendable as error:
            LOG.error("%s: the replies for %r cannot be sent: %s", self.cluster, pid, error)

    # Copies of the state.

    def copy_state(self, compare: bool = False) -> None:
        """Take a snapshot, or a checkpoint if the machine keeps its log.

        ``compare``: all members do so at the same index, and compare what they have.
        """
        keeps_log = self.replicated.machine.keeps_log
        data = self.take_checkpoint() if keeps_log else self.take_snapshot()
        if compare and data is not None:
            gen_server.cast(self.member, Digest(self.replicated.index, zlib.crc32(data)))

    def copy_as_wanted(self) -> None:
        """Take the copies that the machine has asked for, one for many requests."""
        if ReleaseCursor in self.copies:
            self.take_snapshot()
        elif Checkpoint in self.copies:
            self.take_checkpoint()
        self.copies.clear()
        if self.cursor:
            self.release(self.cursor)
            self.cursor = 0

    def saved(self) -> bytes | None:
        """Return a copy of everything; None if it cannot be encoded."""
        self.weight = 0
        try:
            return self.replicated.save()
        except Exception as error:  # noqa: BLE001 - the class of a value may raise anything
            index, text = self.replicated.index, text_of(error)
            LOG.error(
                "%s: the state after the entry %d cannot be stored, so the log grows: %s",
                self.cluster,
                index,
                text,
            )
            return None

    def take_snapshot(self) -> bytes | None:
        """Give the member a copy of the state, which replaces the log up to here."""
        data = self.saved()
        if data is not None:
            self.covered = self.replicated.index
            gen_server.cast(self.member, Taken(self.covered, data))
            self.forget(self.covered)
        return data

    def take_checkpoint(self) -> bytes | None:
        """Write a copy of the state to the disk beside the log, unless there is a newer one."""
        index = self.replicated.index
        if index <= self.covered:
            return None
        data = self.saved()
        if data is not None:
            one = Snapshot(index, self.term, self.members, data)
            most = MAX_CHECKPOINTS if self.replicated.machine.keeps_log else 1
            try:
                self.checkpoints.keep(self.cluster, self.uid, one, most)
                self.covered = index
            except OSError as error:  # a full disk: the log has it all
                LOG.warning("%s: no checkpoint at %d: %s", self.cluster, index, error)
        return data

    def release(self, cursor: int) -> None:
        """Make the latest checkpoint up to an index the snapshot."""
        found = self.checkpoints.latest(self.cluster, self.uid, cursor)
        if found is not None:
            gen_server.cast(self.member, Taken(found.index, found.data))
            self.forget(found.index)

    def forget(self, index: int) -> None:
        """Remove the checkpoints that a snapshot replaces."""
        try:
            self.checkpoints.forget(self.cluster, index)
        except OSError as error:
            LOG.warning("%s: a checkpoint remains: %s", self.cluster, error)

    # Queries.

    def query(self, query: Query) -> None:
        """Answer a query now, or when its index is applied."""
        if query.index > self.replicated.index:
            self.waiting.append(query)
            return
        activity, clock = self.activity, self.node.clock
        activity.began, activity.what = clock.now(), query.function
        try:
            value = query.function(self.replicated.state)
            if self.node.is_here(query.caller.pid):
                value = own_copy(value)
            self.reply(query.caller, ("ok", value, self.replicated.index, self.term, self.leader))
        except BaseException as error:  # it belongs to the caller
            if ends_caller(error):
                raise
            self.reply(query.caller, ("failed", error_text(error), self.leader))
        activity.what, seconds = None, clock.now() - activity.began
        if seconds > SLOW_COMMAND:
            activity.note(query.function, seconds)

    def answer_waiting(self) -> None:
        """Answer the queries whose index is applied now."""
        if self.waiting:
            waiting, self.waiting = self.waiting, []
            for query in waiting:
                self.query(query)

    # The leader's part.

    def is_mine(self, effect: MachineEffect, leads: bool, new: bool) -> bool:
        """Return whether this member carries out the effect of a command."""
        node = None
        match effect:
            case Checkpoint() | ReleaseCursor():
                return True
            case Aux():
                return new
            case SendMessage(Pid() | At() as to) if effect.local:
                node = to.node
            case ReadLog():
                node = effect.node
            case _:
                pass
        if node is None or self.addresses.name_of(node) not in self.members.names:
            return leads
        self.spreads |= leads and node != self.node.name
        return new and node == self.node.name

    def do_all(self, effects: Iterable[MachineEffect]) -> None:
        """Carry out effects in their order."""
        for effect in effects:
            self.do(effect)

    def do(self, effect: MachineEffect) -> None:
        """Carry out an effect of the machine. An error is reported, and harms nobody."""
        try:
            match effect:
                case SendMessage():
                    self.send(effect)
                case Call(function, args):
                    function(*args)
                case AppendCommand(command, pid, correlation):
                    if not (pid is None or isinstance(pid, Pid)):
                        raise BadArgument("expected a Pid for notify")
                    caller = None if pid is None else Piped(pid, correlation)
                    gen_server.cast(self.member, Event("", command, caller))
                case Aux(command):
                    self.run_aux(AuxCommand(command))
                case ReadLog():
                    self.read_log(effect)
                case ReleaseCursor(int(index)):
                    self.cursor = max(self.cursor, index)
                case Checkpoint() | ReleaseCursor():
                    self.copies.add(type(effect))
                case Demonitor(target):
                    self.drop_monitor(target)  # a new one may follow
                case _:
                    pass  # timers and monitors: ``keep_up``
        except BaseException as error:  # a function of the machine may raise anything
            if ends_caller(error):
                raise
            LOG.error("%s: the effect %s raised: %s", self.cluster, shown(effect), text_of(error))

    def send(self, effect: SendMessage) -> None:
        """Send a message, in the form that the machine wants."""
        to, message = effect.to, effect.message
        if effect.event:
            message = MachineEvent(At(self.cluster, self.node.name), message)
        if not isinstance(to, (Pid, Ref, At)):
            to = gen_server.whereis(to) or to
        node = to.node if isinstance(to, (Pid, Ref, At)) else self.node.name
        send = cast_if_connected if effect.cast else send_if_connected
        self.backlog.send(node, send, to, message)

    def read_log(self, effect: ReadLog) -> None:
        """Give commands of the log to the machine's function, and carry out what it returns."""
        if not all(is_whole(index, 1) for index in effect.indexes):
            raise BadArgument("expected the indexes of commands")
        request: Any = ReadEntries(tuple(effect.indexes))
        found = gen_server.call(self.member, request, timeout=READ_TIMEOUT)
        if found is None:
            LOG.warning("%s: not all of %s are in the log", self.cluster, shown(effect.indexes))
            return
        commands = [decode(read_command(data).body) for data in found]
        self.do_all(checked_effects("the function of ReadLog", effect.function(commands)))

    @property
    def role(self) -> Role:
        """The role as the machine sees it."""
        return "leader" if self.leads else "follower"

    def lead(self, leads: bool) -> None:
        """Begin or cease to keep timers and monitors."""
        before, self.leads = self.leads, leads
        self.keep_up()
        if before != leads:
            self.want("state_enter", lambda machine: machine.state_enter(self.role, self.state))
        self.keep_ticking()

    def keep_ticking(self) -> None:
        """Call ``tick`` about once a second, if the machine has a use for it here."""
        own: Any = type(self.replicated.machine)
        base: Any = Machine
        needed = own.handle_aux is not base.handle_aux or (self.leads and own.tick is not base.tick)
        if needed and not self.ticks:
            self.ticks = True
            process.send_after(current().pid, "tick", TICK_INTERVAL)

    def tick(self) -> None:
        """Call the machine's ``tick`` on the leader, and ``handle_aux`` on every member."""
        self.ticks = False
        self.keep_ticking()
        if self.leads:
            self.want("tick", lambda machine: machine.tick(self.node.clock.wall(), self.state))
        self.run_aux(AuxCommand("tick"))

    def want(self, name: str, callback: Callable[[Machine[Any]], Sequence[MachineEffect]]) -> None:
        """Carry out what a callback of the machine returns, if the member leads."""
        machine = self.replicated.machine
        name = f"{type(machine).__qualname__}.{name}"
        try:
            effects = checked_effects(name, callback(machine))
        except BaseException as error:  # it is reported, and harms nobody
            if ends_caller(error):
                raise
            LOG.error("%s: %s raised: %s", self.cluster, name, text_of(error))
            return
        if self.leads:
            self.do_beside_log(name, effects)

    def do_beside_log(self, name: str, effects: Sequence[MachineEffect]) -> None:
        """Carry out effects that no command has, so that they cannot change what is replicated."""
        for effect in effects:
            if isinstance(effect, Monitor) and effect.pid in self.replicated.monitors:
                continue  # the machine asks for it again, which is needed in ra
            if isinstance(effect, (Timer, Monitor, Demonitor)):
                LOG.error("%s: %s: only apply may return %s", self.cluster, name, shown(effect))
            else:
                self.do(effect)
        self.copy_as_wanted()

    def run_aux(self, request: AuxCommand) -> None:
        """Give a command to the machine's ``handle_aux``, and carry out what it returns."""
        machine = self.replicated.machine
        name = f"{type(machine).__qualname__}.handle_aux"
        names, index = self.members.names, self.replicated.index
        meta = AuxMeta(self.cluster, self.role, self.leader, names, index, self.term)
        reply: Any
        try:
            result = machine.handle_aux(meta, request.command, self.aux, self.state)
            self.aux, reply, effects = checked_result(name, result)
        except BaseException as error:  # it belongs to the caller, if there is one
            if ends_caller(error):
                raise
            reply, effects = Failure(error_text(error)), ()
            if request.caller is None:
                LOG.error("%s: %s raised: %s", self.cluster, name, reply.error)
        if request.caller is not None:
            self.answer(request.caller, reply)
        self.do_beside_log(name, effects)

    def node_changed(self, name: str, up: bool) -> None:
        """Make a command of the coming or going of a node that the machine monitors."""
        if self.leads and name in self.replicated.monitors:
            gen_server.cast(self.member, Event("node", (name, up)))

    def keep_up(self) -> None:
        """Compare the timers and monitors of the state with those that run here."""
        wanted = self.replicated.monitors if self.leads else {}
        for target in [one for one in self.monitors if one not in wanted]:
            self.drop_monitor(target)
        for target in wanted:
            if target in self.monitors:
                continue
            if isinstance(target, Pid):
                self.monitors[target] = process.monitor(target)
            else:
                self.monitors[target] = None
                here = target == self.node.name
                self.node_changed(target, here or self.node.connections.sees(target))
        timers = self.replicated.timers if self.leads else {}
        for name in [name for name, (due, _) in self.timers.items() if timers.get(name) != due]:
            self.drop_timer(name)
        for name, due in timers.items():
            if name not in self.timers:
                after = max(0.0, due - self.node.clock.wall())
                ref = process.send_after(current().pid, TimerDue(name, due), after)
                self.timers[name] = (due, ref)

    def drop_monitor(self, target: Pid | str) -> None:
        """End the monitor of a process or node, if there is one."""
        ref = self.monitors.pop(target, None)
        if ref is not None:
            process.demonitor(ref, flush=True)

    def drop_timer(self, name: Any) -> None:
        """Cancel a timer, if there is one."""
        if name in self.timers:
            process.cancel_timer(self.timers.pop(name)[1])

    def forget_cause(self, command: Command) -> None:
        """Drop the monitor or timer that led to a command: the machine may ask for it again."""
        what, _ = decode(command.body)
        if command.kind == "down":
            self.drop_monitor(what)
        elif command.kind == "timeout":
            self.drop_timer(what)

    def down(self, ref: Ref, reason: Any) -> None:
        """Make a command of the end of a process."""
        for watched, known in self.monitors.items():
            if known == ref:
                try:
                    encode_released(reason)
                except NotSendable as error:  # as a process of another node learns it
                    reason = ("not_sendable", str(error))
                gen_server.cast(self.member, Event("down", (watched, reason)))
                return

    def due(self, timer: TimerDue) -> None:
        """Make a command of a timer that has fired."""
        known = self.timers.get(timer.name)
        if known is not None and known[0] == timer.due:
            gen_server.cast(self.member, Event("timeout", (timer.name, timer.due)))
