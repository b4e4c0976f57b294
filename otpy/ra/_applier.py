"""The process that runs a member's machine.

It is separate from the member's own process, so a command or a query that takes long delays
neither heartbeats nor elections. It answers callers itself.

A committed entry waits here until its result is known to be the same on all members.

When the member stops gracefully, the process writes a checkpoint. A restart then applies nothing
again.
"""

import contextlib
import logging
from collections import defaultdict, deque
from collections.abc import Generator
from dataclasses import dataclass
from typing import Any

import msgspec

from otpy import gen_server
from otpy._behaviours.results import Ok, Reply
from otpy._distribution.codec import (
    DecodeError,
    decode,
    decode_exact,
    encode_released,
    encode_stored,
)
from otpy._runtime._current import current, ends_caller
from otpy._runtime.delivery import Together
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._runtime.process_state import From
from otpy.gen_server import GenServer
from otpy.ra._addresses import Addresses
from otpy.ra._agreement import Agreement, stopped_problem
from otpy.ra._answers import (
    Answering,
    Answers,
    Applied,
    Caller,
    Piped,
    Replies,
    own_copy,
    send_if_connected,
)
from otpy.ra._applier_messages import (
    AcceptReplay,
    AuxCommand,
    Batch,
    Event,
    FailCommand,
    Lead,
    Query,
)
from otpy.ra._backlog import Backlog, Writable
from otpy.ra._checkpoints import Checkpoints
from otpy.ra._copies import Copies
from otpy.ra._effects import Effects
from otpy.ra._formats import Origin
from otpy.ra._immutable import is_immutable
from otpy.ra._machines.commands import BOOKKEEPING, Command, read_command, read_verdict
from otpy.ra._machines.epochs import Epochs, index_of
from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.messages import MEMBERS, pack, read_membership
from otpy.ra._machines.results import Held
from otpy.ra._machines.state import Timings
from otpy.ra._machines.user_machine import (
    LATER,
    Demonitor,
    Failure,
    MachineTooOld,
    Monitor,
    Outcome,
    Raised,
    Replicated,
    Role,
    Timer,
    error_text,
)
from otpy.ra._replay_checks import ReplayChecks
from otpy.ra._state_checks import StateChecks
from otpy.ra._watches import TimerDue, Watches
from otpy.terms.errors import CallExit, CallTimeout, NotSendable
from otpy.terms.messages import Down, NodeDown, NodeUp
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.reasons import SHUTDOWN
from otpy.terms.texts import shown

LOG = logger("otpy.ra")
ANSWERS_AT_ONCE = 64  # commands whose answers leave together
ANSWER_DELAY = 0.005  # seconds after which answers wait for no further command
SLOW_COMMAND = 0.1  # seconds from which on the metrics name a command or query
STOP_TIMEOUT = 5.0  # seconds for the last command and the checkpoint when a member is stopped
EOL = ("shutdown", "eol")  # the reason of a member whose cluster is deleted
read_copy = msgspec.msgpack.Decoder(tuple[int, int, bytes, bytes]).decode


@dataclass(slots=True)
class Activity:
    """The present work of a member's machine, for ``ra.key_metrics``. Any thread may read it."""

    what: Any = None  # an index with its entry, a function, or None
    began: float = 0.0
    slow: tuple[str, float] | None = None  # the latest that took long, and its seconds
    failed: str = "none"  # the latest command that failed, and why
    settled: int = -1  # the last entry that was applied; -1 as long as the cluster has format 1
    stopped: str | None = None  # why the member applies no commands

    def metrics(self, now: float) -> dict[str, Any]:
        """Return the present command or query, the latest slow one, and why the member stopped."""
        what, began = self.what, self.began
        busy = None if what is None else (activity_text(what), max(0.0, now - began))
        format_ = 1 if self.settled < 0 else 2
        return {"busy": busy, "slow": self.slow, "stopped": self.stopped, "format": format_}

    def note(self, what: Any, seconds: float) -> None:
        """Keep a command or query that took long."""
        self.slow = (activity_text(what), seconds)


