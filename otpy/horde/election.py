"""``election=Horde("warmer")``: the process that has a key of a ``horde.registry`` leads.

It asks no other node. So two processes may lead during a split, and for a moment after they have
begun at the same time. The registry must run on each node; put it before the process.
"""

from dataclasses import dataclass
from typing import Any, ClassVar

from otpy.crdt.values import stored_key
from otpy.election.store import (
    Acquired,
    Holder,
    LocalWatch,
    Lost,
    Now,
    Store,
    StoreElection,
    Taken,
    pid_of,
)
from otpy.horde import registry
from otpy.horde._registry.server import ELECTION
from otpy.runtime._current import current
from otpy.terms.errors import NotRegistered, StoreRefused
from otpy.terms.names import pid_to_stored
from otpy.terms.pid import Pid

RETRY_PAUSE = 5.0  # seconds until a follower tries again although nothing has changed


@dataclass(frozen=True)
class Horde(StoreElection):
    """An election by the key ``name`` of the horde's registry ``registry``."""

    is_local: ClassVar[bool] = True

    name: Any
    registry: str = "horde"

    def __post_init__(self) -> None:
        """Accept any value that can be a key. Raises ``BadArgument``."""
        stored_key(self.name)

    def store(self, candidate: str, now: Now) -> "HordeStore":
        return HordeStore(self, pid_of(candidate), now)

    def watch(self, candidate: str, now: Now) -> LocalWatch:
        return LocalWatch(self.leads)

    def leads(self) -> Pid | None:
        """Return the process that has the key, as this node knows it."""
        try:
            return registry.whereis_name((self.registry, (ELECTION, self.name)))
        except NotRegistered:
            raise StoreRefused(
                f"the horde.registry {self.registry!r} does not run on {current().node.name}; "
                f"put horde.registry.child_spec(name={self.registry!r}) before this process"
            ) from None


class HordeStore(Store[bool]):
    """The registration of one candidate."""

    def __init__(self, election: Horde, pid: Pid, now: Now) -> None:
        self.election = election
        self.pid = pid
        self.now = now

    def acquire(self, session: bool | None, timeout: float) -> Acquired[bool] | Taken[bool]:
        sent = self.now()
        if self.election.leads() is None:
            key = (self.election.registry, (ELECTION, self.election.name))
            registry.register_name(key, self.pid)
        return (
            Acquired(sent, None, True) if self.election.leads() == self.pid else Taken(RETRY_PAUSE)
        )

    def renew(self, session: bool, timeout: float) -> float | Lost:
        sent = self.now()
        holder = self.election.leads()
        if holder == self.pid:
            return sent
        return Lost("key_gone" if holder is None else "other_holder")

    def release(self, session: bool, timeout: float) -> None:
        key = (self.election.registry, (ELECTION, self.election.name))
        try:
            registry._release_name(key, self.pid)
        except NotRegistered:
            pass  # the registry has ended, and its keys with it

    def holder(self, timeout: float) -> Holder | None:
        pid = self.election.leads()
        return None if pid is None else Holder(pid_to_stored(pid), None)
