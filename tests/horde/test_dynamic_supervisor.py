"""The horde's dynamic supervisor on simulated nodes. The ids are those of the horde's contract."""

from functools import partial

import pytest

from otpy import (
    BadArgument,
    BadChildSpec,
    CallTimeout,
    ChildError,
    NotSendable,
    StartError,
    Via,
    gen_server,
    process,
    supervisor,
    sys,
)
from otpy._runtime._current import current
from otpy.horde import dynamic_supervisor, registry
from otpy.horde._key.horde import find
from otpy.testing import ClusterSimulation
from tests.helpers.simulations import small_and_full
from tests.horde.children import (
    RUNS,
    Brief,
    Clumsy,
    Crashing,
    Nameless,
    Odd,
    Settled,
    Slow,
    Worker,
    running,
    start,
)

A, B, C = NODES = ("a@sim", "b@sim", "c@sim")
NAMES = ("jobs", "names")  # of the servers on each node
pytestmark = pytest.mark.usefixtures("quiet_log")


@pytest.fixture
def simulated():
    made = []

    def make(seed=1, **options):
        sim = ClusterSimulation(seed, NODES, start=partial(start, **options))
        made.append(sim)
        sim.wait(lambda: sim.meshed() and all(len(members(sim, node)) == 3 for node in NODES))
        return sim

    yield make
    for sim in made:
        sim.close()


@pytest.fixture
def sim(simulated):
    return simulated()


def members(sim, node):
    return sim.call(node, dynamic_supervisor.members, "jobs")


def status(sim, node):
    return sim.call(node, dynamic_supervisor.member_status, "jobs")


def add(sim, asked, child, **options):
    return sim.call(asked, partial(dynamic_supervisor.start_child, "jobs", child, **options))


def children(sim, node=A):
    return {row.pid for row in sim.call(node, dynamic_supervisor.which_children, "jobs")}


def call(sim, pid, request="get"):
    return sim.call(pid.node, gen_server.call, pid, request)


def resolves(sim, node, name):
    return sim.call(node, registry.whereis_name, ("names", name))


def test_hsup_01_11_12_children_are_spread_and_listed_everywhere(sim):
    pids = [add(sim, NODES[n % 3], (Worker, n)) for n in range(60)]
    assert {pid.node for pid in pids} == set(NODES)
    sim.let_pass(0.1)
    for node in NODES:
        assert children(sim, node) == set(pids)
        assert sim.call(node, dynamic_supervisor.count_children, "jobs") == (60, 60, 0, 60)


def test_hbet_12_names_resolve_on_the_callers_node_at_once(sim):
    for n in range(30):
        pid = add(sim, A, (Worker, n))
        assert resolves(sim, A, n) == pid
        sim.call(A, dynamic_supervisor.terminate_child, "jobs", pid)
        assert not running(sim)


@pytest.mark.parametrize("hangs", [A, B])
def test_a_registry_that_hangs_keeps_no_child_from_starting(sim, hangs):
    sim.call(hangs, sys.suspend, "names")
    pid = add(sim, A, (Nameless, 1), node=B)
    assert call(sim, pid) == 0
    assert children(sim) == {pid}


def test_hsup_02_03_hbet_25_the_same_specification_goes_to_the_same_node(sim):
    first, second = add(sim, A, (Nameless, 1)), add(sim, B, (Nameless, 1))
    assert first != second
    assert first.node == second.node
    nodes = {add(sim, A, supervisor.child_spec((Nameless, 1), id=n)).node for n in range(20)}
    assert nodes == set(NODES)
    assert add(sim, A, (Nameless, 1), node=C).node == C


def test_hsup_04_05_a_child_that_does_not_start(sim):
    assert add(sim, A, (Odd, "ignore")) is None
    with pytest.raises(StartError) as error:
        add(sim, A, (Odd, "stop"))
    assert error.value.reason == "no_disk"
    with pytest.raises(StartError):
        add(sim, A, (Odd, "raise"))
    assert sim.call(A, dynamic_supervisor.count_children, "jobs").specs == 0


