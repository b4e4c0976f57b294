"""``Leader`` with ``election=Pg(...)`` on simulated nodes."""

import pytest

from otpy import BadArgument, Ok, gen_server, process, self_pid, supervisor
from otpy.election import Leader, Pg
from otpy.testing import ClusterSimulation


class Warmer(Leader, election=Pg("warmer")):
    """Notes its terms in the list that it is started with."""

    def init(self, terms):
        return Ok(terms)

    def elected(self, terms, lease):
        terms.append((type(self).__name__, self_pid().node))


class Cleaner(Warmer, election=Pg("cleaner")):
    """The second soft leader of a node. The first one has started the scope of both groups."""


def test_no_soft_leader_of_a_node_that_joins_takes_over():
    terms = []

    def start():
        children = [(Warmer, terms), (Cleaner, terms)]
        supervisor.start_link(children, strategy="one_for_one", name="top")

    sim = ClusterSimulation(1, ("a@sim", "b@sim"))
    sim.wait(sim.meshed)
    sim.call("a@sim", process.spawn, lambda: (start(), process.receive()))
    sim.wait(lambda: len(terms) == 2)
    sim.call("b@sim", process.spawn, lambda: (start(), process.receive()))
    sim.let_pass(20.0)
    assert sorted(terms) == [("Cleaner", "a@sim"), ("Warmer", "a@sim")]
    sim.kill("a@sim")
    sim.wait(lambda: len(terms) == 4)
    assert sorted(terms[2:]) == [("Cleaner", "b@sim"), ("Warmer", "b@sim")]
    sim.close()


def test_a_follower_takes_over_as_soon_as_the_leader_has_ended():
    terms, sim = [], ClusterSimulation(1, ("a@sim",))
    pids = sorted(sim.call("a@sim", gen_server.start, Warmer, terms) for _ in range(3))
    sim.let_pass(20.0)
    for leader in pids[:2]:  # twice, because a periodic attempt may happen to follow one end
        terms.clear()
        sim.call("a@sim", process.exit, leader, "kill")
        sim.let_pass(0.5)
        assert len(terms) == 1
    sim.close()


@pytest.mark.parametrize("scope", ["", 7])
def test_a_scope_that_is_no_name_is_refused(scope):
    with pytest.raises(BadArgument, match="expected the name of a scope"):
        Pg("warmer", scope=scope)
