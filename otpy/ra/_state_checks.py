"""The comparison of a member's state with those of the others: when, and what follows from it.

The leader begins a comparison by sending its digest. ``ra/_machines/comparison.py`` has the rules
by which each member judges its own state.
"""

import logging
from typing import TYPE_CHECKING

from otpy._distribution.codec import DecodeError, common_fingerprint
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy.ra._agreement import PAUSE_FACTOR, QUIET_AFTER, STATUS_TIMEOUT
from otpy.ra._machines.comparison import Comparison, Digest
from otpy.terms._doubling import Doubling
from otpy.terms.errors import NotSendable

if TYPE_CHECKING:
    from otpy.ra._applier import Applying

LOG = logger("otpy.ra")
COMPARE_INTERVAL = 0.5  # seconds between two comparisons of states, at least
BUSY_INTERVAL = 2.0  # seconds that are added to this while commands arrive
SLOW_DIGEST = 0.1  # seconds; such a state is compared in a quiet cluster and at snapshots only
LARGE_STATE = 8 << 20  # bytes of a snapshot from which on that is expected
COPY_PAUSES = Doubling(STATUS_TIMEOUT, 30.0)  # seconds until a member that differs asks for a copy
CLEAR_AFTER = 60.0  # seconds of equal states after which a difference is no problem, at least

# The causes of states that differ.
NOT_DETERMINISTIC = (
    "Either a query has changed a state, or the machine is not deterministic (random numbers, a "
    "clock, the order of a set?), or it was changed without a new version"
)
CHANGED_OUTSIDE = "A query or a callback has changed it, so this leader has built it again"
OTHER_CODE = (
    "It has applied commands with other code than the leader that answered them. Does apply "
    "ignore a command that it does not know? It should raise. A new meaning needs a new version"
)
SPLIT_OBJECTS = (
    ". Or the state held one object in two places while the cluster had format 1, in which each "
    "restart makes two objects of it"
)


