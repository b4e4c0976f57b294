"""The messages between the appliers of a cluster, by which all have one state or say why not.

They exchange one kind of message, the ``Status``, and only when there is a reason:

| subject                         | rules                                                          |
|---------------------------------|----------------------------------------------------------------|
| the results of commands         | ``machines/raft_verdicts.py``                                  |
| the comparison of states        | ``machines/raft_comparison.py``                                |
| format 2, versions of a machine | the leader puts them in force when every member has them       |

A member that cannot apply the next entry *stops*: it reports why, and refuses queries. It still
votes and stores the log, so the others go on. It tries again, and it hands leadership over.
"""

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import msgspec

from otpy.behaviours import gen_server
from otpy.distribution.codec import DecodeError, fingerprint
from otpy.machines.raft_commands import marked
from otpy.machines.raft_comparison import Comparison, Digest
from otpy.machines.raft_messages import pack
from otpy.machines.replicated import Raised
from otpy.ra._formats import is_current
from otpy.runtime import process
from otpy.runtime._current import current
from otpy.runtime.logger import logger
from otpy.runtime.node import Node
from otpy.runtime.problems import Problem
from otpy.terms.errors import NotSendable
from otpy.terms.names import At
from otpy.terms.pid import Ref

if TYPE_CHECKING:
    from otpy.ra._applier import Applying

LOG = logger("otpy.ra")
ASK_INTERVAL = 0.05  # seconds between two questions for the settled index, unless a query waits
STATUS_TIMEOUT = 0.5  # seconds for which a status of another member is waited for
RETRY_INTERVAL = 1.0  # seconds after which a stopped member tries again, at least
COPY_AFTER = 10.0  # seconds after which a stopped member asks for the leader's state, at least
COMPARE_INTERVAL = 0.5  # seconds between two comparisons of states, at least
PAUSE_FACTOR = 50  # a comparison or a retry is followed by a pause this many times as long
BUSY_INTERVAL = 2.0  # seconds that are added to this while commands arrive
QUIET_AFTER = 0.2  # seconds without a command after which a cluster is quiet
BUSY_BATCH = 64  # entries that a follower gets together only in a busy cluster
SLOW_DIGEST = 0.1  # seconds; such a state is compared in a quiet cluster and at snapshots only
LARGE_STATE = 8 << 20  # bytes of a snapshot from which on that is expected

# The causes of states that differ.
NOT_DETERMINISTIC = (
    "Either its machine is not deterministic (random numbers, a clock, the order of a set?), or it "
    "was changed without a new version"
)
OTHER_CODE = "A member runs other code without a new version of the machine. Install that code"
SPLIT_OBJECTS = (
    ". Or the state held one object in two places while the cluster had the format of otpy 0.2, in "
    "which each restart makes two objects of it; a restart does not repair that"
)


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
    digest: Digest | None = None


read_status = msgspec.msgpack.Decoder(Status).decode


@dataclass(frozen=True, slots=True)
class HandOver:
    """Ask the own member to make another one the leader."""

    to: str


@dataclass(frozen=True, slots=True)
class Outvoted:
    """Ask the own member to end, because a majority has another state after this entry."""

    index: int


def stopped_problem(node: Node, cluster: str) -> Problem:
    """Return the problem of a member that applies no commands. It outlives the member."""
    return Problem(node, LOG, "raft_stopped", cluster, outlives=True)


