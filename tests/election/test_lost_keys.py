"""Without a ttl, nothing but a notice ends a term, so no loss of the key may go unnoticed."""

from contextlib import closing

import pytest

from otpy import Global, Leader, election, horde, pg, process, supervisor
from otpy.election._names import SCOPE
from otpy.election.store import POLL_INTERVAL
from otpy.horde._election import HordeStore
from otpy.testing import ClusterSimulation
from tests.helpers.simulations import begin, node_names, small_and_full
from tests.helpers.simulations import simulated as simulated

pytestmark = pytest.mark.usefixtures("quiet_log")
A, B, C = NODES = node_names(3)
ELECTIONS = {"global": Global("job"), "pg": election.Pg("job"), "horde": horde.Horde("job")}
SERVERS = {"pg": SCOPE, "horde": "horde"}
SETTLE_TIME = 20.0


class Candidates:
    """A candidate on each node, and the latest lease of each."""

    def __init__(self, kind):
        leases = self.leases = {}

        class Job(Leader, election=ELECTIONS[kind]):
            def elected(self, state, lease):
                leases[process.self_pid().node] = lease

        registry = [horde.registry.child_spec(name="horde")] if kind == "horde" else []
        self.children = [*registry, Job]

    def start(self):
        self.leases.pop(process.self_pid().node, None)
        supervisor.start_link(self.children)

    def leaders(self):
        return [node for node, lease in self.leases.items() if lease.valid()]


@small_and_full("seeds", 2, 30)
@pytest.mark.parametrize("kind", ELECTIONS)
def test_each_side_has_one_leader_after_a_split_during_a_takeover(kind, seeds):
    for seed in range(seeds):
        candidates = Candidates(kind)
        with closing(ClusterSimulation(seed, NODES, start=candidates.start)) as sim:
            sim.let_pass(10.0)
            (first,) = candidates.leaders()
            sim.kill(first)
            sim.let_pass(POLL_INTERVAL / 2)
            sim.restart(first)
            sim.wait(sim.meshed)
            sim.partition([A], [B, C])
            sim.let_pass(SETTLE_TIME)
            assert sorted(candidates.leaders()) in ([A, B], [A, C]), f"seed {seed}"
            sim.heal()
            sim.let_pass(SETTLE_TIME)
            assert len(candidates.leaders()) == 1, f"seed {seed}"


@pytest.mark.parametrize("kind", SERVERS)
def test_one_leader_is_left_after_the_server_with_its_key_has_crashed(simulated, kind):
    candidates = Candidates(kind)
    sim = simulated(3, candidates.start)
    sim.let_pass(SETTLE_TIME)
    for _ in range(2):
        (leader,) = candidates.leaders()
        sim.call(leader, process.exit, sim.call(leader, process.whereis, SERVERS[kind]), "kill")
        sim.let_pass(SETTLE_TIME)
        assert candidates.leaders() == [sim.call(A, election.leader, ELECTIONS[kind]).node]


def test_a_supervised_scope_is_restarted_by_its_supervisor_and_not_by_the_leader(simulated):
    sim, candidates = simulated(1), Candidates("pg")
    scope = supervisor.child_spec({"id": "scope", "start": (start_scope_slowly, ())})
    begin(sim, A, scope, *candidates.children, max_restarts=1)
    sim.let_pass(SETTLE_TIME)
    sim.call(A, process.exit, sim.call(A, process.whereis, SCOPE), "kill")
    sim.let_pass(SETTLE_TIME)
    assert candidates.leaders() == [A]
    children = {row.id: row.pid for row in sim.call(A, supervisor.which_children, "tree")}
    assert children["scope"] == sim.call(A, process.whereis, SCOPE)


def start_scope_slowly():
    process.sleep(2.0)
    return pg.start_link(SCOPE)


@pytest.mark.always
def test_a_key_of_a_horde_that_is_won_and_lost_between_two_polls_ends_its_term(simulated):
    chosen, leases = ELECTIONS["horde"], []

    class Job(Leader, election=chosen):
        def elected(self, state, lease):
            leases.append(lease)
            if len(leases) == 2:
                HordeStore(chosen, process.self_pid(), None).release(True, 1.0)

    sim = simulated(1)
    begin(sim, A, horde.registry.child_spec(name="horde"), Job)
    sim.let_pass(POLL_INTERVAL / 3)
    sim.call(A, election.resign, sim.call(A, election.leader, chosen))
    sim.let_pass(SETTLE_TIME)
    assert [lease.valid() for lease in leases] == [False, False, True]