class StateChecks:
    def __init__(self, applying: "Applying", is_new: bool) -> None:
        self.applying, self.agreement, self.node = applying, applying.agreement, applying.node
        self.comparison = Comparison()
        self.suspect = is_new or applying.checkpoints.is_suspect(applying.cluster)
        self.compared = 0  # the last entry after which the leader has begun a comparison
        self.compare_index = 0  # the entry after which a follower has to compare
        self.round: int = 0  # the latest that this member has begun
        self.leave_out: tuple[str, ...] = ()  # the fields that its next round leaves out
        self.asked: tuple[int, tuple[str, ...]] = (0, ())  # both, as the leader has sent them
        self.fields: frozenset[str] | None = None  # its state's fields, if a round has shown them
        self.digest_cost = 0.0
        self.compare_at, self.judge_at = float("-inf"), float("inf")
        self.judged = False  # a round has ended since a member or the leader has changed
        self.problem = Problem(self.node, LOG, "raft_differs", applying.cluster)
        self.copy_pause, self.clear_at = COPY_PAUSES.first, float("inf")

    @property
    def is_quick(self) -> bool:
        saved = self.applying.replicated.saved
        return self.digest_cost <= SLOW_DIGEST and len(saved) <= LARGE_STATE

    @property
    def in_doubt(self) -> bool:
        """True if the state of this leader may be wrong, and a comparison is about to tell."""
        return self.suspect and not self.judged

    def check(self, now: float) -> None:
        if now >= self.judge_at:
            self.end_round()
        if now >= self.clear_at:
            self.copy_pause, self.clear_at = COPY_PAUSES.first, float("inf")
            self.problem.clear()

    def start_over(self) -> None:
        """Compare again, and with all fields, because a member or the leader has changed."""
        self.compared, self.leave_out, self.judged = 0, (), False

    def begin_term(self) -> None:
        """Compare before the first command if the new leader has unconfirmed ones."""
        applying = self.applying
        unconfirmed = applying.replicated.unconfirmed
        if unconfirmed and self.is_quick and len(applying.nodes) > 1 and not self.agreement.stopped:
            self.begin_round()

    def compare_if_due(self, now: float, anyway: bool = False) -> None:
        """Begin a comparison as the leader. ``anyway``: although it delays commands."""
        applying = self.applying
        replicated = applying.replicated
        if not applying.leads or self.agreement.stopped or self.compared == replicated.index:
            return
        if len(applying.nodes) == 1:
            self.note_agreement()
            self.compared, self.compare_at = replicated.index, now + COMPARE_INTERVAL
            return
        due, quiet_at = self.compare_at, applying.progress_at + QUIET_AFTER
        if self.suspect:
            pass  # it answers from a state that may be wrong, so it does not wait for a lull
        elif self.is_quick:
            due = max(due, min(quiet_at, max(due, self.agreement.led_since) + BUSY_INTERVAL))
        elif not anyway:
            due = max(due, applying.progress_at + 5 * QUIET_AFTER)
        if now < due:
            self.agreement.alarm.set(due)
            return
        self.begin_round()

    def begin_round(self, checked: bool = False) -> None:
        """Send the leader's digest, which asks for those of the others."""
        before = self.round
        self.end_round()
        if self.agreement.stopped or self.round != before:  # the end of a round may begin the next
            return
        self.compared, self.round = self.applying.replicated.index, self.round + 1
        self.comparison, self.asked = Comparison(), (self.round, self.leave_out)
        self.share_digest(checked)
        pause = max(COMPARE_INTERVAL, PAUSE_FACTOR * self.digest_cost)
        self.compare_at = self.node.clock.now() + pause

    def end_round(self) -> None:
        """Judge by the digests that have arrived, if the member still waits for others."""
        if self.judge_at != float("inf"):
            self.judge_at = float("inf")
            self.judge_state()

    def share_digest(self, checked: bool = False) -> None:
        applying, began = self.applying, self.node.clock.now()
        replicated, self.compare_index = applying.replicated, 0
        number, leave_out = self.asked
        try:
            fields, content = common_fingerprint((replicated.version, replicated.state), leave_out)
        except (NotSendable, DecodeError) as error:
            applying.copies.report_unstorable(error)
            return
        finally:
            self.digest_cost = self.node.clock.now() - began
        applying.copies.report_unstorable(None)
        if not leave_out:
            self.fields = frozenset(fields)
        elif self.fields is not None:
            self.fields = self.fields.union(fields)
        digest = Digest(
            replicated.index,
            content,
            fields,
            self.agreement.code,
            self.suspect,
            dict(replicated.unconfirmed),
            number,
            leave_out,
            self.fields is not None and self.fields.isdisjoint(leave_out),
            checked,
        )
        self.agreement.send(None, digest=digest)
        self.comparison.add(self.node.name, digest)
        self.judge_at = self.node.clock.now() + STATUS_TIMEOUT + 2 * self.digest_cost
        self.judge_state()

    def note_digest(self, member: str, digest: Digest) -> None:
        """Take the digest of another member. The leader's asks for the own one."""
        applying = self.applying
        if member not in applying.nodes:
            return
        if self.comparison.precedes(digest):
            self.end_round()
        self.comparison.add(member, digest)
        if member == applying.leader and not self.agreement.stopped:
            self.asked = (digest.round, digest.leave_out)
            if digest.index == applying.replicated.index:
                self.share_digest()
            elif digest.index > applying.replicated.index:
                self.compare_index = digest.index
        self.judge_state()
        if applying.leads and self.comparison.round == self.round:
            self.choose_fields()

    def choose_fields(self) -> None:
        """Repeat a round without the fields that not every member has."""
        digests = self.comparison.digests
        if uncommon := self.comparison.uncommon_fields():
            self.leave_out = tuple(sorted({*self.asked[1], *uncommon}))
            self.begin_round()
        elif len(digests) == len(self.applying.nodes) and all(d.whole for d in digests.values()):
            self.leave_out = ()

    def judge_state(self) -> None:
        applying, comparison = self.applying, self.comparison
        majority, me, leader = applying.members.majority, self.node.name, applying.leader
        if comparison.digests.keys() >= set(applying.nodes):
            self.judge_at = float("inf")
        complete = self.judge_at == float("inf")
        self.agreement.alarm.set(self.judge_at)
        if applying.diverged or me not in comparison.digests:
            return
        if finding := comparison.finding(me, leader, majority, complete):
            other_code = finding == "other_code" or comparison.digests[me].unconfirmed
            cause = OTHER_CODE if other_code else NOT_DETERMINISTIC
            split = SPLIT_OBJECTS if applying.origin.format == 1 else ""
            self.stop(comparison.index, cause + split)
        elif comparison.can_judge(complete):
            vouched = comparison.witness(leader) is not None or comparison.agree(applying.nodes)
            if comparison.digests[me].suspect and vouched:
                self.set_suspect(False)
            unconfirmed = applying.replicated.unconfirmed
            for code, index in comparison.confirmed(me, applying.nodes).items():
                if unconfirmed.get(code) == index:  # or further commands have followed
                    del unconfirmed[code]
            if complete and applying.leads and comparison.doubts(me, majority):
                self.check_by_replay()
            elif complete:
                self.note_agreement()

    def note_agreement(self) -> None:
        """Note that a round has ended without a finding. If that lasts, the problem ends."""
        self.judged |= bool(self.compared)
        if self.problem.is_open:
            wait = max(CLEAR_AFTER, 3 * PAUSE_FACTOR * self.digest_cost)
            self.clear_at = min(self.clear_at, self.node.clock.now() + wait)
            self.agreement.alarm.set(self.clear_at)

    def check_by_replay(self) -> None:
        """Build the leader's state again if that gives the state of another member; compare anew.

        Otherwise the state stays, because a machine that is not deterministic has answered from it.
        """
        replicated, digests = self.applying.replicated, self.comparison.digests
        own, began = digests[self.node.name], self.node.clock.now()
        try:
            state = replicated.replayed_state(own.index)
            _, content = common_fingerprint((replicated.version, state), own.leave_out)
            if content != own.content and any(content == one.content for one in digests.values()):
                replicated.state = replicated.replayed_state(replicated.index)
                self.applying.replays.forget()
                self.report(own.index, CHANGED_OUTSIDE)
        except (RuntimeError, NotSendable) as error:  # such a replay gives no member's state
            LOG.warning("%s: the check by replay has failed: %s", self.applying.cluster, error)
        self.begin_round(checked=True)
        self.compare_at += PAUSE_FACTOR * (self.node.clock.now() - began)

    def report(self, index: int, cause: str) -> None:
        """Report a difference. The problem outlasts the repair, because the cause may remain."""
        self.clear_at = float("inf")
        member = f"The state of this member of the Raft cluster {self.applying.cluster!r}"
        self.problem.report(f"{member} has differed at the entry {index}. {cause}", logging.ERROR)

    def stop(self, index: int, cause: str) -> None:
        """Stop the member, whose state differs, until it has taken that of the leader."""
        applying, pause = self.applying, self.copy_pause
        applying.diverged, self.copy_pause = True, COPY_PAUSES.after(pause)
        applying.copies.forget(applying.replicated.index)
        applying.replays.forget()
        self.set_suspect(True)
        self.report(index, f"{cause}. The latest command that failed: {applying.activity.failed}")
        why = f"its state differs, and it asks for that of the leader after {pause:g} s. {cause}"
        self.agreement.stop(index, why, copy_after=pause)

    def keep_own_state(self) -> None:
        """Go on as a leader that finds no better state. As a suspect, it yields to one later."""
        LOG.error("%s: this leader finds no better state, and keeps its own", self.applying.cluster)
        self.comparison, self.applying.diverged = Comparison(), False
        self.start_over()
        self.agreement.go_on()

    def note_copy(self) -> None:
        """Note that the member has taken the leader's state, which may be that of a suspect."""
        leaders = self.comparison.digests.get(self.applying.leader or "")
        self.set_suspect(leaders is not None and leaders.suspect)
        self.comparison, self.judge_at = Comparison(), float("inf")

    def set_suspect(self, suspect: bool) -> None:
        """Note whether the own state has differed, so that the member knows it after a restart."""
        applying, self.suspect = self.applying, suspect
        try:
            applying.checkpoints.set_suspect(applying.cluster, suspect)
        except OSError as error:
            LOG.warning("%s: the result of a comparison is not stored: %s", applying.cluster, error)
