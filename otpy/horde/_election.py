"""The election ``Horde``, in which the leader is the holder of a key in a ``horde.registry``."""

from contextlib import suppress
from dataclasses import dataclass
from typing import Any, ClassVar

from otpy._crdt.values import stored_key
from otpy._runtime._current import current
from otpy.election._elector import Elections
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
from otpy.terms.errors import NotRegistered, StoreRefused
from otpy.terms.names import pid_to_stored
from otpy.terms.pid import Pid

RETRY_PAUSE = 5.0  # seconds between a follower's attempts while it sees no change of leader


@dataclass(frozen=True)
class Horde(StoreElection):
    """An election in which the process that holds a key in a ``horde.registry`` is the leader.

    With ``election=horde.Horde("warmer")``, the candidates compete for one key of the registry.
    That key is separate from your own keys, so find the leader with ``election.leader``.
    ``registry`` is the name of the registry. It must run on every node, so put
    ``horde.registry.child_spec(name="horde")`` before the candidate in your list of children.

    A candidate takes the key without asking other nodes. Two processes may therefore lead during a
    network split, and for a moment if they start at the same time.
    """

    is_local: ClassVar[bool] = True

    name: Any
    registry: str = "horde"

    def __post_init__(self) -> None:
        """Raise ``BadArgument`` unless ``name`` can be a key of a registry."""
        stored_key(self.name)

    def store(self, candidate: str, now: Now) -> "HordeStore":
        return HordeStore(self, pid_of(candidate), now)

    def watch(self, candidate: str, now: Now) -> LocalWatch:
        return HordeWatch(self, pid_of(candidate))

    def leads(self) -> Pid | None:
        """Return the pid of the leader as far as this node knows, or None if nobody leads."""
        try:
            return registry.whereis_name((self.registry, (ELECTION, self.name)))
        except NotRegistered:
            raise StoreRefused(
                f"the horde.registry {self.registry!r} does not run on {current().node.name}; "
                f"put horde.registry.child_spec(name={self.registry!r}) before this process"
            ) from None


class HordeStore(Store[bool]):
    def __init__(self, election: Horde, pid: Pid, now: Now) -> None:
        self.election = election
        self.pid = pid
        self.now = now
        self.key = election.registry, (ELECTION, election.name)

    def acquire(self, session: bool | None, timeout: float) -> Acquired[bool] | Taken[bool]:
        sent = self.now()
        if self.election.leads() is None:
            registry.register_name(self.key, self.pid)
        has_won = self.election.leads() == self.pid
        return Acquired(sent, None, True) if has_won else Taken(RETRY_PAUSE)

    def renew(self, session: bool, timeout: float) -> float | Lost:
        sent = self.now()
        holder = self.election.leads()
        if holder == self.pid:
            return sent
        return Lost("key_gone" if holder is None else "other_holder")

    def release(self, session: bool, timeout: float) -> None:
        with suppress(NotRegistered):  # the registry has ended, and its keys with it
            registry._release_name(self.key, self.pid)

    def holder(self, timeout: float) -> Holder | None:
        pid = self.election.leads()
        return None if pid is None else Holder(pid_to_stored(pid), None)


class HordeWatch(LocalWatch):
    def __init__(self, election: Horde, pid: Pid) -> None:
        super().__init__(election.leads)
        self.pid = pid

    def _is_news(self, holder: object) -> bool:
        # The candidate may have won and lost the key between two polls that show the same holder.
        # There is no ttl that would end its term then.
        elector = current().node.own(Elections).electors.get(self.pid)
        leads = elector is not None and elector.candidate.term is not None
        return super()._is_news(holder) or (leads and holder != self.pid)
