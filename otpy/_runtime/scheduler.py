"""The green executor: one thread that runs many processes on pooled greenlets.

The scheduler's loop runs on whichever pooled greenlet is free. A callback that parks keeps its
greenlet and hands the loop to another one. An idle behaviour holds no greenlet. Three rules:

- Only the scheduler's thread touches its process records; other threads post to ``inbound``.
- A process is woken through its record, never through a stored greenlet.
- ``THREAD.proc`` is set before every switch to a process's body.

"Sharing a thread" in ``docs/internals.md`` describes the turns of the processes.
"""

import heapq
import threading
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from sys import gettrace
from typing import TYPE_CHECKING, Any, Protocol, get_args

from greenlet import GreenletExit, getcurrent, greenlet

from otpy._runtime._current import THREAD
from otpy._runtime._wakeups import Wakeup
from otpy._runtime._watch.suspended_code import DEBUGGER, prepare_stack, tool_name
from otpy._runtime.logger import logger
from otpy._runtime.marks import begins_process, runs_processes
from otpy._runtime.ports import Clock
from otpy._runtime.process_state import (
    ANY,
    RUNNING,
    Internal,
    LoopInterface,
    Process,
)
from otpy._runtime.reports import outcome
from otpy._system.clocks import own_cpu_clock
from otpy._system.thread_locks import RLock, recover_from_thread_start
from otpy.terms.errors import NodeError

if TYPE_CHECKING:
    from otpy._runtime.node import Node
    from otpy._runtime.thread_starter import ThreadStarter

LOG = logger("otpy.scheduler")
# Seconds for which a green or async process runs before it yields between two messages. The
# scheduler polls for timers and for work of other threads at the same interval.
TIME_SLICE = 0.001
# How many messages a green process may handle before the next process has its turn.
MAX_DISPATCH_MESSAGES = 100
POLL_EVERY = 64  # dispatches between two polls, at most; a power of two
# While processes are ready to run, a poll takes at most this many items that were posted after the
# poll began.
MAX_POSTED = 1_000
MAX_IDLE_GREENLETS = 64  # greenlets kept for reuse
MAX_DEADLINES = 1_000  # entries in the heap of deadlines before stale entries are pruned
FOREVER = float("inf")
_SIGNAL_TYPES = frozenset(get_args(Internal))


def start_thread(thread: threading.Thread) -> None:
    try:
        thread.start()
    except BaseException as error:
        recover_from_thread_start(error)
        if not isinstance(error, RuntimeError):
            raise
        raise NodeError(f"the node cannot start {thread.name}: {error}") from error


