"""The simulated executor: every process on one thread, seeded order, virtual clock.

It is the real scheduler with three differences. The seed decides which ready process runs next.
Time stands still until nothing is ready, and then jumps to the next deadline; it advances in small
steps only while processes never wait. The scheduler runs on the caller's thread until asked to
stop.
"""

import heapq
import inspect
import math
import random
from collections import deque
from collections.abc import Callable
from typing import Any

from otpy._runtime._current import THREAD
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process
from otpy._runtime.scheduler import FOREVER, POLL_EVERY, GreenProcess, Scheduler, Source
from otpy._runtime.spawning import launch
from otpy._simulation.event_loop import LoopCallbacks, SimulatedLoop, SimulatedPool
from otpy._simulation.sandbox import Sandbox
from otpy._system.dates import datetime
from otpy.terms.errors import BadArgument, NodeError
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds

DISPATCH_TIME = 1e-6  # virtual seconds that a dispatch takes while some process is always ready


class VirtualClock:
    """The clock of a simulation, which only the simulation advances."""

    def __init__(self, start: float = 1_000_000.0) -> None:
        self.time = start
        self.jumped = 0.0  # seconds by which the wall clock is ahead of ``time``

    def now(self) -> float:
        return self.time

    def wall(self) -> float:
        return self.time + self.jumped

    boottime = now  # a simulated machine is never suspended


class NodeClock:
    """The clock of one simulated node. It shows the simulation's time until it is skewed."""

    def __init__(self, base: VirtualClock) -> None:
        self._base = base
        self._since = self._shown = base.time
        self.rate = 1.0
        self.skewed = False  # stays True, as the gained or lost time remains

    def now(self) -> float:
        time = self._base.time
        return self._shown + (time - self._since) * self.rate if self.skewed else time

    boottime = now

    def wall(self) -> float:
        return self.now() + self._base.jumped

    def run_at(self, rate: float) -> None:
        self._shown, self._since = self.now(), self._base.time
        self.rate, self.skewed = rate, True

    def instant(self, shown: float) -> float:
        """Return the simulation's time at which this clock shows ``shown``, rounded up."""
        if not self.skewed or shown == float("inf"):
            return shown
        time = self._since + (shown - self._shown) / self.rate
        while self._shown + (time - self._since) * self.rate < shown:
            time = math.nextafter(time, float("inf"))  # else a process wakes early and waits again
        return time


class _Skewed:
    """The timers of a node whose clock is skewed, in the simulation's time."""

    def __init__(self, clock: NodeClock, source: Source) -> None:
        self._clock = clock
        self._source = source

    @property
    def heap(self) -> list[Any]:
        """The due time of the earliest timer, in the simulation's time."""
        heap = self._source.heap
        return [(self._clock.instant(heap[0][0]),)] if heap else []

    def fire(self, now: float) -> None:
        self._source.fire(self._clock.now())


class RandomQueue(deque[GreenProcess]):
    """A ready queue that returns its members in random order, except those of paused nodes."""

    def __init__(self, draw: random.Random) -> None:
        super().__init__()
        self.draw = draw
        self.paused: dict[Node, list[GreenProcess]] = {}

    def append(self, proc: GreenProcess, /) -> None:
        held = self.paused.get(proc.node) if self.paused else None
        if held is None:
            super().append(proc)
        else:
            held.append(proc)

    def pause(self, node: Node) -> None:
        self.paused[node] = [proc for proc in self if proc.node is node]
        others = [proc for proc in self if proc.node is not node]
        self.clear()
        self.extend(others)

    def resume(self, node: Node) -> None:
        self.extend(self.paused.pop(node, ()))

    def popleft(self) -> GreenProcess:
        if len(self) > 1:
            self.rotate(-self.draw.randrange(len(self)))
        return super().popleft()


def instant_of(node: Node, deadline: float) -> float:
    """Return the simulation's time at which the clock of a node shows ``deadline``."""
    clock = node.clock
    return clock.instant(deadline) if isinstance(clock, NodeClock) and clock.skewed else deadline


