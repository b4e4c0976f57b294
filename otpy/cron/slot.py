"""The slot that a job is given, and its transaction."""

from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from otpy.cron.ledger import (
    Claim,
    Database,
    End,
    Ledger,
    Transaction,
    Turn,
)
from otpy.terms.errors import (
    OtpyError,
)


class SlotLost(OtpyError):
    """The slot belongs to another node, or to nobody, so its transaction must not be committed."""


@dataclass(frozen=True)
class Slot:
    """The argument of a job, if it takes one.

    ``id`` is the same for each attempt and on each node, so other systems can use it as an
    idempotency key. ``at`` is the planned time, or None for ``run_now`` and ``@reboot``.
    """

    name: str
    at: datetime | None
    attempt: int
    id: str
    _transaction: Callable[[], Any] = field(repr=False, compare=False)

    def transaction(self) -> Any:
        """Return a context in which the effect of the job and its end are committed together.

        ``with slot.transaction() as connection:`` gives the connection of the ledger's database.
        Raises ``SlotLost`` if another node has the slot by now. Only such an effect happens
        exactly once, whatever fails.
        """
        return self._transaction()


class SlotTransaction:
    """The transaction in which a job's effect and its end are committed."""

    def __init__(self, database: Database, claim: Claim) -> None:
        self.database = database.again()
        self.claim = claim

    def __enter__(self) -> Any:
        self._made = self.database.transaction(exclusive=False)
        self._transaction: Transaction = self._made.__enter__()
        return self._transaction.connection

    def __exit__(self, *error: Any) -> None:
        try:
            if error[0] is None:
                turn = Turn(Ledger(self.database), self._transaction)
                if not turn.finish(End(self.claim, "done")):
                    lost = SlotLost(f"{self.claim.id} belongs to another node by now")
                    self._made.__exit__(SlotLost, lost, None)
                    raise lost
            self._made.__exit__(*error)
        finally:
            self.database.close()