def test_hbet_20_bad_requests_end_in_the_caller(simulated):
    def raises(specification, nodes):
        raise ZeroDivisionError

    sim = simulated()
    pid = add(sim, A, (Worker, "well"))
    with pytest.raises(BadChildSpec):
        add(sim, A, {"id": 1})
    with pytest.raises(NotSendable):
        add(sim, A, (Nameless, lambda: 1))
    with pytest.raises(ChildError, match="not_a_member"):
        add(sim, A, (Nameless, 1), node="unknown@sim")
    with pytest.raises(CallTimeout):
        add(sim, A, (Odd, "hang"), timeout=1.0)
    sim.let_pass(10.0)
    assert running(sim) == {"Worker": 1}
    assert call(sim, pid) == 0
    with pytest.raises(ZeroDivisionError):
        add(simulated(distribution=raises), A, (Nameless, 1))
    with pytest.raises(ChildError, match="not_a_member"):
        add(simulated(distribution=_dead_node), A, (Nameless, 1))
    with pytest.raises(BadArgument):
        sim.call(A, lambda: dynamic_supervisor.start_link(name="x", distribution="odd"))


def test_hbet_20_odd_specifications_and_messages_end_no_server(sim):
    def servers():
        return [sim.call(node, gen_server.whereis, name) for node in NODES for name in NAMES]

    before = servers()
    for id_ in ([], object, {"a": 1}):
        assert add(sim, A, supervisor.child_spec((Nameless, 1), id=id_)) is not None
    with pytest.raises(StartError):
        add(sim, A, (Odd, "unsendable"))
    for message in (None, [1], ("horde",), ("horde", 5), ("horde", ("seen", 1)), ("$move", True)):
        for node in NODES:
            for name in NAMES:
                sim.call(node, process.send, name, message)
    sim.let_pass(5.0)
    assert servers() == before
    assert running(sim) == {"Nameless": 3}


def test_a_child_that_cannot_hand_over_does_not_hold_its_node(sim):
    for state in ("raise", "hang", "unsendable"):
        add(sim, A, (Clumsy, state), node=C)
    sim.call(C, partial(dynamic_supervisor.stop, "jobs", timeout=10.0))
    sim.let_pass(5.0)
    assert {pid.node for pid in children(sim)} <= {A, B}
    assert {call(sim, pid) for pid in children(sim)} == {"raise", "hang", "unsendable"}


def _dead_node(specification, nodes):
    return "dead@sim"


def test_hsup_07_max_children_counts_for_each_node(simulated):
    sim = simulated(max_children=2)
    for n in range(2):
        add(sim, A, (Nameless, n), node=B)
    with pytest.raises(ChildError, match="max_children"):
        add(sim, A, (Nameless, 3), node=B)
    assert add(sim, A, (Nameless, 3), node=C).node == C


def test_hsup_38_a_function_chooses_among_the_nodes_that_are_up(simulated):
    sim = simulated(distribution=_last)
    assert add(sim, A, (Nameless, 1)).node == C
    sim.kill(C)
    sim.wait(lambda: members(sim, A) == [A, B])
    assert add(sim, A, (Nameless, 1)).node == B


def _last(specification, nodes):
    return max(nodes)


def test_least_loaded_spreads_evenly(simulated):
    sim = simulated(distribution="least_loaded")
    nodes = [add(sim, A, (Nameless, n)).node for n in range(9)]
    assert sorted(nodes) == [A] * 3 + [B] * 3 + [C] * 3


def test_hsup_13_terminate_child_is_final_from_any_node(sim):
    for n in range(9):
        pid = add(sim, A, (Worker, n))
        sim.let_pass(0.01)
        sim.call(NODES[n % 3], dynamic_supervisor.terminate_child, "jobs", pid)
        with pytest.raises(ChildError, match="not_found"):
            sim.call(NODES[n % 3], dynamic_supervisor.terminate_child, "jobs", pid)
    sim.let_pass(10.0)
    assert not running(sim)


