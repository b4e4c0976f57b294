"""The fence for jobs, whose claims take the place of a leader's lease (``election/_fence``).

A job's transaction takes the mark of its attempt, and then checks the slot's row. A node takes a
lapsed claim over only in a transaction that holds the same lock exclusively. So the old job has
committed before that, or has been rolled back, or fails its check.
"""

from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import ClassVar

from otpy._runtime.logger import logger
from otpy._stores.postgres import is_lasting, quoted
from otpy.cron._claims import Claim
from otpy.cron._database import Transaction
from otpy.election._fence.mark import Mark, lock_key
from otpy.election._fence.places import RIGHT_TO_END, Place, sql_text
from otpy.election._fence.sweep import MARKED

LOG = logger("otpy.cron")
# The states of a slot in which its job may commit. ``slot.transaction()`` marks the slot as done
# before the job has returned.
COMMITTING_STATES = ("claimed", "done")


@dataclass(frozen=True)
class SlotMark(Mark):
    """Identifies one attempt. ``candidate`` is the slot, and ``token`` is the attempt's number."""

    table: ClassVar[str] = "otpy_cron_slot"

    @property
    def lock(self) -> int:
        """The key of the advisory lock. All versions of otpy must compute the same key."""
        return lock_key(f"otpy slot\0{self.schema}\0{self.name}\0{self.candidate}\0{self.token}")

    @cached_property
    def statements(self) -> tuple[str, ...]:
        # The values travel as settings, because each run would otherwise have a different block,
        # and so its own entry in ``pg_stat_statements``.
        values = (
            f"SELECT set_config('otpy_fence.lock', '{self.lock:d}', true), "
            f"set_config('otpy_fence.query', {self.query}, true) IS NULL"
        )
        lock = "current_setting('otpy_fence.lock')::bigint"
        return values, self.block(lock, "current_setting('otpy_fence.query')")

    @property
    def condition(self) -> str:
        # A claim that has lapsed still counts until another node takes it over. A transaction with
        # one snapshot might not see that, so it needs a claim that nobody can have taken yet.
        return f"""name = {sql_text(self.name)} AND slot = {sql_text(self.candidate)}
AND attempt = {self.token:d} AND state IN {COMMITTING_STATES} AND (
    state = 'done' OR current_setting('transaction_isolation') = 'read committed'
    OR until > extract(epoch FROM clock_timestamp()) * 1000000
)"""


def mark_of(claim: Claim, place: Place) -> SlotMark:
    return SlotMark(
        claim.name, claim.slot, claim.attempt, place.database, place.schema, 0, place.server
    )


def sweep(made: Transaction, claim: Claim, place: Place) -> bool:
    """Lock the job of a lapsed claim out of the database, and return whether that has succeeded.

    It fails while the job has open transactions. The server is then asked to end them.
    """
    import psycopg

    lock = mark_of(claim, place).lock
    if made.rows(f"SELECT pg_try_advisory_xact_lock({lock:d})")[0][0]:
        return True
    end = f"SELECT pg_terminate_backend(pid) {MARKED % {'lock': lock}}"
    made.change("SAVEPOINT otpy_sweep")
    # A connection belongs to the role that logged in, so that role may have the right to end it.
    for statements in (end, f"SET LOCAL ROLE NONE; {end}"):
        try:
            made.change(statements)
        except psycopg.Error as error:
            if not is_lasting(error):
                raise
        else:
            break
        finally:
            made.write("ROLLBACK TO otpy_sweep")
    else:
        _report_open(claim.id, place.role)
    return False


@lru_cache(maxsize=100)  # the sweep is repeated until the transaction has ended
def _report_open(slot: str, role: str) -> None:
    LOG.warning(
        "%s has lost its claim, but still has a transaction open, so its entry has to wait. The "
        "ledger's role lacks a right that the fence needs. An administrator must run: %s",
        slot,
        RIGHT_TO_END.format(quoted(role)),
    )
