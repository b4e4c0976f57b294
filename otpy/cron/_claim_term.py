"""Presents a job's claim to the fence as if it were a leader's term; see ``_fence.py``."""

from contextlib import closing

from otpy._runtime.process_state import Process
from otpy.cron._claims import Claim
from otpy.cron._database import Database
from otpy.cron._fence import COMMITTING_STATES, mark_of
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
        """Fence the job's process, and thereby the processes and threads that it starts."""
        job.started_in += (self,)

    def finish(self, has_succeeded: bool) -> None:
        """End the term. Code that a successful job leaves running is no longer fenced."""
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
        return any(state in COMMITTING_STATES for (state,) in rows)

    def lost(self, consequence: str) -> LeaseLost:
        kind = LeaseLost if SLOT_CONNECTION.get() is None else SlotLost
        why = "has ended" if self.is_over else "was taken over while its node was silent"
        return kind(f"the cron job {self._claim.id} {why}, {consequence}. {leases.SHARED_HELPER}")
