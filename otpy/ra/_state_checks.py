"""The comparison of a member's state with those of the others: when, and what follows from it.

The leader begins a comparison by sending its digest. ``machines/raft_comparison.py`` has the rules
by which each member judges its own state.
"""

from typing import TYPE_CHECKING

from otpy.behaviours import gen_server
from otpy.distribution.codec import DecodeError, fingerprint
from otpy.machines.raft_comparison import Comparison, Digest
from otpy.ra._agreement import PAUSE_FACTOR, QUIET_AFTER, STATUS_TIMEOUT
from otpy.ra._applier_messages import Outvoted
from otpy.runtime import process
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
OTHER_CODE = "A member runs other code without a new version of the machine. Install that code"
SPLIT_OBJECTS = (
    ". Or the state held one object in two places while the cluster had the format of otpy 0.2, in "
    "which each restart makes two objects of it; a restart does not repair that"
)


class StateChecks:
    """The part of an applier that compares its state."""

    __slots__ = (
        "agreement",
        "applying",
        "compare_at",
        "compare_index",
        "compared",
        "comparison",
        "digest_cost",
        "judge_at",
        "node",
        "suspect",
    )

    def __init__(self, applying: "Applying") -> None:
        self.applying, self.agreement, self.node = applying, applying.agreement, applying.node
        self.comparison = Comparison()
        self.suspect = applying.checkpoints.is_suspect(applying.cluster)
        self.compared = 0  # the last entry after which the leader has begun a comparison
        self.compare_index = 0  # the entry after which a follower has to compare
        self.digest_cost = 0.0
        self.compare_at, self.judge_at = float("-inf"), float("inf")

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
        elif self.digest_cost <= SLOW_DIGEST and len(replicated.saved) <= LARGE_STATE:
            due = max(due, min(quiet_at, max(due, self.agreement.led_since) + BUSY_INTERVAL))
        elif not anyway:
            due = max(due, applying.progress_at + 5 * QUIET_AFTER)
        if now < due:
            self.agreement.alarm.set(due)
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
        digest = Digest(replicated.index, content, classes, self.agreement.code, self.suspect)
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
        self.comparison.add(member, digest)
        if member == applying.leader and not self.agreement.stopped:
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
        self.agreement.alarm.set(self.judge_at)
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