class GreenProcess(Process):
    """A process that runs on a scheduler; its state belongs to that scheduler's thread."""

    __slots__ = ("armed", "body", "context", "started", "steps")
    kind = "green"

    sched: "Scheduler"

    def __init__(
        self,
        node: "Node",
        pid: Any,
        fn: Callable[..., Any] | None,
        args: Any,
        sched: "Scheduler",
    ) -> None:
        Process.__init__(self, node, pid, fn, args)  # in less time than ``super()`` takes
        # Narrower than a Process's: never None.
        self.sched = sched  # pyright: ignore[reportIncompatibleVariableOverride]
        self.body: greenlet | None = None
        self.context: Any = None
        self.armed = FOREVER
        self.started = False
        self.steps = 0  # calls of ``turn_is_over`` since the body last waited or yielded

    def submit(self, signal: Internal) -> None:
        sched = self.sched
        if THREAD.sched is sched:
            self.node.delivery.emit(self.apply(signal))
        else:
            sched.post(self, signal)

    def submit_later(self, signal: Internal) -> None:
        """Take a signal as ``submit`` does, but not before the thread wakes for something else."""
        if THREAD.sched is self.sched:
            self.submit(signal)
        else:
            self.sched.inbound.append((self, signal))

    def put(self, item: Any) -> None:
        sched = self.sched
        if THREAD.sched is sched:
            if self.alive:
                self.append(item)
        else:
            sched.post(self, item)

    def put_many(self, items: list[Any]) -> None:
        if THREAD.sched is self.sched:
            self.extend(items)
        else:
            self.sched.post(None, lambda: self.extend(items))

    def start(self) -> None:
        if THREAD.sched is self.sched:
            self.sched.ready.append(self)
        else:
            self.sched.post(self, _START)

    def wake(self) -> None:
        self.waiting = RUNNING
        self.sched.ready.append(self)

    def abandon(self) -> None:
        if self.waiting and self.body is not None:
            self.wake()
        elif self.waiting:
            self.waiting = RUNNING
            self.forget_body()

    def is_under_way(self) -> bool:
        return self.server is not None and self.body is not None

    def park(self, mode: int, deadline: float | None, seen: int = 0) -> None:
        if not self.alive:
            self.raise_dead()
        if self.ending.reason is not None:
            self.leave(mode)
        sched = self.sched
        if deadline is not None and deadline < self.armed:
            sched.arm(self, deadline)
        self.deadline = deadline
        self.waiting = mode
        self.steps = 0
        self.body = getcurrent()
        if tool_name(DEBUGGER) or gettrace():
            prepare_stack()
        free = sched.free
        (free.pop() if free else sched.root).switch()
        self.body = None
        if not self.alive:
            self.raise_dead()

    def turn_is_over(self) -> bool:
        sched = self.sched
        self.steps += 1
        over = self.steps >= MAX_DISPATCH_MESSAGES or sched.now() >= sched.turn_ends
        return over and THREAD.pending_signals is None  # else a destructor interrupts a send

    def yield_now(self) -> None:
        sched = self.sched
        self.steps = 0
        self.body = getcurrent()
        sched.ready.append(self)
        if tool_name(DEBUGGER) or gettrace():
            prepare_stack()
        free = sched.free
        (free.pop() if free else sched.root).switch()
        self.body = None
        if not self.alive:
            self.raise_dead()

    def next_item(self) -> Any:
        item = self.mailbox.popleft()
        if self.limit is not None:
            self.limit.uncount_first(item)
            self.limit.settle()
        return item

    def serve(self, server: LoopInterface) -> None:
        mailbox, now = self.mailbox, self.node.clock.now
        while self.alive:
            if self.turn_is_over():
                self.yield_now()
            self.leave()
            if mailbox:
                self.timing = None
                server.handle(self.next_item())
                self.handled += 1
                continue
            idle = server.idle_timeout
            deadline = None if idle is None else now() + idle
            self.is_busy = False
            self.park(ANY, deadline)
            self.timing, self.is_busy = None, True
            if deadline is not None and not mailbox and now() >= deadline:
                server.handle(TIMED_OUT)


def put_to_all(procs: Iterable[Process], item: Any) -> list[Process]:
    """Put one item into many mailboxes. Another scheduler gets it once for all its processes.

    Returns the processes that have a limit, and leaves them out.
    """
    here, others = THREAD.sched, dict[Scheduler, list[GreenProcess]]()
    limited: list[Process] = []
    for proc in procs:
        if proc.limit is not None:
            limited.append(proc)
        elif not isinstance(proc, GreenProcess):
            proc.put(item)
        elif proc.sched is not here:
            others.setdefault(proc.sched, []).append(proc)
        elif proc.alive:
            proc.append(item)
    for sched, its in others.items():
        sched.post(None, partial(_append_to_all, its, item))
    return limited


def _append_to_all(procs: list[GreenProcess], item: Any) -> None:
    for proc in procs:
        if proc.alive:
            proc.append(item)


def yield_if_user_green() -> None:
    """Yield if the current process is green and runs on the scheduler for users' processes.

    Called in the middle of long work, such as packing a large message.
    """
    proc, sched = THREAD.proc, THREAD.sched
    if sched is None or THREAD.pending_signals is not None or not isinstance(proc, GreenProcess):
        return
    if proc.alive and sched is proc.node.user:
        sched.poll()
        if sched.ready:
            proc.yield_now()
        else:
            THREAD.proc = sched.running = proc


def has_more_to_run() -> bool:
    """Return whether the current green process, or another on its thread, has work waiting."""
    sched, proc = THREAD.sched, THREAD.proc
    return sched is not None and proc is not None and bool(sched.ready or proc.mailbox)


class SimulatedThreadProcess(GreenProcess):
    """In a simulation, the green process that replaces one with a thread of its own."""

    __slots__ = ()


class Source(Protocol):
    """A source of timed work; ``heap`` holds the due times, the earliest first."""

    @property
    def heap(self) -> list[Any]: ...

    def fire(self, now: float) -> None: ...


_START = object()  # the item that is posted to start a process