class SimulatedScheduler(Scheduler):
    simulated = True

    def __init__(self, seed: int) -> None:
        self.clock = VirtualClock()
        super().__init__("simulated", self.clock)
        self.draw = random.Random(seed)
        self.sandbox = Sandbox(self, seed)
        self.drawn = RandomQueue(self.draw)
        self.ready = self.drawn
        self.until: Callable[[], bool] = lambda: False
        self.limit = float("inf")
        self.at_rest: Callable[[], None] | None = None  # called before time jumps
        self.twins: dict[type, Any] = {}  # the stores in memory that all nodes share, by class
        self._sources: dict[Node, list[Source]] = {}

    def begin(self) -> None:
        """Do nothing, because there is no thread to start."""

    def check_date(self, what: str, date: float) -> None:
        self.sandbox.check_date(what, date)

    def poll(self) -> None:
        if self.ready:
            # Time advances although processes are ready, or a busy loop would stop it.
            self.clock.time += POLL_EVERY * DISPATCH_TIME
        super().poll()

    def dispatch(self, proc: GreenProcess | LoopCallbacks) -> None:
        if isinstance(proc, LoopCallbacks):
            self.running = None
            proc.loop.run_turn(proc)
        else:
            super().dispatch(proc)

    def add(self, node: Node, loop: SimulatedLoop) -> None:
        """Add the timers of a node's event loop. The node has already added its own timers."""
        self._sources[node] = [node.timers, loop]
        self.sources.append(loop)

    def remove(self, node: Node) -> None:
        self._take(node)
        del self._sources[node]

    def _take(self, node: Node) -> None:
        for source in self._sources[node]:
            if source in self.sources:
                self.sources.remove(source)

    def pause(self, node: Node) -> None:
        """Run no process and fire no timer of a node until ``resume``, while time goes on."""
        if node not in self.drawn.paused:
            self.drawn.pause(node)
            self._take(node)

    def resume(self, node: Node) -> None:
        """Undo ``pause``. Timers that came due meanwhile fire now. A second call has no effect."""
        if node in self.drawn.paused:
            self.drawn.resume(node)
            self.sources.extend(self._sources[node])

    def skew(self, node: Node, rate: float) -> None:
        clock = node.clock
        assert isinstance(clock, NodeClock)
        runs = node not in self.drawn.paused
        if not clock.skewed:
            self._take(node)
            self._sources[node] = [_Skewed(clock, source) for source in self._sources[node]]
            if runs:
                self.sources.extend(self._sources[node])
        clock.run_at(rate)
        # Deadlines by that clock are at other instants now.
        self.heap = [
            (clock.instant(proc.armed) if proc.node is node else when, number, proc)
            for when, number, proc in self.heap
            if proc.armed != FOREVER
        ]
        heapq.heapify(self.heap)

    def arm(self, proc: GreenProcess, deadline: float) -> None:
        self.sequence += 1
        proc.armed = deadline
        heapq.heappush(self.heap, (instant_of(proc.node, deadline), self.sequence, proc))

    def _expire(self, now: float) -> None:
        heap = self.heap
        while heap and heap[0][0] <= now:
            when, _, proc = heapq.heappop(heap)
            if when == instant_of(proc.node, proc.armed):
                self._check_deadline(proc, proc.node.clock.now())

    def idle(self) -> bool:
        self.poll()
        if self.until():
            return False
        if self.ready:
            return True
        for node in self._sources:
            if node.stalls.heap[0][0] <= node.clock.now() and node not in self.drawn.paused:
                node.stalls.fire(node.clock.now())
            if node.problems.open and node not in self.drawn.paused:
                node.problems.check()  # it arms no timer, so that the simulation can go quiet
        if self.ready:
            return True  # a telemetry handler has sent a message
        if self.at_rest is not None:
            self.at_rest()
        due = self._next_instant()
        if due is None or due > self.limit:
            return False
        self.clock.time = max(self.clock.time, due)
        return True

    def _next_instant(self) -> float | None:
        """Return when a timer is due, or before that a check of a callback that has not ended."""
        due = self.next_due()
        for node in self._sources:
            check = instant_of(node, node.stalls.heap[0][0])
            is_next = (due is None or check < due) and node not in self.drawn.paused
            if is_next and node.stalls.has_work():
                due = check
        return due

    def drive(self, until: Callable[[], bool], limit: float = float("inf")) -> None:
        """Run until nothing is ready and ``until()`` is true, or no event is due within ``limit``.

        ``limit``: virtual seconds from now.
        """
        self.limit = self.clock.time + limit
        before, sched = THREAD.proc, THREAD.sched
        THREAD.sched = self
        self.until = until
        try:
            with self.sandbox.up():
                self.work()
        finally:
            THREAD.proc, THREAD.sched = before, sched
            self.free.clear()


