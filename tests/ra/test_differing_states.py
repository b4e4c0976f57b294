"""A member whose state differs reports it, keeps voting, and takes the leader's state."""

import functools
import itertools
import re
from collections import Counter, defaultdict

import pytest

from otpy import ra, self_pid
from otpy._distribution.codec import encode_released
from otpy.ra import _agreement
from tests.distribution.graphs import Frozen
from tests.helpers.simulations import simulated  # noqa: F401 - a fixture
from tests.ra.simulated_counters import A, B, C, counters  # noqa: F401 - a fixture

# ruff: noqa: F811

DRAWS = itertools.count()  # as ``random()``, it never gives two members the same number


@functools.cache
def plan():
    circle = []
    circle.append(circle)
    return Frozen([{"seats": {1}}], circle)


class Balances(ra.Machine):
    def init(self, config):
        return defaultdict(int)

    def apply(self, meta, command, state):
        on_a = self_pid().node == A
        if command == "draw":
            state[meta.index] = next(DRAWS)
        elif command == "plan":
            state[meta.index] = plan()
        elif command == "tags":  # in the order of a set under two hash seeds
            state["tags"] = Counter("xy" if on_a else "yx")
        elif command == "late":  # as by a clock that is about to turn
            state["late"] = on_a and next(DRAWS) + 1
        elif command != "new" or on_a:  # the others have old code that looks the same
            state[command] += 1
        return state, None if command == "plan" else dict(state)


def send(group, command, on=A):
    return group.do(ra.process_command, command, on=on, timeout=30.0).reply


def states(group, nodes=None):
    return [group.do(ra.consistent_query, dict, on=on).value for on in nodes or group.stores]


def spoil(group, node):
    group.do(ra.consistent_query, lambda state: state["stranger"], on=node)


def troubled(group):
    return {node: [*found] for node in group.stores if (found := group.problems(node))}


@pytest.fixture
def balances(counters):
    def make(size=3):
        group = counters(size, Balances)
        group.sim.let_pass(1.0)
        return group

    return make


def test_a_cached_value_is_no_difference_after_a_restart(balances):
    group = balances()
    for node in (B, C):
        send(group, "plan")
        group.sim.let_pass(1.0)
        group.do(ra.stop_server, on=node)
        group.do(ra.restart_server, on=node)
    send(group, "plan")
    group.sim.let_pass(3.0)
    assert not troubled(group)


@pytest.mark.parametrize("node", [A, B], ids=["leader", "follower"])
@pytest.mark.parametrize(("size", "format_"), [(2, 2), (3, 2), (3, 1)])
def test_a_change_by_a_query_is_undone_and_troubles_no_other_member(
    balances, monkeypatch, size, format_, node
):
    if format_ == 1:
        monkeypatch.setattr(ra, "write_origin", lambda *given: encode_released((*given, 0)))
        monkeypatch.setattr(_agreement.Agreement, "upgrade", lambda self: None)
        monkeypatch.setattr(Balances, "init", lambda self, config: {"ann": 0})
    group = balances(size)
    group.do(ra.consistent_query, lambda state: state.setdefault("stranger", 0), on=node)
    send(group, "ann")
    group.sim.let_pass(3.0)
    assert states(group) == [{"ann": 1}] * size
    assert troubled(group) == {node: ["raft_differs"]}


def test_a_leader_undoes_each_change_while_commands_arrive_and_a_member_is_away(balances):
    group = balances()
    group.do(ra.stop_server, on=C)
    for total in (40, 80):
        spoil(group, A)
        for _ in range(40):
            send(group, "ann")
            group.sim.let_pass(0.1)
        group.sim.let_pass(2.0)
        assert states(group, [A, B]) == [{"ann": total}] * 2
    assert not group.problems(B)


@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.parametrize("command", ["new", "draw", "tags", "late"])
def test_the_state_that_gave_the_answer_wins_against_all_followers(balances, size, command):
    group = balances(size)
    answered = send(group, command)
    group.sim.let_pass(3.0)
    assert repr(states(group)) == repr([answered] * size)
    assert troubled(group) == {node: ["raft_differs"] for node in (B, C)[: size - 1]}