class Poller(Protocol):
    """An object on which a scheduler's thread waits while no process is ready."""

    def wait(self, seconds: float) -> None:
        """Wait for ``wake``, or for ``seconds``; -1 means no limit."""

    def wake(self) -> None:
        """End the wait, from any thread."""

    def poll(self) -> None:
        """Handle what would have ended the wait; called regularly while processes are ready."""


class WakeupPoller(Wakeup):
    def poll(self) -> None:
        pass


class Scheduler:
    """Runs green processes on one thread, in the order in which they became ready."""

    simulated = False  # a simulated scheduler runs on the thread of its caller

    def __init__(self, name: str, clock: Clock, every: int = POLL_EVERY) -> None:
        self.name = name
        self.every = every
        self.sources: list[Source] = []
        self.ready: deque[GreenProcess] = deque()
        self.inbound: deque[tuple[GreenProcess | None, Any]] = deque()
        self.free: list[greenlet] = []
        self.heap: list[tuple[float, int, GreenProcess]] = []
        self.sequence = 0
        self._max_deadlines = MAX_DEADLINES
        self.running: GreenProcess | None = None
        self.turn = 0  # changes with every dispatch, so that the watchdog detects a held scheduler
        self.turn_ends = 0.0  # by ``now``
        self._next_poll = 0.0
        self.on_wake: Callable[[], None] | None = None  # called when the thread has slept
        self.after_dispatch: dict[Any, Callable[[Any], None]] = {}  # to call after the dispatch
        self.stopping = False
        self.now = clock.now
        self.poller: Poller = WakeupPoller()
        self._sleeping = False
        self.root: Any = None  # the greenlet that runs the loop on a new one when none is free
        self.over = False
        self.thread: threading.Thread | None = None
        self.starter: ThreadStarter | None = None  # starts threads in place of this scheduler
        self.cpu_clock: int | None = None
        self._begun = RLock()

    # Called from any thread.

    def check_date(self, what: str, date: float) -> None:
        """Do nothing. A simulation raises ``NotSimulated`` for a date of the real clock."""

    def begin(self) -> None:
        if self.thread is not None:
            return
        with self._begun:
            if self.thread is None:
                thread = threading.Thread(target=self._main, name=self.name, daemon=True)
                start_thread(thread)
                self.thread = thread

    def post(self, proc: GreenProcess | None, what: Any) -> None:
        """Hand a signal, an item or a function to this thread."""
        self.inbound.append((proc, what))
        self.wakeup()

    def was_posted_last(self, what: Any) -> bool:
        """Return whether ``what`` still waits for this thread, and nothing was posted after it."""
        try:
            return self.inbound[-1][1] is what
        except IndexError:
            return False

    def wakeup(self) -> None:
        if self._sleeping:
            # A signal handler may interrupt this before ``wake``. If it waits, it calls ``wake``
            # first.
            THREAD.waking = self
            self._sleeping = False  # one wakeup is enough, until it sleeps again
            try:
                self.poller.wake()
            except BaseException:  # Ctrl-C, maybe before the thread was woken
                self.poller.wake()
                THREAD.waking = None
                raise
            THREAD.waking = None

    @property
    def sleeping(self) -> bool:
        """True if the thread waits for something to do, or was never started."""
        return self._sleeping or self.thread is None

    def stop(self, timeout: float) -> bool:
        """End the thread once nothing is ready; return whether it ended within ``timeout``."""
        self.stopping = True
        thread = self.thread
        if thread is None or thread is threading.current_thread():
            return True
        self.post(None, lambda: None)
        thread.join(timeout)
        return not thread.is_alive()

    # Called on this thread only.

    def set_poller(self, poller: Poller) -> None:
        self.poller = poller

    @property
    def has_posts(self) -> bool:
        return bool(self.inbound)

    def awake(self) -> None:
        """Mark the thread as awake: it will see what is posted without a wakeup."""
        self._sleeping = False

    def _main(self) -> None:
        THREAD.sched = self
        self.cpu_clock = own_cpu_clock()
        self.work()
        # Greenlet frees the root when its thread has ended, also while the garbage collector, which
        # would then crash, looks at the references to it.
        self.root = None

    def work(self) -> None:
        """Run until the loop ends; the current greenlet, the root, creates the workers.

        A greenlet inherits the recursion depth at which it is started. If parked bodies started the
        workers, each worker would begin deeper than the one before.
        """
        self.root = root = getcurrent()
        self.over = False
        while not self.over:
            greenlet(self._loop, root).switch()
        while self.free:  # what their frames refer to would be kept forever when the thread ends
            self.free.pop().throw()

    def arm(self, proc: GreenProcess, deadline: float) -> None:
        self.sequence += 1
        proc.armed = deadline
        heapq.heappush(self.heap, (deadline, self.sequence, proc))
        if len(self.heap) > self._max_deadlines:
            self._compact()

    def _compact(self) -> None:
        """Remove deadlines that no longer matter. Each would keep its dead process in memory."""
        before, everything = self.sequence, slice(None)
        kept = [entry for entry in self.heap if entry[0] == entry[2].armed and entry[2].alive]
        heapq.heapify(kept)
        self._max_deadlines = 2 * len(kept) + MAX_DEADLINES
        # A garbage collection may have run a destructor that waited, and other processes with it.
        if self.sequence == before:
            self.heap[everything] = kept

    @runs_processes
    def _loop(self) -> None:
        ready, free, here = self.ready, self.free, THREAD
        me: Any = getcurrent()
        mask, now = self.every - 1, self.now
        while True:
            self.turn = turn = self.turn + 1
            if self.after_dispatch:
                self.run_after_dispatch()
            began = now()
            if not turn & mask or (began >= self._next_poll and ready):
                self.poll()
                self.poller.poll()
                began = now()
                self._next_poll = began + TIME_SLICE
            if not ready:
                self.turn = (turn | mask) + 1  # ``idle`` polls: the next poll is a period away
                if not self.idle():
                    break
                self._next_poll = now() + TIME_SLICE
                continue
            self.turn_ends = began + TIME_SLICE
            proc = ready.popleft()
            body = proc.body
            here.proc = self.running = proc
            if body is not None:
                if len(free) < MAX_IDLE_GREENLETS:
                    free.append(me)
                    # A parked frame that refers to its own greenlet is a cycle that is never freed.
                    me = None
                    body.switch()
                    me = getcurrent()
                    continue
                me.parent = body
                return
            # Context variables belong to greenlets; a process keeps its own across dispatches.
            me.gr_context = proc.context
            self.dispatch(proc)
            proc.context = me.gr_context
            here.proc = None
        self.over = True
        # The root goes on when this greenlet ends. A switch to the root would keep this one alive.
        me.parent = self.root

    @begins_process
    def dispatch(self, proc: GreenProcess) -> None:
        """Run a process that holds no greenlet, for one slice."""
        error: BaseException | None = None
        try:
            if not proc.alive:
                pass
            elif proc.server is not None:
                proc.timing, proc.is_busy = None, True
                if self._serve(proc):
                    proc.is_busy = False
                    return
            elif proc.fn is not None and not proc.started:
                proc.started = True
                proc.fn(*proc.args)
        except BaseException as raised:  # noqa: BLE001 - any exception may end a body
            error = raised
        try:
            self._ended(proc, error)
        finally:
            error = None  # its traceback refers to this frame, and so to all that the process had

    def _serve(self, proc: GreenProcess) -> bool:
        """Let a behaviour handle its mailbox; return whether the process lives on."""
        server = proc.server
        assert server is not None
        mailbox, now = proc.mailbox, self.now
        if new := not proc.started:
            proc.started = True
            server.begin()
            proc.timing = None
            proc.leave()
            if mailbox and now() >= self.turn_ends:
                self.ready.append(proc)
                return True
        budget = MAX_DISPATCH_MESSAGES
        try:
            while mailbox and proc.alive:
                budget -= 1
                server.handle(mailbox.popleft() if proc.limit is None else proc.next_item())
                proc.timing = None
                if proc.ending.reason is not None:
                    proc.leave()
                # A callback that has waited is in a later turn, so ``turn_ends`` is read anew.
                if not budget or (mailbox and now() >= self.turn_ends):
                    self.ready.append(proc)
                    return True
        finally:
            proc.handled += MAX_DISPATCH_MESSAGES - budget
        if not proc.alive:
            return False
        idle = server.idle_timeout
        if idle is None:
            proc.deadline = None
        elif idle <= 0.0:
            is_first_callback = budget == MAX_DISPATCH_MESSAGES and not new
            if now() < self.turn_ends or is_first_callback:
                server.handle(TIMED_OUT)
                proc.leave()
            if proc.alive:
                self.ready.append(proc)
            return proc.alive
        else:
            proc.deadline = deadline = proc.node.clock.now() + idle
            if deadline < proc.armed:
                self.arm(proc, deadline)
        proc.waiting = ANY
        return True

    def _ended(self, proc: GreenProcess, error: BaseException | None) -> None:
        try:
            effects = proc.die(proc.ending.exit_reason(outcome(proc, error)))
            proc.forget_body()  # only now: ``die`` fails the calls that the body still holds
            proc.node.delivery.emit(effects)
        except GreenletExit:
            raise
        except BaseException:  # noqa: BLE001 - the last guard: other processes need this thread
            self._failed("the end of a process", proc.pid)

    def _failed(self, what: str, whose: Any) -> None:
        LOG.exception("%s: %s failed: %r", self.name, what, whose)

    def poll(self) -> None:
        """Handle what other threads posted, passed deadlines and due timers."""
        # No process is current during this work or while the thread waits. Otherwise a body that
        # has just parked would count as running.
        self.running = THREAD.proc = None
        inbound = self.inbound
        left = len(inbound) + MAX_POSTED  # other threads may post as fast as this one takes
        while inbound and (left > 0 or not self.ready):
            left -= 1
            proc, what = inbound.popleft()
            try:
                is_signal = type(what) in _SIGNAL_TYPES
            except TypeError:
                is_signal = False  # it is a message whose class has no hash
            try:
                if proc is None:
                    what()
                elif is_signal:
                    proc.node.delivery.emit(proc.apply(what))
                elif what is _START:
                    self.ready.append(proc)
                else:
                    proc.put(what)
            except GreenletExit:
                raise
            except BaseException:  # noqa: BLE001 - the last guard: other processes need this thread
                self._failed("what another thread posted", what if proc is None else proc.pid)
        if self.heap or self.sources:
            now = self.now()
            self._expire(now)
            for timers in self.sources:
                heap = timers.heap
                if heap and heap[0][0] <= now:
                    timers.fire(now)
        if self.after_dispatch:
            self.run_after_dispatch()

    def run_after_dispatch(self) -> None:
        calls, self.after_dispatch = self.after_dispatch, {}
        for what, do in calls.items():
            try:
                do(what)
            except GreenletExit:
                raise
            except BaseException:  # noqa: BLE001 - the last guard: other processes need this thread
                self._failed("what was put off", what)

    def _expire(self, now: float) -> None:
        heap = self.heap
        # Drop a deadline that an earlier one has replaced, or it would wake the thread.
        while heap and (heap[0][0] <= now or heap[0][0] != heap[0][2].armed):
            when, _, proc = heapq.heappop(heap)
            if when == proc.armed:
                self._check_deadline(proc, now)

    def _check_deadline(self, proc: GreenProcess, now: float) -> None:
        """Handle the deadline for which a process was armed; it may have moved since."""
        proc.armed = FOREVER
        deadline = proc.deadline
        if not proc.waiting or deadline is None:
            return
        if deadline > now:
            self.arm(proc, deadline)
        elif proc.body is not None:
            proc.wake()
        elif proc.server is not None:
            proc.waiting = RUNNING
            self.expired(proc)

    def expired(self, proc: GreenProcess) -> None:
        self.ready.append(proc)
        proc.put(TIMED_OUT)

    def next_due(self) -> float | None:
        # Read each heap once: a thread that cancels a timer may replace the list meanwhile.
        heap = self.heap
        due = heap[0][0] if heap else None
        for timers in self.sources:
            heap = timers.heap
            if heap and (due is None or heap[0][0] < due):
                due = heap[0][0]
        return due

    def idle(self) -> bool:
        """Poll, and wait if nothing is ready; return False to end the loop."""
        self.poll()
        if self.ready:
            return True
        if self.stopping and not self.inbound:
            self.poller.poll()  # finishes what the poller has left to do
            return bool(self.ready or self.inbound)
        # The flag is set before these checks, so a thread that posts or arms a timer later wakes
        # this one.
        self._sleeping = True
        due = self.next_due()
        if not self.inbound:
            self.poller.wait(-1.0 if due is None else min(max(0.0, due - self.now()), 3600.0))
        self._sleeping = False
        if (on_wake := self.on_wake) is not None:  # read once, because other threads clear it
            on_wake()
        if self.inbound and not self.ready and not self.after_dispatch:
            self.poll()  # now, instead of after another turn of the loop
        return True


class TimedOut:
    """The item that an idle behaviour receives when its timeout has passed."""


TIMED_OUT = TimedOut()