@pytest.mark.parametrize(
    ("restart", "request_", "comes_back"),
    [
        ("permanent", "finish", True),
        ("transient", "finish", False),
        ("transient", "crash", True),
        ("temporary", "crash", False),
    ],
)
def test_hsup_16_17_restart(sim, restart, request_, comes_back):
    spec = supervisor.child_spec((Worker, "x"), restart=restart)
    pid = add(sim, A, spec)
    with pytest.raises(Exception, match=r"crash|normal|exit"):
        call(sim, pid, request_)
    sim.let_pass(0.1)
    found = resolves(sim, B, "x")
    assert (found is not None and found != pid and found.node == pid.node) == comes_back
    assert len(children(sim, C)) == comes_back


def test_hsup_18_hbet_04_a_child_that_always_crashes_harms_no_other(sim):
    pids = {add(sim, A, (Worker, n)) for n in range(30)}
    add(sim, A, (Crashing, "x"))
    sim.let_pass(60.0)
    assert running(sim) == {"Worker": 30}
    assert children(sim) == {*pids, None}
    sim.kill(C)
    sim.let_pass(20.0)
    assert running(sim) == {"Worker": 30}


def test_hbet_21_a_slow_start_delays_nobody(sim):
    began = sim.elapsed

    def many():
        for node in NODES:
            process.spawn(_add_slowly, node)
        process.sleep(0.1)
        for n in range(9):
            dynamic_supervisor.start_child("jobs", (Nameless, n))

    sim.call(A, many)
    assert sim.elapsed - began < 0.2


def _add_slowly(node):
    dynamic_supervisor.start_child("jobs", (Odd, "slow"), node=node)


def test_hsup_22_23_24_hbet_05_children_of_a_killed_node_start_elsewhere_once(sim):
    for n in range(60):
        restart = ("permanent", "transient", "temporary")[n % 3]
        add(sim, A, supervisor.child_spec((Worker, n), restart=restart))
    sim.kill(C)  # at once
    sim.wait(lambda: running(sim) == {"Worker": 60})
    sim.let_pass(10.0)
    assert running(sim) == {"Worker": 60}
    for n in range(60):
        assert resolves(sim, A, n) == resolves(sim, B, n) in children(sim)


def test_hbet_01_a_short_loss_of_connections_moves_nothing(sim):
    pids = {add(sim, A, (Worker if n % 2 else Nameless, n)) for n in range(60)}
    sim.partition([A], [B, C])
    sim.let_pass(3.0)
    sim.heal()
    sim.wait(sim.meshed)
    sim.let_pass(10.0)
    assert children(sim) == children(sim, B) == pids
    assert sum(running(sim).values()) == 60


def test_hbet_02_03_07_hsup_31_32_after_a_split_one_of_each_remains(sim):
    for n in range(60):
        add(sim, A, (Worker if n % 2 else Nameless, n))
    sim.partition([A], [B, C])
    sim.let_pass(60.0)
    assert running(sim) == {"Worker": 60, "Nameless": 60}  # both sides have all of them
    sim.heal()
    sim.wait(sim.meshed)
    sim.let_pass(10.0)
    assert running(sim) == {"Worker": 30, "Nameless": 30}
    for n in range(1, 60, 2):
        assert resolves(sim, A, n) == resolves(sim, B, n) in children(sim)
    assert children(sim) == children(sim, B) == children(sim, C)


def test_hsup_15_25_hbet_26_an_orderly_stop_hands_over(sim):
    for n in range(30):
        pid = add(sim, A, (Worker, n))
        for _ in range(n):
            call(sim, pid, "add")
    for node in (A, B):
        sim.call(node, dynamic_supervisor.stop, "jobs")
        sim.let_pass(0.5)
        assert running(sim) == {"Worker": 30}
        for n in range(30):
            name = Via(registry, ("names", n))
            assert sim.call(C, gen_server.call, name, "get") == n


