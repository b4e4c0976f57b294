"""The messages between the appliers of a cluster, by which all have one state or say why not.

They exchange one kind of message, the ``Status``, and only when there is a reason: the result of a
command (``_machines/results.py``), a comparison of states (``_state_checks.py``), or the check of a
replay (``_replay_checks.py``). The leader puts format 2 or a new version of the machine in force
when every member has it.

A member that cannot apply the next entry *stops*: it reports why, and refuses queries. It still
votes and stores the log, so the others go on. It tries again, and it hands leadership over.
"""

import logging
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, ClassVar

import msgspec

from otpy import gen_server, process
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.problems import Problem
from otpy.ra._alarm import Alarm
from otpy.ra._applier_messages import HandOver
from otpy.ra._machines.commands import marked
from otpy.ra._machines.comparison import Digest
from otpy.ra._machines.messages import pack
from otpy.ra._machines.results import Held, Results
from otpy.ra._state_record import StateRecord
from otpy.terms._doubling import Doubling
from otpy.terms.names import At

if TYPE_CHECKING:
    from otpy.ra._applier import Applying

LOG = logger("otpy.ra")
ASK_INTERVAL = 0.05  # seconds between two questions for the settled index, unless a query waits
STATUS_TIMEOUT = 0.5  # seconds for which a status of another member is waited for
RETRY_INTERVAL = 1.0  # seconds after which a stopped member tries again, at least
COPY_AFTER = 10.0  # seconds after which a stopped member asks for the leader's state, at least
HAND_OVER_TIMEOUT = 2.0  # seconds for which a leader whose state differs looks for a better one
PAUSE_FACTOR = 50  # a comparison or a retry is followed by a pause this many times as long
QUIET_AFTER = 0.2  # seconds without a command after which a cluster is quiet
BUSY_BATCH = 64  # entries that a follower gets together only in a busy cluster


class Status(msgspec.Struct, frozen=True):
    """The knowledge and the wishes of a member. A later release may add fields."""

    member: str
    version: int  # the newest of its machine
    format: int = 1  # the newest that it reads
    settled: int = 0
    last_verdict: int = 0
    seals: dict[int, int] = {}
    stopped: bool = False
    wants: int | None = None  # an answer, as soon as this entry is settled
    wants_copy: bool = False
    digest: Digest | None = msgspec.field(default=None, name="value_digest")
    record: StateRecord | None = None  # a former leader's, which the member has not matched

    __released_fields__: ClassVar[int] = 10


read_status = msgspec.msgpack.Decoder(Status).decode


def stopped_problem(node: Node, cluster: str) -> Problem:
    """Return the problem of a member that applies no commands. It outlives the member."""
    return Problem(node, LOG, "raft_stopped", cluster, outlives=True)