class Simulation:
    """Runs your processes on one thread with a virtual clock, in an order that ``seed`` decides.

    Waiting is free, but every periodic step still has to run: a horde needs about one real second
    for each simulated hour and node. To reach a distant alarm, call ``jump_clock`` instead. The
    wall clock starts in January 1970.

    These parts of the standard library follow the virtual clock and the seed:

    - the clocks of ``time``, ``time.sleep``, ``datetime.datetime.now`` and ``datetime.date.today``;
    - ``random``, ``secrets``, ``os.urandom`` and ``uuid``;
    - ``queue``, and the locks, events, thread ids and thread locals of ``threading``;
    - the event loop of each node, and ``asyncio.to_thread``.

    Sockets, DNS, OS processes, threads, files and ``sqlite3`` raise ``NotSimulated``, and
    ``simulate`` fails even if your code catches that. Imports and ``logging`` may use files.

    A horde's ``store=``, ``election.in_database`` and the ledger of ``Cron`` keep their data in
    memory, whatever the URL. All nodes share that data, and it survives their restarts.

    The simulation cannot replace or notice:

    - a function that was imported from its module earlier, as by ``from time import time``. After
      ``from datetime import datetime``, ``datetime.now`` shows the real time. Alarms, saved tasks
      and cron raise ``NotSimulated`` for a date that seems to come from there, so write
      ``import datetime``, or call ``jump_clock`` before you schedule a fixed date;
    - a lock that was made earlier: a process that waits for it hangs the run;
    - a ``threading.local`` that was made earlier: all processes share its contents;
    - calls without an audit event, such as ``os.stat``, pipes and the I/O of C libraries;
    - a data race in plain Python, because processes switch only in calls of otpy.
    """

    def __init__(self, seed: int, nodes: tuple[str, ...] = ("a@sim",)) -> None:
        self.seed = seed
        self.sched = SimulatedScheduler(seed)
        self.loops: dict[str, SimulatedLoop] = {}
        self.nodes = {name: self._node(name) for name in nodes}

    def _node(self, name: str) -> Node:
        entropy = random.Random(self.sched.draw.getrandbits(64))
        clock = NodeClock(self.sched.clock)
        node = Node(name, clock=clock, entropy=entropy, scheduler=self.sched)
        # The abstract methods that this loop does not define raise NotSimulated.
        self.loops[name] = SimulatedLoop(node, self.sched)  # type: ignore[abstract]
        node.outer_loop = self.loops[name]
        self.sched.add(node, self.loops[name])
        node.pool = SimulatedPool(node)
        return node.start()

    def run(
        self,
        fn: Callable[..., Any],
        *args: Any,
        node: str | None = None,
        limit: Seconds = 3600.0,
    ) -> Any:
        """Run ``fn(*args)``, a function or coroutine function, and return its result.

        Without ``node`` it runs on the first node. Raises what ``fn`` raised, ``BadArgument`` for a
        node that does not run, and ``NodeError`` if ``fn`` has not ended after ``limit`` virtual
        seconds, or never can.
        """
        limit = in_seconds(limit)
        target = self.nodes.get(node) if node else next(iter(self.nodes.values()), None)
        if target is None:
            running = ", ".join(self.nodes) or "but all are down"
            raise BadArgument(f"node={shown(node)}; expected a node that runs: {running}")
        box: list[Any] = []
        errors: list[BaseException] = []

        def body() -> None:
            try:
                box.append(fn(*args))
            except BaseException as error:  # raised again where the simulation was run
                errors.append(error)
                raise

        async def coroutine() -> None:
            try:
                box.append(await fn(*args))
            except BaseException as error:  # raised again where the simulation was run
                errors.append(error)
                raise

        parent: Process = target.implicit()
        is_async = inspect.iscoroutinefunction(fn)
        proc, _ = launch(parent, "async" if is_async else "green", coroutine if is_async else body)
        self.sched.drive(lambda: not proc.alive, limit)
        parent.end("normal")  # type: ignore[attr-defined]  # implicit processes have it
        if errors:
            raise errors[0]
        if not box:
            raise NodeError(
                f"seed {self.seed}: {proc.pid!r} waits for ever, or for more than {limit} s"
            )
        return box[0]

    def jump_clock(self, when: datetime | Seconds) -> None:
        """Move the wall clock of all nodes forward, to a datetime or by a duration.

        No time passes for timers, timeouts and ``time.monotonic``. Raises ``BadArgument``.
        """
        clock, step = self.sched.clock, None
        if not isinstance(when, datetime):
            step = in_seconds(when)
        elif when.utcoffset() is not None:
            step = self.sched.sandbox.dates.note(when.timestamp()) - clock.wall()
        if not (isinstance(step, (int, float)) and 0 <= step < math.inf):
            expected = "a later datetime with a time zone, or a duration that is not negative"
            raise BadArgument(f"jump_clock({shown(when)}); expected {expected}")
        clock.jumped += step

    def settle(self) -> None:
        """Run until nothing is ready and no timer is armed."""
        self.sched.drive(lambda: False)
