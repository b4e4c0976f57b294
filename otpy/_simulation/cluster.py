"""A simulated cluster: nodes, their meshes and global names, in one thread under a seed.

Time is virtual and the network is in memory. The seed decides which process runs next and how long
a frame travels, so the same seed gives the same run.
"""

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, assert_never

from msgspec.structs import replace

from otpy import process
from otpy._cluster.options import NAMES, NodeOptions, PerNode, for_each_node
from otpy._cluster.start import start_global_names
from otpy._distribution._listing import is_none
from otpy._distribution._machines.dialing import AutoConnect
from otpy._distribution.memory import Network
from otpy._distribution.mesh import Mesh
from otpy._distribution.start import MeshOptions, open_mesh
from otpy._joining.setting import database_of, has_table
from otpy._runtime._current import THREAD
from otpy._runtime._role import Role
from otpy._runtime.arguments import check_seconds
from otpy._runtime.node import Node
from otpy._simulation.disk import Disk, DiskFolder, Holder
from otpy._simulation.faults import (
    Break,
    Busy,
    ClockSkew,
    Crash,
    Fault,
    OneWay,
    Partition,
    Pause,
    Schedule,
    check_fault,
    check_nodes,
    checked_side,
    lasts,
)
from otpy._simulation.scheduler import Simulation
from otpy._simulation.timeline import History
from otpy.ra._machines.state import Write
from otpy.ra._store import Folders, MemoryStore
from otpy.terms.defaults import (
    AUTO_CONNECT,
    LEASE_TIME,
    NAMES_PER_MINUTE,
    NET_TICKTIME,
    ORPHAN_GRACE,
    PREVENT_OVERLAPPING_PARTITIONS,
)
from otpy.terms.errors import BadArgument, NodeError, ProcessExit, StartError
from otpy.terms.names import Global
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILLED
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds

SHORTEST, LONGEST = 0.0001, 0.001  # seconds that a frame travels


USUAL_SYNC = 0.002  # seconds that a write takes at most, unless it is a slow one
SLOW_SYNC = 0.2  # seconds that a slow write takes at most
SLOW_SHARE = 0.02  # the share of all writes


def _simulated(options: dict[str, Any]) -> NodeOptions:
    for option in ("discovery", "network", "beam"):
        if options.get(option) is not None:
            raise BadArgument(
                f"{option}= cannot be simulated, because the nodes meet in the simulation's own "
                "network; leave it out, or use Cluster"
            )
    check_seconds("orphan_grace", options["orphan_grace"])
    return NodeOptions(**options)


class SimulatedStore(MemoryStore):
    """A store whose writes take virtual time, and which survives the crashes of its node.

    As with SQLite, a crash during a write leaves all of that write or nothing. The seed decides at
    which instant of the write the data becomes durable.
    """

    def __init__(self, draw: Random) -> None:
        super().__init__()
        self._draw = draw

    def write(self, batch: Sequence[tuple[str, Write]]) -> None:
        longest = SLOW_SYNC if self._draw.random() < SLOW_SHARE else USUAL_SYNC
        process.sleep(self._draw.uniform(0.0, longest / 2))
        super().write(batch)
        process.sleep(self._draw.uniform(0.0, longest / 2))


