"""The process that runs a member's machine.

It is apart from the member's own process, so a command or a query that takes long delays neither
heartbeats nor elections. It answers callers itself.

On the leader it also does what the machine wants: it sends messages, and turns timers and the ends
of monitored processes into commands. Timers and monitors are part of the replicated state, so the
next leader goes on with them.

A committed entry waits here until its result is known to be the same on all members: see
``_agreement.py``.

When the member stops gracefully, the process writes a checkpoint. A restart then applies nothing
again.
"""

import contextlib
import logging
import zlib
from collections import defaultdict, deque
from collections.abc import Callable, Generator, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from otpy.behaviours import gen_server
from otpy.behaviours.gen_server import GenServer
from otpy.behaviours.results import Ok
from otpy.distribution.codec import (
    PLAIN,
    DecodeError,
    decode,
    decode_exact,
    encode_released,
    encode_stored,
    shares_objects,
)
from otpy.machines.raft_commands import BOOKKEEPING, Command, read_command, read_verdict
from otpy.machines.raft_log import Log, Snapshot
from otpy.machines.raft_messages import COMMAND, MEMBERS, Entry, pack, read_membership
from otpy.machines.raft_state import Timings
from otpy.machines.replicated import (
    LATER,
    AppendCommand,
    Aux,
    AuxMeta,
    Call,
    Checkpoint,
    Demonitor,
    Failure,
    Machine,
    MachineEffect,
    MachineTooOld,
    Monitor,
    Outcome,
    Raised,
    ReadLog,
    ReleaseCursor,
    Replicated,
    Role,
    SendMessage,
    Timer,
    checked_effects,
    checked_result,
    error_text,
)
from otpy.ra._addresses import Addresses
from otpy.ra._agreement import Agreement, stopped_problem
from otpy.ra._backlog import Backlog, Writable
from otpy.ra._checkpoints import MAX_CHECKPOINTS, Checkpoints
from otpy.ra._formats import Origin, for_earlier_release, is_current
from otpy.ra._unchanged import Analysis
from otpy.ra._watches import TimerDue, Watches
from otpy.runtime import process
from otpy.runtime._current import current, ends_caller
from otpy.runtime.delivery import Together
from otpy.runtime.logger import logger
from otpy.runtime.problems import Problem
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
read_copy = msgspec.msgpack.Decoder(tuple[int, int, bytes, bytes]).decode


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
        return decode(encode_stored(value))
    except (NotSendable, DecodeError):
        return value  # only a process of this node can get it


class Batch(msgspec.Struct):
    """Apply entries. ``callers`` wait for the results of some, by index."""

    first: int
    entries: list[Entry]
    leads: bool
    callers: dict[int, Caller | None] = {}
    commands: list[Command | None] = []  # the entries as the applier has read them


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
class FailCommand:
    """Declare a command failed about which the leader cannot decide."""

    index: int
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

    __slots__ = ("began", "failed", "settled", "slow", "stopped", "what")

    def __init__(self) -> None:
        self.what: Any = None  # an index with its entry, a function, or None
        self.began = 0.0
        self.slow: tuple[str, float] | None = None  # the latest that took long, and its seconds
        self.failed = "none"  # the latest command that failed, and why
        self.settled = -1  # the last entry that was applied; -1 as long as the cluster has format 1
        self.stopped: str | None = None  # why the member applies no commands

    @property
    def format(self) -> int:
        """The format of the cluster."""
        return 1 if self.settled < 0 else 2

    def metrics(self, now: float) -> dict[str, Any]:
        """Return the present command or query, the latest that took long, and why it stands."""
        what, began = self.what, self.began
        busy = None if what is None else (activity_text(what), max(0.0, now - began))
        return {"busy": busy, "slow": self.slow, "stopped": self.stopped, "format": self.format}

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
    term: int


@dataclass(slots=True)
class Taken:
    """The state after ``index`` as bytes, for the member."""

    index: int
    data: bytes