class Agreement:
    """The part of an applier that deals with the other members."""

    __slots__ = (
        "applying",
        "asked",
        "asked_at",
        "code",
        "compare_at",
        "compare_index",
        "compared",
        "comparison",
        "copy_after",
        "copy_at",
        "deciding",
        "digest_cost",
        "hand_over_at",
        "judge_at",
        "led_since",
        "node",
        "proposed",
        "raised",
        "retry_at",
        "statuses",
        "stopped",
        "suspect",
        "term",
        "timer",
        "tries",
        "verdicts",
        "version",
        "wanted",
    )

    def __init__(self, applying: "Applying", code: bytes) -> None:
        self.applying, self.code, self.node = applying, code, applying.node
        self.version = applying.origin.machine.version  # the newest that this member has
        self.verdicts = applying.replicated.verdicts
        self.term = 0  # in which this member leads, or 0
        self.led_since = 0.0
        self.deciding = False  # it leads, and has seen all entries of earlier terms
        self.statuses: dict[str, Status] = {}  # of the members that are connected
        self.wanted: dict[str, int] = {}  # the indexes for which followers wait
        self.proposed: set[tuple[str, int]] = set()  # entries of this term, each to be made once
        self.raised: tuple[int, int, Raised] | None = None  # the next entry, with its term
        self.stopped = ""  # why the member applies nothing
        self.tries = 0  # of a stopped member, to hand leadership over or to get a copy
        self.comparison = Comparison()
        self.suspect = applying.checkpoints.is_suspect(applying.cluster)
        self.compared = 0  # the last entry after which the leader has begun a comparison
        self.compare_index = 0  # the entry after which a follower has to compare
        self.digest_cost = 0.0
        self.copy_after = COPY_AFTER
        self.asked: int = 0  # the entry about which a follower has asked last
        self.timer: tuple[float, Ref] | None = None
        self.asked_at = self.hand_over_at = self.compare_at = float("-inf")
        self.retry_at = self.copy_at = self.judge_at = float("inf")

    # Time.

    def wake(self, at: float) -> None:
        """See to it that ``check`` is called at a time, or earlier."""
        if self.timer is not None:
            if self.timer[0] <= at:
                return
            process.cancel_timer(self.timer[1])
            self.timer = None
        if at < float("inf"):
            after = max(0.001, at - self.node.clock.now())
            self.timer = (at, process.send_after(current().pid, "check", after))

    def check(self) -> None:
        """Do what is due."""
        if self.timer is not None:
            process.cancel_timer(self.timer[1])
        self.timer, now = None, self.node.clock.now()
        if now >= self.retry_at:
            self.retry_at, self.raised = float("inf"), None
            self.applying.retry()
            failing = ("failed", self.applying.replicated.index + 1) in self.proposed
            if self.stopped and not self.applying.diverged and not failing:
                ended = self.node.clock.now()
                self.retry_at = ended + max(RETRY_INTERVAL, PAUSE_FACTOR * (ended - now))
                if not self.term and self.applying.leader is not None:
                    self.send(self.applying.leader, wants=self.applying.replicated.index + 1)
        if now >= self.judge_at:
            self.judge_at = float("inf")
            self.judge_state(complete=True)
        if self.stopped:
            self.seek_help(now)
        if self.term:
            self.upgrade()
            self.compare_if_due(now)
        self.applying.advance()
        self.wake(min(self.retry_at, self.judge_at))

    # Messages.

    def send(self, to: str | None, **fields: Any) -> None:
        """Send the own status to a member, or to all others."""
        applying, verdicts = self.applying, self.verdicts
        replicated, me = applying.replicated, self.node.name
        settled = max(verdicts.settled, replicated.index)
        status = Status(
            me,
            self.version,
            2,
            settled,
            verdicts.last_verdict,
            verdicts.seals,
            bool(self.stopped),
            **fields,
        )
        awaited = 0 if status.digest is None else status.digest.index  # the member must not gather
        message = ("ra_status", applying.uid, awaited, pack(status))
        for name in applying.nodes if to is None else (to,):
            if name != me and is_current(self.node, name):
                process.send(At(applying.cluster, name), message, nosuspend=True, noconnect=True)

    def hear(self, message: Sequence[Any]) -> None:
        """Handle a message of another member; the first two are those of earlier releases."""
        match message:
            case ("ra_version", _, str(member), int(version)):
                self.note_status(Status(member, version))
            case ("ra_digest", _, str(member), int(index), int(checksum)):
                if self.applying.replicated.format == 1:
                    self.comparison.add(member, Digest(index, checksum))
                    self.judge_state(complete=False)
            case ("ra_status", _, _, bytes(data)):
                try:
                    status = read_status(data)
                except ValueError:
                    return
                self.note_status(status)
            case ("ra_copy", _, bytes(data)):
                self.applying.adopt(data)
            case _:
                pass

    def note_status(self, status: Status) -> None:
        """Take what another member knows, and give it what it asks for."""
        applying, member = self.applying, status.member
        before, self.statuses[member] = self.statuses.get(member), status
        self.verdicts.hear(status.settled, status.last_verdict, status.seals)
        if status.digest is not None:
            self.note_digest(member, status.digest)
        if status.wants is not None:
            self.wanted[member] = status.wants if self.term else 0
        if self.term:
            if status.wants == 0:  # it has just started, or found this leader
                self.compared = 0
            if status.stopped and not self.stopped and not (before and before.stopped):
                self.record_settled()
            if status.wants_copy and not self.stopped:
                applying.send_copy(member)
            self.upgrade()
        applying.advance()

    def node_down(self, name: str) -> None:
        """Forget a member's status, because it may return with other code."""
        self.statuses.pop(name, None)
        self.wanted.pop(name, None)
        if self.term:
            self.wake(self.node.clock.now() + STATUS_TIMEOUT)

    def lead(self, term: int, leader: str | None) -> None:
        """Note the term in which this member leads, or 0; greet another leader."""
        applying = self.applying
        if term != self.term:
            if self.stopped and not applying.diverged:  # a verdict may be lost with the term
                self.retry_at = min(self.retry_at, self.node.clock.now() + RETRY_INTERVAL)
                self.wake(self.retry_at)
            self.seal()
            self.term, self.deciding, self.led_since = term, False, self.node.clock.now()
            self.statuses.clear()
            self.wanted.clear()
            self.proposed.clear()
            self.compared = 0
        if term or leader is None:
            return
        if is_current(self.node, leader):
            self.send(leader, wants=0)
        else:
            about = ("ra_version", applying.uid, self.node.name, self.version)
            process.send(At(applying.cluster, leader), about, nosuspend=True)

    def seal(self) -> bool:
        """Tell the others where this leader ends; return False if the member does not lead."""
        if not self.term:
            return False
        self.verdicts.seals[self.term] = self.applying.replicated.index
        self.send(None)
        return True

    def propose_once(self, kind: str, number: int, body: bytes) -> None:
        """Put an entry of the leader into the log, once in its term."""
        if (kind, number) not in self.proposed:
            self.proposed.add((kind, number))
            self.applying.propose(kind, body, term=self.term)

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
        if missing := self.missing():
            now = self.node.clock.now()
            if now >= self.asked_at + STATUS_TIMEOUT:
                self.asked_at = now
                for name in missing:
                    self.send(name, wants=0)
            self.wake(self.asked_at + STATUS_TIMEOUT)
            return
        names = applying.nodes
        others = [status for name, status in self.statuses.items() if name in names]
        if replicated.format == 1 and all(status.format >= 2 for status in others):
            self.propose_once("format", 2, marked(self.code))
        version = min([self.version, *(status.version for status in others)])
        if version > replicated.version:
            self.propose_once("version", version, replicated.encoders[1]((version, None)))

    # The results of commands.

    def after_applying(self, blocked: bool, awaited: bool) -> None:
        """Act on the applier's progress. ``blocked``: entries wait; ``awaited``: queries do."""
        if self.raised is not None:
            self.decide(*self.raised)
        if blocked and not self.term and not self.stopped:
            self.ask(awaited)
        if self.wanted:
            known = max(self.applying.replicated.index, self.verdicts.settled)
            for member in [one for one, index in self.wanted.items() if index <= known]:
                del self.wanted[member]
                self.send(member)
        if self.term and (self.timer is None or self.stopped):
            self.wake(self.next_check())

    def next_check(self) -> float:
        """Return when a leader has to hand over or to compare states."""
        applying, now = self.applying, self.node.clock.now()
        if self.stopped:
            return now + ASK_INTERVAL
        if applying.leads and self.compared != applying.replicated.index:
            return max(self.compare_at, now + QUIET_AFTER)
        return float("inf")

    def ask(self, awaited: bool) -> None:
        """Ask the leader to say when the next entry is settled."""
        applying, now = self.applying, self.node.clock.now()
        if applying.leader is None:
            return  # the next leader is greeted
        quiet_at = applying.progress_at + QUIET_AFTER
        if not awaited and now < quiet_at and len(applying.queue[-1].entries) >= BUSY_BATCH:
            self.wake(quiet_at)  # the next commands will say it
            return
        index = applying.replicated.index + 1
        if now >= self.asked_at + ASK_INTERVAL or (awaited and index != self.asked):
            self.asked, self.asked_at = index, now
            self.send(applying.leader, wants=index)
        self.wake(self.asked_at + ASK_INTERVAL)

    def record_settled(self) -> None:
        """Write the settled index into the log, because all members that know it may restart."""
        replicated = self.applying.replicated
        if replicated.format == 2:
            self.propose_once("settled", replicated.index, pack(None))

    def may_decide(self, index: int) -> bool:
        """Return whether the result of a command is open, and this member has to decide it."""
        return self.deciding and index > self.verdicts.settled and index not in self.verdicts.failed

    def decide(self, index: int, term: int, raised: Raised) -> None:
        """Find out what it means that ``apply`` has raised here on the next command."""
        if index <= self.verdicts.settled:
            self.stop(
                index,
                f"apply raised {raised.error}, but the command has succeeded on the leader. The "
                "member goes on when it can apply the command: install the leader's code here",
            )
        elif not self.deciding or ("failed", index) in self.proposed:
            return
        elif term == self.term:
            self.fail(index, raised)
        elif self.node.clock.now() < self.led_since + STATUS_TIMEOUT and any(
            self.node.connections.sees(name) for name in self.missing()
        ):
            self.wake(self.led_since + STATUS_TIMEOUT)
        elif not self.verdicts.doubts(
            index, term, self.term, None if raised.passing else self.code
        ):
            self.fail(index, raised)
        else:
            if not raised.passing:
                self.propose_once("undecided", index, pack((index, None)))
            self.stop(
                index,
                f"apply raised {raised.error}, and an earlier leader may have answered the command "
                "with success. Start a member with the code that this leader had, or declare the "
                f"command failed: ra.fail_command({self.applying.cluster!r}, {index})",
            )

    def fail(self, index: int, raised: Raised) -> None:
        """Write the verdict that a command has failed. It is not tried again meanwhile."""
        self.retry_at = float("inf")
        self.propose_once("failed", index, pack((index, raised.error)))

    def fail_by_hand(self, index: int) -> str:
        """Do what ``ra.fail_command`` asks for; return "ok", or why not."""
        if self.raised is None or self.raised[0] != index or not self.deciding:
            return "not_undecided"
        if index <= self.verdicts.settled:
            return "has_succeeded"
        self.fail(index, self.raised[2])
        return "ok"

    # Stopping.

    def stop(self, index: int, why: str, retries: bool = True) -> None:
        """Apply nothing from an entry on, and say why."""
        applying, now = self.applying, self.node.clock.now()
        first, self.stopped = not self.stopped, f"stopped at the entry {index}: {why}"
        applying.activity.stopped = self.stopped
        text = f"The member of the Raft cluster {applying.cluster!r} has {self.stopped}"
        stopped_problem(self.node, applying.cluster).report(text, logging.ERROR)
        if not retries:
            self.retry_at = self.copy_at = float("inf")
        elif self.retry_at == float("inf"):
            self.retry_at = now + RETRY_INTERVAL
        if first:
            self.copy_at = now + self.copy_after if retries else float("inf")
            applying.answer_waiting()
            self.send(None)
            self.wake(now)
        self.wake(self.retry_at)

    def go_on(self) -> None:
        """Note that the member applies commands again."""
        applying = self.applying
        self.raised = None
        self.retry_at = self.copy_at = float("inf")
        if self.stopped:
            self.stopped, applying.activity.stopped, self.tries = "", None, 0
            text = f"The member of the Raft cluster {applying.cluster!r} applies commands again"
            stopped_problem(self.node, applying.cluster).clear(text)
            self.send(None)

    def seek_help(self, now: float) -> None:
        """Hand leadership to a member that has not stopped, or ask the leader for its state."""
        applying = self.applying
        voters = applying.addresses.nodes_of(applying.members.voters)
        failing = applying.replicated.index + 1
        able = [name for name, one in self.statuses.items() if name in voters and not one.stopped]
        if self.term:
            if able and now >= self.hand_over_at and ("failed", failing) not in self.proposed:
                self.tries, self.hand_over_at = self.tries + 1, now + RETRY_INTERVAL
                gen_server.cast(applying.member, HandOver(sorted(able)[self.tries % len(able)]))
        elif applying.leader is not None and now >= self.copy_at:
            self.tries += 1
            self.copy_at = now + self.copy_after * 2 ** min(self.tries, 8)
            self.send(applying.leader, wants_copy=True)
        self.wake(now + (ASK_INTERVAL if self.term else RETRY_INTERVAL))

    # The comparison of states.

    def compare_if_due(self, now: float, anyway: bool = False) -> None:
        """Begin a comparison as the leader. ``anyway``: although it delays commands."""
        applying = self.applying
        replicated = applying.replicated
        if not applying.leads or self.stopped or self.compared == replicated.index:
            return
        if replicated.format == 1 or len(applying.nodes) == 1:
            self.compared, self.compare_at = replicated.index, now + COMPARE_INTERVAL
            return
        due, quiet_at = self.compare_at, applying.progress_at + QUIET_AFTER
        if self.suspect:
            pass  # it answers from a state that may be wrong, so it does not wait for a lull
        elif self.digest_cost <= SLOW_DIGEST and len(replicated.saved) <= LARGE_STATE:
            due = max(due, min(quiet_at, max(due, self.led_since) + BUSY_INTERVAL))
        elif not anyway:
            due = max(due, applying.progress_at + 5 * QUIET_AFTER)
        if now < due:
            self.wake(due)
            return
        self.compared = replicated.index
        self.comparison = Comparison()
        self.share_digest()
        self.compare_at = self.node.clock.now() + max(
            COMPARE_INTERVAL, PAUSE_FACTOR * self.digest_cost
        )

    def share_digest(self) -> None:
        """Send all members the digest of the present state."""
        applying, began = self.applying, self.node.clock.now()
        replicated, self.compare_index = applying.replicated, 0
        try:
            classes, content = fingerprint((replicated.version, replicated.state))
        except (NotSendable, DecodeError) as error:
            applying.copies.report_unstorable(error)
            return
        finally:
            self.digest_cost = self.node.clock.now() - began
        applying.copies.report_unstorable(None)
        digest = Digest(replicated.index, content, classes, self.code, self.suspect)
        self.send(None, digest=digest)
        self.comparison.add(self.node.name, digest)
        self.judge_at = self.node.clock.now() + STATUS_TIMEOUT + 2 * self.digest_cost
        self.judge_state(complete=False)

    def share_checksum(self, index: int, checksum: int) -> None:
        """Send all members the checksum of a snapshot in format 1, this one included."""
        applying = self.applying
        about = ("ra_digest", applying.uid, self.node.name, index, checksum)
        for name in applying.nodes:
            process.send(At(applying.cluster, name), about, nosuspend=True)

    def note_digest(self, member: str, digest: Digest) -> None:
        """Take the digest of another member. The leader's asks for the own one."""
        applying = self.applying
        if member not in applying.nodes:
            return
        self.comparison.add(member, digest)
        if member == applying.leader and not self.stopped:
            if digest.index == applying.replicated.index:
                self.share_digest()
            elif digest.index > applying.replicated.index:
                self.compare_index = digest.index
        self.judge_state(complete=False)

    def judge_state(self, complete: bool) -> None:
        """Stop or end the member if the digests show that its state is wrong."""
        applying, comparison = self.applying, self.comparison
        members, me = applying.members, self.node.name
        if comparison.digests.keys() >= set(applying.nodes):
            complete, self.judge_at = True, float("inf")
        self.wake(self.judge_at)
        leader = applying.leader if applying.replicated.format == 2 else None
        finding = comparison.finding(me, leader, members.majority, complete)
        if applying.diverged or me not in comparison.digests:
            return
        if finding is None:
            if comparison.digests[me].suspect and comparison.witness(me, leader) is not None:
                self.set_suspect(False)
            return
        whose = "the leader" if finding == "differs" else "a majority"
        if comparison.digests[me].suspect:
            whose = "another member, as it did before the restart"
        self.set_suspect(True)
        same = all(one.code == comparison.digests[me].code for one in comparison.digests.values())
        cause = NOT_DETERMINISTIC if same else OTHER_CODE
        if applying.origin.format == 1:
            cause += SPLIT_OBJECTS
        applying.diverge(
            comparison.index,
            f"its state differs from that of {whose}. {cause}. The latest command that failed "
            f"here: {applying.activity.failed}",
        )
        if finding == "outvoted":
            gen_server.cast(applying.member, Outvoted(comparison.index))

    def set_suspect(self, suspect: bool) -> None:
        """Note whether the own state has differed, so that the member knows it after a restart."""
        applying, self.suspect = self.applying, suspect
        try:
            applying.checkpoints.set_suspect(applying.cluster, suspect)
        except OSError as error:
            LOG.warning("%s: the result of a comparison is not stored: %s", applying.cluster, error)