class ClusterSimulation(Simulation):
    """A simulated cluster: ``ClusterSimulation(seed, ("a@sim", "b@sim")).call("a@sim", fn)``.

    ``start`` is a function that runs on every node, each time the node starts. Its process stays
    alive afterwards, so a supervisor that it starts with ``start_link`` lives as long as the node.

    If ``start`` raises, your next ``wait`` or ``let_faults_pass`` raises the same exception. If an
    exit signal ends its process, you get ``StartError``, or ``NodeError`` once it has returned.

    With ``recording=True``, the history also shows who held each global name at every instant.

    The other options are those of ``start_node`` and ``per_node``, as in ``Cluster``. A simulation
    has no sockets and no real time, so ``discovery``, ``network`` and ``beam`` must be None, and
    options such as ``cookie`` and ``green_limit`` have no effect. The database of ``cluster`` is
    never contacted. ``state_dir`` and the data folder of ``ra`` are simulated, and survive a crash
    of their node. Raises ``BadArgument``.
    """

    def __init__(
        self,
        seed: int,
        nodes: tuple[str, ...] = ("a@sim", "b@sim", "c@sim"),
        *,
        start: Callable[[], Any] | None = None,
        recording: bool = False,
        auto_connect: AutoConnect = AUTO_CONNECT,
        prevent_overlapping_partitions: bool = PREVENT_OVERLAPPING_PARTITIONS,
        lease_time: Seconds = LEASE_TIME,
        state_dir: str | None = None,
        net_ticktime: Seconds = NET_TICKTIME,
        names_per_minute: int | None = NAMES_PER_MINUTE,
        orphan_grace: Seconds = ORPHAN_GRACE,
        per_node: PerNode | None = None,
        **options: Any,
    ) -> None:
        options |= {name: value for name, value in locals().items() if name in NAMES}
        super().__init__(seed, nodes)
        given = for_each_node("ClusterSimulation", nodes, options, per_node)
        self._options = {name: _simulated(own) for name, own in given.items()}
        self.names = nodes
        self._start = start
        self._raised: list[Exception] = []
        self._skewed: dict[str, object] = {}  # a token of each node's latest ``ClockSkew``
        draw = self.sched.draw
        self.network = Network(self.sched.clock, lambda: draw.uniform(SHORTEST, LONGEST))
        self.sched.sources.append(self.network)
        for name, own in given.items():
            if own["refused"]:
                self.network.partition([name], own["refused"])
        self.meshes: dict[str, Mesh] = {}
        self.disks: dict[str, Disk] = {name: Disk() for name in nodes}
        self._raft_stores: dict[tuple[str, Path], SimulatedStore] = {}
        self._tearing = Random(draw.getrandbits(64))
        self._witnesses = Random(f"witnesses {self.seed}")
        self.history = History(self.sched.clock)
        if recording:
            self.sched.at_rest = lambda: self.history.record_views(self.nodes)
        self.began = self.sched.clock.time
        self.calm = self.began  # when the last fault is over
        for name in nodes:
            self._boot(name)
        self._await_boot()

    @property
    def elapsed(self) -> float:
        """The virtual seconds since the simulation began."""
        return self.sched.clock.time - self.began

    # Nodes.

    def _boot(self, name: str) -> None:
        """Connect a new node to the cluster. A process on the node does what has to wait."""
        node = self.nodes[name]
        node.own(Holder).disk = self.disks[name]
        node.own(Folders).open = partial(self._raft_store, name)
        self.history.watch(node)
        options = replace(self._options[name], network=self.network, refused=())
        if is_none(options.cluster):
            others = [other for other in self.names if other != name]
            options = replace(options, is_apart=True, refused=others)
        elif options.cluster is not None and has_table(options.cluster):
            role = node.own(Role)  # elections in that database are held in memory
            role.database, role.cluster_name = database_of(options.cluster), options.cluster_name
        node.orphan_grace = options.orphan_grace
        self.meshes[name] = open_mesh(node, MeshOptions.checked(options, name))
        path = options.state_dir
        folder = None if path is None else DiskFolder(self.disks[name], str(path))

        def body() -> None:
            try:
                start_global_names(node, self.meshes[name], options, folder)
                if self._start is not None:
                    self._start()
            except Exception as error:  # raised again by ``check``
                self._raised.append(error)
                raise
            except ProcessExit as error:
                text = f"{node.name}: start was ended by the exit reason {shown(error.reason)}"
                self._ended(node, error, StartError(error.reason, text))
                raise
            try:
                process.sleep(float("inf"))
            except ProcessExit as error:
                text = f"{node.name}: what start has linked itself to ended: {shown(error.reason)}"
                self._ended(node, error, NodeError(text))
                raise

        node.make("green", body).start()

    def _raft_store(self, name: str, folder: Path) -> SimulatedStore:
        """Return the store that stands for a folder of ``ra`` on a node, also after a restart."""
        return self._raft_stores.setdefault((name, folder), SimulatedStore(self.sched.draw))

    def _ended(self, node: Node, error: ProcessExit, failure: Exception) -> None:
        """Keep the error ``failure`` for ``check``, unless ``start`` ended because its node did."""
        runs = node.state == "running" and node.readiness.phase != "stopping"
        if self.nodes.get(node.name) is node and runs:
            failure.__cause__ = error
            self._raised.append(failure.with_traceback(error.__traceback__))

    def _await_boot(self) -> None:
        self.sched.drive(
            lambda: all("global" in node.name_services for node in self.nodes.values()), 1.0
        )
        self.check()

    def check(self) -> None:
        """Raise the exception that ``start`` raised on a node, if any."""
        if self._raised:
            raise self._raised.pop(0)

    def call(self, node: str, fn: Callable[..., Any], *args: Any) -> Any:
        """Return the result of ``fn(*args)``, run as a process of ``node``, as ``run`` does."""
        return self.run(fn, *args, node=node)

    def wait(self, condition: Callable[[], bool], seconds: Seconds = 60.0) -> float:
        """Let time pass until ``condition()`` is true, and return the virtual seconds that took.

        Raises ``TimeoutError`` after ``seconds`` virtual seconds.
        """
        seconds = in_seconds(seconds)
        clock = self.sched.clock
        began = clock.time
        with self.sched.sandbox.up():  # once, not in every step
            while not condition():
                if clock.time - began > seconds:
                    raise TimeoutError(f"seed {self.seed}: not so after {seconds} virtual seconds")
                self._run_until_next_instant(seconds)
        return clock.time - began

    def _run_until_next_instant(self, limit: float) -> None:
        clock = self.sched.clock
        instant = clock.time
        self.sched.drive(lambda: clock.time > instant, limit)
        self.check()

    def let_pass(self, seconds: Seconds) -> None:
        """Let ``seconds`` virtual seconds pass."""
        seconds = in_seconds(seconds)
        clock = self.sched.clock
        until = clock.time + seconds
        self.network.at(seconds, lambda: None)  # an event to which time can jump
        # This needs no single steps as in ``wait``, because no condition is checked meanwhile.
        self.sched.drive(lambda: clock.time >= until or bool(self._raised), seconds + 1.0)
        self.check()

    def whereis(self, node: str, name: object) -> Pid | None:
        """Return the pid that holds ``Global(name)`` according to ``node``.

        The result is None if that node knows of no holder, or is down.
        """
        there = self.nodes.get(node)
        service = there.name_services.get("global") if there is not None else None
        return service.whereis_name(Global(name).name) if service is not None else None

    def meshed(self) -> bool:
        """Return whether every node runs and is connected to all others."""
        others = len(self.names) - 1
        return len(self.nodes) == len(self.names) and all(
            len(mesh.nodes()) == others for mesh in self.meshes.values()
        )

    def disk(self, name: str) -> Disk:
        """Return a node's disk; while the node is down, what its crash left.

        All data that was fsynced survives a crash. Of later writes only the first part may survive,
        with a torn end, and a rename may be lost.
        """
        return self.disks[name]

    def kill(self, name: str) -> None:
        """End a node at once, as ``kill -9`` does to the only node of a host.

        Raises ``BadArgument`` for a node that does not run.
        """
        self._record("kill", name)
        self._kill(name)

    def _kill(self, name: str) -> None:
        self._resume(name)
        node, mesh = self.nodes.pop(name), self.meshes.pop(name)
        mesh.crash()
        self.sched.remove(node)
        node.state = "stopped"
        for proc in list(node.procs.values()):
            # The process sends no exit signals, because its node is gone.
            proc.alive, proc.reason = False, KILLED
            proc.abandon()
        node.procs.clear()
        self.loops.pop(name).crash()
        self.disks[name] = self.disks[name].crash(self._tearing)
        self.history.add("down", name)

    def restart(self, name: str) -> None:
        """Start a killed node again: a new node of the old name, on the disk that the crash left.

        Raises ``BadArgument`` for a node that runs.
        """
        check_nodes(f"restart({shown(name)})", (name,), self.names)
        if name in self.nodes:
            raise BadArgument(f"restart({shown(name)}): it runs; kill it first")
        self.history.add("restart", name)
        self._restart(name)

    def _restart(self, name: str) -> None:
        if name in self.nodes:  # the test has restarted it before the end of a ``Crash``
            return
        self.nodes[name] = self._node(name)
        rate = self.network.rates.get(name, 1.0)
        if rate != 1.0:
            self.sched.skew(self.nodes[name], rate)
        self._boot(name)
        if THREAD.sched is not self.sched:
            self._await_boot()

    def close(self) -> None:
        """Kill every node, and let the code that runs there end. The simulation is over."""
        for name in list(self.nodes):
            self._kill(name)
        self.network.heal()
        self.network.heap.clear()
        self.sched.drive(lambda: not self.sched.ready, 0.0)

    # Faults.

    def partition(self, left: Sequence[str], right: Sequence[str]) -> None:
        """Cut the network between two sides. Raises ``BadArgument`` for an unknown node."""
        left, right = checked_side(left), checked_side(right)
        check_nodes(f"partition({left}, {right})", (*left, *right), self.names)
        self.network.partition(left, right)
        self.history.add("partition", "", left, right)

    def heal(self) -> None:
        """Undo every ``partition``, and every cut made by a fault."""
        self.history.add("heal", "")
        self.network.heal()

    def pause(self, name: str) -> None:
        """Freeze a node until ``resume``, while its clock goes on. A second call has no effect.

        Raises ``BadArgument`` for a node that does not run.
        """
        self._record("pause", name)
        self._pause(name)

    def _pause(self, name: str) -> None:
        self.sched.pause(self.nodes[name])
        self.network.pause(name)

    def resume(self, name: str) -> None:
        """Undo ``pause``. Raises ``BadArgument`` for a node that does not run."""
        self._record("resume", name)
        self._resume(name)

    def _resume(self, name: str) -> None:
        self.sched.resume(self.nodes[name])
        self.network.resume(name)

    def skew(self, name: str, rate: float) -> None:
        """Run a node's clock at ``rate`` times the normal speed, also after a restart.

        Everything on the node follows its clock: timers, ticks, ``time.monotonic``. Raises
        ``BadArgument`` unless ``rate`` is above 0.
        """
        check_nodes(f"skew({shown(name)}, {shown(rate)})", (name,), self.names)
        if not 0 < rate < float("inf"):
            raise BadArgument(f"skew({shown(name)}, {shown(rate)}); expected a rate above 0")
        self.history.add("skew", name, rate)
        self._skewed.pop(name, None)  # so the end of a fault does not undo this
        self._skew(name, rate)

    def _skew(self, name: str, rate: float) -> None:
        self.network.rates[name] = rate
        if name in self.nodes:
            self.sched.skew(self.nodes[name], rate)

    def inject(self, fault: Fault) -> None:
        """Begin a fault now.

        A fault that cannot happen, such as a pause of a node that is down, has no effect. Raises
        ``BadArgument`` for an invalid fault or an unknown node.
        """
        check_fault(fault, self.names)
        seconds = lasts(fault)
        self.calm = max(self.calm, self.sched.clock.time + seconds)
        match fault:
            case Partition(left, right):
                cut = self.network.partition(left, right)
                self.network.at(seconds, lambda: self.network.mend(cut))
            case OneWay(source, target):
                way = self.network.cut_one_way(source, target)
                self.network.at(seconds, lambda: self.network.mend(way))
            case Break(source, target):
                self.network.break_connection(source, target)
            case Pause(name):
                self._pause_for(name, seconds, self._pause)
            case Busy(name):
                self._pause_for(name, seconds, lambda node: self.sched.pause(self.nodes[node]))
            case Crash(name):
                if name in self.nodes:
                    self._kill(name)
                    self._draw_witness(name)
                    self.network.at(seconds, lambda: self._restart(name))
            case ClockSkew(name, rate):
                self._skew(name, rate)
                self._skewed[name] = mine = object()
                self.network.at(seconds, lambda: self._end_skew(name, mine))
            case _:
                assert_never(fault)
        self.history.add("fault", "", fault, seconds)

    def _draw_witness(self, killed: str) -> None:
        """In half of all crashes, notify another node of the exit, as if both ran on one host."""
        if self.nodes and self._witnesses.random() < 0.5:
            self.network.show_exit(killed, self._witnesses.choice(sorted(self.nodes)))

    def _record(self, what: str, name: str) -> None:
        """Add an operation to the history. Raises ``BadArgument`` unless its node runs."""
        check_nodes(f"{what}({shown(name)})", (name,), self.names)
        if name not in self.nodes:
            raise BadArgument(f"{what}({shown(name)}): it does not run")
        self.history.add(what, name)

    def _end_skew(self, name: str, which: object) -> None:
        if self._skewed.get(name) is which:  # no later skew has begun
            self._skew(name, 1.0)

    def _pause_for(self, name: str, seconds: float, pause: Callable[[str], None]) -> None:
        node = self.nodes.get(name)
        if node is None or node in self.sched.drawn.paused:
            return

        def resume() -> None:
            if self.nodes.get(name) is node:
                self._resume(name)

        pause(name)
        self.network.at(seconds, resume)

    def schedule(self, faults: Schedule) -> None:
        """Schedule a list of ``(seconds, fault)``, with the seconds counted as in ``elapsed``.

        Raises ``BadArgument`` for an instant in the past, an invalid fault or an unknown node.
        """
        for time, fault in faults:
            instant = in_seconds(time)
            check_fault(fault, self.names)
            wait = instant - self.elapsed
            if wait < 0:
                raise BadArgument(
                    f"{shown(fault)} at {instant} s: {self.elapsed:.3f} s have passed"
                )
            self.calm = max(self.calm, self.began + instant + lasts(fault))
            self.network.at(wait, partial(self.inject, fault))

    def let_faults_pass(self) -> None:
        """Let time pass until every fault is over: all nodes run, and nothing is cut."""
        while (left := self.calm - self.sched.clock.time) > 0:
            self.let_pass(left)

    def note(self, text: str) -> None:
        """Add a line of text to the history."""
        self.history.add("note", "", text)
