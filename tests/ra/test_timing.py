"""When a member reports its role, compares its state, retries and frees a key, in virtual time."""

from functools import partial

import pytest

from otpy import ra, self_pid
from otpy.election._machine import MAX_DRIFT
from otpy.election.store import Acquired, Taken
from otpy.ra._agreement import QUIET_AFTER, RETRY_INTERVAL
from otpy.ra._state_checks import BUSY_INTERVAL, StateChecks
from tests.helpers.simulations import simulated as simulated
from tests.ra.machines import Counter

A, B = "a@sim", "b@sim"


@pytest.fixture
def sim(simulated):
    sim = simulated(2, partial(ra.start_link, "data"))
    sim.let_pass(0.5)
    return sim


def test_each_change_of_a_role_is_reported_with_its_reason(sim):
    seen = set()
    for node in sim.nodes.values():
        node.events.attach(
            "test",
            "raft_role_changed",
            lambda _, data: seen.add((data["role"], data["leader"], data["reason"])),
        )
    sim.call(A, ra.start_cluster, "counter", Counter, [A, B])
    sim.call(A, ra.remove_member, "counter", B)
    sim.let_pass(0.5)
    assert {("leader", A, "elected"), ("follower", A, "follows")} <= seen
    assert {("candidate", "stands"), ("removed", "removed")} <= {one[::2] for one in seen}


def test_states_are_compared_rarely_while_commands_arrive_and_once_after_them(sim, monkeypatch):
    sim.call(A, ra.start_cluster, "counter", Counter, [A, B])
    rounds, begin = [], StateChecks.begin_round
    monkeypatch.setattr(
        StateChecks, "begin_round", lambda checks: (rounds.append(sim.elapsed), begin(checks))
    )
    while len(rounds) < 2 and sim.elapsed < 5 * BUSY_INTERVAL:
        sim.let_pass(QUIET_AFTER / 2)
        sim.call(A, ra.process_command, "counter", 1)
    assert BUSY_INTERVAL <= rounds[1] - rounds[0] < 2 * BUSY_INTERVAL
    sim.call(A, ra.process_command, "counter", 1)
    for _ in range(2):
        sim.let_pass(BUSY_INTERVAL)
        assert len(rounds) == 3


def test_a_key_is_taken_over_only_after_its_ttl_and_a_margin_without_a_renewal(sim):
    sim.call(A, ra.start_cluster, "elections", ra.Elections, [A])
    now, election, silence = 100.0, ra.Raft("job", ttl=10.0), 10.0 * (1 + MAX_DRIFT)
    holder, rival = (election.store(name, lambda: now) for name in ("holder", "rival"))
    held = sim.call(A, holder.acquire, None, 1.0)
    answer = sim.call(A, rival.acquire, None, 1.0)
    sim.call(A, holder.renew, held.session, 1.0)
    for seconds, again in ((60.0, 1.0), (silence - 0.01, 0.01)):
        now += seconds
        answer = sim.call(A, rival.acquire, answer.session, 1.0)
        assert (type(answer), answer.again) == (Taken, pytest.approx(again))
    now += 0.02
    assert type(sim.call(A, rival.acquire, answer.session, 1.0)) is Acquired
    assert sim.call(A, holder.renew, held.session, 1.0).why == "other_holder"


class Picky(Counter):
    """A counter that cannot apply commands on the second node."""

    attempts = 0

    def apply(self, meta, command, state):
        if self_pid().node == B:
            Picky.attempts += 1
            raise MemoryError
        return super().apply(meta, command, state)


def test_a_member_that_has_stopped_tries_its_command_again_at_intervals(sim):
    sim.call(A, ra.start_cluster, "counter", Picky, [A, B])
    sim.call(A, ra.process_command, "counter", 1)
    sim.let_pass(RETRY_INTERVAL / 2)
    for _ in range(3):
        before = Picky.attempts
        sim.let_pass(RETRY_INTERVAL)
        assert Picky.attempts == before + 1