def activity_text(what: Any) -> str:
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
class Setup:
    member: Pid
    origin: Origin
    code: bytes  # the digest of the machine's code
    snapshot: Snapshot  # or a later checkpoint
    is_checkpoint: bool
    uncompacted: tuple[int, int]  # the index of the snapshot, and the bytes up to the checkpoint
    replayed: int  # the last entry that was committed before the restart
    checkpoints: Checkpoints
    activity: Activity
    timings: Timings
    addresses: Addresses
    epochs: Epochs


class Applier(GenServer["Applying"]):
    _otpy_kind = "pooled"

    def init(self, arg: Setup) -> Ok["Applying"]:
        return Ok(Applying(arg))

    def handle_call(self, request: Any, from_: From, state: "Applying") -> Any:
        state.copies.take_checkpoint()  # the only call is that of a backup
        return Reply((state.replicated.index, state.replicated.machine.keeps_log))

    def handle_cast(self, request: Any, state: "Applying") -> None:
        match request:
            case Batch():
                state.receive(request)
            case Query():
                state.query(request)
            case AuxCommand():
                state.effects.run_aux(request)
            case Snapshot():
                state.install(request)
            case Lead():
                state.role_changed(request)
            case FailCommand(index, From() as caller):
                result = state.agreement.fail_by_hand(index)
                state.answering.reply(caller, ("done", result, state.leader))
            case AcceptReplay(From() as caller):
                state.replays.accept(caller)
            case (str(), *_):
                state.agreement.hear(request)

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
                state.effects.tick()
            case "check":
                state.agreement.check()
            case "digest":
                state.replays.catch_up()

    def terminate(self, reason: Any, state: "Applying") -> None:
        if reason == EOL:
            state.effects.enter("eol")
        elif reason == SHUTDOWN:
            state.copies.take_checkpoint(again=state.agreement.change_term(0))


def end(applier: Pid, reason: Any) -> None:
    """Stop an applier gracefully, with the reason of its member.

    One that is busy for too long ends without a checkpoint.
    """
    with contextlib.suppress(CallExit, CallTimeout):
        gen_server.stop(applier, reason, STOP_TIMEOUT)