def test_hsup_27_28_redistribution_is_passive_unless_it_is_asked_for(sim):
    sim.kill(C)
    sim.let_pass(10.0)
    pids = {add(sim, A, (Worker, n)) for n in range(30)}
    sim.restart(C)
    sim.wait(lambda: len(members(sim, A)) == 3)
    sim.let_pass(10.0)
    assert children(sim) == pids
    for node in (A, B):
        sim.call(node, dynamic_supervisor.redistribute, "jobs")
    sim.let_pass(5.0)
    assert {pid.node for pid in children(sim)} == set(NODES)
    assert running(sim) == {"Worker": 30}


def test_hbet_27_active_redistribution_moves_a_few_at_a_time(simulated):
    sim = simulated(process_redistribution="active")
    sim.kill(C)
    sim.let_pass(10.0)
    for n in range(60):
        add(sim, A, (Worker, n))
    sim.restart(C)
    sim.let_pass(30.0)
    assert {pid.node for pid in children(sim)} == set(NODES)
    assert running(sim) == {"Worker": 60}


@pytest.mark.parametrize("redistribution", ["passive", "active"])
def test_hbet_27_a_child_may_refuse_to_be_redistributed(simulated, redistribution):
    sim = simulated(process_redistribution=redistribution)
    sim.kill(C)
    sim.let_pass(10.0)
    pids = {add(sim, A, (Settled, n)) for n in range(30)}
    for pid in pids:
        assert call(sim, pid) == 0  # a child that was suspended for the question answers again
    sim.restart(C)
    sim.let_pass(20.0)

    def ask():
        for node in (A, B):
            sim.call(node, dynamic_supervisor.redistribute, "jobs")
        sim.let_pass(5.0)

    ask()
    assert children(sim) == pids
    for pid in pids:
        assert call(sim, pid, "add") == 1
    ask()
    assert children(sim) == pids  # they were asked a moment ago
    sim.let_pass(60.0)
    ask()
    assert {pid.node for pid in children(sim)} == set(NODES)
    assert running(sim) == {"Settled": 30}
    sim.call(C, dynamic_supervisor.stop, "jobs")  # this asks nobody
    sim.let_pass(5.0)
    assert {pid.node for pid in children(sim)} == {A, B}
    assert running(sim) == {"Settled": 30}


def test_hsup_26_hmem_05_children_that_stop_quickly_do_not_wait_for_slow_ones(sim):
    for n in range(20):
        add(sim, A, (Worker, n), node=C)
    slow = add(sim, A, (Slow, 0), node=C)
    sim.call(C, process.spawn, partial(dynamic_supervisor.stop, "jobs"))
    sim.let_pass(1.0)
    assert status(sim, A) == status(sim, C) == {A: "alive", B: "alive", C: "shutting_down"}
    assert sum(pid is not None and pid.node != C for pid in children(sim)) == 20
    assert sim.call(C, process.alive, slow)
    sim.let_pass(5.0)
    assert running(sim) == {"Worker": 20, "Slow": 1}
    assert C not in {pid.node for pid in children(sim)}
    assert status(sim, A) == {A: "alive", B: "alive"}


def test_hmem_07_a_supervisor_that_stops_says_so(sim):
    slow = add(sim, A, (Slow, 0), node=C)
    other = add(sim, A, (Slow, 1), node=C)
    began = sim.elapsed
    sim.call(C, process.spawn, partial(dynamic_supervisor.stop, "jobs"))
    sim.wait(lambda: status(sim, A)[C] == "shutting_down")
    with pytest.raises(ChildError, match="shutting_down"):
        add(sim, C, (Worker, 0))
    with pytest.raises(ChildError, match="shutting_down"):
        sim.call(C, dynamic_supervisor.terminate_child, "jobs", slow)
    with pytest.raises(ChildError, match="not_a_member"):
        add(sim, A, (Worker, 0), node=C)
    assert add(sim, A, (Worker, 0)).node != C
    assert sim.elapsed - began < 1.0  # the slow children still run
    sim.call(A, dynamic_supervisor.terminate_child, "jobs", slow)
    sim.let_pass(10.0)
    assert running(sim) == {"Worker": 1, "Slow": 1}
    assert other not in children(sim)


