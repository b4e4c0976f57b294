"""Which nodes get a member, and whose data is deleted, in virtual time."""

import pytest

from otpy import ra
from otpy.ra._system import call_system
from tests.ra.machines import Counter, value
from tests.ra.simulated_counters import A, B, C, D


def restart(group, node):
    group.sim.kill(node)
    group.sim.restart(node)
    group.sim.let_pass(5)


def having_data(group):
    return [node for node, store in group.stores.items() if store.read("counter")]


def test_a_listed_node_whose_member_was_removed_joins_again_at_its_next_start(counters):
    group = counters(3, spec=[A, B])
    group.do(ra.process_command, 7)
    group.sim.let_pass(2)
    group.do(ra.remove_member, B)
    group.sim.let_pass(2)
    assert "has been removed" in str(group.refusal(ra.process_command, 1, on=B))
    restart(group, B)
    assert group.do(ra.members)[0] == having_data(group) == [A, B]
    assert group.do(ra.local_query, value, on=B).value == 7


def test_a_spare_node_waits_without_a_problem_and_replaces_a_member_that_is_gone(counters):
    group = counters(4, spec=3)
    group.sim.let_pass(12)
    (spare,) = {A, B, C, D} - set(having_data(group))
    assert group.problems(spare) == {}
    *staying, gone = having_data(group)
    group.sim.kill(gone)
    group.sim.wait(lambda: spare in having_data(group))
    group.sim.let_pass(1)
    assert group.do(ra.members, on=staying[0])[0] == [*staying, spare]


def test_of_too_many_members_the_latest_one_leaves(counters):
    group = counters(3)
    group.specs = [ra.ClusterSpec("counter", Counter, 2)]
    restart(group, B)
    assert group.do(ra.members)[0] == [A, B, C]
    restart(group, C)
    assert group.do(ra.members)[0] == having_data(group) == [A, B]


def test_a_node_joins_neither_of_two_clusters_with_one_name(counters):
    group = counters(3, members=[A])
    group.do(ra.start_cluster, Counter, [B])
    group.specs = [ra.ClusterSpec("counter", Counter, [A, B, C])]
    restart(group, C)
    assert "one of two clusters" in group.await_problem("raft_not_joined", on=C)
    group.do(ra.delete_cluster, on=B)
    group.await_health(on=C)
    assert group.do(ra.members)[0] == [A, C]


@pytest.mark.parametrize(("spec", "awaited"), [(2, "2 nodes to start"), ([A, B], f"{B}, because")])
def test_a_founder_says_for_whom_it_waits(counters, spec, awaited):
    group = counters(1, spec=spec)
    assert f"waits for {awaited}" in group.await_problem("raft_not_joined")
    assert awaited in str(group.refusal(ra.process_command, 1, timeout=0.1))
    assert having_data(group) == []


def test_a_node_with_a_full_disk_gets_no_member_and_changes_no_cluster(counters):
    group = counters(2, members=[A])
    group.stores[B].full = True
    assert "set to be full" in group.refusal(ra.add_member, B).reason
    assert group.do(ra.members)[0] == [A]
    assert group.do(ra.delete_cluster) == []
    assert "set to be full" in group.refusal(ra.start_cluster, Counter, [A, B]).reason
    assert having_data(group) == []


def test_a_late_request_to_delete_spares_a_member_that_counts(counters):
    group = counters(2, members=[A])
    index, _ = group.do(ra.add_member, B, vote="now")
    group.do(ra.process_command, 1)
    for request in (("delete_removed", "counter", index - 1), ("delete_unused", "counter")):
        assert group.sim.call(A, call_system, B, request)[1] in ("already_member", "exists")
        assert having_data(group) == [A, B]
    group.do(ra.leave_and_delete_server, B)
    assert having_data(group) == [A]
    assert "the cluster has removed it" in str(group.refusal(ra.process_command, 1, on=B))


def test_any_former_member_tells_a_returning_one_that_the_cluster_is_deleted(counters):
    group = counters(3)
    group.sim.kill(C)
    assert group.do(ra.delete_cluster) == having_data(group) == [C]
    group.sim.kill(A)
    group.sim.restart(C)
    group.sim.wait(lambda: not having_data(group))


@pytest.mark.parametrize("piece_bytes", [1, 7, 10_000])
def test_a_newcomer_gets_the_snapshot_in_pieces_of_any_size(counters, piece_bytes):
    group = counters(2, members=[A], piece_bytes=piece_bytes)
    group.do(ra.process_command, 5, once=("me", 1))
    group.do(ra.process_command, ("effects", [ra.ReleaseCursor()]))
    group.sim.let_pass(0.1)
    restart(group, A)  # now the leader has no entry before its snapshot
    group.do(ra.add_member, B, vote="now")
    assert group.do(ra.process_command, 5, once=("me", 1), reply_from=B).reply == 5
    assert group.stores[B].snapshot("counter") == group.stores[A].snapshot("counter")
