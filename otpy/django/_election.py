"""Elections in a database of ``DATABASES``."""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Any

from django.db import DEFAULT_DB_ALIAS

from otpy._runtime._current import current_or_none
from otpy.django._databases import address_of
from otpy.django._rollback import database_of_test
from otpy.django._settings import is_testing
from otpy.election import MySQL, Postgres
from otpy.election._lock import LockSession, WithLock
from otpy.election._spread.bids import check_spread
from otpy.election._sqlite import SqliteElection
from otpy.election._stand_ins import stand_in
from otpy.election.store import TTL, Now, ServerElection, Store, StoreElection, Watch
from otpy.terms.errors import BadArgument
from otpy.terms.values import Seconds


class InMemory(dict[str, bool]):
    """Records, for each election of a node, whether the election is held in memory.

    The first choice is final, because a leader may outlive the test that started it.
    """


@dataclass(frozen=True, repr=False, init=False)
class DatabaseElection(ServerElection, WithLock):
    """An election that is held in one of Django's databases.

    ::

        class Mailer(Leader, election=DatabaseElection("mailer"), every=60): ...

    ``using`` is an alias from ``DATABASES``. The election works like ``Postgres`` or ``MySQL``, and
    reads the address from your settings each time it connects. With SQLite, as in development, only
    the programs on one host take part, and a ``TestCase`` holds the election in memory.

    With ``spread=True``, the nodes share such elections evenly, as with ``election.in_database``.
    """

    _otpy_needs_thread = None

    using: str = DEFAULT_DB_ALIAS
    ttl: Seconds = TTL

    def __init__(
        self, name: str, using: str = DEFAULT_DB_ALIAS, ttl: Seconds = TTL, *, spread: bool = False
    ) -> None:
        vars(self).update(name=name, using=using, ttl=ttl)
        self.__post_init__()
        if check_spread("DatabaseElection", name, spread) and not self._otpy_is_spread:
            if type(self) is not DatabaseElection:
                raise BadArgument(f"{type(self).__name__}: a subclass cannot have spread=True")
            object.__setattr__(self, "__class__", SpreadElection)

    @property
    def _otpy_address(self) -> Hashable:
        return DatabaseElection, self.using

    def store(self, candidate: str, now: Now) -> Store[Any]:
        return self._resolved().store(candidate, now)

    def watch(self, candidate: str, now: Now) -> Watch | None:
        return self._resolved().watch(candidate, now)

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


class SpreadElection(DatabaseElection):
    """A ``DatabaseElection`` with ``spread=True``. Stored values have no such field."""

    _otpy_is_spread = True

    def __repr__(self) -> str:
        return f"DatabaseElection(name={self.name!r}, using={self.using!r}, spread=True)"

    @property
    def _otpy_kind(self) -> str:
        return "database"
