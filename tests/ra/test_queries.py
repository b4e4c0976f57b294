"""Queries of the replicated state."""

import time

import pytest

from otpy import At, BadArgument, ra
from otpy.testing import eventually
from tests.ra.clusters import with_election_timeouts
from tests.ra.machines import leave, value, wrong


@pytest.mark.usefixtures("no_repeats")
@with_election_timeouts
def test_ra_26_a_local_query_shows_which_entry_its_member_has_applied(nodes):
    nodes.counter()
    nodes.add(7)
    nodes.run("c", ra.local_query, "counter", value, index=2)
    nodes.run("c", ra.stop_server, "counter")
    nodes.add(1)
    assert nodes.run("a", ra.local_query, "counter", value) == (8, nodes.name("a"), 3, 1)
    for short in "ab":
        nodes.run(short, ra.stop_server, "counter")
    nodes.run("c", ra.restart_server, "counter")  # alone it learns nothing new
    assert nodes.run("c", ra.local_query, "counter", value)[:3:2] == (7, 2)


def test_ra_26_a_local_query_that_takes_long_runs_once(nodes):
    nodes.counter()
    calls = []

    def slow(state):
        calls.append(state)
        time.sleep(1.0)
        return state

    assert nodes.run("b", ra.local_query, "counter", slow).value == 0
    assert nodes.run("b", ra.local_query, "counter", value).value == 0  # after any repetition
    assert calls == [0]


def test_ra_27_a_leader_query_is_answered_by_the_leader_whichever_member_is_asked(nodes):
    nodes.counter()
    nodes.add(7)

    def leader_answers_for_a_follower():
        leader = nodes.leader("c")
        follower = next(short for short in "ab" if short != leader)
        member = At("counter", nodes.name(follower))
        answer = nodes.run("c", ra.leader_query, member, value)
        assert answer.value == 7
        assert answer.applied >= 2  # the first entry of the leader, and the command
        return answer.leader == nodes.name(leader)

    eventually(leader_answers_for_a_follower)  # unless another one was elected meanwhile


def test_ra_28_a_consistent_query_sees_every_command_that_was_answered(nodes):
    nodes.counter()
    for number in range(1, 21):
        assert nodes.add(1).reply == number
        for short in "abc":
            assert nodes.value(short) == number
    with nodes["c"].attached():  # on the own member any function will do
        assert ra.consistent_query("counter", lambda state: state * 2).value == 40


def test_ra_28_a_consistent_query_needs_a_majority(nodes):
    nodes.counter()
    for short in "bc":
        nodes.run(short, ra.stop_server, "counter")
    with pytest.raises(ra.NotDone):
        nodes.run("a", ra.consistent_query, "counter", value, timeout=1.0)


def test_ra_29_a_query_that_raises_is_its_callers_error_alone(nodes):
    nodes.counter()
    member = At("counter", nodes.name("b"))
    for query in (ra.local_query, ra.leader_query, ra.consistent_query):
        with pytest.raises(ra.CommandFailed, match="LookupError: oops"):
            nodes.run("c", query, member, wrong)
        with pytest.raises(ra.CommandFailed, match="SystemExit"):
            nodes.run("c", query, member, leave)
    assert nodes.add(1).reply == 1


def test_ra_30_an_index_of_a_wrong_type_harms_only_its_caller(nodes):
    nodes.counter()
    with pytest.raises(BadArgument, match="index=None; expected an int"):
        nodes.run("a", ra.local_query, "counter", value, index=None)
    assert nodes.run("a", ra.key_metrics, "counter")["term"] == 1


@pytest.mark.usefixtures("no_repeats")
def test_ra_30_a_local_query_can_wait_for_an_index(nodes):
    nodes.counter()
    nodes.run("c", ra.stop_server, "counter")
    for _ in range(10):
        nodes.add(1)
    index = nodes.run("a", ra.key_metrics, "counter")["last_applied"]
    nodes.run("c", ra.restart_server, "counter")
    assert nodes.run("c", ra.local_query, "counter", value, index=index).value == 10


@with_election_timeouts
def test_ra_61_the_leader_is_looked_up_without_a_message(nodes):
    nodes.counter("ab")
    assert [nodes.run(short, ra.lookup_leader, "counter") for short in "abc"] == [
        nodes.name("a"),
        nodes.name("a"),
        None,
    ]
    for short in "ab":
        nodes.run(short, ra.stop_server, "counter")
    nodes.run("a", ra.restart_server, "counter")
    eventually(lambda: nodes.run("a", ra.lookup_leader, "counter") is None)
