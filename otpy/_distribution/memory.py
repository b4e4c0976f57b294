"""The in-memory transport: nodes of one interpreter, connected by a network that can be cut.

It gives the same guarantees as ``zeromq.py``, without sockets. Frames of one connection arrive in
order or not at all. A broken connection stays broken. A node that stops breaks the connections to
it, after its goodbye. ``Network()`` runs on a thread of its own; in a simulation the scheduler
drives it, and each frame takes a delay drawn from the seed.

A silent cut or a pause drops nothing. Frames and jobs wait until it is over, as when TCP
retransmits, and then run in their original order.
"""

import heapq
import itertools
import threading
from collections.abc import Callable, Iterable
from typing import Any

import msgspec

from otpy._distribution._machines.dialing import Entry, tcp
from otpy._distribution.outbox import Outbox, OutboxLock
from otpy._distribution.strategies import OnFound
from otpy._distribution.transport import Handler, Transport
from otpy._runtime._current import ends_caller
from otpy._runtime.logger import logger
from otpy._runtime.ports import Clock, SystemClock
from otpy._runtime.scheduler import start_thread
from otpy._system.thread_locks import RLock
from otpy.terms.errors import AddressInUse, NodeNameTaken
from otpy.terms.pid import Creation

LOG = logger("otpy.mesh")
Job = Callable[[], None]
POLL_INTERVAL = 0.25  # seconds between polls of the directory
STOP_TIMEOUT = 2.0  # seconds that a stop waits for the network's thread, as over ZeroMQ
Direction = tuple[str, str]  # the path from one node to another


class Cut(msgspec.Struct, frozen=True, eq=False):
    """Paths that are cut until ``Network.mend``. A silent cut breaks no connection."""

    ways: dict[Direction, None]
    silent: bool


class Network:
    def __init__(
        self, clock: Clock | None = None, delay: Callable[[], float] = lambda: 0.0
    ) -> None:
        self.simulated = clock is not None
        self.clock: Clock = clock or SystemClock()
        self.delay = delay
        self.heap: list[tuple[float, int, Job, Direction | None, MemoryTransport | None]] = []
        self.held: list[tuple[float, int, Job, Direction | None, MemoryTransport | None]] = []
        self.numbers = itertools.count(1)  # numbers for jobs and links, in their order
        self.lock = RLock()
        self.changed = threading.Condition(self.lock)
        self.listening: dict[str, MemoryTransport] = {}
        self.entries: dict[str, Entry] = {}
        self.cuts: dict[Cut, None] = {}
        self.links: dict[MemoryLink, None] = {}
        self.rates: dict[str, float] = {}  # speed of a node's clock relative to the network's
        self._thread: threading.Thread | None = None

    # Faults.

    def partition(self, left: Iterable[str], right: Iterable[str]) -> Cut:
        """Cut every connection between two groups of node names, until the cut is mended."""
        others = list(right)
        cut = Cut({}, silent=False)
        for one in left:
            for other in others:
                cut.ways[one, other] = cut.ways[other, one] = None
        self.cuts[cut] = None
        for link in list(self.links):
            if (link.transport.name, link.far_name) in cut.ways:
                self.at(0.0, link.broken, owner=link.transport)
        return cut

    def cut_one_way(self, source: str, target: str) -> Cut:
        """Silently hold back every frame from ``source`` to ``target``.

        Neither node can open a new connection to the other, because that needs both directions.
        """
        cut = Cut({(source, target): None}, silent=True)
        self.cuts[cut] = None
        return cut

    def mend(self, cut: Cut) -> None:
        """Undo one cut and deliver the frames that it held back. A second call does nothing."""
        self.cuts.pop(cut, None)
        self._let_go()

    def heal(self) -> None:
        self.cuts.clear()
        self._let_go()

    def break_connection(self, source: str, target: str) -> None:
        """Break the connection that ``source`` opened to ``target``. Its frames are lost."""
        for link in list(self.links):
            if (link.transport.name, link.far_name) == (source, target):
                self.at(0.0, link.broken, owner=link.transport)

    def show_exit(self, ended: str, witness: str) -> None:
        """Notify ``witness`` that the node ``ended`` has exited, as if both ran on one host."""
        for one in self.listening.values():
            if one.name == witness and (on_exit := one.exit_watch.watched.pop(ended, None)):
                one.later(self.delay(), on_exit)

    def pause(self, name: str) -> None:
        """Deliver no frames to a node and run none of its network jobs, until ``resume``."""
        self._set_paused(name, True)

    def resume(self, name: str) -> None:
        """Undo ``pause``: deliver the delayed frames and run the delayed jobs."""
        self._set_paused(name, False)
        self._let_go()

    def _set_paused(self, name: str, paused: bool) -> None:
        for transport in self.listening.values():
            if transport.name == name:
                transport.paused = paused

    def severed(self, one: str, other: str) -> Cut | None:
        """The first cut that prevents two nodes from connecting; None if there is none."""
        ways = ((one, other), (other, one))
        return next((cut for cut in self.cuts if any(way in cut.ways for way in ways)), None)

    def _let_go(self) -> None:
        with self.changed:
            for entry in self.held:
                heapq.heappush(self.heap, entry)
            self.held.clear()
            self.changed.notify()

    def _waits(self, way: Direction | None, owner: "MemoryTransport | None") -> bool:
        if owner is not None and owner.paused:
            return True
        return way is not None and any(cut.silent and way in cut.ways for cut in self.cuts)

    # Events.

    def at(
        self,
        seconds: float,
        job: Job,
        way: Direction | None = None,
        owner: "MemoryTransport | None" = None,
    ) -> float:
        """Run a job after a delay and return the time at which it is due.

        A silent cut of ``way`` delays the job, and so does a pause of ``owner``.
        """
        with self.lock:
            when = self.clock.now() + seconds
            heapq.heappush(self.heap, (when, next(self.numbers), job, way, owner))
            if self.heap[0][2] is job and not self.simulated:
                self.changed.notify()
        return when

    def fire(self, now: float) -> None:
        while True:
            with self.lock:
                if not self.heap or self.heap[0][0] > now:
                    return
                entry = heapq.heappop(self.heap)
                if self._waits(entry[3], entry[4]):
                    self.held.append(entry)
                    continue
            entry[2]()

    def begin(self) -> None:
        with self.changed:
            if self._thread is None and not self.simulated:
                self._thread = threading.Thread(target=self._main, name="otpy-net", daemon=True)
                start_thread(self._thread)

    def is_here(self) -> bool:
        """Return whether the caller may run the network's jobs itself, at once."""
        thread = self._thread
        return self.simulated or thread is None or thread is threading.current_thread()

    def _main(self) -> None:
        while True:
            try:
                self.fire(self.clock.now())
            except BaseException as error:  # a job that fails must not stop the network
                if ends_caller(error):
                    raise
                LOG.exception("a job of the network failed")
            with self.changed:
                if not self.listening and not self.heap:
                    self._thread = None
                    return
                due = self.heap[0][0] - self.clock.now() if self.heap else 1.0
                if due > 0:
                    self.changed.wait(min(due, 1.0))


