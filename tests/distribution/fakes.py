"""A node that writes down what its mesh tells it."""

import random
import threading
from collections.abc import Callable
from typing import Any

from otpy._runtime.connections import Connections
from otpy._runtime.counts import Counts
from otpy._runtime.events import Events
from otpy._runtime.offload import Pool
from otpy._runtime.ports import SystemClock
from otpy._runtime.problems import Problems
from otpy._runtime.remote_limits import RemoteLimits
from otpy._runtime.scheduler import Poller, Scheduler, WakeupPoller
from otpy.terms.names import At
from otpy.terms.pid import Creation, Pid
from otpy.terms.signals import Message, Signal

Note = Callable[[str, Any], None]  # adds a call to the log of a node


class FakeScheduler(Scheduler):
    """One that ends when the mesh does: a fake node is not stopped."""

    def set_poller(self, rest: Poller) -> None:
        super().set_poller(rest)
        self.stopping = isinstance(rest, WakeupPoller)


class FakeDelivery:
    """The part of a node's delivery that a mesh calls; it only logs the calls."""

    def __init__(self, note: Note) -> None:
        self._note = note

    def inbound(self, signal: Signal) -> None:
        self._note("inbound", signal.body if isinstance(signal, Message) else signal)

    def leads_to(self, dest: Any) -> Any:
        return dest

    def inbound_items(self, sender: Pid, dest: Pid | At, items: list[Any]) -> None:
        for item in items:
            self._note("inbound", item)

    def unreachable(self, signal: Signal) -> None:
        self._note("unreachable", signal.body if isinstance(signal, Message) else signal)


class FakeConnections(Connections):
    """The real tables; it only logs the sessions that begin and end."""

    def __init__(self, node: "FakeNode", note: Note) -> None:
        super().__init__(node)  # type: ignore[arg-type]  # a fake
        self._note = note

    def peer_up(self, creation: Creation, hidden: bool = False, looks: bool = False) -> None:
        self._note("up", creation.node)

    def peer_down(self, creation: Creation, reason: Any) -> None:
        self._note("down", creation.node)

    def has_ended(self, peer: str) -> None:
        self._note("ended", peer)

    def has_exited(self, creation: Creation) -> None:
        self._note("exited", creation.node)


class FakeNode:
    """The part of a node that a mesh sees; ``log`` holds its calls in order."""

    def __init__(self, name: str, bits: int = 0) -> None:
        self.name = name
        self.original_identity = self.creation = Creation(1000, name, bits)
        self.clock = SystemClock()
        self.cluster = FakeScheduler(f"otpy-mesh-{name}", self.clock)
        self.user: Scheduler | None = None
        self.simulated = False
        self.pool = Pool(f"otpy-pool-{name}")
        self.entropy = random.Random(1)
        self.router: Any = None
        self.events = Events()
        self.counts = Counts()
        self.problems = Problems(self)
        self.connections = FakeConnections(self, self._note)
        self.delivery = FakeDelivery(self._note)
        self.delivery.remote_limits = RemoteLimits(self)
        self.log: list[tuple[str, Any]] = []
        self.changed = threading.Event()

    def check(self) -> None:
        """It always runs."""

    def _note(self, kind: str, what: Any) -> None:
        self.log.append((kind, what))

    def pid(self, number: int = 1) -> Pid:
        made = self.creation
        return Pid(made.started, made.node, made.bits, number)

    def send(self, dest: Pid, body: Any) -> None:
        self.router.stream_from_thread(self.pid(), dest, False, body)

    def got(self, kind: str = "inbound") -> list[Any]:
        return [what for name, what in list(self.log) if name == kind]