def test_crdt_05_the_later_of_two_concurrent_member_lists_counts(sim):
    sim.partition([A], [B, C])
    sim.wait(lambda: members(sim, A) == [A] and members(sim, B) == [B, C])
    for _ in range(5):  # more writes do not make them later
        sim.call(B, dynamic_supervisor.set_members, "jobs", [B])
    sim.let_pass(1.0)
    sim.call(A, dynamic_supervisor.set_members, "jobs", [A, C])
    sim.heal()
    sim.wait(sim.meshed)
    sim.let_pass(5.0)
    assert [members(sim, node) for node in NODES] == [[A, C]] * 3


def test_hmem_03_06_hsup_39_members_that_are_down_get_children_when_they_are_up(sim):
    sim.call(A, dynamic_supervisor.set_members, "jobs", ["later@sim"])
    with pytest.raises(ChildError, match="no_alive_nodes"):
        add(sim, A, (Worker, 0))
    sim.call(A, dynamic_supervisor.set_members, "jobs", [A, C])
    sim.let_pass(0.1)
    assert status(sim, B) == {A: "alive", C: "alive"}
    sim.kill(C)
    sim.let_pass(10.0)
    assert status(sim, B) == {A: "alive", C: "dead"}
    assert {add(sim, B, (Worker, n)).node for n in range(20)} == {A}
    sim.restart(C)
    sim.wait(lambda: members(sim, B) == [A, C])
    assert {add(sim, B, (Worker, n)).node for n in range(20, 40)} == {A, C}


@pytest.mark.parametrize("seed", range(5))
def test_hbet_06_hsup_36_37_hmem_08_09_the_minority_has_stopped_before_the_majority_starts(
    simulated, seed
):
    sim = simulated(seed, quorum=list(NODES))
    pids = {add(sim, A, (Nameless, n)) for n in range(20)}
    most = []
    sim.sched.at_rest = lambda: most.append(running(sim)["Nameless"])
    sim.partition([A], [B, C])
    sim.wait(lambda: members(sim, A) == [A])
    with pytest.raises(ChildError, match="quorum_not_met"):
        add(sim, A, (Nameless, "x"))
    with pytest.raises(CallTimeout):
        sim.call(A, dynamic_supervisor.wait_for_quorum, "jobs", 1.0)
    sim.wait(lambda: not any(pid.node == A for pid in children(sim, B)), 60.0)
    sim.let_pass(5.0)
    assert len(children(sim, B)) == running(sim)["Nameless"] == 20
    sim.heal()
    sim.wait(sim.meshed)
    sim.let_pass(10.0)
    sim.call(A, dynamic_supervisor.wait_for_quorum, "jobs")
    assert children(sim) == children(sim, B)
    assert running(sim) == {"Nameless": 20}
    assert max(most) == 20
    assert min(most) < 20
    assert {pid for pid in pids if pid.node != A} <= children(sim)


def test_the_children_of_a_minority_stop_as_soon_as_takeover_after_has_passed(simulated):
    sim = simulated(quorum=list(NODES), takeover_after=2.2)
    pids = [add(sim, A, (Nameless, n)) for n in range(20)]
    sim.kill(B)
    sim.kill(C)
    sim.wait(lambda: members(sim, A) == [A])
    sim.let_pass(2.0)
    assert any(pid in sim.nodes[A].procs for pid in pids)
    sim.let_pass(0.3)
    assert not any(pid in sim.nodes[A].procs for pid in pids)