@dataclass(slots=True)
class Event:
    """A command that the leader makes, for the member. ``kind`` is as in ``Command``.

    With a ``term`` it is dropped unless the member still leads in that term.
    """

    kind: str
    body: bytes
    caller: Piped | None = None
    term: int = 0


@dataclass(slots=True)
class Setup:
    """The arguments of an applier."""

    cluster: str
    member: Pid
    origin: Origin
    code: bytes  # the digest of the machine's code
    snapshot: Snapshot  # or a later checkpoint
    is_checkpoint: bool
    replayed: int  # the last entry that was committed before the restart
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
                state.receive(request)
            case Query():
                state.query(request)
            case AuxCommand():
                state.run_aux(request)
            case Snapshot():
                state.install(request)
            case Lead():
                state.role_changed(request)
            case FailCommand(index, From() as caller):
                state.reply(caller, ("done", state.agreement.fail_by_hand(index), state.leader))
            case (str(), *_):
                state.agreement.hear(request)
            case _:
                pass

    def handle_info(self, message: Any, state: "Applying") -> None:
        match message:
            case Down(ref, _, reason):
                state.watches.down(ref, reason)
            case Writable(node):
                state.backlog.resume(node)
            case TimerDue():
                state.watches.due(message)
            case NodeUp(node):
                state.watches.node_changed(node, True)
            case NodeDown(node):
                state.watches.node_changed(node, False)
                state.agreement.node_down(node)
            case "tick":
                state.tick()
            case "check":
                state.agreement.check()
            case _:
                pass

    def terminate(self, reason: Any, state: "Applying") -> None:
        if reason == EOL:
            state.want("state_enter", lambda machine: machine.state_enter("eol", state.state))
        elif reason == SHUTDOWN:
            state.take_checkpoint(again=state.agreement.seal() and bool(state.queue))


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


