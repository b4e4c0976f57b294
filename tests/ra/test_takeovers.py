"""How soon a follower of ``ra.Raft`` takes over, what its polls cost, and why they are safe."""

from contextlib import closing

import pytest

from otpy import Leader, StoreError, gen_server, node, ra, supervisor
from otpy.election.store import Acquired, Taken
from otpy.testing import ClusterSimulation

pytestmark = pytest.mark.usefixtures("quiet_log")
A, B, C = NODES = ("a@sim", "b@sim", "c@sim")
TTL = 2.0
JOB = ra.Raft("job", ttl=TTL)


class Job(Leader, election=JOB):
    def elected(self, leases, lease):
        leases[node.self_()] = lease


@pytest.fixture
def sim():
    def start():
        ra.start_link("data", clusters=[ra.ClusterSpec("elections", ra.Elections, NODES)])

    with closing(ClusterSimulation(1, NODES, start=start)) as made:
        made.call(A, lambda: ra.members("elections", timeout=60))
        yield made


def elect_a(sim):
    """Let A lead and B follow, and return the latest lease of each node."""
    leases = {}
    sim.call(A, gen_server.start, Job, leases)
    sim.wait(lambda: A in leases)
    sim.call(B, gen_server.start, Job, leases)
    return leases


def replicated(sim):
    """Return the index of the last command, and the election's key."""
    answer = sim.call(A, ra.consistent_query, "elections", lambda keys: keys["job"])
    return answer.applied, answer.value


@pytest.mark.parametrize("ttls", [0.41, 0.79, 1.21])
@pytest.mark.parametrize("raft_leader", NODES)
def test_a_killed_leader_is_replaced_soon_after_its_lease(sim, raft_leader, ttls):
    if sim.call(A, ra.members, "elections")[1] != raft_leader:
        sim.call(A, ra.transfer_leadership, "elections", raft_leader)
    leases = elect_a(sim)
    sim.let_pass(ttls * TTL)
    left = leases[A].until - sim.nodes[A].clock.boottime()
    sim.kill(A)
    assert left < sim.wait(lambda: B in leases) <= 1.3 * TTL


@pytest.mark.parametrize("raft_leader", NODES)
def test_a_tree_that_stops_releases_its_key_before_its_member_ends(raft_leader):
    leases, trees = {}, {}

    def start():
        member = ra.child_spec("data", clusters=[ra.ClusterSpec("elections", ra.Elections, NODES)])
        trees[node.self_()] = supervisor.start_link([member], strategy="one_for_one")

    with closing(ClusterSimulation(1, NODES, start=start)) as sim:
        if sim.call(A, lambda: ra.members("elections", timeout=60))[1] != raft_leader:
            sim.call(A, ra.transfer_leadership, "elections", raft_leader)
        sim.call(A, supervisor.start_child, trees[A], (Job, leases))
        sim.wait(lambda: A in leases)
        sim.call(B, gen_server.start, Job, leases)
        sim.call(A, supervisor.stop, trees[A])
        assert sim.wait(lambda: B in leases) < TTL / 2


def test_a_follower_writes_nothing_while_the_leader_renews(sim):
    elect_a(sim)
    sim.let_pass(TTL)
    first_index, (_, _, first_renewals) = replicated(sim)
    sim.let_pass(3 * TTL)
    index, (_, _, renewals) = replicated(sim)
    assert index - first_index == renewals - first_renewals > 0


def test_a_follower_that_is_cut_off_reports_it_and_leaves_the_lease_alone(sim):
    leases = elect_a(sim)
    sim.partition([A, C], [B])
    sim.let_pass(3 * TTL)
    assert "election_store" in [one["kind"] for one in sim.nodes[B].problems.current()]
    sim.heal()
    sim.wait(lambda: not sim.nodes[B].problems.current())
    assert list(leases) == [A]
    assert leases[A].valid()


@pytest.mark.parametrize("copy", ["empty", "outdated", "unreadable"])
def test_a_member_that_lags_neither_hastens_nor_prevents_a_takeover(sim, monkeypatch, copy):
    def local_key(election, timeout):
        if copy == "unreadable":
            raise StoreError("no answer in time")
        return (None, 0) if copy == "empty" else (("holder", held.token, 0), held.token)

    now = 0.0
    holder, rival = (JOB.store(name, lambda: now) for name in ("holder", "rival"))
    held = sim.call(A, holder.acquire, None, 1.0)
    monkeypatch.setattr("otpy.ra._election._local_key", local_key)
    answer = Taken(0.0)
    while isinstance(answer, Taken) and now < 6 * TTL:
        now += answer.again + 0.001
        if now < 3 * TTL:
            renewed_at = sim.call(A, holder.renew, held.session, 1.0)
            _, (_, _, renewals) = replicated(sim)
        answer = sim.call(B, rival.acquire, answer.session, 1.0)
    assert isinstance(answer, Acquired)
    assert now > renewed_at + TTL
    attempts = answer.token - held.token - renewals - 1  # one command records the holder's ttl
    assert attempts <= 1 + now / TTL


def test_a_late_attempt_does_not_take_a_key_that_was_renewed_meanwhile(sim):
    leases = elect_a(sim)
    _, expired = replicated(sim)
    sim.let_pass(TTL / 2)
    sim.call(C, ra.process_command, "elections", ("take", "job", "late", expired))
    sim.let_pass(TTL)
    assert leases[A].valid()
    assert replicated(sim)[1][:2] == expired[:2]
