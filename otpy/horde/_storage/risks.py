"""The warnings about a database whose settings put saves at risk."""

from contextlib import suppress

from otpy.horde._storage.sql import Dialect
from otpy.runtime.logger import logger
from otpy.terms.errors import StoreError

LOG = logger("otpy.horde")


class Risks:
    """The risks of which the connections of one horde have warned."""

    def __init__(self, horde: str) -> None:
        self._horde = horde
        self._warned: dict[str, object] = {}

    def check(self, dialect: Dialect) -> None:
        """Warn of new risks. Each connection is checked, because it may reach another server."""
        mine = object()  # two threads may connect at once
        with suppress(StoreError):  # a server that hides its settings can still be used
            for risk in dialect.risks():
                if self._warned.setdefault(risk, mine) is mine:
                    LOG.warning("the database of the horde %s is unsafe: %s", self._horde, risk)
