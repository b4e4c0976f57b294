"""The comparison of a member's state with those of the others: when, and what follows from it.

The leader begins a comparison by sending its digest. ``ra/_machines/comparison.py`` has the rules
by which each member judges its own state.
"""

from typing import TYPE_CHECKING

from otpy import gen_server, process
from otpy.distribution.codec import DecodeError, common_fingerprint
from otpy.ra._agreement import PAUSE_FACTOR, QUIET_AFTER, STATUS_TIMEOUT
from otpy.ra._applier_messages import Outvoted
from otpy.ra._machines.comparison import Comparison, Digest, Finding
from otpy.runtime.logger import logger
from otpy.terms.errors import NotSendable
from otpy.terms.names import At

if TYPE_CHECKING:
    from otpy.ra._applier import Applying

LOG = logger("otpy.ra")
COMPARE_INTERVAL = 0.5  # seconds between two comparisons of states, at least
BUSY_INTERVAL = 2.0  # seconds that are added to this while commands arrive
SLOW_DIGEST = 0.1  # seconds; such a state is compared in a quiet cluster and at snapshots only
LARGE_STATE = 8 << 20  # bytes of a snapshot from which on that is expected

# The causes of states that differ.
NOT_DETERMINISTIC = (
    "Either its machine is not deterministic (random numbers, a clock, the order of a set?), or it "
    "was changed without a new version"
)
OTHER_CODE = (
    "It has applied commands with other code than the leader that answered them. Does apply "
    "ignore a command that it does not know? It should raise"
)
SPLIT_OBJECTS = (
    ". Or the state held one object in two places while the cluster had the format of otpy 0.2, in "
    "which each restart makes two objects of it"
)


class StateChecks:
    """The part of an applier that compares its state."""

    __slots__ = (
        "agreement",
        "applying",
        "asked",
        "compare_at",
        "compare_index",
        "compared",
        "comparison",
        "digest_cost",
        "fields",
        "judge_at",
        "leave_out",
        "node",
        "round",
        "suspect",
    )

    def __init__(self, applying: "Applying", is_new: bool) -> None:
        self.applying, self.agreement, self.node = applying, applying.agreement, applying.node
        self.comparison = Comparison()
        self.suspect = is_new or applying.checkpoints.is_suspect(applying.cluster)
        self.compared = 0  # the last entry after which the leader has begun a comparison
        self.compare_index = 0  # the entry after which a follower has to compare
        self.round = 0  # the latest that this member has begun
        self.leave_out: tuple[str, ...] = ()  # of the next round that it begins
        self.asked: tuple[int, tuple[str, ...]] = (0, ())  # both, as the leader has sent them
        self.fields: frozenset[str] | None = None  # of the own state, if a round has shown them
        self.digest_cost = 0.0
        self.compare_at, self.judge_at = float("-inf"), float("inf")

    @property
    def is_quick(self) -> bool:
        """True if a digest of the state hardly delays commands."""
        saved = self.applying.replicated.saved
        return self.digest_cost <= SLOW_DIGEST and len(saved) <= LARGE_STATE

    @property
    def in_doubt(self) -> bool:
        """True if the state of this leader may be wrong, and a comparison is about to tell."""
        return self.suspect and (not self.compared or self.judge_at != float("inf"))

    def start_over(self) -> None:
        """Compare again, and with all fields, because a member or the leader has changed."""
        self.compared, self.leave_out = 0, ()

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
        if replicated.format == 1 or len(applying.nodes) == 1:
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

    def begin_round(self) -> None:
        """Send the leader's digest, which asks for those of the others."""
        self.end_round()
        if self.agreement.stopped:
            return
        self.compared, self.round = self.applying.replicated.index, self.round + 1
        self.comparison, self.asked = Comparison(), (self.round, self.leave_out)
        self.share_digest()
        self.compare_at = self.node.clock.now() + max(
            COMPARE_INTERVAL, PAUSE_FACTOR * self.digest_cost
        )

    def end_round(self) -> None:
        """Judge by the digests that have arrived, if the member still waits for others."""
        if self.judge_at != float("inf"):
            self.judge_at = float("inf")
            self.judge_state(complete=True)

    def share_digest(self) -> None:
        """Send all members the digest of the present state."""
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
        )
        self.agreement.send(None, digest=digest)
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
        if self.comparison.precedes(digest):
            self.end_round()
        self.comparison.add(member, digest)
        if member == applying.leader and not self.agreement.stopped:
            self.asked = (digest.round, digest.leave_out)
            if digest.index == applying.replicated.index:
                self.share_digest()
            elif digest.index > applying.replicated.index:
                self.compare_index = digest.index
        self.judge_state(complete=False)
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

    def judge_state(self, complete: bool) -> None:
        """Stop or end the member if the digests show that its state is wrong."""
        applying, comparison = self.applying, self.comparison
        members, me = applying.members, self.node.name
        if comparison.digests.keys() >= set(applying.nodes):
            complete, self.judge_at = True, float("inf")
        self.agreement.alarm.set(self.judge_at)
        if applying.diverged or me not in comparison.digests:
            return
        leader = applying.leader if applying.replicated.format == 2 else None
        finding = comparison.finding(me, leader, members.majority, complete)
        if finding is not None:
            self.stop(finding)
        elif comparison.can_judge(complete):
            vouched = comparison.witness(leader) is not None or comparison.agree(applying.nodes)
            if comparison.digests[me].suspect and vouched:
                self.set_suspect(False)
            unconfirmed = applying.replicated.unconfirmed
            for code, index in comparison.confirmed(me, applying.nodes).items():
                if unconfirmed.get(code) == index:  # or further commands have followed
                    del unconfirmed[code]

    def stop(self, finding: Finding) -> None:
        """Stop the member, whose state differs.

        It takes the leader's state if other code or a replay explains the difference. Otherwise it
        waits for an operator, because the machine has a fault that would show again.
        """
        applying, comparison = self.applying, self.comparison
        own = comparison.digests[self.node.name]
        self.set_suspect(True)
        whose = "a majority" if finding == "outvoted" else "the leader"
        if own.suspect or finding == "other_code":
            whose = "another member"
        cause = OTHER_CODE if finding == "other_code" or own.unconfirmed else NOT_DETERMINISTIC
        if applying.origin.format == 1:
            cause += SPLIT_OBJECTS
        heals = (own.suspect or finding == "other_code") and applying.replicated.format == 2
        applying.diverge(
            comparison.index,
            f"its state differs from that of {whose}. {cause}. The latest command that failed "
            f"here: {applying.activity.failed}",
            heals,
        )
        if finding == "outvoted" and not heals:
            gen_server.cast(applying.member, Outvoted(comparison.index))

    def note_copy(self) -> None:
        """Note that the member has taken the leader's state in place of its own."""
        self.comparison, self.judge_at = Comparison(), float("inf")
        self.set_suspect(False)

    def set_suspect(self, suspect: bool) -> None:
        """Note whether the own state has differed, so that the member knows it after a restart."""
        applying, self.suspect = self.applying, suspect
        try:
            applying.checkpoints.set_suspect(applying.cluster, suspect)
        except OSError as error:
            LOG.warning("%s: the result of a comparison is not stored: %s", applying.cluster, error)
