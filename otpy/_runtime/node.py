"""A node: the object that owns processes, names, timers, connections, executors and clock."""

import itertools
import threading
import weakref
from collections.abc import Callable, Generator, Iterable
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Self

from otpy._runtime._current import THREAD, forked_from, running_loop, why_no_threads
from otpy._runtime._ending.deadline import Deadline
from otpy._runtime._ending.deadlocks import Deadlocks
from otpy._runtime._ending.interruptions import Interruptions
from otpy._runtime._ending.old_terms import OldTerms
from otpy._runtime._ending.orphans import Orphans
from otpy._runtime._ending.stopping import After, Before, Readiness, Stopping
from otpy._runtime._test_program import is_test_program
from otpy._runtime._watch.stalls import Stalls
from otpy._runtime._watch.switch_interval import check_switch_interval, set_switch_interval
from otpy._runtime._watch.vitals import Vitals
from otpy._runtime._watch.watchdog import Watchdog
from otpy._runtime.arguments import check_number, check_seconds
from otpy._runtime.connections import Connections
from otpy._runtime.counts import Counts
from otpy._runtime.delivery import Delivery
from otpy._runtime.disposal import Disposal
from otpy._runtime.events import Events
from otpy._runtime.handlers import HANDLERS_TIMEOUT
from otpy._runtime.logger import LOG_THREAD
from otpy._runtime.names import LocalNames
from otpy._runtime.offload import Jobs, Pool
from otpy._runtime.ports import (
    Clock,
    Entropy,
    NameService,
    Owner,
    Router,
    SystemClock,
    SystemEntropy,
)
from otpy._runtime.problems import Problems
from otpy._runtime.process_state import LoopInterface, Process
from otpy._runtime.reports import warn_of_children
from otpy._runtime.resources import ResourceTable
from otpy._runtime.scheduler import GreenProcess, Scheduler, SimulatedThreadProcess
from otpy._runtime.threads import PooledProcess, ThreadProcess
from otpy._runtime.timers import Timers
from otpy._system.clocks import LONGEST_WAIT
from otpy._system.forks import own_pid
from otpy._system.thread_locks import RLock
from otpy.terms.defaults import GREEN_LIMIT, ORPHAN_GRACE
from otpy.terms.errors import NodeError, NodeStopped
from otpy.terms.names import NO_NODE, NODE_EXPECTED, At, is_node_name
from otpy.terms.pid import Creation, Pid, Ref
from otpy.terms.signals import ExitSignal, Signal
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds

if TYPE_CHECKING:
    import asyncio

    from otpy._runtime._ending.term import Term
    from otpy._runtime.tasks import LoopThread

Listing = Callable[[bool], Iterable[dict[str, Any]]]  # True: only what its own processes lead