class Agreement:
    """The part of an applier that deals with the other members."""

    def __init__(self, applying: "Applying", code: bytes) -> None:
        self.applying, self.code, self.node = applying, code, applying.node
        self.version = applying.origin.machine.version  # the newest that this member has
        self.verdicts = applying.replicated.verdicts
        self.results = Results(applying.replicated, code)
        self.led_since = 0.0
        self.statuses: dict[str, Status] = {}  # the statuses of the members that are connected
        self.wanted: dict[str, int] = {}  # the indexes for which followers wait
        self.stopped = ""  # why the member applies nothing
        self.tries = 0  # a stopped member's attempts to hand leadership over or to get a copy
        self.copy_after = COPY_AFTER
        self.asked: int = 0  # the entry about which a follower has asked last
        self.alarm = Alarm("check", least=0.001)
        self.asked_at = self.hand_over_at = float("-inf")
        self.retry_at = self.copy_at = float("inf")

    @property
    def term(self) -> int:
        """The term in which this member leads, or 0."""
        return self.results.term

    # Time.

    def check(self) -> None:
        self.alarm.cancel()
        checks, now = self.applying.checks, self.node.clock.now()
        if now >= self.retry_at:
            self.retry_at, self.results.held = float("inf"), None
            self.applying.retry()
            if self.stopped and not self.applying.diverged and not self.results.is_failing:
                ended = self.node.clock.now()
                self.retry_at = ended + max(RETRY_INTERVAL, PAUSE_FACTOR * (ended - now))
                if not self.term and self.applying.leader is not None:
                    self.send(self.applying.leader, wants=self.applying.replicated.index + 1)
        checks.check(now)
        if self.stopped:
            self.seek_help(now)
        if self.term:
            self.upgrade()
            checks.compare_if_due(now)
        self.applying.advance()
        self.alarm.set(min(self.retry_at, checks.judge_at, checks.clear_at))

    # Messages.

    def send(self, to: str | None, **fields: Any) -> None:
        applying, me, known = self.applying, self.node.name, self.results.knowledge()
        record = applying.replays.binding_record()
        status = Status(me, self.version, 2, *known, bool(self.stopped), record=record, **fields)
        awaited = 0 if status.digest is None else status.digest.index  # the member must not gather
        message = ("ra_status", applying.uid, awaited, pack(status))
        for name in applying.nodes if to is None else (to,):
            if name != me:
                process.send(At(applying.cluster, name), message, nosuspend=True, noconnect=True)

    def hear(self, message: Sequence[Any]) -> None:
        match message:
            case ("ra_status", _, _, bytes(data)):
                try:
                    status = read_status(data)
                except ValueError:
                    return
                self.note_status(status)
            case ("ra_copy", _, bytes(data)):
                self.applying.adopt(data)

    def note_status(self, status: Status) -> None:
        """Take what another member knows, and give it what it asks for."""
        applying, member = self.applying, status.member
        before, self.statuses[member] = self.statuses.get(member), status
        self.verdicts.hear(status.settled, status.last_verdict, status.seals)
        applying.replays.hear(status)
        if status.digest is not None:
            applying.checks.note_digest(member, status.digest)
        if status.wants is not None:
            self.wanted[member] = status.wants if self.term else 0
        if self.term:
            if status.wants == 0:  # it has just started, or found this leader
                applying.checks.start_over()
            if before and before.stopped and not status.stopped:
                applying.checks.compared = 0
            has_just_stopped = status.stopped and not (before and before.stopped)
            if has_just_stopped and not self.stopped and applying.replicated.format == 2:
                # The settled index goes into the log, because all members that know it may restart.
                self.propose_once("settled", applying.replicated.index, pack(None))
            can_help = not self.stopped and not applying.checks.in_doubt
            if status.wants_copy and can_help and applying.replays.may_overrule(status.record):
                applying.send_copy(member)
            self.upgrade()
        applying.advance()

    def node_down(self, name: str) -> None:
        """Forget a member's status, because it may return with other code."""
        self.statuses.pop(name, None)
        self.wanted.pop(name, None)
        if self.term:
            self.alarm.set(self.node.clock.now() + STATUS_TIMEOUT)

    def lead(self, term: int, leader: str | None) -> None:
        """Note the term in which this member leads, or 0; greet another leader."""
        applying = self.applying
        if term != self.term:
            if self.stopped and not applying.diverged:  # a verdict may be lost with the term
                self.retry_at = min(self.retry_at, self.node.clock.now() + RETRY_INTERVAL)
                self.alarm.set(self.retry_at)
            self.change_term(term)
            self.led_since = self.node.clock.now()
            self.statuses.clear()
            self.wanted.clear()
            self.applying.checks.start_over()
        if not term and leader is not None:
            self.send(leader, wants=0)

    def change_term(self, term: int) -> bool:
        """Tell the others where this leader has ended; return False if the member did not lead."""
        sealed = self.results.lead(term)
        if sealed:
            self.send(None)
        return sealed

    def propose_once(self, kind: str, number: int, body: bytes) -> None:
        """Put an entry of the leader into the log, once in its term."""
        self.results.propose_once(kind, number, body)
        self.write_proposals()

    def write_proposals(self) -> None:
        """Put the leader's decisions into the log. A failing command is not tried again."""
        while self.results.proposals:
            self.applying.propose(*self.results.proposals.pop(0), term=self.term)
        if self.results.is_failing:
            self.retry_at = float("inf")

    def missing(self) -> list[str]:
        """Return the other members whose status this one lacks."""
        me = self.node.name
        return [one for one in self.applying.nodes if one != me and one not in self.statuses]

    # Formats and versions.

    def upgrade(self) -> None:
        """Put format 2 or a version of the machine in force if all members have it."""
        applying = self.applying
        replicated = applying.replicated
        if not applying.leads or (replicated.format == 2 and replicated.version == self.version):
            return
        if applying.replays.broken:
            return  # a new version would lock the old release out
        if missing := self.missing():
            now = self.node.clock.now()
            if now >= self.asked_at + STATUS_TIMEOUT:
                self.asked_at = now
                for name in missing:
                    self.send(name, wants=0)
            self.alarm.set(self.asked_at + STATUS_TIMEOUT)
            return
        names = applying.nodes
        others = [status for name, status in self.statuses.items() if name in names]
        if replicated.format == 1:
            self.propose_once("format", 2, marked(self.code))
        version = min([self.version, *(status.version for status in others)])
        if version > replicated.version:
            self.propose_once("version", version, replicated.encoders[1]((version, None)))

    # The results of commands.

    def after_applying(self, blocked: bool, awaited: bool) -> None:
        """Act on the applier's progress. ``blocked``: entries wait; ``awaited``: queries do."""
        if self.results.held is not None:
            self.decide(self.results.held)
        if blocked and not self.term and not self.stopped:
            self.ask(awaited)
        if self.wanted:
            known = max(self.applying.replicated.index, self.verdicts.settled)
            for member in [one for one, index in self.wanted.items() if index <= known]:
                del self.wanted[member]
                self.send(member)
        no_check_soon = self.alarm.at >= self.applying.checks.clear_at
        if self.term and (no_check_soon or self.stopped):
            self.alarm.set(self.next_check())

    def next_check(self) -> float:
        """Return when a leader has to hand over or to compare states."""
        applying, now = self.applying, self.node.clock.now()
        if self.stopped:
            return now + ASK_INTERVAL
        if applying.leads and applying.checks.compared != applying.replicated.index:
            return max(applying.checks.compare_at, now + QUIET_AFTER)
        return float("inf")

    def ask(self, awaited: bool) -> None:
        """Ask the leader to say when the next entry is settled."""
        applying, now = self.applying, self.node.clock.now()
        if applying.leader is None:
            return  # the next leader is greeted
        quiet_at = applying.progress_at + QUIET_AFTER
        if not awaited and now < quiet_at and len(applying.queue[-1].entries) >= BUSY_BATCH:
            self.alarm.set(quiet_at)  # the next commands will say it
            return
        index = applying.replicated.index + 1
        if now >= self.asked_at + ASK_INTERVAL or (awaited and index != self.asked):
            self.asked, self.asked_at = index, now
            self.send(applying.leader, wants=index)
        self.alarm.set(self.asked_at + ASK_INTERVAL)

    def decide(self, held: Held) -> None:
        """Find out what it means that ``apply`` has raised here on the next command."""
        index, raised, until = held.at, held.raised, self.led_since + STATUS_TIMEOUT
        is_new = self.results.deciding and self.node.clock.now() < until
        expects_news = is_new and any(map(self.node.connections.sees, self.missing()))
        decision = self.results.decide(expects_news)
        self.write_proposals()
        if decision == "has_succeeded":
            remedy = "install the leader's code here"
            if raised.passing:
                remedy = "check the memory, the files and the libraries of this node"
            self.stop(
                index,
                f"apply raised {raised.error}, but the command has succeeded on the leader. The "
                f"member goes on when it can apply the command: {remedy}",
            )
        elif decision == "in_doubt":
            self.stop(
                index,
                f"apply raised {raised.error}, and an earlier leader may have answered the command "
                "with success. Start a member with the release that this leader had. If that "
                "release raises on the command too, you can declare it failed instead, which loses "
                "the command even if its caller was told that it succeeded: "
                f"ra.fail_command({self.applying.cluster!r}, {index})",
            )
        elif expects_news:
            self.alarm.set(until)

    def fail_by_hand(self, index: int) -> str:
        """Do what ``ra.fail_command`` asks for; return "ok", or why not."""
        answer = self.results.fail(index)
        self.write_proposals()
        return answer

    # Stopping.

    def stop(self, index: int, why: str, copy_after: float | None = None) -> None:
        """Apply nothing from an entry on, and say why. With ``copy_after``, only a copy helps."""
        applying, now = self.applying, self.node.clock.now()
        first, self.stopped = not self.stopped, f"stopped at the entry {index}: {why}"
        applying.activity.stopped = self.stopped
        text = f"The member of the Raft cluster {applying.cluster!r} has {self.stopped}"
        stopped_problem(self.node, applying.cluster).report(text, logging.ERROR)
        if copy_after is not None:
            self.retry_at, self.copy_at = float("inf"), now + copy_after
        elif self.retry_at == float("inf"):
            self.retry_at = now + RETRY_INTERVAL
        if first:
            self.copy_at = now + (copy_after or self.copy_after)
            applying.answer_waiting()
            self.send(None)
            self.alarm.set(now)
        self.alarm.set(self.retry_at)

    def go_on(self) -> None:
        applying = self.applying
        self.results.held = None
        self.retry_at = self.copy_at = float("inf")
        if self.stopped:
            self.stopped, applying.activity.stopped, self.tries = "", None, 0
            text = f"The member of the Raft cluster {applying.cluster!r} applies commands again"
            stopped_problem(self.node, applying.cluster).clear(text)
            self.send(None)

    @property
    def leader_has_stopped(self) -> bool:
        """True if the leader is known to have no state that it could send."""
        status = self.statuses.get(self.applying.leader or "")
        return status is not None and status.stopped

    def seek_help(self, now: float) -> None:
        """Hand leadership to a member that has not stopped, or ask the leader for its state."""
        applying = self.applying
        voters = applying.addresses.nodes_of(applying.members.voters)
        able = [name for name, one in self.statuses.items() if name in voters and not one.stopped]
        if self.term:
            waited = now - max(self.led_since, self.hand_over_at)
            needs_help = applying.diverged or not self.results.is_failing
            if able and now >= self.hand_over_at and needs_help:
                self.tries, self.hand_over_at = self.tries + 1, now + RETRY_INTERVAL
                gen_server.cast(applying.member, HandOver(sorted(able)[self.tries % len(able)]))
                if applying.diverged:  # a member that has ended since must not count as able
                    self.statuses.clear()
                    self.send(None, wants=0)
            elif applying.diverged and waited >= HAND_OVER_TIMEOUT and not applying.replays.broken:
                applying.checks.keep_own_state()
        elif applying.leader is not None and now >= self.copy_at and not self.leader_has_stopped:
            self.tries += 1
            pause = STATUS_TIMEOUT if applying.diverged else self.copy_after
            self.copy_at = now + Doubling(pause, 256 * pause).doubled(self.tries)
            self.send(applying.leader, wants_copy=True)
        self.alarm.set(now + (ASK_INTERVAL if self.term else RETRY_INTERVAL))
        if self.copy_at > now:
            self.alarm.set(self.copy_at)
