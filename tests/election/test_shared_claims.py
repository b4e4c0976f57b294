"""Two classes of one node that stand for one name or election."""

import pytest

from otpy import GenServer, Global, Leader, election, process, supervisor
from otpy.behaviours._singleton.claims import MIN_KEPT_CLAIMS, Claims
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


def warnings(caplog):
    return [one.getMessage() for one in caplog.records if "have the same" in one.getMessage()]


@pytest.mark.parametrize("second", ["name", "leader", "child_spec"])
@pytest.mark.parametrize("first", ["name", "leader", "child_spec"])
def test_a_copy_that_kept_the_name_gets_one_warning(simulated, caplog, first, second):
    sim, name = simulated(1), Global("report")
    begin(sim, A, singleton("Report", first, name), singleton("Cleanup", second, name))
    for row in sim.call(A, supervisor.which_children, "tree"):
        sim.call(A, process.exit, row.pid, "kill")
        sim.let_pass(1)
    [warning] = warnings(caplog)
    assert all(word in warning for word in ("Report", "Cleanup", "'report'"))
    assert problems(sim, A) == {}


def test_another_ttl_makes_no_other_election_but_another_store_does(simulated, caplog):
    sim, store = simulated(1), election.MemoryServer()
    report = singleton("Report", "leader", election.Memory("job", store, 60))
    elsewhere = singleton("Elsewhere", "leader", election.Memory("job", ttl=60))
    begin(sim, A, report, elsewhere, singleton("Named", "name", Global("job")))
    assert warnings(caplog) == []
    cleanup = singleton("Cleanup", "leader", election.Memory("job", store, 30))
    sim.call(A, supervisor.start_child, "tree", cleanup)
    assert len(warnings(caplog)) == 1


@pytest.mark.parametrize("form", ["name", "leader", "child_spec"])
def test_names_that_differ_only_in_a_secret_are_two_names(simulated, caplog, form):
    one, other = (Global(f"https://feed.example/?api_key={key}") for key in ("ann", "bob"))
    begin(simulated(1), A, singleton("Ann", form, one), singleton("Bob", form, other))
    assert warnings(caplog) == []


def test_one_class_an_observer_and_a_replacement_get_no_warning(simulated, caplog):
    sim, name = simulated(1), Global("report")
    report = singleton("Report", "leader", name)
    observer = type("Observer", (Leader,), {}, election=name, candidate=False)
    begin(sim, A, report, child_spec(report, id="second"), observer)
    sim.call(A, supervisor.stop, "tree")
    begin(sim, A, singleton("Cleanup", "leader", name))
    assert warnings(caplog) == []


def test_names_that_never_return_are_forgotten(simulated):
    sim = simulated(1)

    def come_and_go():
        for number in range(2 * MIN_KEPT_CLAIMS):
            supervisor.stop(supervisor.start_link([singleton("Room", "name", Global(number))]))

    sim.call(A, come_and_go)
    claims = sim.nodes[A].own(Claims)
    assert 0 < len(claims.leaders) <= len(claims.oldest) <= MIN_KEPT_CLAIMS
