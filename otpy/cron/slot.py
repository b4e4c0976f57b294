"""The slot that a job is given, and its transaction."""

import time
from collections.abc import Callable
from contextlib import ExitStack, nullcontext
from dataclasses import dataclass, field, replace
from typing import Any, NoReturn

from otpy._runtime._current import current_or_none
from otpy._runtime.framework import JOINED
from otpy._system import clocks
from otpy._system.dates import datetime
from otpy.cron._claims import Claim, End
from otpy.cron._ledger import Ledger, Turn
from otpy.cron._sqlite_lock import is_locked_out
from otpy.election._fence.guard import SLOT_CONNECTION
from otpy.terms.errors import BadArgument, LeaseLost, StoreError, StoreRefused

LEAST_IDLE_LIMIT = 6.0  # seconds for which a job's transaction may be silent, with any claim_time
LOCK_WAIT = 300.0  # further seconds for SQLite's lock; limited, because the job itself may hold it
RETRY_INTERVAL = 0.5  # seconds between two attempts to reach the ledger


class SlotLost(LeaseLost):
    """The slot belongs to another node or has ended, so its transaction must not be committed."""


@dataclass(frozen=True)
class Slot:
    """One planned run of an entry. If your job has a parameter, ``Cron`` passes it the slot.

    - ``name``: the name of the entry.
    - ``at``: the planned time, or None for ``cron.run_now`` and ``@reboot``.
    - ``attempt``: the number of this attempt, counted from 1.
    - ``id``: a string that identifies the slot. It is the same in each attempt and on each node, so
      you can pass it to other systems as an idempotency key.
    """

    name: str
    at: datetime | None
    attempt: int
    id: str
    _transaction: Callable[[], Any] = field(repr=False, compare=False)

    def transaction(self) -> Any:
        """Return a context that commits the job's writes together with the end of its slot.

        ``with slot.transaction() as connection:`` gives you the driver's connection to the ledger's
        database. Only what you write through this connection can happen exactly once, whatever
        fails. If another node has taken the slot over, the block rolls back and raises
        ``SlotLost``. The connection blocks, so there is no ``async with``.

        Another connection would commit by itself, so a write inside the block raises
        ``BadArgument`` if it goes through another alias of Django, or through a fenced engine.

        Make the block the job's last step, because the commit ends the slot. A later exception is
        only logged, and a second block raises ``SlotLost``.

        If the connection is lost, let the driver's error end the job. An "at_least_once" slot then
        runs again unless its commit went through.

        A job may stay inside the block for as long as it needs. The transaction is rolled back if
        the job is killed, or if its program is frozen or cut off from the database server for
        ``claim_time``. PostgreSQL does not notice a freeze within psycopg's ``stream``, ``copy``,
        ``executemany`` or ``pipeline``.

        **MySQL** gives you a PyMySQL connection. Keep statements such as ``CREATE TABLE`` out of
        the block, because they commit by themselves. Read all results promptly, or the server
        treats the job as frozen.

        **SQLite** locks the whole ledger during the block, so no job starts on any node until the
        block ends. If your job may hang, give its entry a ``timeout``, which frees the lock.
        """
        return self._transaction()


def without_transaction(slot: Slot) -> Slot:
    """Return a slot as an isolated job gets it, in another OS process."""
    return replace(slot, _transaction=_no_transaction)


def _no_transaction() -> NoReturn:
    raise BadArgument(
        "an isolated job has no slot.transaction(); let a job that is not isolated run the heavy "
        "part with task.async_(..., isolated=True), and commit the result itself"
    )


@dataclass(slots=True)
class Effect:
    """The outcome of the latest transaction of an attempt."""

    is_committed: bool = False
    is_cut_off: bool = False  # from the ledger, through no fault of the job


class SlotTransaction:
    """The transaction in which a job's effect and its end are committed.

    It waits for a ledger that is out of reach as long as the claim is sure to last: when it begins,
    and when the answer to its commit is lost.
    """

    def __init__(self, ledger: Ledger, claim: Claim, effect: Effect | None = None) -> None:
        self.effect = effect or Effect()
        self.of_cron = ledger
        self.claim = claim
        self.database = ledger.database.again()
        self.database.idle_limit = max(ledger.claim_time, LEAST_IDLE_LIMIT)
        self.ledger = Ledger(self.database, ledger.holder)

    async def __aenter__(self) -> NoReturn:
        raise BadArgument(
            "slot.transaction() gives a blocking connection, so it does not support 'async with'. "
            "Use 'with' in a plain function, which a coroutine can run with asyncio.to_thread"
        )

    async def __aexit__(self, *error: object) -> None:
        """Python looks for this method before it calls ``__aenter__``."""

    def __enter__(self) -> Any:
        if self.effect.is_committed:
            raise SlotLost(
                f"{self.claim.id} has ended with the commit of its first slot.transaction(); "
                "put all statements into one block"
            )
        self.effect.is_cut_off = False
        me, inside = current_or_none(), self.of_cron.job_transactions
        with ExitStack() as cleanup:
            cleanup.callback(self.database.close)
            cleanup.callback(inside.pop, self.database, None)
            # A renewal that is under way must end before this transaction takes its snapshot.
            with self.of_cron.renewing if self.database.has_snapshots else nullcontext():
                inside[self.database] = self.claim, None if me is None else me.pid
            if (framework := JOINED.framework) is not None:
                cleanup.enter_context(framework.beside_transaction(self.database, self.claim.name))
            self._patiently(self._begin)
            cleanup.callback(SLOT_CONNECTION.set, SLOT_CONNECTION.get())
            SLOT_CONNECTION.set(self._made.connection)
            self._cleanup = cleanup.pop_all()
        return self._made.connection

    def _begin(self) -> None:
        self._open = self.database.transaction(exclusive=False)
        self._made = self._open.__enter__()

    def __exit__(self, kind: Any, error: BaseException | None, traceback: Any) -> None:
        with self._cleanup:
            self._cleanup.callback(self._note_loss)
            if error is not None and not (isinstance(error, SystemExit) and not error.code):
                self._open.__exit__(kind, error, traceback)
                return
            try:
                if not Turn(self.ledger, self._made).finish(End(self.claim, "done")):
                    raise SlotLost(f"{self.claim.id} belongs to another node by now")
            except BaseException as failure:
                self._open.__exit__(type(failure), failure, failure.__traceback__)
                raise
            SLOT_CONNECTION.set(None)  # Django's ``on_commit`` may write anywhere
            try:
                self._open.__exit__(None, None, None)
            except Exception:
                if not self._patiently(self._is_done):
                    raise
            self.effect.is_committed = True

    def _note_loss(self) -> None:
        self.effect.is_cut_off = self.effect.is_cut_off or self.database.is_lost

    def _is_done(self) -> bool:
        with self.ledger.turn() as turn:
            return turn.is_done(self.claim)

    def _patiently[T](self, action: Callable[[], T]) -> T:
        me, until = current_or_none(), clocks.monotonic() + self.database.idle_limit
        while True:
            try:
                return action()
            except StoreError as error:
                if isinstance(error, StoreRefused):
                    raise
                # While the file is locked, no node can take the claim away.
                waits_for_lock = is_locked_out(error) and me is not None and me.alive
                if clocks.monotonic() >= until + (LOCK_WAIT if waits_for_lock else 0.0):
                    self.effect.is_cut_off = True
                    raise
            time.sleep(RETRY_INTERVAL)
