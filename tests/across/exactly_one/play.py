"""Play one cell of the matrix on three simulated nodes."""

import random
import re
import zlib
from contextlib import closing, suppress

from otpy import (
    AlreadyStarted,
    CallExit,
    ChildError,
    Global,
    OtpyError,
    Via,
    election,
    gen_server,
    horde,
    process,
    ra,
    self_pid,
    supervisor,
)
from otpy.supervisor import child_spec
from otpy.terms.errors import StoreError
from otpy.testing import ClusterSimulation
from otpy.testing._cluster_node import start_tree
from tests.across.exactly_one import children
from tests.across.exactly_one.cells import EXCLUSIVE, refusal
from tests.across.exactly_one.witness import WINDOW, Witness

NODES = ("a@sim", "b@sim", "c@sim")
TTL = 4.0  # seconds, of leases and of the silence of a node
GRACE = 5.0  # seconds that the manual gives a process which traps exits, before it is killed
TERMINATE_TIME = 1.0  # seconds that the holder of a name has beyond that, for ``terminate``
CALM = GRACE + TERMINATE_TIME  # seconds after a recovery, in which a forgotten limit would strike
INSTANT = 0.01  # seconds; enough for work that was overdue, but not for the next piece
PATIENCE = 40.0  # seconds within which the cluster must have recovered
RAFT = ra.Timings(heartbeat=0.5, election=1.5)
LOSSES = ("freeze", "split", "silent_split", "outage")  # here no successor can wait for the holder


class Store(election.MemoryServer):
    """A store that some nodes cannot reach."""

    cut_off = ()

    def reach(self):
        if self_pid().node in self.cut_off:
            raise StoreError("connection refused")
        return super()

    def take(self, *args):
        return self.reach().take(*args)

    def holding(self, *args):
        return self.reach().holding(*args)

    def delete(self, *args):
        return self.reach().delete(*args)


