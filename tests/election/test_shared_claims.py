"""Two classes of one node that stand for one name or election."""

import pytest

from otpy import GenServer, Global, Leader, StartError, election, process, supervisor
from otpy._behaviours._singleton.claims import MIN_KEPT_CLAIMS, Claims
from otpy.supervisor import child_spec
from tests.helpers.simulations import begin, problems
from tests.helpers.simulations import simulated as simulated

A = "a@sim"


def singleton(name, form, chosen):
    if form == "leader":
        return type(name, (Leader,), {}, election=chosen)
    if form == "name":
        return type(name, (GenServer,), {}, name=chosen)
    return child_spec(type(name, (GenServer,), {}), election=chosen)


def add(sim, child):
    return sim.call(A, supervisor.start_child, "tree", child)


@pytest.mark.parametrize("second", ["name", "leader", "child_spec"])
@pytest.mark.parametrize("first", ["name", "leader", "child_spec"])
def test_a_copy_that_kept_the_name_is_refused(simulated, first, second):
    sim, name = simulated(1), Global("report")
    begin(sim, A, singleton("Report", first, name))
    with pytest.raises(StartError, match=r"Cleanup and .*Report have the same \w+ 'report'"):
        add(sim, singleton("Cleanup", second, name))
    (row,) = sim.call(A, supervisor.which_children, "tree")
    sim.call(A, process.exit, row.pid, "kill")
    sim.let_pass(1)
    assert sim.whereis(A, "report") is not None
    assert problems(sim, A) == {}


def test_another_ttl_makes_no_other_election_but_another_store_does(simulated):
    sim, store = simulated(1), election.MemoryServer()
    report = singleton("Report", "leader", election.Memory("job", store, 60))
    elsewhere = singleton("Elsewhere", "leader", election.Memory("job", ttl=60))
    begin(sim, A, report, elsewhere, singleton("Named", "name", Global("job")))
    with pytest.raises(StartError, match="have the same election"):
        add(sim, singleton("Cleanup", "leader", election.Memory("job", store, 30)))


@pytest.mark.parametrize("form", ["name", "leader", "child_spec"])
def test_names_that_differ_only_in_a_secret_are_two_names(simulated, form):
    one, other = (Global(f"https://feed.example/?api_key={key}") for key in ("ann", "bob"))
    begin(sim := simulated(1), A, singleton("Ann", form, one))
    assert add(sim, singleton("Bob", form, other))


def test_one_class_an_observer_and_a_replacement_may_start(simulated):
    sim, name = simulated(1), Global("report")
    report = singleton("Report", "leader", name)
    observer = type("Observer", (Leader,), {}, election=name, candidate=False)
    begin(sim, A, report)
    assert add(sim, child_spec(report, id="second"))
    assert add(sim, observer)
    sim.call(A, supervisor.stop, "tree")
    begin(sim, A)
    assert add(sim, singleton("Cleanup", "leader", name))


def test_names_that_never_return_are_forgotten(simulated):
    sim = simulated(1)

    def come_and_go():
        for number in range(2 * MIN_KEPT_CLAIMS):
            supervisor.stop(supervisor.start_link([singleton("Room", "name", Global(number))]))

    sim.call(A, come_and_go)
    claims = sim.nodes[A].own(Claims)
    assert 0 < len(claims.leaders) <= len(claims.oldest) <= MIN_KEPT_CLAIMS
