"""The registry of a horde as a machine: what a registration costs, and a conflict leaves."""

import pytest

from otpy._crdt._machines.replicated_map import ReplicatedMap
from otpy.horde._registry._machines.names import Names
from otpy.terms.pid import Pid
from tests.helpers.simulations import small_and_full
from tests.helpers.work import CountedPid, counted


def steps_of_one(registrations, holders):
    """Return the work of one registration."""
    names = Names(ReplicatedMap(Pid(1, "a", 0, 1)), lambda pid: True, reports=False)
    pids = [CountedPid(1, "a", 0, 2 + number % holders) for number in range(registrations)]
    with counted(copies=True) as work:
        for key, pid in enumerate(pids):
            names.register(key, pid, None, lambda other: True)
    assert len(names.records) == registrations
    assert len(names.keys_of(pids[0])) == registrations // holders
    return work.steps / registrations


@small_and_full("count", 200, 1_000)
@pytest.mark.parametrize("each", [True, False])
def test_hbet_23_ten_thousand_registrations_cost_at_most_twice_as_much_each_as_a_thousand(
    each, count
):
    few = steps_of_one(count, count if each else 1)
    many = steps_of_one(10 * count, 10 * count if each else 1)
    assert many < 2 * few


def test_the_loser_of_a_conflict_does_not_get_the_name_back_when_the_winner_ends():
    loser, winner = Pid(1, "a", 0, 2), Pid(1, "b", 0, 2)
    a = Names(ReplicatedMap(Pid(1, "a", 0, 1)), lambda pid: pid == loser)
    b = Names(ReplicatedMap(Pid(1, "b", 0, 1)), lambda pid: pid == winner)
    a.register("x", loser, None, lambda pid: True)
    b.register("x", winner, None, lambda pid: True, epoch=1)
    a.changed(a.map.receive(b.map.changes_since(a.map.vector)))
    assert a.keys_of(winner) == ["x"]
    b.pid_down(winner)
    a.changed(a.map.receive(b.map.changes_since(a.map.vector)))
    assert a.records == {}