class NetworkFinding:
    def __init__(self, network: Network) -> None:
        self.entries = network.entries
        self.me: Entry | None = None
        self.polling = True

    def open(self, here: Entry, incarnation: Creation, wire: Transport, on_found: OnFound) -> None:
        """Enter the node, and report all nodes at every tick. Raises ``NodeNameTaken``."""
        held = self.entries.setdefault(here.name, here)
        if held != here:
            raise NodeNameTaken(f"{here.name} runs already, on port {held.port}")
        self.me = here

        def poll() -> None:
            if self.polling:
                wire.later(POLL_INTERVAL, poll)
                on_found(self.first(0.0))

        wire.soon(poll)

    def get(self, name: str) -> Entry | None:
        return self.entries.get(name)

    def first(self, seconds: float) -> list[Entry]:
        return [self.entries[name] for name in sorted(self.entries)]

    def set_name(self, address: str, name: str | None) -> None:
        """Do nothing, because the network knows the names of its nodes."""

    def leave(self) -> None:
        self.polling = False

    def close(self) -> None:
        if self.me is not None and self.entries.get(self.me.name) == self.me:
            del self.entries[self.me.name]


class MemoryLink:
    refused = False  # an address without a node does not answer

    def __init__(
        self, transport: "MemoryTransport", address: str, rid: bytes, lock: OutboxLock
    ) -> None:
        self.transport = transport
        self.network = transport.network
        self.rid = rid
        self.far = self.network.listening.get(address)
        self.far_name = self.far.name if self.far is not None else ""
        self.accepted = False
        self.outbox = Outbox(lock)
        self.ready = self.flushing = False
        self.open = True
        self.lost = False  # true once the connection is broken
        self.last = self.last_back = 0.0  # arrival time of the latest frame in each direction

    def control(self, data: bytes) -> None:
        far = self.far
        if self.open and far is not None:
            way = (self.transport.name, self.far_name)
            self.last = self._after(self.last, lambda: far.arrived(self, data), way, far)

    def send_first(self, data: bytes) -> bool:
        """Send nothing, because simulated time passes only where a test wants it to."""
        return False

    def send_after_turn(self, loop: Any) -> None:
        """Send the queue on the network's thread, as always."""
        self.transport.push(self)

    def back(self, data: bytes) -> None:
        """Deliver an answer of the other node."""
        way = (self.far_name, self.transport.name)
        self.last_back = self._after(
            self.last_back, lambda: self._on_reply(data), way, self.transport
        )

    def _on_reply(self, data: bytes) -> None:
        if self.open:
            self.transport.handler.on_reply(self, data)

    def _after(self, last: float, job: Job, way: Direction, owner: "MemoryTransport") -> float:
        """Run a job after a delay, and not before the ``last`` one in the same direction."""
        now = self.network.clock.now()
        return self.network.at(max(self.network.delay(), last - now), job, way, owner)

    def release(self) -> None:
        self.ready = True
        self.wanted()

    def allow_direct(self) -> None:
        """Do nothing, because a simulation has no sockets."""

    def wanted(self) -> None:
        if not self.flushing:
            self.flushing = True
            self.transport.soon(self._flush)

    def _flush(self) -> None:
        self.flushing = False
        while self.ready and self.open and (data := self.outbox.frame()) is not None:
            self.control(data)

    def far_closed(self) -> None:
        """Break the connection, which the other node closed, after that node's last frame."""
        way = (self.far_name, self.transport.name)
        self.last_back = self._after(self.last_back, self.broken, way, self.transport)

    def broken(self) -> None:
        """Lose the frames on their way, and notify the mesh that the connection is gone."""
        self.lost = True
        if self.open:
            self.transport.handler.closed(self, "")

    def close(self) -> None:
        """Close the connection without a goodbye. The frames on their way still arrive."""
        self.open = False
        self.network.links.pop(self, None)
        if self.far is not None:
            self.far.incoming.pop(self.rid, None)


