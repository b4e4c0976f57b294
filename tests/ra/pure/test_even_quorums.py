"""Raft with 2, 4 and 6 voters: half of them can do nothing, and one more can do everything."""

import pytest

from otpy.ra._machines.messages import Appended, Membership, PreVote, Vote
from otpy.ra._machines.state import Read, Wanted
from tests.ra.pure.raft_bench import Bench
from tests.ra.pure.raft_groups import Group

pytestmark = pytest.mark.parametrize("names", ["ab", "abcd", "abcdef"])


def led_by_a(names):
    group = Group(names)
    group.elect("a")
    return group


def second_half(names):
    return set(names[len(names) // 2 :])


def needed_by_a(names):
    """Return the fewest other members with which ``a`` is a majority."""
    return names[1 : len(names) // 2 + 1]


def test_a_candidate_needs_more_than_half_of_the_pre_votes_and_of_the_votes(names):
    bench = Bench(members=Membership(tuple(names)))
    bench.do("stand_now")
    for name in needed_by_a(names):
        assert bench.raft.term == 1
        bench.receive(PreVote(1, name, bench.raft.poll, True))
    bench.written()
    for name in needed_by_a(names):
        assert bench.raft.role == "candidate"
        bench.receive(Vote(2, name, True))
    assert bench.raft.role == "leader"


def test_an_entry_is_committed_when_more_than_half_have_it(names):
    group = led_by_a(names)
    group.cut = second_half(names)
    group.do("a", "propose", [b"x"])
    assert (group.rafts["a"].log.last, group.rafts["a"].commit) == (2, 1)
    group.cut.remove(names[-1])
    group.play(0.3)
    assert group.rafts["a"].commit == 2


def test_a_read_is_answered_when_more_than_half_have_confirmed_the_leader(names):
    group = led_by_a(names)
    leader = group.rafts["a"]
    effects = leader.read(["key"], group.now, 0.5)
    for name in needed_by_a(names):
        assert Read(["key"], 1) not in effects
        effects = leader.receive(Appended(1, name, 1, leader.round), group.now, 0.5)
    assert Read(["key"], 1) in effects


def test_a_leader_that_hears_only_half_steps_down_and_has_no_successor(names):
    group = led_by_a(names)
    group.cut = second_half(names) - {names[-1]}
    group.play(3.0)
    assert group.leaders == ["a"]
    group.cut = second_half(names)
    group.play(3.0)
    assert group.leaders == []
    assert {raft.term for raft in group.rafts.values()} == {1}


def test_a_removal_is_refused_if_only_half_of_the_rest_answers(names):
    group = led_by_a(names + "z")
    group.cut = second_half(names)
    group.do("a", "change", Wanted("refused", "z", None))
    group.play(1.0)
    assert group.results == {"refused": ("no_majority", tuple(sorted(group.cut)))}
    group.cut.remove(names[-1])
    group.do("a", "change", Wanted("done", "z", None))
    group.play(1.0)
    assert group.results["done"] == ("ok", 2, 1)


def test_the_old_majority_cannot_commit_a_new_voter_that_makes_it_a_half(names):
    group = led_by_a(names[:-1])
    group.cut = second_half(names)
    group.do("a", "change", Wanted("key", names[-1], "now"))
    group.play(0.3)
    assert (group.rafts["a"].log.last, group.rafts["a"].commit) == (2, 1)
