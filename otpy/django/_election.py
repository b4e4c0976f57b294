"""Elections in a database of ``DATABASES``."""

from dataclasses import dataclass
from typing import Any

from django.db import DEFAULT_DB_ALIAS

from otpy.django._databases import address_of
from otpy.django._rollback import database_of_test
from otpy.django._settings import is_testing
from otpy.election import MySQL, Postgres
from otpy.election._lock import LockSession, WithLock
from otpy.election._sqlite import SqliteElection
from otpy.election._stand_ins import stand_in
from otpy.election.store import TTL, Now, ServerElection, Store, StoreElection, Watch
from otpy.runtime._current import current_or_none
from otpy.terms.errors import StoreRefused
from otpy.terms.values import Seconds


class InMemory(dict[str, bool]):
    """Records, for each election of a node, whether the election is held in memory.

    The first choice is final, because a leader may outlive the test that started it.
    """


@dataclass(frozen=True, repr=False)
class DatabaseElection(ServerElection, WithLock):
    """An election that is held in one of Django's databases.

    ::

        class Mailer(Leader, election=DatabaseElection("mailer"), every=60): ...

    ``using`` is an alias from ``DATABASES``. The election works like ``Postgres`` or ``MySQL``, and
    reads the address from your settings each time it connects. With SQLite, as in development, only
    the programs on one host take part, and a ``TestCase`` holds the election in memory.
    """

    using: str = DEFAULT_DB_ALIAS
    ttl: Seconds = TTL

    def store(self, candidate: str, now: Now) -> Store[Any]:
        return self._resolved().store(candidate, now)

    def watch(self, candidate: str, now: Now) -> Watch | None:
        try:
            return self._resolved().watch(candidate, now)
        except StoreRefused:
            return None  # the candidate's requests get the same error, and report it

    def _lock_session(self) -> LockSession | None:
        resolved = self._resolved()
        return resolved._lock_session() if isinstance(resolved, WithLock) else None

    def _resolved(self) -> StoreElection:
        address = address_of(self.using)
        if address.vendor == "sqlite":
            in_file = SqliteElection(self.name, str(address.name), self.seconds, is_testing())
            return self._in_rolled_back_test() or in_file
        return (MySQL if address.vendor == "mysql" else Postgres)(self.name, address, self.seconds)

    def _in_rolled_back_test(self) -> StoreElection | None:
        """Return an in-memory election during a ``TestCase``, and otherwise None.

        No candidate could win in SQLite while the test's own transaction holds the write lock.
        """
        if not is_testing() or (me := current_or_none()) is None:
            return None
        name = f"{self.using}.{self.name}"
        is_rolled_back = database_of_test(self.using, "elections") is not None
        is_in_memory = me.node.own(InMemory).setdefault(name, is_rolled_back)
        return stand_in(name, self.seconds) if is_in_memory else None
