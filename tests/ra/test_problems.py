"""The lasting problems of members: when they are reported, what they advise, and when they end."""

import errno

import pytest

from otpy import At, process, ra, self_pid
from otpy.ra._system import CRASHES, WITHIN
from tests.ra.machines import Counter, value
from tests.ra.simulated_counters import A, B, C


def test_a_member_without_a_leader_names_those_that_are_away(counters):
    group = counters(2)
    group.sim.kill(B)
    text = group.await_problem("raft_no_leader")
    assert f"not connected to {B}. If they are lost for good, call ra.force_shrink_to" in text
    group.sim.restart(B)
    group.await_health()


def test_shrinking_is_not_advised_while_a_majority_has_its_data(counters):
    group = counters(3)
    for node in (B, C):
        group.do(ra.stop_server, on=node)
    assert group.await_problem("raft_no_leader").endswith(f"must run: {A}, {B}, {C}")
    group.sim.kill(C)
    group.sim.wait(lambda: group.problems()["raft_no_leader"].endswith(f"not connected to {C}"))


@pytest.mark.parametrize("node_is_down", [False, True])
def test_only_the_leader_reports_a_silent_member_until_that_is_back(counters, node_is_down):
    group = counters(3)
    group.do(ra.stop_server, on=C)
    if node_is_down:
        group.sim.kill(C)
    assert group.await_problem("raft_member_missing").endswith(f"from its member on {C}")
    assert (group.do(ra.key_metrics)["silent"], group.problems(B)) == ((C,), {})
    assert group.do(ra.members_info)[C] == {"status": "voter"}
    if node_is_down:
        group.sim.restart(C)
    else:
        group.do(ra.restart_server, on=C)
    group.await_health()


def test_a_full_disk_refuses_new_commands_and_finishes_the_one_that_it_has(counters):
    def pipelined(cluster):
        ra.pipeline_command(cluster, 100, "mine")
        return process.receive(timeout=1)

    group = counters(1)
    group.stores[A].full = True
    with pytest.raises(ra.MaybeDone):
        group.do(ra.process_command, 1, timeout=0.5)
    assert "raft_disk_full" in group.problems()
    assert group.refusal(ra.process_command, 10, timeout=0.2).reason == {A: "disk_full"}
    assert group.do(pipelined) == ra.Rejected("disk_full", A, "mine")
    group.stores[A].full = False
    group.await_health()
    assert group.do(ra.process_command, 2).reply == 3


def test_a_member_stays_down_only_if_its_crashes_are_close_together(counters):
    def crash(cluster, times, pause):
        for _ in range(times):
            process.exit(process.whereis(cluster), "kill")
            process.sleep(pause)
        return process.whereis(cluster)

    group = counters(1)
    assert group.do(crash, CRASHES + 1, WITHIN + 0.1)
    assert group.do(crash, CRASHES - 1, 0.01)
    assert group.problems() == {}
    assert group.do(crash, 1, 0.01) is None
    assert group.problems()["raft_member_down"] in str(group.refusal(ra.process_command, 1))
    group.do(ra.restart_server)
    assert group.problems() == {}


class Hoarder(Counter):
    def apply(self, meta, command, state):
        return object() if command == "hoard" else 0, meta.index, [ra.ReleaseCursor()]


def test_the_log_is_kept_while_the_state_cannot_be_stored(counters):
    group = counters(2, Hoarder)
    index = group.do(ra.process_command, "hoard").reply
    group.sim.let_pass(3)
    assert f"after the entry {index} cannot be stored" in group.problems()["raft_unstorable"]
    assert group.do(ra.key_metrics)["snapshot_index"] == 0
    index = group.do(ra.process_command, "tidy").reply
    group.await_health()
    group.sim.wait(lambda: group.stores[A].snapshot("counter").index == index)


def test_checkpoints_that_cannot_be_written_or_removed_cost_only_a_warning(counters, caplog):
    def refuse(*args):
        raise OSError(errno.EROFS, "read-only")

    def want(effect):
        group.do(ra.process_command, ("effects", [effect]))
        group.sim.let_pass(0.1)

    group = counters(1)
    member, checkpoints = group.do(process.whereis), group.stores[A].checkpoints
    want(ra.Checkpoint())
    checkpoints.write = checkpoints.remove = refuse
    want(ra.Checkpoint())
    want(ra.ReleaseCursor())
    assert "no checkpoint at" in caplog.text
    assert "a checkpoint remains" in caplog.text
    assert group.do(process.whereis) == member


class Starved(Counter):
    """A counter that has no memory on the second node."""

    def apply(self, meta, command, state):
        if self_pid().node == B:
            raise MemoryError
        return super().apply(meta, command, state)


def test_a_stopped_member_answers_nothing_from_its_state_until_it_has_the_leaders(counters):
    group = counters(2, Starved)
    group.do(ra.process_command, 5)
    text = group.await_problem("raft_stopped", on=B)
    assert "check the memory" in text
    why = group.do(ra.key_metrics, on=B)["stopped"]
    assert group.refusal(ra.local_query, value, on=B).reason == {B: why}
    with pytest.raises(ra.CommandFailed, match="has stopped at the entry"):
        group.do(ra.aux_command, "any", on=B)
    both = [At("counter", B), At("counter", A)]
    assert group.sim.call(B, ra.local_query, both, value).value == 5
    group.await_health(on=B)
    assert group.do(ra.key_metrics, on=B)["stopped"] is None
    group.sim.let_pass(0.1)
    group.sim.kill(B)
    group.sim.restart(B)
    group.sim.let_pass(0.1)
    assert group.do(ra.local_query, value, on=B).value == 5


def test_the_problem_of_a_stopped_member_lasts_until_its_data_is_deleted(counters):
    group = counters(2, Starved)
    group.do(ra.process_command, 5)
    text = group.await_problem("raft_stopped", on=B)
    group.do(ra.stop_server, on=B)
    assert text in str(group.refusal(ra.process_command, 1, on=B))
    group.do(ra.force_delete_server, on=B)
    assert group.problems(B) == {}