def test_the_problem_stays_and_the_pause_grows_until_the_states_have_agreed_for_a_minute(balances):
    group = balances(2)

    def pause():
        send(group, "draw")
        said = float(re.search(r"after (\S+) s", group.await_problem("raft_stopped", B))[1])
        assert "differs" in str(group.refusal(ra.local_query, dict, on=B))
        waited = group.sim.wait(lambda: "raft_stopped" not in group.problems(B))
        assert waited == pytest.approx(said, abs=0.4)
        group.sim.let_pass(2.0)
        assert "not deterministic" in group.problems(B)["raft_differs"]
        return said

    assert [pause() for _ in range(8)] == [0.5, 1, 2, 4, 8, 16, 30, 30]
    assert group.sim.wait(lambda: not group.problems(B), 70.0) > 50
    assert pause() == 0.5


def stop_both_followers(group, command):
    answered = send(group, command)
    for node in (B, C):
        group.await_problem("raft_stopped", node)
    return answered


def test_a_cluster_in_which_all_followers_differ_survives_its_leader(balances):
    group = balances()
    stop_both_followers(group, "draw")
    group.sim.kill(A)
    for count in range(2, 40):
        assert len(answered := send(group, "draw", B)) == count
        group.sim.let_pass(0.1)
    group.sim.let_pass(12.0)
    assert states(group, [B, C]) == [answered] * 2


def test_members_that_went_on_from_a_differing_state_yield_when_the_leader_returns(balances):
    group = balances()
    stop_both_followers(group, "new")
    group.do(ra.stop_server)
    send(group, "ann", B)
    group.sim.let_pass(5.0)
    assert states(group, [B, C]) == [{"ann": 1}] * 2
    group.do(ra.restart_server)
    group.sim.let_pass(8.0)
    assert states(group) == [{"new": 1, "ann": 1}] * 3


def test_a_member_that_differs_hands_leadership_to_one_that_does_not(balances):
    group = balances()
    answered = stop_both_followers(group, "draw")
    group.do(ra.transfer_leadership, B)
    assert send(group, "ann") == {**answered, "ann": 1}


def test_a_member_that_restarts_before_its_copy_or_is_replaced_gets_the_answered_state(balances):
    group = balances()
    answered = stop_both_followers(group, "draw")
    group.do(ra.stop_server, on=B)
    group.do(ra.restart_server, on=B)
    group.do(ra.transfer_leadership, B)
    group.sim.let_pass(5.0)
    assert states(group) == [answered] * 3
    group.do(ra.replace_member, C)
    group.sim.let_pass(5.0)
    for node in (B, C):
        assert not group.stores[node].checkpoints.is_suspect("counter")
        group.do(ra.stop_server, on=node)
        group.do(ra.restart_server, on=node)
        assert states(group) == [answered] * 3
    assert not group.problems(A)


def test_a_leader_replays_with_the_indexes_of_its_epoch(balances):
    group = balances(2)
    group.do(ra.stop_server, on=B)
    group.do(ra.force_shrink_to, on=A)
    group.do(ra.add_member, B, on=A)
    send(group, "plan")
    group.sim.let_pass(3.0)
    spoil(group, A)
    send(group, "ann")
    group.sim.let_pass(3.0)
    assert ["stranger" in state for state in states(group)] == [False, False]


def test_a_leader_that_differs_while_a_command_fails_hands_over(balances, monkeypatch):
    def differ_too(agreement, held, decide=_agreement.Agreement.decide):
        decide(agreement, held)
        if self_pid().node == A and not agreement.applying.checks.suspect:
            agreement.applying.checks.stop(held.at - 1, "As a comparison has just found")

    group = balances()
    monkeypatch.setattr(_agreement.Agreement, "decide", differ_too)
    group.do(ra.pipeline_command, ["unhashable"], on=A)
    group.sim.let_pass(3.0)
    assert group.do(ra.process_command, "ann", on=B).leader != A
    assert states(group) == [{"ann": 1}] * 3
