"""The claim of a job as a term, through which the fence finds it (``_fence.py``)."""

from contextlib import closing

from otpy._runtime.process_state import Process
from otpy.cron._claims import Claim
from otpy.cron._database import Database
from otpy.cron._fence import ENTITLES, mark_of
from otpy.cron.slot import SlotLost
from otpy.election._fence import leases
from otpy.election._fence.guard import SLOT_CONNECTION
from otpy.election._fence.places import Place, in_own_process
from otpy.terms.errors import LeaseLost


class ClaimTerm(leases.Claim):
    """The time in which the code of an attempt may commit to the ledger's database."""

    __slots__ = ("_claim", "_database")

    def __init__(self, cron: Process, claim: Claim, database: Database, place: Place) -> None:
        super().__init__(cron, claim.name)
        self.fence = mark_of(claim, place)
        self._claim, self._database = claim, database
        cron.node.has_elections = True

    def cover(self, job: Process) -> None:
        """Fence the process of the job, and so all that works for it."""
        job.started_in += (self,)

    def finish(self, has_succeeded: bool) -> None:
        """Give the claim up. What a job that has succeeded leaves running is no longer its work."""
        if has_succeeded:
            self.fence = None
        else:
            self.is_over = True

    def is_confirmed(self) -> bool:
        return in_own_process(self.holder.node, self._is_in_ledger)

    def _is_in_ledger(self) -> bool:
        claim = self._claim
        query = "SELECT state FROM otpy_cron_slot WHERE name = ? AND slot = ? AND attempt = ?"
        with closing(self._database.again()) as database, database.reading() as made:
            rows = made.rows(query, claim.name, claim.slot, claim.attempt)
        return any(state in ENTITLES for (state,) in rows)

    def lost(self, consequence: str) -> LeaseLost:
        kind = LeaseLost if SLOT_CONNECTION.get() is None else SlotLost
        why = "has ended" if self.is_over else "was taken over while its node was silent"
        return kind(f"the cron job {self._claim.id} {why}, {consequence}. {leases.SHARED_HELPER}")
