"""The fixtures that the tests of this folder get without an import."""

from tests.cron.ledger_faults import faults
from tests.cron.ledgers import ledger, postgres

__all__ = ["faults", "ledger", "postgres"]
