"""A store in the memory of one program: for tests, and for simulated clusters.

It keeps the promises of the real stores: a silent holder loses the key after the ttl, by the
store's own clock, and each new holder gets a greater token.
"""

import threading
from dataclasses import dataclass, field

from otpy import process
from otpy._runtime._current import current
from otpy._runtime.ports import SystemClock
from otpy._runtime.process_state import Process
from otpy.election._answers import Acquired, Holder, Lost, Taken
from otpy.election.store import TTL, Now, Store, StoreElection, Watch, check_ttl
from otpy.terms.errors import ReceiveTimeout
from otpy.terms.values import Seconds

CHANGED = "otpy_election_changed"


@dataclass(frozen=True, slots=True)
class Key:
    candidate: str
    token: int
    until: float


class MemoryServer:
    """A stand-in for a store, which decides ``Memory`` elections in tests.

    Give all candidates of an election the same object. ``now`` is a function that returns the time
    in seconds. In a simulation, pass the simulated clock.
    """

    def __init__(self, now: Now = SystemClock.boottime) -> None:
        self.now = now
        self.keys: dict[str, Key] = {}
        self.last_token = 0
        self._lock = threading.Lock()
        self._watching: dict[Process, str] = {}

    def take(self, name: str, candidate: str, ttl: float) -> Key:
        """Give the key to the candidate if it is free or its own; return who holds it.

        A candidate that holds it already has lost the answer to an earlier request.
        """
        with self._lock:
            key, now = self.keys.get(name), self.now()
            if key is None or key.until <= now or key.candidate == candidate:
                self.last_token += 1
                key = self.keys[name] = Key(candidate, self.last_token, now + ttl)
            return key

    def keep(self, name: str, token: int, ttl: float) -> Key | None:
        with self._lock:
            key, now = self.holding(name), self.now()
            if key is not None and key.token == token:
                key = self.keys[name] = Key(key.candidate, token, now + ttl)
            return key

    def delete(self, name: str, token: int | None = None) -> None:
        """Free the key; with a token only if it still has that."""
        with self._lock:
            key = self.keys.get(name)
            if key is None or token not in (None, key.token):
                return
            del self.keys[name]
            watching = list(one for one, what in self._watching.items() if what == name)
        for one in watching:
            one.node.delivery.put_message(one.pid, CHANGED)

    def holding(self, name: str) -> Key | None:
        """Return the key, or None if it is free or its time is up."""
        key = self.keys.get(name)
        return key if key is not None and self.now() < key.until else None

    def watch(self, name: str) -> None:
        """Send the current process ``CHANGED`` whenever the key is freed."""
        me = current()
        with self._lock:
            self._watching = dict((one, what) for one, what in self._watching.items() if one.alive)
            self._watching[me] = name


@dataclass(frozen=True)
class Memory(StoreElection):
    """An election for tests, which needs no database: ``Memory("warmer", server)``.

    ``server`` is a ``MemoryServer``, which plays the store within this program.
    """

    server: MemoryServer = field(default_factory=MemoryServer, repr=False)
    ttl: Seconds = TTL

    def __post_init__(self) -> None:
        super().__post_init__()
        check_ttl("Memory", self.ttl, 0.01, "a shorter one ends by itself on a busy machine")

    def store(self, candidate: str, now: Now) -> "MemoryStore":
        return MemoryStore(self, candidate, now)

    def watch(self, candidate: str, now: Now) -> "MemoryWatch":
        return MemoryWatch(self)


class MemoryStore(Store[int]):
    """The requests of one candidate; its session is the token."""

    def __init__(self, election: Memory, candidate: str, now: Now) -> None:
        self.name, self.ttl = election.name, election.seconds
        self.server = election.server
        self.candidate = candidate
        self.now = now

    def acquire(self, session: int | None, timeout: float) -> Acquired[int] | Taken[int]:
        sent = self.now()
        key = self.server.take(self.name, self.candidate, self.ttl)
        if key.candidate != self.candidate:
            return Taken(max(0.0, key.until - self.server.now()), token=key.token)
        return Acquired(sent, key.token, key.token)

    def renew(self, session: int, timeout: float) -> float | Lost:
        sent = self.now()
        key = self.server.keep(self.name, session, self.ttl)
        if key is None:
            return Lost("key_gone")
        return sent if key.token == session else Lost("other_holder")

    def release(self, session: int, timeout: float) -> None:
        self.server.delete(self.name, session)

    def holder(self, timeout: float) -> Holder | None:
        key = self.server.holding(self.name)
        return None if key is None else Holder(key.candidate, key.token)


class MemoryWatch(Watch):
    def __init__(self, election: Memory) -> None:
        self.election = election

    def wait(self, seconds: float) -> bool:
        self.election.server.watch(self.election.name)
        try:
            process.receive(str, where=lambda got: got == CHANGED, timeout=seconds)
        except ReceiveTimeout:
            return False
        return True