class MemoryExitWatch:
    """The ``ExitWatch`` of a node in memory. A simulation decides which exits the node sees."""

    def __init__(self) -> None:
        self.identity = ""
        self.watched: dict[str, Job] = {}

    def watch(self, node: str, identity: str, on_exit: Job) -> None:
        self.watched[node] = on_exit

    def forget(self, node: str) -> None:
        self.watched.pop(node, None)


class MemoryTransport:
    readers: None = None  # a simulation has no sockets

    def __init__(self, network: Network, handler: Handler) -> None:
        self.network = network
        self.handler = handler
        self.name = ""
        self.address = ""
        self.open = True
        self.paused = False
        self.incoming: dict[bytes, MemoryLink] = {}
        self.exit_watch = MemoryExitWatch()

    def bind(self, host: str, port: int) -> int:
        if port == 0:
            port = 1
            while tcp(host, port) in self.network.listening:
                port += 1
        address = tcp(host, port)
        if self.network.listening.setdefault(address, self) is not self:
            raise AddressInUse(f"cannot listen on {host}:{port}: a node of this network does")
        self.address = address
        return port

    def start(self, name: str) -> None:
        self.name = name
        self.network.begin()

    def stop(self, last: Job | None = None) -> None:
        """Run ``last`` on the network's thread, then close and break all connections."""
        if self.network.is_here():
            self._end(last)
            return
        ended = threading.Event()

        def end() -> None:
            try:
                self._end(last)
            finally:
                ended.set()

        self.network.at(0.0, end)
        ended.wait(STOP_TIMEOUT)

    def _end(self, last: Job | None) -> None:
        if not self.open:
            return
        if last is not None:
            last()
        self.open = False
        self.network.listening.pop(self.address, None)
        for link in list(self.network.links):
            if link.transport is self:
                link.close()
            elif link.far is self:
                link.far_closed()

    def soon(self, job: Job) -> None:
        self.later(0.0, job)

    def later(self, seconds: float, job: Job) -> None:
        """Run a job after a delay, measured by the node's own clock."""
        network = self.network
        if network.rates:
            seconds /= network.rates.get(self.name, 1.0)
        network.at(seconds, lambda: job() if self.open else None, owner=self)

    def connect(self, address: str, lock: OutboxLock) -> MemoryLink:
        network = self.network
        link = MemoryLink(self, address, b"%d" % next(network.numbers), lock)
        network.links[link] = None
        far = link.far
        cut = network.severed(self.name, far.name) if far is not None else None
        if far is None or cut is not None:
            link.far = None
            if cut is None or not cut.silent:  # a silent cut reports no failure
                self.later(network.delay(), link.broken)
        else:
            link.accepted = True
            far.incoming[link.rid] = link
        return link

    def push(self, link: Any) -> None:
        if link.ready:
            link.wanted()

    send = push

    def arrived(self, link: MemoryLink, data: bytes) -> None:
        if self.open and not link.lost:
            self.handler.on_inbound(link.rid, data)

    def answer(self, rid: bytes, data: bytes) -> None:
        link = self.incoming.get(rid)
        if link is not None:
            link.back(data)
