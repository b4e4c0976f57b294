"""A singleton that cannot start at a takeover pauses, and ends no node. In virtual time."""

import pytest

from otpy import (
    GenServer,
    Global,
    Leader,
    Ok,
    Stop,
    Supervisor,
    dynamic_supervisor,
    election,
    process,
    self_pid,
    supervisor,
)
from otpy.supervisor import child_spec
from tests.helpers.simulations import begin, node_names
from tests.helpers.simulations import simulated as simulated

A, B, C = NODES = node_names(3)


class Release:
    """The nodes on which the singleton cannot start, and the starts that have succeeded."""

    def __init__(self, sim):
        self.broken = {B, C}
        self.seconds = 0
        self.attempts = 0
        self.started = []
        self.store = election.Memory("feed", election.MemoryServer(lambda: sim.elapsed))

    def start(self):
        self.attempts += 1
        if self.seconds:
            process.sleep(self.seconds)
        if self_pid().node in self.broken:
            raise KeyError("FEED_URL")
        self.started.append(self_pid())


class Feed(GenServer):
    def init(self, release):
        return Ok(release.start())


class Async(GenServer):
    async def init(self, release):
        return Ok(release.start())


class Refusing(Feed):
    def init(self, release):
        return Stop("no FEED_URL") if self_pid().node in release.broken else super().init(release)


class Tree(Supervisor):
    def init(self, release):
        return supervisor.init([(Feed, release)])


class Leading(Leader, election=Global("feed")):
    def elected(self, release, lease):
        release.start()


class Web(GenServer, name="web"):
    pass


def named(base, quorum=None):
    return type("Named", (base,), {}, name=Global("feed", quorum=quorum))


SINGLETONS = {
    "name": lambda release: (named(Feed), release),
    "async": lambda release: (named(Async), release),
    "stop": lambda release: (named(Refusing), release),
    "quorum": lambda release: (named(Feed, NODES), release),
    "named tree": lambda release: (named(Tree), release),
    "store": lambda release: child_spec((Feed, release), election=release.store),
    "group": lambda release: child_spec((Feed, release), election=election.Pg("feed")),
    "elected by quorum": lambda r: child_spec((Feed, r), election=Global("feed", quorum=NODES)),
    "elected tree": lambda release: child_spec((Tree, release), election=Global("feed")),
    "leader": lambda release: (Leading, release),
}


@pytest.fixture
def sim(simulated):
    return simulated(3)


@pytest.fixture
def release(sim):
    return Release(sim)


def webs(sim):
    return [sim.call(node, process.whereis, "web") for node in (B, C)]


def problems(sim):
    return [one for node in (B, C) for one in sim.nodes[node].problems.current()]


def deploy(sim, child, **flags):
    """Let the old node go when the new ones stand by; return their other children."""
    for node in NODES:
        begin(sim, node, child, Web, **flags)
        sim.let_pass(20 if node == A else 2)
    before = webs(sim)
    assert all(before)
    sim.kill(A)
    sim.let_pass(40)
    return before


@pytest.mark.parametrize("kind", SINGLETONS)
def test_the_nodes_stay_up_report_it_and_recover(sim, release, kind):
    assert deploy(sim, SINGLETONS[kind](release), max_restarts=0) == webs(sim)
    assert {(one["kind"], one["level"]) for one in problems(sim)} == {("child_failing", "error")}
    assert "FEED_URL" in problems(sim)[0]["text"]
    assert release.attempts < 30

    release.broken.clear()
    sim.let_pass(30)
    assert problems(sim) == []
    pid = release.started[-1]
    if "tree" not in kind:  # crashes count again
        sim.call(pid.node, process.exit, pid, "boom")
        sim.let_pass(1)
        assert sim.call(pid.node, process.whereis, "tree") is None


@pytest.mark.parametrize("kind", ["name", "store"])
@pytest.mark.parametrize("strategy", ["one_for_all", "rest_for_one"])
def test_siblings_go_on_and_restart_without_it(sim, release, kind, strategy):
    before = deploy(sim, SINGLETONS[kind](release), strategy=strategy)
    assert before == webs(sim)
    sim.call(B, process.exit, before[0], "boom")
    sim.let_pass(0.01)
    assert webs(sim)[0] not in (None, before[0])


def test_a_start_that_fails_slowly_is_a_problem_all_the_time(sim, release):
    release.seconds = 15
    deploy(sim, SINGLETONS["store"](release))
    sim.kill(C)
    sim.let_pass(40)
    for _ in range(30):
        sim.let_pass(2)
        assert "child_failing" in [one["kind"] for one in sim.nodes[B].problems.current()]


def test_a_dynamic_supervisor_pauses_too(sim, release):
    for node in (A, B):
        begin(sim, node, (dynamic_supervisor.DynamicSupervisor, {"name": "jobs"}), max_restarts=0)
        sim.call(node, dynamic_supervisor.start_child, "jobs", SINGLETONS["name"](release))
    sim.kill(A)
    sim.let_pass(30)
    assert [row.pid for row in sim.call(B, supervisor.which_children, "jobs")] == ["restarting"]


@pytest.mark.parametrize("kind", ["name", "store"])
def test_backoff_false_still_gives_up(sim, release, kind):
    deploy(sim, child_spec(SINGLETONS[kind](release), backoff=False))
    assert webs(sim) == [None, None]


@pytest.mark.parametrize("kind", SINGLETONS)
def test_a_failure_of_the_first_start_still_ends_the_tree(sim, release, kind):
    begin(sim, B, SINGLETONS[kind](release))
    sim.let_pass(30)
    assert sim.call(B, process.whereis, "tree") is None