class Node:
    """A node, which runs processes and knows their names.

    You usually get a node from ``start_node``, ``otpy run`` or your web framework. A node that you
    create yourself belongs to no cluster::

        with Node("a@127.0.0.1") as node:
            node.run(main)

    ``switch_interval`` is explained at ``start_node``. Raises ``NodeError`` for a bad name and
    ``BadArgument`` for a bad time.

    **The watchdog** finds green processes that block the thread which they all share. After 50 ms
    it logs a warning on ``otpy.scheduler``. After ``green_limit`` seconds it interrupts the
    process, which exits with ``("green_limit", seconds)``. Until then the process receives no
    signal, not even "kill". With ``green_limit=float("inf")`` a blocking process is never ended,
    and with ``watchdog=False`` it is not reported either.

    **Orphans** are threads that run on after their process has ended; ``node.orphans`` lists them.
    If an orphan still computes after ``orphan_grace`` seconds, otpy raises ``ProcessExit`` in it,
    once. otpy never interrupts a thread that the process has only borrowed: the main thread, an
    event loop's thread, or a thread in ``attached`` or ``process.blocking``. You can turn
    interruptions off for a class with ``interrupt="never"``, or for the node with
    ``watchdog=False``.

    A killed process keeps its names in the cluster while code still runs for it, but for at most
    ``orphan_grace``. Its links and monitors wait equally long. A leader that loses its term is
    [interrupted at once](../processes.md#a-blocking-listener), even if it mostly sleeps.

    **An interruption** is raised only in your own code, where a function or the next iteration of a
    loop begins. So it leaves no lock of a library held, and your own are released if you use
    ``with``. Python cannot interrupt a call into C that does not return.
    """

    def __init__(
        self,
        name: str = NO_NODE,
        *,
        clock: Clock | None = None,
        entropy: Entropy | None = None,
        scheduler: Scheduler | None = None,
        orphan_grace: Seconds = ORPHAN_GRACE,
        green_limit: Seconds = GREEN_LIMIT,
        watchdog: bool = True,
        switch_interval: Seconds | None = None,
    ) -> None:
        green_limit = in_seconds(green_limit)
        switch_interval = in_seconds(switch_interval)
        if not is_node_name(name):
            raise NodeError(f"{shown(name):.80} is not a node name; expected {NODE_EXPECTED}")
        Watchdog.check_limit(green_limit)
        orphan_grace = check_seconds("orphan_grace", orphan_grace)
        check_switch_interval(switch_interval)
        self.switch_interval = switch_interval
        self.name = name
        # These two are the node's only sources of time and randomness.
        self.clock: Clock = clock or SystemClock()
        self.entropy: Entropy = entropy or SystemEntropy()
        self.orphan_grace = orphan_grace
        bits = self.entropy.getrandbits(32)
        # Pids keep the node's first name permanently; the mesh replaces it by the current one.
        self.original_identity = self.creation = Creation(int(self.clock.wall() * 1000), name, bits)
        self.numbers = itertools.count(1)  # numbers for references and requests
        self.pid_numbers = itertools.count(1)  # apart, because BEAM nodes know fewer bits of a pid
        self.procs: dict[Pid, Process] = {}
        # Called with the pid of each process of this node that has ended. The signals that they
        # return are delivered before those that announce the end.
        self.end_listeners: dict[str, Callable[[Pid], list[Signal]]] = {}
        self.names = LocalNames()
        self.timers = Timers(self)
        self.events = Events(name, self.clock.wall)
        self.counts = Counts()
        self.readiness = Readiness(self)
        self.problems = Problems(self)
        self.name_services: dict[str, NameService] = {}
        self.names_of: list[Callable[[Pid], list[Any]]] = []  # give a pid's names in the cluster
        self.listings: dict[str, Listing] = {}  # the listings of named things, by kind
        # True once an election or a fenced cron job has started on this node. Until then, new
        # processes skip the tracking of terms in ``_ending/origins.py``.
        self.has_elections = False
        # For each leased term that lasts, the threads that have begun while a supervisor was
        # starting a child outside that term. ``_ending/leftovers.py`` does not blame it for them.
        self.threads_beside: dict[Term, weakref.WeakSet[threading.Thread]] = {}
        self.router: Router | None = None
        self.owner: Owner | None = None
        self.connections = Connections(self)
        # Users read these two tables as ``node.peers`` and ``node.hidden``.
        self.peers, self.hidden = self.connections.peers, self.connections.hidden
        self.delivery = Delivery(self)
        self.resources = ResourceTable(self)
        self.disposal = Disposal(name, scheduler is not None)
        self.orphans = Orphans(self)
        self.old_terms = OldTerms(self)
        self.interruptions = Interruptions(self)
        self.pool: Jobs = Pool(f"otpy-blocking-{name}")
        self.simulated = scheduler is not None
        self.checks_read_only = self.simulated or is_test_program()
        self.kernel = scheduler or Scheduler(f"otpy-kernel-{name}", self.clock)
        self.user = scheduler or Scheduler(f"otpy-user-{name}", self.clock)
        # The cluster's own servers run on the thread that serves the sockets of the mesh.
        self.cluster = scheduler or Scheduler(f"otpy-mesh-{name}", self.clock, every=4)
        self.schedulers = {"green": self.user, "kernel": self.kernel, "cluster": self.cluster}
        self.kernel.sources.append(self.timers)
        self.stalls = Stalls(self)
        if not self.simulated:
            self.kernel.sources.append(self.stalls)
        self.vitals = Vitals(self)
        self.watchdog = Watchdog(self, green_limit) if watchdog and not self.simulated else None
        self._loop: LoopThread | None = None
        self.outer_loop: asyncio.AbstractEventLoop | None = None
        self.lock = RLock()
        self.owned: dict[type, Any] = {}  # the per-node objects that ``own`` has created, by class
        # The start time of each server that otpy has started on demand, by the server's name.
        self.on_demand: dict[str, float] = {}
        self.stopping = Stopping(self)
        self.deadline = Deadline(self)
        self.deadlocks = Deadlocks(self)
        self._pid_of_os = own_pid()
        self.state = "new"

    def replace_watchdog(self, green_limit: float | None) -> None:
        if self.watchdog is not None:
            self.watchdog.stop(LONGEST_WAIT)
            self.watchdog = None
        if green_limit is not None and not self.simulated:
            self.watchdog = Watchdog(self, green_limit)
            self.watchdog.start()

    # Starting and stopping.

    def start(self) -> Self:
        """Start the schedulers. A second call does nothing.

        Raises ``NodeError`` if the system gives no more threads; the node is stopped then.
        """
        try:
            is_new = self._start()
        except BaseException:
            if self.state == "running":
                self.stop()  # with a thread missing, processes could wait forever
            raise
        if is_new and not self.readiness.is_held:
            self.readiness.enter("ready")  # after the lock, because this calls telemetry handlers
        return self

    def _start(self) -> bool:
        """Start the schedulers; return False if they run already."""
        with self.lock:
            if self.state == "stopped":
                raise NodeStopped(f"{self.name} was stopped; make a new Node")
            if self.state != "new":
                return False
            if not self.simulated and (refusal := why_no_threads()):
                raise NodeError(refusal)
            self.state = "running"
            set_switch_interval(self.switch_interval)
            self.kernel.begin()
            if not self.simulated:
                vars(self.kernel.thread)["otpy_node"] = weakref.ref(self)  # for ``running_nodes``
            self.user.begin()
            if self.watchdog is not None:
                self.watchdog.start()
            return True

    def stop(self, timeout: Seconds = 5.0, reason: Any = "normal") -> list[Pid]:
        """Stop the node gracefully, and return the pids of the processes whose code still runs.

        The node first drains, as ``Node.drain`` describes. Then it runs the hooks of
        ``Node.before_stop``, which also stop your supervisors and applications, and passes them
        ``reason``. A server without a supervisor then handles its casts and runs ``terminate``. All
        this has ``timeout`` seconds. Finally, the node kills every remaining process.

        The node is still connected while these hooks run, so when a process with a cluster-wide
        name ends, its standby on another node takes over at once. After the kill, the node waits up
        to ``orphan_grace`` seconds for code that still runs, and then runs the hooks of
        ``Node.after_stop``. The log names any work that could not be finished.

        In a coroutine, this method blocks the event loop, so use ``await aio.Node.stop(node)``.
        """
        timeout = min(check_number("stop", in_seconds(timeout)), LONGEST_WAIT)
        if self.is_forked_child:
            return []  # its threads and connections belong to the parent process
        if not self.stopping.begin(reason, timeout):
            return []
        try:
            try:
                self.stopping.prepare(reason, timeout)
            finally:  # also if Ctrl-C interrupts the hooks
                with self.lock:
                    was_running, self.state = self.state == "running", "stopping"
                if was_running:
                    self._end(timeout)
        finally:
            self.state = "stopped"
            self.stopping.end()
        return list(self.orphans.awaited())

    def _end(self, timeout: float) -> None:
        if (router := self.router) is not None:
            router.stop()
        # Not ``items()``: its tuples may start a garbage collection, in which other threads run.
        for proc in list(self.procs.values()):
            proc.submit(ExitSignal(proc.pid, proc.pid, "kill", False))
        if not self.simulated:
            for sched in self.schedulers.values():
                sched.stop(timeout)
        starter, self.kernel.starter = self.kernel.starter, None
        if starter is not None:
            starter.stop(timeout)
        if self.watchdog is not None:
            self.watchdog.stop(timeout)
        self.orphans.join(min(timeout, self.orphan_grace))
        self.orphans.close()
        self.interruptions.close()
        if self._loop is not None:
            self._loop.stop(timeout)
        if not self.simulated:
            self.resources.wait(timeout)
        self.pool.stop()
        if not self.simulated:
            for handlers in (self.events.handler_thread, LOG_THREAD):
                handlers.leave(min(timeout, HANDLERS_TIMEOUT))
            self.disposal.leave()

    def drain(self) -> None:
        """Begin to leave the cluster: open no new connections and accept none.

        Sessions that are up stay up. When they end, the peers learn that this node drains, and do
        not connect to it again until it is restarted. The node takes over no leadership and begins
        no cron job any more. Draining cannot be undone. ``stop`` begins with it.
        """
        if (router := self.router) is not None and not self.is_forked_child:
            if self.readiness.phase != "stopping":
                self.readiness.enter("draining", "drain")
            router.drain()

    def halt(self, reason: Any, timeout: Seconds = 5.0) -> None:
        """Stop the node on a separate thread, and return at once: ``init:stop``."""
        self.stopping.halt(reason, check_number("halt", in_seconds(timeout)))

    def before_stop(self, hook: Before) -> None:
        """Call ``hook(reason, seconds)`` before the processes are killed, the latest hook first.

        The hook runs as a process, may block, and has ``seconds`` left. In OTP, this is the
        kernel's ``shutdown_func``.
        """
        self.stopping.before.append(hook)

    def after_stop(self, hook: After) -> None:
        """Call ``hook(reason)`` when the node has stopped; the hook may end the OS process."""
        self.stopping.after.append(hook)

    def wait(self, timeout: Seconds | None = None) -> Any:
        """Wait until the node has stopped; return the reason, or None after ``timeout`` seconds.

        In a coroutine it blocks the event loop; use ``await aio.Node.wait(node)``.
        """
        if timeout is not None:
            timeout = min(check_number("wait", in_seconds(timeout)), LONGEST_WAIT)
        return self.stopping.wait(timeout)

    def own[T](self, kind: type[T]) -> T:
        """Return the node's only instance of ``kind``, created on first use.

        Behaviours keep their state for each node in it.
        """
        if kind not in self.owned:
            with self.lock:
                if kind not in self.owned:
                    self.owned[kind] = kind()
        found: T = self.owned[kind]
        return found

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    def check(self) -> None:
        if self.is_forked_child:
            raise forked_from(self.name)
        if self.state == "new":
            self.start()
        elif self.state != "running":
            raise NodeStopped(f"{self.name} was stopped")

    @property
    def is_forked_child(self) -> bool:
        """True in a forked child process, because the node belongs to the parent."""
        return own_pid() != self._pid_of_os

    @property
    def loop(self) -> "asyncio.AbstractEventLoop":
        """The asyncio loop of async processes."""
        if self.outer_loop is not None:
            return self.outer_loop
        with self.lock:
            if self._loop is None:
                from otpy._runtime.tasks import LoopThread

                self._loop = LoopThread(self)
            return self._loop.loop

    def _event_loops(self) -> "list[asyncio.AbstractEventLoop]":
        """Return the asyncio loops on which processes may run now, without starting one."""
        own = None if self._loop is None else self._loop.loop
        return [loop for loop in (self.outer_loop, own) if loop is not None]

    # Processes.

    @property
    def renamed(self) -> bool:
        """True if the node was named after its first processes had started.

        Other nodes know its pids under another name: see ``_distribution/renaming.py``.
        """
        return self.original_identity.node != self.name

    def is_here(self, dest: Pid | Ref | At) -> bool:
        """Return whether ``dest`` is on this node, under its current name or its first one."""
        return dest.node == self.name or dest.node == self.original_identity.node

    def new_pid(self) -> Pid:
        """Return a pid that no process of this node had before."""
        made = self.original_identity
        return Pid(made.started, made.node, made.bits, next(self.pid_numbers))

    def new_ref(self, owner: int = 0) -> Ref:
        """Return a reference that was never used before."""
        made = self.original_identity
        return Ref(made.started, made.node, made.bits, next(self.numbers), owner)

    def make(self, kind: str, fn: Callable[..., Any] | None, args: tuple[Any, ...] = ()) -> Process:
        """Create a process without starting it.

        ``kind`` is "thread", "pooled", "green", "kernel", "cluster" or "async".
        """
        proc = self.unlisted(kind, fn, args)
        self.procs[proc.pid] = proc
        return proc

    def unlisted(
        self,
        kind: str,
        fn: Callable[..., Any] | None,
        args: tuple[Any, ...] = (),
        server: LoopInterface | None = None,
    ) -> Process:
        """Create a process as ``make`` does, but leave it out of ``procs``.

        No other process can end it until it is added there.
        """
        if self.state != "running":
            self.check()
        made = self.original_identity
        pid = Pid(made.started, made.node, made.bits, next(self.pid_numbers))  # as ``new_pid``
        sched = self.user if self.simulated else self.schedulers.get(kind)
        if kind == "async":
            from otpy._runtime.tasks import TaskProcess

            proc: Process = TaskProcess(self, pid, fn, args, self.loop)
        elif sched is not None:
            if sched.thread is None:  # the cluster's scheduler starts with its first server
                sched.begin()
            proc = (SimulatedThreadProcess if kind == "thread" else GreenProcess)(
                self, pid, fn, args, sched
            )
        elif kind == "pooled":
            proc = PooledProcess(self, pid, fn, args)
        else:
            proc = ThreadProcess(self, pid, fn, args)
        proc.server = server
        return proc

    def clean_up(self, proc: Process) -> None:
        """Release what a dead process held: its sockets, its name and its timers.

        This happens before its links and monitors are notified.
        """
        if proc.pid in self.resources.table:
            self.resources.owner_died(proc)  # first: a successor to the name may bind the port
        self.procs.pop(proc.pid, None)
        if proc.handled:
            self.counts.ended(proc)
        if self.counts.restarted:
            self.counts.restarted.pop(proc.pid, None)
        if proc.name is not None:
            self.names.release(proc.name, proc.pid)
        if self.timers.by_pid:
            self.timers.forget(proc.pid)
        self.connections.forget(proc)
        if isinstance(proc, ThreadProcess) and proc.has_body and not proc.body_over:
            self.orphans.add(proc)

    def cluster_names(self, pid: Pid) -> list[Any]:
        return [name for find in self.names_of for name in find(pid)]

    # Running code on the node.

    @contextmanager
    def attached(self) -> Generator[Pid]:
        """Make the current thread a process of this node for a block, and yield its pid.

        Inside ``with node.attached():``, the otpy functions that you call use this node. The
        process ends with the block, and so does any supervisor that you have started there with
        ``start_link``. otpy logs that, unless the node stops too.

        In a coroutine, use ``async with aio.attached(node)``. That makes only the current asyncio
        task a process, so that it can receive messages.
        """
        self.check()
        before = THREAD.proc
        proc = self.implicit()
        THREAD.proc = proc
        try:
            yield proc.pid
        finally:
            THREAD.proc = before if not self.is_forked_child else None
            if not self.is_forked_child:
                warn_of_children(proc)
                proc.end("normal")

    def implicit(self) -> ThreadProcess:
        """Create a process for the calling thread."""
        proc = ThreadProcess(self, self.new_pid(), None, ())
        proc.thread = threading.current_thread()
        proc.on_loop = running_loop()
        self.procs[proc.pid] = proc
        return proc

    def run(self, fn: Callable[..., Any], *args: Any) -> Any:
        """Run ``fn(*args)`` as a process on the calling thread, and return its result.

        An exception in ``fn`` is raised here.
        """
        with self.attached():
            return fn(*args)

    def __repr__(self) -> str:
        return f"Node({self.name!r}, {self.state}, {len(self.procs)} processes)"


def running_nodes() -> list[Node]:
    """Return the real nodes that run in this OS process."""
    marks = [getattr(thread, "otpy_node", None) for thread in threading.enumerate()]
    nodes = [mark() for mark in marks if mark is not None]
    return [node for node in nodes if node and node.state == "running" and not node.is_forked_child]