class Applying:
    """The replicated state, the entries and queries that wait, and what the leader does."""

    def __init__(self, setup: Setup) -> None:
        self.cluster, self.member, self.origin = setup.cluster, setup.member, setup.origin
        self.node = current().node
        self.activity = setup.activity
        self.uid, self.checkpoints = setup.uid, setup.checkpoints
        stopped_problem(self.node, self.cluster).clear()
        with self.reporting_old_code(0):
            self.replicated = Replicated(
                self.origin.machine(),
                LATER,
                encode_stored,
                decode_exact,
                self.origin.version,
                encode_released,
            )
        self.replicated.ends_caller = ends_caller
        self.replicated.changed_nothing = self.analysis = Analysis(self.origin.machine)
        self.verdicts = self.replicated.verdicts
        self.agreement = Agreement(self, setup.code)
        self.watches = Watches(self.replicated, self.propose_value)
        self.queue: deque[Batch] = deque()  # with entries that are committed, and not yet applied
        self.unread: Snapshot | None = None  # the snapshot that they follow, if it cannot be read
        self.offered: Snapshot | None = None  # the leader's state, for a member that has stopped
        self.skipped: set[int] = (
            set()
        )  # commands that have failed, until their verdicts are applied
        self.loaded = 0  # the index of the last snapshot that was read
        self.diverged = False  # the state is wrong
        self.term = 0
        self.leads = False  # it leads, and has applied all entries of earlier terms
        self.leader: str | None = None
        self.waiting: list[Query] = []
        self.backlog = Backlog(self.cluster)
        self.ticks = False
        self.node.connections.watch(current())
        self.weight = 0
        self.progress_at = 0.0  # when an entry was applied last
        self.snapshot_entries = setup.timings.snapshot_entries
        self.snapshot_bytes = setup.timings.snapshot_bytes
        self.replayed = setup.replayed
        self.members = setup.snapshot.members  # as of the last applied entry
        self.addresses = setup.addresses
        self.covered = 0  # the last entry that a snapshot or checkpoint covers
        self.copies: set[type[MachineEffect]] = set()  # copies of the state that the machine wants
        self.cursor = 0  # the greatest index of a ``ReleaseCursor``
        self.spreads = False  # another member must act on what was applied
        if self.origin.format == 2:
            self.replicated.use_format_2()
        if setup.is_checkpoint:
            self.load(setup.snapshot)  # if this raises, the member starts with its log
        else:
            self.install(setup.snapshot)
        self.aux = self.replicated.machine.init_aux(self.cluster)
        self.keep_ticking()

    @property
    def state(self) -> Any:
        """The replicated state."""
        return self.replicated.state

    @property
    def nodes(self) -> tuple[str, ...]:
        """The nodes of the members, as of the last applied entry."""
        return self.addresses.nodes_of(self.members.names)

    @contextlib.contextmanager
    def reporting_old_code(self, index: int) -> Generator[None, None, None]:
        """Report it if the member ends because the cluster uses a newer version of the machine."""
        try:
            yield
        except MachineTooOld as error:
            self.report_old_code(index, error)
            raise

    def report_old_code(self, index: int, error: MachineTooOld) -> None:
        """Report that the member needs a newer version of the machine."""
        stopped_problem(self.node, self.cluster).report(
            f"{self.cluster}: this member cannot go on at the entry {index}: {error}. It stays "
            "down until its node is started with that code; if the node has it already, then call "
            f"ra.restart_server({self.cluster!r})",
            logging.CRITICAL,
        )

    def stop_unreadable(self, index: int, what: str, error: DecodeError) -> None:
        """Stop at a value for which this node lacks the code."""
        self.agreement.stop(
            index,
            f"{what} cannot be read: {error}. Nothing is lost, and the member goes on as soon as "
            "this node has the code",
        )

    # Snapshots that arrive.

    def install(self, snapshot: Snapshot) -> None:
        """Go on from a snapshot, in place of the entries that wait; or stop until it is read."""
        if snapshot is not self.unread:
            self.queue.clear()
            self.verdicts.received, self.members = snapshot.index, snapshot.members
            self.verdicts.last_verdict = max(self.verdicts.last_verdict, snapshot.index)
        self.agreement.raised = None
        try:
            with self.reporting_old_code(snapshot.index):
                self.load(snapshot)
        except DecodeError as error:
            self.unread = snapshot
            self.stop_unreadable(
                snapshot.index, "the snapshot" if snapshot.data else "config", error
            )

    def load(self, snapshot: Snapshot) -> None:
        """Replace the state by that of a snapshot. Raises ``DecodeError`` without a change."""
        if snapshot.data:
            self.replicated.load(snapshot.data)
        else:
            self.replicated.begin(decode_exact(self.origin.config))
            self.report_shared()
        self.verdicts.received = max(self.verdicts.received, snapshot.index)
        self.verdicts.forget_until(snapshot.index)
        self.term, self.weight, self.members = snapshot.term, 0, snapshot.members
        self.covered = self.loaded = snapshot.index
        self.unread, self.diverged = None, False
        self.publish()
        self.agreement.go_on()
        self.answer_waiting()

    def send_copy(self, member: str) -> None:
        """Send the state to a member that cannot apply a command."""
        if self.replicated.format == 2 and (data := self.saved()) is not None:
            copy = pack((self.replicated.index, self.term, pack(self.members), data))
            to = At(self.cluster, member)
            self.backlog.send(member, send_if_connected, to, ("ra_copy", self.uid, copy))

    def adopt(self, data: bytes) -> None:
        """Go on from the leader's state, in place of commands that this member cannot apply."""
        try:
            index, term, members, state = read_copy(data)
            self.offered = Snapshot(index, term, read_membership(members), state)
        except ValueError:
            return  # no member has sent that
        self.advance()

    @property
    def unread_index(self) -> int:
        """The index of the snapshot that cannot be read, or 0."""
        return 0 if self.unread is None else self.unread.index

    def take_offered(self, copy: Snapshot) -> None:
        """Load the leader's state, now that the own log has its last entry."""
        self.offered = None
        needed = self.agreement.stopped and not self.agreement.term and not self.diverged
        if needed and copy.index > max(self.replicated.index, self.unread_index):
            try:
                self.load(copy)
            except (DecodeError, MachineTooOld):
                return  # the member has said which code it lacks
            text = "%s: this member goes on from the leader's state after the entry %d"
            LOG.warning(text, self.cluster, copy.index)
            self.covered = 0
            self.copy_state()

    # Entries.

    def receive(self, batch: Batch) -> None:
        """Take committed entries, and apply them as far as their results are settled."""
        batch.commands = self.verdicts.receive(batch.first, batch.entries)
        self.queue.append(batch)
        self.advance()

    def retry(self) -> None:
        """Try again what has stopped the member."""
        if self.unread is not None:
            self.install(self.unread)
        self.advance(again=True)

    def advance(self, again: bool = False) -> None:
        """Apply the entries that wait, and answer their callers. ``again``: even if stopped."""
        agreement, queue, replicated = self.agreement, self.queue, self.replicated
        if agreement.term and not agreement.deciding:
            agreement.deciding = agreement.term in self.verdicts.codes
        if self.offered is not None and self.offered.index <= self.verdicts.received:
            self.take_offered(self.offered)
        before = replicated.index
        held = (agreement.stopped or agreement.raised) and not again
        usable = self.unread is None and not self.diverged
        if queue and usable and (not held or before + 1 in self.verdicts.failed):
            self.apply_queue()
        if replicated.index != before:
            self.finish()
        agreement.after_applying(bool(queue), bool(self.waiting))

    def apply_queue(self) -> None:
        """Apply entries until one has to wait."""
        agreement, queue, replicated = self.agreement, self.queue, self.replicated
        self.activity.began = self.node.clock.now()
        piped: Replies = {}
        while queue and not self.diverged:
            batch = queue[0]
            at = replicated.index + 1 - batch.first
            if at >= len(batch.entries):
                queue.popleft()
                continue
            if len(batch.entries) == 1:  # its answer leaves at once, before the rest of the work
                goes_on = self.apply_some(batch, at, piped)
            else:
                with Together():
                    goes_on = self.apply_some(batch, at, piped)
            if agreement.compare_index == replicated.index > 0:
                agreement.share_digest()
            if not goes_on:
                break
        self.activity.what = None
        for pid, replies in piped.items():
            self.notify(pid, Applied(self.leader, tuple(replies)))

    def finish(self) -> None:
        """Do what follows from the entries that were applied."""
        self.progress_at = self.activity.began
        self.publish()
        self.answer_waiting()
        if 0 < self.verdicts.last_unnamed <= self.activity.settled:
            self.verdicts.last_unnamed = 0
            self.copy_state()  # in place of the entries that have fields by position
        elif self.weight >= self.snapshot_bytes:
            self.copy_state()
        if self.copies or self.cursor:
            self.copy_as_wanted()
        if self.spreads:
            self.spreads = False
            self.agreement.send(None)
            gen_server.cast(self.member, "spread")

    def publish(self) -> None:
        """Let the member write into further commands what is settled."""
        if self.replicated.format == 2:
            self.activity.settled = self.replicated.index

    def apply_some(self, batch: Batch, at: int, piped: Replies) -> bool:
        """Apply a share of a batch, from this place on; return False if an entry has to wait."""
        replicated, activity, clock = self.replicated, self.activity, self.node.clock.now
        agreement, callers, first = self.agreement, batch.callers, batch.first
        end = min(len(batch.entries), at + ANSWERS_AT_ONCE)
        if agreement.compare_index >= first + at:
            end = min(end, agreement.compare_index + 1 - first)
        posted: dict[Pid, Answers] = defaultdict(list)
        until, goes_on = activity.began + ANSWER_DELAY, True
        # Up to here commands need no more than ``attempt``, as most do.
        plain = (
            0 if self.needs_care() else first + end if agreement.deciding else self.verdicts.settled
        )
        share = zip(batch.entries[at:end], batch.commands[at:end], strict=True)
        for index, ((term, kind, data), command) in enumerate(share, first + at):
            if command is None:
                self.pass_entry(index, term, kind, data)
                continue
            activity.what = (index, data)
            outcome: Outcome | None
            try:
                if index <= plain:
                    outcome = replicated.attempt(index, term, command)
                elif (outcome := self.outcome_of(index, term, command)) is None:
                    goes_on = False
                    break
            except (Raised, DecodeError, MachineTooOld) as error:
                self.hold_at(index, term, error)
                goes_on = False
                break
            self.term = term
            self.weight += len(data)
            caller = callers.get(index)
            if command.answer:
                caller = self.chosen(command.answer, caller, index > self.replayed)
            answered = caller is not None and self.answer_command(caller, outcome, posted, piped)
            if isinstance(outcome.reply, Failure):
                activity.failed = f"the entry {index}, with {outcome.reply.error}"
                if not answered and batch.leads and index > self.replayed:
                    self.report_failure(index, data, outcome.reply)
            if command.kind or outcome.effects:
                self.follow_up(command, outcome, batch.leads, index > self.replayed)
                if self.diverged:
                    break
            if not index % self.snapshot_entries:
                self.copy_state(compare=True)
            now = clock()
            if now - activity.began > SLOW_COMMAND:
                activity.note((index, data), now - activity.began)
            activity.began = now
            if now > until:
                break
        for courier, answers in posted.items():
            if not is_current(self.node, courier.node):
                answers = [(tag, what, for_earlier_release(data)) for tag, what, data in answers]
            self.backlog.send(
                courier.node, send_if_connected, courier, pack((self.leader, answers))
            )
        return goes_on

    def pass_entry(self, index: int, term: int, kind: int, data: bytes) -> None:
        """Apply an entry that is no command: a change of members, or the first of a leader."""
        opens, self.replicated.index, self.term = term != self.term, index, term
        if kind == MEMBERS:
            self.members = read_membership(data)
        if opens:
            self.verdicts.forget_before(term)
            self.lead(term == self.agreement.term)
        self.agreement.upgrade()

    def needs_care(self) -> bool:
        """Return whether the next commands may have failed, be tried again, or have format 1."""
        agreement = self.agreement
        return bool(
            self.verdicts.failed
            or agreement.raised
            or agreement.stopped
            or self.activity.settled < 0
        )

    def outcome_of(self, index: int, term: int, command: Command) -> Outcome | None:
        """Apply a command, or return None if it has to wait. Raises as ``attempt`` does."""
        replicated, verdicts, agreement = self.replicated, self.verdicts, self.agreement
        if replicated.format == 1:
            outcome = replicated.apply(index, term, command)
        elif index in verdicts.failed:
            outcome = replicated.fail(index, term, command, verdicts.failed[index])
            self.skipped.add(index)
        elif agreement.deciding or index <= verdicts.settled or command.kind in BOOKKEEPING:
            outcome = replicated.attempt(index, term, command)
        else:
            return None
        if agreement.raised or agreement.stopped:
            agreement.go_on()
        return outcome

    def hold_at(self, index: int, term: int, error: Raised | DecodeError | MachineTooOld) -> None:
        """Wait at a command that this member has not been able to apply."""
        agreement = self.agreement
        if isinstance(error, MachineTooOld):
            self.report_old_code(index, error)
            raise error
        if isinstance(error, Raised):
            agreement.raised = (index, term, error.with_traceback(None))
            self.report_rebuild(error)
        elif self.replicated.format == 2 and agreement.may_decide(index):
            agreement.raised = (index, term, Raised(error_text(error), True, False))
        else:
            self.stop_unreadable(index, "the command", error)

    def report_rebuild(self, raised: Raised) -> None:
        """Say how to make a failed command cheap, if building the state again took long."""
        seconds = self.node.clock.now() - self.activity.began
        if raised.rebuilt and seconds > SLOW_COMMAND:
            LOG.warning(
                "%s: apply raised %s, and building the state again took %.1f s, because %s may "
                "have changed it before. Raise before any change, and set raises_before_changes "
                "= True if the machine does",
                self.cluster,
                raised.error,
                seconds,
                self.analysis.doubt or "apply",
            )

    def diverge(self, index: int, why: str) -> None:
        """Stop for good, because the state is wrong. A restart then applies the log again."""
        self.diverged = True
        self.forget(self.replicated.index)
        replace = f"ra.replace_member({self.cluster!r}, {self.node.name!r})"
        why += f". If a restart with the right code does not help, call on another node: {replace}"
        self.agreement.stop(index, why, retries=False)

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
            if data := outcome.data:
                if not is_current(self.node, caller.pid.node):
                    data = for_earlier_release(data)
                self.reply(caller, pack((self.leader, data)))
            else:
                self.answer(caller, outcome.reply)
        elif caller.correlation is None:
            return False
        else:
            piped.setdefault(caller.pid, []).append((caller.correlation, own_copy(outcome.reply)))
        return True

    def follow_up(self, command: Command, outcome: Outcome, leads: bool, new: bool) -> None:
        """Carry out the effects of a command, and what follows from its kind."""
        kind = command.kind
        if kind == "failed":
            self.check_verdict(read_verdict(command.body)[0])
        elif kind == "version":
            self.note_conversion(outcome.reply)
        elif kind in ("down", "timeout") and self.leads:
            self.watches.renew(kind, decode(command.body)[0])
        for effect in outcome.effects:
            if isinstance(effect, Timer):
                self.watches.update_timer(effect.name)
            elif isinstance(effect, (Monitor, Demonitor)):
                if isinstance(effect, Demonitor):
                    self.watches.drop_monitor(effect.pid)  # a new one may follow
                self.watches.update_monitor(effect.pid)
            elif self.is_mine(effect, leads, new):
                self.do(effect)

    def check_verdict(self, index: int) -> None:
        """Stop if this member has applied a command that a later leader has declared failed."""
        self.verdicts.failed.pop(index, None)
        self.agreement.proposed.discard(("failed", index))
        if index > self.loaded and index not in self.skipped:
            self.diverge(index, "it has applied the command, which has failed on a later leader")
        self.skipped.discard(index)

    def note_conversion(self, reply: Any) -> None:
        """Report it if ``apply`` has raised on ``NewVersion``."""
        problem = Problem(self.node, LOG, "raft_version", self.cluster)
        if isinstance(reply, Failure) and self.replicated.version < self.agreement.version:
            problem.report(
                f"The Raft cluster {self.cluster!r} stays at version {self.replicated.version} of "
                f"its machine, because apply raised on NewVersion: {reply.error}. The state is "
                "unchanged; deploy a corrected conversion",
                logging.ERROR,
            )
        else:
            problem.clear()
        self.keep_ticking()

    def report_failure(self, index: int, data: bytes, failure: Failure) -> None:
        """Report a command that failed, and whose failure nobody else learns."""
        what = activity_text((index, data))
        LOG.error("%s: %s has failed: %s", self.cluster, what, failure.error)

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
        if compare and self.replicated.format == 2:
            self.agreement.compare_if_due(self.node.clock.now(), anyway=True)
        elif compare and data is not None:
            self.agreement.share_checksum(self.replicated.index, zlib.crc32(data))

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
        """Return a copy of everything; None if it cannot be encoded, or is not to be kept."""
        self.weight = 0
        if self.diverged or self.unread is not None:
            return None
        try:
            data = self.replicated.save()
        except Exception as error:  # noqa: BLE001 - the class of a value may raise anything
            self.report_unstorable(error)
            return None
        self.report_unstorable(None)
        self.report_shared()
        return data

    def report_shared(self) -> None:
        """Report it if the copy that was just made has two objects where the state has one."""
        problem = Problem(self.node, LOG, "raft_shared_objects", self.cluster)
        if self.replicated.format == 1 and shares_objects(self.replicated.state):
            problem.report(
                f"The state of the Raft cluster {self.cluster!r} holds one object in several "
                "places. As long as a member runs otpy 0.2, a restart makes separate objects of "
                "it, so the members' states may come to differ. Upgrade all members, and then "
                "call ra.replace_member for each that stops"
            )
        else:
            problem.clear()

    def report_unstorable(self, error: Exception | None) -> None:
        """Report that the state cannot be encoded; without an error, that it can."""
        problem = Problem(self.node, LOG, "raft_unstorable", self.cluster)
        if error is None:
            problem.clear()
        else:
            problem.report(
                f"{self.cluster}: the state after the entry {self.replicated.index} cannot be "
                f"stored, so the log grows: {text_of(error)}",
                logging.ERROR,
            )

    def take_snapshot(self) -> bytes | None:
        """Give the member a copy of the state, which replaces the log up to here."""
        data = self.saved()
        if data is not None:
            self.covered = self.replicated.index
            gen_server.cast(self.member, Taken(self.covered, data))
            self.forget(self.covered)
        return data

    def take_checkpoint(self, again: bool = False) -> bytes | None:
        """Write a copy of the state beside the log; ``again``: even if there is one already."""
        index = self.replicated.index
        if index <= self.covered and not again:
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
        if self.agreement.stopped:
            self.refuse(query.caller)
            return
        if query.index > self.replicated.index:
            self.waiting.append(query)
            if self.queue and not self.agreement.term:
                self.agreement.ask(awaited=True)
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

    def refuse(self, caller: From) -> None:
        """Answer that the member has stopped, or with what an earlier release understands."""
        known = is_current(self.node, caller.pid.node)
        self.reply(caller, ("stopped", self.agreement.stopped) if known else ("not_member",))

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
                    self.propose_value("", command, caller)
                case Aux(command):
                    self.run_aux(AuxCommand(command))
                case ReadLog():
                    self.read_log(effect)
                case ReleaseCursor(int(index)):
                    self.cursor = max(self.cursor, index)
                case Checkpoint() | ReleaseCursor():
                    self.copies.add(type(effect))
                case _:
                    pass  # timers and monitors: ``follow_up``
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
        commands = [decode_exact(read_command(data).body) for data in found]
        self.do_all(checked_effects("the function of ReadLog", effect.function(commands)))

    @property
    def role(self) -> Role:
        """The role as the machine sees it."""
        return "leader" if self.leads else "follower"

    def role_changed(self, change: Lead) -> None:
        """Note who leads. The machine's leadership begins with the first entry of the term."""
        self.leader, term = change.leader, change.term if change.leads else 0
        if term != self.agreement.term:
            self.lead(False)
        self.agreement.lead(term, change.leader)
        self.advance()

    def lead(self, leads: bool) -> None:
        """Begin or cease to do what the machine wants."""
        if leads != self.leads:
            self.leads = leads
            self.watches.lead(leads)
            self.want("state_enter", lambda machine: machine.state_enter(self.role, self.state))
            self.keep_ticking()

    def propose(self, kind: str, body: bytes, caller: Piped | None = None, term: int = 0) -> None:
        """Put a command of the leader itself into the log."""
        gen_server.cast(self.member, Event(kind, body, caller, term))

    def propose_value(self, kind: str, value: Any, caller: Piped | None = None) -> None:
        """Put a command or an event for the machine into the log."""
        try:
            self.propose(kind, self.replicated.encode(value), caller)
        except NotSendable as error:
            LOG.error("%s: a command of the machine cannot be stored: %s", self.cluster, error)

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
        if self.agreement.stopped:
            return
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
        names, index = self.nodes, self.replicated.index
        meta = AuxMeta(self.cluster, self.role, self.leader, names, index, self.term)
        if self.agreement.stopped:
            if request.caller is not None:
                self.answer(request.caller, Failure(f"the member has {self.agreement.stopped}"))
            return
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