def test_a_short_split_stops_nothing_with_a_quorum(simulated):
    sim = simulated(quorum=list(NODES))
    pids = {add(sim, A, (Nameless, n)) for n in range(20)}
    sim.partition([A], [B, C])
    sim.let_pass(3.0)
    sim.heal()
    sim.wait(sim.meshed)
    sim.let_pass(30.0)
    assert children(sim) == pids
    assert running(sim) == {"Nameless": 20}


@small_and_full("size", 8, 16)
def test_hbet_22_sixteen_nodes_that_start_at_once_are_all_members(size):
    nodes = tuple(f"n{number}@sim" for number in range(size))
    sim = ClusterSimulation(1, nodes, start=start)
    try:
        sim.wait(lambda: all(len(members(sim, node)) == size for node in nodes), 10.0)
        pids = [add(sim, nodes[n % size], (Worker, n)) for n in range(4 * size)]
        sim.let_pass(0.1)
        assert len({pid.node for pid in pids}) > size * 3 / 4
        assert all(children(sim, node) == set(pids) for node in nodes)
    finally:
        sim.close()


def test_hbet_09_the_children_of_two_nodes_lost_at_once_start_once(sim):
    for n in range(30):
        add(sim, A, (Nameless, n))
    sim.let_pass(0.1)
    sim.kill(B)
    sim.kill(C)
    sim.let_pass(20.0)
    assert running(sim) == {"Nameless": 30}


def test_hbet_28_each_move_is_one_event(sim):
    seen = []
    node = sim.nodes[A]
    for event in ("child_moved", "child_refused"):
        node.events.attach(event, event, lambda name, data: seen.append((name, data)))
    for n in range(20):
        add(sim, A, (Nameless, n))
    mine = sum(pid.node == A for pid in children(sim))
    sim.kill(C)
    sim.let_pass(10.0)
    taken = sum(pid.node == A for pid in children(sim)) - mine
    assert taken
    assert [name for name, _ in seen] == ["child_moved"] * taken
    told = [
        {key: data[key] for key in ("supervisor", "child", "from_node", "to_node", "reason")}
        for _, data in seen
    ]
    assert told[0] == {
        "supervisor": "jobs",
        "child": "tests.horde.children.Nameless",
        "from_node": C,
        "to_node": A,
        "reason": "node_lost",
    }
    assert all(data["seconds"] > 0 for _, data in seen)


def test_hbet_08_hmem_01_02_a_node_that_is_taken_off_the_list_gives_its_children_away(sim):
    for n in range(30):
        pid = add(sim, A, (Worker, n))
        call(sim, pid, "add")
    for _ in range(2):  # the second time changes nothing
        sim.call(A, dynamic_supervisor.set_members, "jobs", [A, B])
        sim.let_pass(5.0)
        assert [members(sim, node) for node in NODES] == [[A, B]] * 3
        assert {pid.node for pid in children(sim)} == {A, B}
        assert running(sim) == {"Worker": 30}
    assert all(call(sim, resolves(sim, C, n)) == 1 for n in range(30))
    sim.call(C, dynamic_supervisor.set_members, "jobs", None)
    sim.let_pass(0.1)
    assert members(sim, A) == list(NODES)
    with pytest.raises(BadArgument):
        sim.call(A, dynamic_supervisor.set_members, "jobs", 3)


def test_hsup_09_transient_children_that_end_at_once_run_once(sim):
    RUNS.clear()
    for n in range(200):
        assert add(sim, A, supervisor.child_spec((Brief, n), restart="transient")) is not None
    sim.let_pass(10.0)
    assert dict.fromkeys(range(200), 1) == RUNS
    assert not children(sim, B)
    sim.let_pass(120.0)
    entries = sim.call(A, lambda: len(find(current().node, "jobs").children.entries))
    assert entries == 0  # nothing is remembered for ever