class Play:
    """A cluster in which every node has the child of one cell. Each event is a method."""

    def __init__(self, cell, seed=0):
        self.cell = cell
        self.roles = children.roles_of(cell)
        seed = zlib.crc32(f"{cell} {seed}".encode())
        self.order = random.Random(seed).sample(NODES, len(NODES))
        self.sim = ClusterSimulation(
            seed, NODES, net_ticktime=TTL, lease_time=TTL, state_dir="leases"
        )
        self.witness = Witness(lambda: self.sim.elapsed)
        self.store = Store(self.witness.now)
        self.trees = {}
        self.start_errors = []
        self.event_began = self.thawed = 0.0

    def close(self):
        self.sim.close()

    # The program of a node.

    def election(self):
        return {
            "global": Global("job"),
            "quorum": Global("job", quorum=NODES),
            "pg": election.Pg("job"),
            "horde": horde.Horde("job", "names"),
            "raft": ra.Raft("job", ttl=TTL),
            "store": election.Memory("job", self.store, TTL),
        }[self.cell.elected_by]

    def services(self):
        cell = self.cell
        if cell.elected_by == "raft":
            clusters = [ra.ClusterSpec("elections", ra.Elections, NODES)]
            yield ra.child_spec("data", timings=RAFT, clusters=clusters)
        if cell.is_named if cell.is_in_horde else cell.elected_by == "horde":
            yield horde.registry.child_spec(name="names")
        if cell.is_in_horde:
            quorum = NODES if cell.elected_by == "quorum" else None
            yield horde.child_spec(name="jobs", quorum=quorum, takeover_after=1, net_ticktime=TTL)

    def spec(self):
        cell = self.cell
        if cell.made_by == "leader":
            return children.leader_spec(cell, self.election())
        if not cell.is_named:
            return children.plain_spec(cell)
        if cell.is_in_horde or cell.elected_by == "horde":
            return children.plain_spec(cell, Via(horde.registry, ("names", "job")))
        return children.plain_spec(cell, self.election())

    def program(self, is_first):
        cell, here = self.cell, children.setting()
        process.flag(trap_exit=True)
        try:
            here.cell, here.witness, here.spec = cell, self.witness, self.spec()
            options = {"election": self.election()} if cell.made_by == "child_spec" else {}
            job = child_spec(here.spec, id="job", start=(children.start_child, ()), **options)
            own = [] if cell.is_in_horde else [job]
            self.trees[self_pid().node] = start_tree([*self.services(), *own], {})
            if cell.is_in_horde and (is_first or cell.is_named):
                add_to_horde(child_spec(job, modules=()))
        except OtpyError as error:
            self.start_errors.append(error)

    def launch(self, node, is_first=False):
        self.sim.call(node, process.spawn, self.program, is_first)

    def start(self):
        """Start the nodes' programs: before the nodes have met, or else one after the other."""
        for node in self.order:
            if self.cell.event != "simultaneous_start":
                self.sim.let_pass(0.5)
            self.launch(node, node == self.order[0])

    # Waiting for work.

    def until(self, condition, what):
        deadline = self.sim.elapsed + PATIENCE
        while self.sim.elapsed < deadline:
            self.sim.let_pass(WINDOW)
            if found := condition():
                return found
            assert not self.start_errors, f"the start failed: {self.start_errors[0]!r}"
        raise AssertionError(f"expected {what}, but these work: {self.witness.working()}")

    def one_works(self, nodes=NODES):
        return self.until(
            lambda: self.witness.only_node(self.roles, nodes),
            f"one of {len(nodes)} nodes to work",
        )

    def main_worker(self):
        return next(one for one in self.witness.working() if one.role == "main")

    def child_on(self, node):
        return self.sim.nodes[node].own(children.Setting).child

    def supervised_on(self, node):
        """Return the pid that the node's own supervisor shows for the job."""
        rows = self.sim.call(node, supervisor.which_children, self.trees[node])
        return next(row.pid for row in rows if row.id == "job")

    # Events. Each gets the node that works.

    def simultaneous_start(self, node):
        """Do nothing more."""

    def resignation(self, node):
        self.sim.call(node, election.resign, self.supervised_on(node))

    def normal_end(self, node):
        if self.cell.child == "task" and self.cell.made_by != "leader":
            self.main_worker().must_return = True
        else:
            self.sim.call(node, gen_server.stop, self.child_on(node))

    def crash(self, node):
        self.main_worker().must_raise = True

    def process_kill(self, node):
        pid = self.child_on(node) if self.cell.is_in_horde else self.supervised_on(node)
        self.sim.call(node, process.exit, pid, "kill")

    def graceful_stop(self, node):
        stopping = self.sim.nodes[node]
        self.sim.call(node, stopping.halt, "shutdown", PATIENCE / 2)
        self.until(lambda: stopping.state == "stopped", "the node to stop")
        self.node_kill(node)

    def node_kill(self, node):
        self.sim.kill(node)
        self.one_works(others(node))
        self.sim.restart(node)
        self.sim.wait(self.sim.meshed)
        self.sim.let_pass(0.5)
        self.launch(node)

    def freeze(self, node):
        self.sim.pause(node)
        self.one_works(others(node))
        self.sim.resume(node)
        self.thawed = self.sim.elapsed

    def split(self, node):
        self.sim.partition([node], others(node))
        self.go_on_without(node)

    def silent_split(self, node):
        """Split so that no connection breaks, and the nodes notice only by the silence."""
        for other in others(node):
            self.sim.network.cut_one_way(node, other)
            self.sim.network.cut_one_way(other, node)
        self.go_on_without(node)

    def go_on_without(self, node):
        self.store.cut_off = [node]
        self.one_works(others(node))
        if self.cell.elected_by in EXCLUSIVE:
            self.one_works()
        self.heal()

    def outage(self, node):
        """Take the store away from all nodes; where they are the store, their majority."""
        self.store.cut_off = NODES
        if self.cell.elected_by != "store":
            for one in NODES:
                self.sim.partition([one], others(one))
        self.until(lambda: not self.witness.working(), "no node to work")
        self.heal()

    def heal(self):
        self.sim.heal()
        self.store.cut_off = ()

    # Verdicts.

    def check_refusal(self, pattern):
        self.start()
        errors = self.until(lambda: self.start_errors, "a refusal")
        assert re.search(pattern, str(errors[0])), f"refused for another reason: {errors[0]}"
        assert not self.witness.workers, "a refused child has begun to work"

    def check_promise(self):
        self.start()
        node = self.one_works()
        first, self.event_began = self.main_worker(), self.sim.elapsed
        getattr(self, self.cell.event)(node)
        if self.cell.event not in ("simultaneous_start", *LOSSES):
            self.until(lambda: first not in self.witness.working(), "the first worker to stop")
        self.sim.wait(self.sim.meshed)
        self.one_works()
        if self.cell.stops_work_at_once and self.cell.traps and self.cell.is_named:
            self.sim.let_pass(CALM)  # a loser is silent at once, but has this long to clean up
        self.sim.let_pass(CALM)
        assert self.witness.only_node(self.roles, NODES, CALM), (
            f"the work was disturbed after the recovery: {self.witness.working(CALM)}"
        )
        assert not self.start_errors, f"the start failed: {self.start_errors[0]!r}"
        for name, tree in self.trees.items():
            assert self.sim.call(name, process.alive, tree), f"the supervisor of {name} gave up"
        assert len(self.trees) == len(NODES), "a start has not returned"
        for old, new in self.witness.successions():
            self.check_succession(old, new)

    def check_succession(self, old, new):
        overlap = old.times[-1] - max(new.began, self.thawed)
        assert overlap <= self.limit(old, new), f"two at once for {overlap:.3f} s: {old}, {new}"
        if self.cell.elected_by in EXCLUSIVE and old.lease and old.node != new.node:
            assert old.last_valid <= new.began, f"two valid leases: {old}, {new}"
            assert old.lease.token < new.lease.token, f"the token has not grown: {old}, {new}"

    def limit(self, old, new):
        """Return the seconds for which the manual lets a worker go on beside its successor."""
        cell = self.cell
        if cell.elected_by not in EXCLUSIVE:
            # Each node decides by its own view, so only the wait for a known holder is promised.
            is_handed_over = old.began < self.event_began <= new.began and cell.event not in LOSSES
            return 0.0 if is_handed_over else float("inf")
        if cell.event not in LOSSES:
            return 0.0
        if cell.is_in_horde:  # it has no lease by which a node that was frozen could know
            return float("inf") if cell.event == "freeze" else 0.0
        is_silent = cell.stops_work_at_once and old.role == "main"
        finishes_events = (cell.child, cell.made_by) == ("consumer_supervisor", "child_spec")
        if finishes_events or (cell.traps and not is_silent):
            return GRACE + (TERMINATE_TIME if cell.is_named else INSTANT)
        return INSTANT if cell.event == "freeze" else 0.0


def others(node):
    return [one for one in NODES if one != node]


def add_to_horde(job):
    while True:
        try:
            with suppress(AlreadyStarted):
                horde.dynamic_supervisor.start_child("jobs", job)
            return
        except ChildError as error:
            if error.reason != "quorum_not_met":
                raise
        process.sleep(0.1)


def fault_of(cell, seed=0, kind=Play):
    """Play a cell. Return None if it holds or is refused as expected, or else what went wrong."""
    with closing(kind(cell, seed)) as play:
        try:
            if pattern := refusal(cell):
                play.check_refusal(pattern)
            else:
                play.check_promise()
        except (AssertionError, CallExit, OtpyError, TimeoutError) as error:
            return f"{type(error).__name__}: {error}"
    return None
