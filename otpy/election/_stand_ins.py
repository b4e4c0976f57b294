"""The elections that replace those in a database in simulations and in a framework's tests."""

from dataclasses import replace
from typing import Any

from otpy.election.memory import Memory, MemoryServer, MemoryStore
from otpy.election.store import Acquired, Now, Taken
from otpy.runtime._current import current_or_none
from otpy.runtime.framework import JOINED

_SERVER_OF_TESTS = MemoryServer()  # like the test database, it is shared by all nodes


class StandInStore(MemoryStore):
    """A store in memory, under which a fence only checks the lease."""

    def acquire(self, session: int | None, timeout: float) -> Acquired[int] | Taken[int]:
        answer = super().acquire(session, timeout)
        return replace(answer, fence="stand_in") if isinstance(answer, Acquired) else answer


class StandIn(Memory):
    """An election in memory that stands for one in a database."""

    def store(self, candidate: str, now: Now) -> StandInStore:
        return StandInStore(self, candidate, now)


class Testing:
    """Whether a node has run in a test. If it outlives the tests, it must keep its stand-ins."""

    has_begun = False


def stand_in(name: str, ttl: float) -> StandIn | None:
    """Return the election to use instead of the real one, or None."""
    me = current_or_none()
    if me is not None and me.node.simulated:
        return StandIn(name, _twin_of(me.node.user), ttl)
    if me is None or JOINED.framework is None:
        return None
    testing = me.node.own(Testing)
    # A framework replaces the URL of an election whenever it replaces that of a horde.
    testing.has_begun |= JOINED.framework.table_of_test(name) is not None
    return StandIn(name, _SERVER_OF_TESTS, ttl) if testing.has_begun else None


def _twin_of(scheduler: Any) -> MemoryServer:
    """Return the store of the simulation that has this scheduler."""
    twins: dict[type, MemoryServer] = scheduler.twins
    return twins.setdefault(MemoryServer, MemoryServer(scheduler.clock.now))
