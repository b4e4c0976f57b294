"""A tree that drains or stops takes over no leadership."""

import asyncio
import signal

import pytest

from otpy import (
    GenServer,
    Global,
    Leader,
    Ok,
    Supervisor,
    Task,
    aio,
    asgi,
    dynamic_supervisor,
    election,
    gen_server,
    global_,
    pool,
    process,
    self_pid,
    supervisor,
)
from otpy._behaviours._singleton.claims import leave
from otpy.supervisor import child_spec
from otpy.testing import aio as testing_aio
from otpy.testing import eventually
from otpy.testing._cluster_node import start_tree
from tests.election.fixtures import STORES, Recording
from tests.election.simulated import KINDS, A, B, C, Cluster
from tests.helpers.simulations import begin
from tests.helpers.simulations import simulated as simulated

FORMS = [
    ("name", "global"),
    ("name", "quorum"),
    *((form, kind) for form in ("leader", "child_spec") for kind in KINDS),
]
each_form = pytest.mark.parametrize(("form", "kind"), FORMS)
LONG = 30.0  # seconds in which any election has found a leader


def job(form, chosen, began):
    """Return a singleton that adds its pid to ``began`` whenever it begins its work."""

    class Job(GenServer, name=chosen if form == "name" else None):
        def init(self, arg):
            began.append(self_pid())
            return Ok(None)

    class Chief(Leader, election=chosen):
        def elected(self, state, lease):
            began.append(self_pid())

    if form == "child_spec":
        return child_spec(Job, election=chosen)
    return Job if form == "name" else Chief


class Flusher(GenServer, shutdown="infinity"):
    def init(self, arg):
        process.flag(trap_exit=True)
        return Ok(None)

    def terminate(self, reason, state):
        process.sleep(1000)


def nodes_of(pids):
    return [pid.node for pid in pids]


def drain(sim, node):
    sim.nodes[node].readiness.enter("draining")  # as ``otpy run --drain`` does


def mark(sim, node):
    leave(sim.nodes[node], sim.call(node, process.whereis, "tree"))  # as a web worker does


def stop(sim, node):
    sim.call(node, process.spawn, supervisor.stop, "tree")
    sim.let_pass(0.1)


@pytest.mark.parametrize("begin_to_leave", [drain, mark, stop])
@each_form
def test_the_leadership_passes_over_a_leaving_tree(simulated, form, kind, begin_to_leave):
    cluster, began = Cluster(simulated, kind), []
    sim, child = cluster.sim, job(form, cluster.election, began)
    cluster.start(A, child)
    cluster.start(B, child, Flusher)
    begin_to_leave(sim, B)
    sim.call(A, supervisor.stop, "tree")
    sim.let_pass(LONG)
    assert nodes_of(began) == [A]
    cluster.start(C, child)
    assert nodes_of(began) == [A, C], "the leaving tree keeps nobody waiting"


@each_form
def test_a_follower_takes_over_at_once_beside_a_leaving_one(simulated, form, kind):
    cluster, began = Cluster(simulated, kind), []
    for node in (A, B, C):
        cluster.start(node, job(form, cluster.election, began))
    drain(cluster.sim, B)
    cluster.sim.call(A, supervisor.stop, "tree")
    cluster.sim.let_pass(2)
    assert nodes_of(began) == [A, C]


@pytest.mark.parametrize("crashes", ["the leader", "its supervisor", "a sibling"])
@each_form
def test_a_leader_of_a_draining_tree_restarts_after_a_crash(simulated, form, kind, crashes):
    cluster, began = Cluster(simulated, kind), []
    sim = cluster.sim
    children = [child_spec(GenServer, id="sibling"), job(form, cluster.election, began)]

    def start_inner():
        return supervisor.start_link(children, strategy="one_for_all", name="inner")

    inner = {"id": "inner", "start": (start_inner, ()), "type": "supervisor"}
    for node in (A, B):
        cluster.start(node, inner)
        drain(sim, node)
    rows = {row.id: row.pid for row in sim.call(A, supervisor.which_children, "inner")}
    victim = {
        "the leader": began[0],
        "its supervisor": sim.call(A, process.whereis, "inner"),
        "a sibling": rows["sibling"],
    }[crashes]
    sim.call(A, process.exit, victim, "kill")
    sim.let_pass(LONG)
    assert nodes_of(began) == [A, A]


@each_form
def test_a_follower_that_restarts_in_a_draining_tree_still_follows(simulated, form, kind):
    cluster, began = Cluster(simulated, kind), []
    sim = cluster.sim
    for node in (A, B):
        cluster.start(node, job(form, cluster.election, began))
    drain(sim, B)
    sim.call(A, supervisor.stop, "tree")
    [row] = sim.call(B, supervisor.which_children, "tree")
    sim.call(B, process.exit, row.pid, "kill")
    sim.let_pass(LONG)
    assert nodes_of(began) == [A]


@each_form
def test_a_tree_that_drains_during_its_start_begins_no_job(simulated, form, kind):
    cluster, began = Cluster(simulated, kind), []

    class Slow(GenServer):
        def init(self, arg):
            process.sleep(5)
            return Ok(None)

    outcome = begin(cluster.sim, A, Slow, job(form, cluster.election, began))
    drain(cluster.sim, A)
    cluster.sim.let_pass(LONG)
    assert outcome == [cluster.sim.call(A, process.whereis, "tree")]
    assert began == []