class Applying:
    """The replicated state, the entries and queries that wait, and what the leader does."""

    def __init__(self, setup: Setup) -> None:
        self.cluster, self.member, self.origin = setup.addresses.cluster, setup.member, setup.origin
        self.node = current().node
        self.activity = setup.activity
        self.uid, self.checkpoints = setup.addresses.uid, setup.checkpoints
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
        self.replicated.is_immutable = is_immutable
        self.verdicts = self.replicated.verdicts
        self.agreement = Agreement(self, setup.code)
        self.results = self.agreement.results
        self.checks = StateChecks(self, is_new=not setup.snapshot.members.voters)
        self.replays = ReplayChecks(self)
        self.replicated.epochs = setup.epochs
        self.watches = Watches(self.replicated, self.propose_value)
        self.queue: deque[Batch] = deque()  # with entries that are committed, and not yet applied
        self.unread: Snapshot | None = None  # the snapshot that they follow, if it cannot be read
        self.offered: Snapshot | None = None  # the leader's state, for a member that has stopped
        self.diverged = False  # the state is wrong
        self.term = 0
        self.leads = False  # it leads, and has applied all entries of earlier terms
        self.waiting: list[Query] = []
        self.backlog = Backlog(self.cluster)
        self.answering = Answering(self.cluster, self.backlog)
        self.copies = Copies(self)
        self.node.connections.watch(current())
        self.progress_at = 0.0  # when an entry was applied last
        self.snapshot_entries = setup.timings.snapshot_entries
        self.snapshot_bytes = setup.timings.snapshot_bytes
        self.replayed = setup.replayed
        self.members = setup.snapshot.members  # as of the last applied entry
        self.addresses = setup.addresses
        self.spreads = False  # another member must act on what was applied
        if self.origin.format == 2:
            self.replicated.use_format_2()
        if setup.is_checkpoint:
            self.load(setup.snapshot)  # if this raises, the member starts with its log
            if not self.replicated.machine.keeps_log:
                self.copies.count_from(*setup.uncompacted)
        else:
            self.install(setup.snapshot)
        self.effects = Effects(self)
        self.effects.keep_ticking()

    @property
    def leader(self) -> str | None:
        return self.answering.leader

    @property
    def nodes(self) -> tuple[str, ...]:
        return self.addresses.nodes_of(self.members.names)

    @contextlib.contextmanager
    def reporting_old_code(self, index: int) -> Generator[None]:
        """Report it if the member ends because the cluster uses a newer version of the machine."""
        try:
            yield
        except MachineTooOld as error:
            stopped_problem(self.node, self.cluster).report(
                f"{self.cluster}: this member cannot go on at the entry {index}: {error}. It stays "
                "down until its node is started with that code; if the node has it already, then "
                f"call ra.restart_server({self.cluster!r})",
                logging.CRITICAL,
            )
            raise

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
            self.members = snapshot.members
            self.verdicts.skip_to(snapshot.index)
        self.results.held = None
        try:
            with self.reporting_old_code(snapshot.index):
                self.load(snapshot)
        except DecodeError as error:
            self.unread = snapshot
            what = "the snapshot" if snapshot.data else "config"
            self.stop_unreadable(snapshot.index, what, error)

    def load(self, snapshot: Snapshot) -> None:
        """Replace the state by that of a snapshot. Raises ``DecodeError`` without a change."""
        if snapshot.data:
            self.replicated.load(snapshot.data)
        else:
            self.replicated.begin(decode_exact(self.origin.config))
            self.copies.report_shared()
        self.results.note_loaded(snapshot.index)
        self.replays.note_loaded(snapshot.index)
        self.term, self.members = snapshot.term, snapshot.members
        self.copies.count_from(snapshot.index)
        self.copies.covered = snapshot.index
        self.unread, self.diverged = None, False
        self.publish()
        self.agreement.go_on()
        self.answer_waiting()

    def send_copy(self, member: str) -> None:
        if (data := self.copies.saved()) is not None:
            copy = pack((self.replicated.index, self.term, pack(self.members), data))
            to = At(self.cluster, member)
            self.backlog.send(member, send_if_connected, to, ("ra_copy", self.uid, copy))

    def adopt(self, data: bytes) -> None:
        """Go on from the leader's state, in place of the one with which this member stopped."""
        try:
            index, term, members, state = read_copy(data)
            self.offered = Snapshot(index, term, read_membership(members), state)
        except ValueError:
            return  # no member has sent that
        self.advance()

    def take_offered(self, copy: Snapshot) -> None:
        """Load the leader's state, now that the own log has its last entry."""
        self.offered = None
        needed = self.agreement.stopped and not self.agreement.term
        least = self.replicated.index if self.diverged else self.replicated.index + 1
        unread = self.unread.index if self.unread else 0
        if needed and copy.index >= least and copy.index > unread:
            try:
                self.load(copy)
            except DecodeError, MachineTooOld:
                return  # the member has said which code it lacks
            text = "%s: this member goes on from the leader's state after the entry %d"
            LOG.warning(text, self.cluster, copy.index)
            self.copies.covered = 0
            self.copies.copy_state()
            self.checks.note_copy()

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
        if self.offered is not None and self.offered.index <= self.verdicts.received:
            self.take_offered(self.offered)
        before = replicated.index
        held = (agreement.stopped or self.results.held) and not again
        usable = self.unread is None and not self.diverged
        if usable and agreement.term and not self.leads:
            usable = not self.replays.awaits_records()
        if queue and usable and (not held or before + 1 in self.verdicts.failed):
            self.apply_queue()
        if replicated.index != before:
            self.finish()
        agreement.after_applying(bool(queue), bool(self.waiting))

    def apply_queue(self) -> None:
        """Apply entries until one has to wait."""
        queue, replicated = self.queue, self.replicated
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
            if self.checks.compare_index == replicated.index > 0 and not self.replays.broken:
                self.checks.share_digest()
            if not goes_on:
                break
        self.activity.what = None
        for pid, replies in piped.items():
            self.answering.notify(pid, Applied(self.leader, tuple(replies)))

    def finish(self) -> None:
        self.progress_at = self.activity.began
        self.publish()
        self.answer_waiting()
        if 0 < self.verdicts.last_unnamed <= self.activity.settled:
            self.verdicts.last_unnamed = 0
            self.copies.copy_state()  # in place of the entries that have fields by position
        elif self.copies.weight >= self.snapshot_bytes or self.replicated.index >= self.copies.due:
            self.copies.copy_state()
        if self.copies.wanted or self.copies.cursor:
            self.copies.copy_as_wanted()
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
        if self.checks.compare_index >= first + at:
            end = min(end, self.checks.compare_index + 1 - first)
        posted: dict[Pid, Answers] = defaultdict(list)
        until, goes_on, codes = activity.began + ANSWER_DELAY, True, self.verdicts.codes
        # Up to here commands need no more than ``attempt``, as most do.
        plain = first + end if self.results.deciding else self.verdicts.settled
        if self.verdicts.failed or self.results.held or agreement.stopped or replicated.format == 1:
            plain = 0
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
            if command.kind not in BOOKKEEPING:
                code = codes.get(term)
                if code and code != agreement.code:
                    replicated.unconfirmed[code] = index
                if not self.replays.note_command(index, term, index == first + end - 1):
                    goes_on = False
                    break
            self.copies.weight += len(data)
            caller = callers.get(index)
            if command.answer:
                caller = self.chosen(command.answer, caller, index > self.replayed)
            answered = caller is not None and self.answering.answer_command(
                caller, outcome, posted, piped
            )
            if isinstance(outcome.reply, Failure):
                activity.failed = f"the entry {index}, with {outcome.reply.error}"
                if not answered and batch.leads and index > self.replayed:
                    what = activity_text((index, data))  # nobody else learns of this failure
                    LOG.error("%s: %s has failed: %s", self.cluster, what, outcome.reply.error)
            if command.kind or outcome.effects:
                leads = batch.leads and not self.replays.in_doubt
                self.follow_up(command, outcome, leads, index > self.replayed)
                if self.diverged:
                    break
            if index >= self.copies.due:
                self.copies.copy_state()
                self.checks.compare_if_due(clock(), anyway=True)
            now = clock()
            if now - activity.began > SLOW_COMMAND:
                activity.note((index, data), now - activity.began)
            activity.began = now
            if now > until:
                break
        if posted:
            self.answering.post(posted)
        return goes_on

    def pass_entry(self, index: int, term: int, kind: int, data: bytes) -> None:
        """Apply an entry that is no command: a change of members, or the first of a leader."""
        opens, self.replicated.index, self.term = term != self.term, index, term
        if kind == MEMBERS:
            self.members = read_membership(data)
        if opens:
            self.verdicts.forget_before(term)
            self.replays.begin_term(term)
            self.lead(term == self.agreement.term)
            if self.leads and self.replicated.format == 2:
                self.checks.begin_term()
        self.agreement.upgrade()

    def outcome_of(self, index: int, term: int, command: Command) -> Outcome | None:
        """Apply a command, or return None if it has to wait. Raises as ``attempt`` does."""
        outcome = self.results.outcome_of(index, term, command)
        if outcome is not None and (self.results.held or self.agreement.stopped):
            self.agreement.go_on()
        return outcome

    def hold_at(self, index: int, term: int, error: Raised | DecodeError | MachineTooOld) -> None:
        """Wait at a command that this member has not been able to apply."""
        if isinstance(error, MachineTooOld):
            with self.reporting_old_code(index):
                raise error
        if isinstance(error, Raised):
            self.results.held = Held(index, term, error.with_traceback(None))
            self.report_rebuild(error)
        elif self.replicated.format == 2 and self.results.may_decide(index):
            self.results.held = Held(index, term, Raised(error_text(error), True, False))
        else:
            self.stop_unreadable(index, "the command", error)

    def report_rebuild(self, raised: Raised) -> None:
        """Say how to make a failed command cheap, if building the state again took long."""
        seconds = self.node.clock.now() - self.activity.began
        if raised.rebuilt and seconds > SLOW_COMMAND:
            text = (
                "%s: a command failed with %s, and rebuilding the state took %.1f s. If apply "
                "never raises after a change, set raises_before_changes = True in %s to skip that. "
                "If it does raise after one, the members' states may then come to differ"
            )
            LOG.warning(text, self.cluster, raised.error, seconds, self.origin.machine.__qualname__)

    def follow_up(self, command: Command, outcome: Outcome, leads: bool, new: bool) -> None:
        """Carry out the effects of a command, and what follows from its kind."""
        kind = command.kind
        if kind == "failed":
            index, _ = read_verdict(command.body)
            if not self.results.accept_verdict(index):
                self.checks.stop(index, "It has applied a command that failed on a later leader")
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
            elif self.effects.is_mine(effect, leads, new):
                self.effects.do(effect)

    def note_conversion(self, reply: Any) -> None:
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
        self.effects.keep_ticking()

    def chosen(self, answer: bytes, caller: Caller | None, new: bool) -> Caller | None:
        """Return the caller if this member answers it, because that was chosen or no other can."""
        from_, node = decode(answer)
        if self.addresses.name_of(node) not in self.members.names:
            return caller
        if node != self.node.name:
            self.spreads |= caller is not None
            return None
        return from_ if new else None

    # Queries.

    def query(self, query: Query) -> None:
        if self.agreement.stopped:
            self.answering.reply(query.caller, ("stopped", self.agreement.stopped))
            return
        if query.index > self.replicated.index or self.replays.in_doubt:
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
            index = index_of(self.replicated.epochs, self.replicated.index)
            self.answering.reply(query.caller, ("ok", value, index, self.term, self.leader))
        except BaseException as error:  # it belongs to the caller
            if ends_caller(error):
                raise
            self.answering.reply(query.caller, ("failed", error_text(error), self.leader))
        activity.what, seconds = None, clock.now() - activity.began
        if seconds > SLOW_COMMAND:
            activity.note(query.function, seconds)

    def answer_waiting(self) -> None:
        if self.waiting:
            waiting, self.waiting = self.waiting, []
            for query in waiting:
                self.query(query)

    # The leader's part.

    @property
    def role(self) -> Role:
        return "leader" if self.leads else "follower"

    def role_changed(self, change: Lead) -> None:
        """Note who leads. The machine's leadership begins with the first entry of the term."""
        self.answering.leader, term = change.leader, change.term if change.leads else 0
        if change.leader is not None:
            self.replays.note_leader(change.term)
        if term != self.agreement.term:
            self.lead(False)
        self.agreement.lead(term, change.leader)
        self.advance()

    def lead(self, leads: bool) -> None:
        """Begin or cease to do what the machine wants."""
        if leads != self.leads:
            self.leads = leads
            self.watches.lead(leads)
            self.effects.enter(self.role)
            self.effects.keep_ticking()

    def propose(self, kind: str, body: bytes, caller: Piped | None = None, term: int = 0) -> None:
        """Put a command of the leader itself into the log."""
        gen_server.cast(self.member, Event(kind, body, caller, term))

    def propose_value(self, kind: str, value: Any, caller: Piped | None = None) -> None:
        try:
            self.propose(kind, self.replicated.encode(value), caller)
        except NotSendable as error:
            LOG.error("%s: a command of the machine cannot be stored: %s", self.cluster, error)
