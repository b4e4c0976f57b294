"""The warnings about a database whose settings put saves at risk."""

from contextlib import suppress

from otpy.horde._storage.sql import Dialect
from otpy.runtime.logger import logger
from otpy.terms.errors import StoreError

LOG = logger("otpy.horde")


class Risks:
    """Warns once of each unsafe database setting, across all connections of one horde."""

    def __init__(self, horde: str) -> None:
        self._horde = horde
        self._warned: dict[str, object] = {}

    def check(self, dialect: Dialect) -> None:
        """Warn of unsafe settings that have not been reported yet.

        Every new connection is checked, because it may reach a different database server.
        """
        # A unique token decides which thread warns if two connect at once.
        mine = object()
        with suppress(StoreError):  # a database that hides its settings can still be used
            for risk in dialect.risks():
                if self._warned.setdefault(risk, mine) is mine:
                    LOG.warning("the database of the horde %s is unsafe: %s", self._horde, risk)