@pytest.mark.parametrize("begin_to_leave", [mark, stop])
@pytest.mark.parametrize("form", ["name", "leader", "child_spec"])
def test_another_tree_of_the_node_takes_over(simulated, form, begin_to_leave):
    cluster, began = Cluster(simulated, "global"), []
    child = job(form, cluster.election, began)
    cluster.start(A, child)
    cluster.start(B, Flusher)
    cluster.start(B, child, name="other")
    begin_to_leave(cluster.sim, B)
    cluster.sim.call(A, supervisor.stop, "tree")
    cluster.sim.let_pass(2)
    assert nodes_of(began) == [A, B]


@pytest.mark.parametrize("form", ["name", "leader", "child_spec"])
def test_a_request_to_a_draining_program_still_starts_its_singleton(simulated, form):
    cluster, began = Cluster(simulated, "global"), []
    cluster.start(A, (dynamic_supervisor.DynamicSupervisor, {"name": "rooms"}))
    drain(cluster.sim, A)
    cluster.sim.call(A, dynamic_supervisor.start_child, "rooms", job(form, Global("room"), began))
    cluster.sim.let_pass(1)
    assert nodes_of(began) == [A]


def test_locks_once_and_explicit_names_work_in_a_draining_program(simulated):
    cluster, ran = Cluster(simulated, "store"), []
    sim = cluster.sim
    drain(sim, A)
    cluster.start(A, election.once(cluster.election, ran.append, "once"))
    sim.call(A, global_.trans, ("lock", "me"), lambda: ran.append("lock"))
    assert ran == ["once", "lock"]
    assert sim.call(A, lambda: global_.register_name("explicit", self_pid()))
    pid = sim.call(A, lambda: gen_server.start(GenServer, None, name=Global("started")))
    assert sim.call(A, global_.whereis_name, "started") == pid


def test_a_busy_follower_does_not_begin_a_term_that_it_won_before_the_drain(simulated):
    cluster, began = Cluster(simulated, "store"), []
    sim = cluster.sim

    class Busy(job("leader", cluster.election, began), name="busy"):
        def handle_cast(self, seconds, state):
            process.sleep(seconds)

    for node in (A, B):
        cluster.start(node, Busy)
    sim.call(B, gen_server.cast, "busy", 5)
    sim.call(A, supervisor.stop, "tree")
    sim.let_pass(1)
    cluster.start(C, Busy)
    drain(sim, B)
    sim.let_pass(5)
    assert nodes_of(began) == [A, C]


@pytest.mark.parametrize("store", STORES)
@pytest.mark.timeout(240)
def test_a_draining_node_passes_on_its_place_in_each_store(nodes, store_servers, store, log):
    server = store_servers(store)
    ttl = 120.0 if store == "etcd" else max(5.0, server.least_ttl)  # its queue must not expire
    chosen = server.election("draining", ttl)
    leader_class = type("Job", (Recording,), {"log": log}, election=chosen)
    a, b = nodes
    trees = {}
    for node, who in ((a, "first"), (b, "draining"), (a, "last")):
        trees[who] = node.run(start_tree, [(leader_class, who)], {})
        eventually(lambda: log)
    b.readiness.enter("draining")
    a.run(supervisor.stop, trees["first"])
    # A candidate whose watch was not yet in place asks at its next renewal, well before the ttl.
    eventually(lambda: len(log) == 3, 100.0)
    assert log == [("first", "elected"), ("first", "surrendered"), ("last", "elected")]


class Trapping(GenServer):
    def init(self, arg):
        process.flag(trap_exit=True)
        return Ok(None)


class Async(GenServer):
    async def init(self, arg):
        return Ok(None)


class Isolated(GenServer, isolated=True):
    pass


class Inner(Supervisor):
    def init(self, arg):
        return supervisor.init([Trapping])


CHILDREN = {
    "supervisor": Inner,
    "task": (Task, lambda: process.sleep(float("inf"))),
    "pool": pool.child_spec(Trapping, size=2),
    "trapping": Trapping,
    "async": Async,
    "isolated": Isolated,
}


@pytest.mark.parametrize("kind", CHILDREN)
def test_no_kind_of_child_takes_over_on_a_draining_node(nodes, kind):
    a, b = nodes
    chosen = election.Memory("job", ttl=60)
    child = child_spec(CHILDREN[kind], election=chosen, restart="permanent")

    first = a.run(start_tree, [child], {})
    eventually(lambda: a.run(election.leader, chosen), 60)
    b.run(start_tree, [child], {})
    b.readiness.enter("draining")
    a.run(supervisor.stop, first)
    last = a.run(start_tree, [child], {})
    [row] = a.run(supervisor.which_children, last)
    eventually(lambda: a.run(election.leader, chosen) == row.pid, 20)


@pytest.mark.linux
def test_a_web_worker_without_a_cluster_takes_over_nothing_after_its_signal():
    chosen, began = election.Memory("job", ttl=60), []
    child = job("leader", chosen, began)

    async def body():
        signalled = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, signalled.set)
        async with asgi.running([]):
            first = await aio.supervisor.start_link([child])
            await testing_aio.eventually(lambda: began)
            async with asgi.running([child]):
                signal.raise_signal(signal.SIGTERM)
                await signalled.wait()
                await aio.supervisor.stop(first)
                await aio.sleep(0.5)  # in which the follower would be elected
                assert await aio.election.leader(chosen) is None
                assert len(began) == 1

    asyncio.run(body())
