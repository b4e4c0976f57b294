"""In-memory replacements for database elections, used in simulations and a framework's tests."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from otpy._runtime._current import current_or_none
from otpy._runtime.framework import JOINED
from otpy.election._answers import Acquired, Row, Taken
from otpy.election._memory import Key, Memory, MemoryServer, MemoryStore
from otpy.election.store import Now, RowStore, StoreElection

_SERVER_OF_TESTS = MemoryServer()  # all nodes share this server, as they share the test database


class StandInStore(MemoryStore, RowStore):
    """An in-memory store. During its terms, ``election.fence`` only checks the lease."""

    def acquire(self, session: int | None, timeout: float) -> Acquired[int] | Taken[int]:
        answer = super().acquire(session, timeout)
        return replace(answer, fence="stand_in") if isinstance(answer, Acquired) else answer

    def read(self, names: Sequence[str], timeout: float) -> dict[str, Row]:
        keys = {name: self.server.holding(name) for name in names}
        now = self.server.now()
        return {
            name: Row(key.candidate, key.token, key.until - now)
            for name, key in keys.items()
            if key
        }

    def last_row(self, timeout: float) -> Row | None:
        """Return the election's row, even if its time is up."""
        if (key := self.server.keys.get(self.name)) is None:
            return None
        return Row(key.candidate, key.token, key.until - self.server.now())

    def write(self, rows: Mapping[str, Row], timeout: float) -> None:
        for name, (candidate, token, seconds) in rows.items():
            self.server.keys[name] = Key(candidate, token, self.server.now() + seconds)


class StandIn(Memory):
    _otpy_needs_thread = False

    def store(self, candidate: str, now: Now) -> StandInStore:
        return StandInStore(self, candidate, now)


class Testing:
    """Records whether a node has ever run in a test.

    Such a node must keep its in-memory elections, even if it outlives the tests.
    """

    has_begun = False


def stand_in(name: str, ttl: float) -> StandIn | None:
    """Return the election to use instead of the real one, or None."""
    me = current_or_none()
    if me is not None and me.node.simulated:
        scheduler: Any = me.node.user
        server = scheduler.twins.setdefault(MemoryServer, MemoryServer(scheduler.clock.now))
        return StandIn(name, server, ttl)
    if me is None or JOINED.framework is None:
        return None
    testing = me.node.own(Testing)
    # ``table_of_test`` is meant for hordes, but it also reveals whether a test is running.
    testing.has_begun |= JOINED.framework.table_of_test(name) is not None
    return StandIn(name, _SERVER_OF_TESTS, ttl) if testing.has_begun else None


def in_tests(election: StoreElection) -> StoreElection:
    """Return the election to use. A framework's test must not take part in the real one."""
    me = current_or_none()
    if not election._otpy_names_server or me is None or me.node.simulated:
        return election
    return stand_in(full_name(election), election.seconds) or election


def full_name(election: StoreElection) -> str:
    """Return the name of an election in a store that has no schemas."""
    schema = getattr(election, "schema", None)
    return election.name if schema is None else f"{schema}.{election.name}"
