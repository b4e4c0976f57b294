"""Simulated shrinks and restores: the new epoch, and the members that it leaves out."""

from contextlib import suppress

import pytest

from otpy import At, cron, gen_server, process, ra, self_pid
from otpy.ra._errors import DiskFull
from tests.ra.machines import Counter, Diary, Mailbag, value
from tests.ra.simulated_counters import A, B, C

SPECS = pytest.mark.parametrize("spec", [None, [A, B, C], 3], ids=["by hand", "listed", "counted"])


class File:
    """A backup file in memory, because a simulation has no real ones."""

    data = None

    def exists(self):
        return self.data is not None

    def read_bytes(self):
        return self.data

    def write_bytes(self, data):
        self.data = data


@pytest.fixture
def file(monkeypatch):
    monkeypatch.setattr(ra, "checked_path", lambda _, path: path)
    monkeypatch.setattr(ra, "write_new", File.write_bytes)
    return File()


def command(group, what, on=A, **options):
    return group.do(ra.process_command, what, on=on, timeout=30.0, **options).reply


def state(group, on=A):
    return group.do(ra.consistent_query, value, on=on, timeout=30.0).value


def stop(group, *nodes):
    for node in nodes:
        group.sim.call(node, gen_server.stop, "ra", "shutdown")


def start(group, *nodes):
    for node in nodes:
        group.sim.call(node, group.start)


def restore(group, file, node=A):
    """Give a node a new disk with the backup."""
    stop(group, node)
    group.stores[node] = ra.MemoryStore()
    group.sim.call(node, ra.restore, file, group.stores[node], node)
    start(group, node)


def shrink(group, *lost):
    stop(group, *lost)
    return group.do(ra.force_shrink_to)


def rejoin(group, *nodes):
    for node in () if group.specs else nodes:
        group.do(ra.add_member, node)
    group.sim.let_pass(15.0)
    statuses = [one["status"] for one in group.do(ra.members_info).values()]
    assert statuses == ["voter"] * (1 + len(nodes))


@SPECS
@pytest.mark.parametrize("meeting", ["they start", "it starts", "a split heals"])
def test_members_that_return_keep_their_data_aside_and_can_join_again(
    counters, spec, meeting, file
):
    group = counters(3, spec=spec)
    command(group, 1, reply_from=A)
    group.sim.partition([A], [B, C])
    group.sim.let_pass(20.0)
    group.do(ra.force_shrink_to)
    assert (command(group, 10), command(group, 100, B, reply_from=B)) == (11, 101)
    restarted = {"they start": [B, C], "it starts": [A], "a split heals": []}[meeting]
    stop(group, *restarted)
    group.sim.heal()
    group.sim.let_pass(10.0)
    start(group, *restarted)
    for node in (B, C):
        assert "without this node" in group.await_problem("raft_superseded", node)
    rejoin(group, B, C)
    assert [state(group, node) for node in (A, B, C)] == [11] * 3

    stop(group, B)
    file.write_bytes(*group.stores[B].aside.values())
    group.sim.call(B, lambda: ra.restore(file, group.stores[B], B, cluster="lost"))
    start(group, B)
    assert group.sim.call(B, ra.consistent_query, "lost", value).value == 101
    assert state(group, B) == 11
    assert "raft_superseded" in group.problems(B)
    group.stores[B].aside.clear()
    group.await_health(B)


def test_a_member_whose_data_cannot_be_set_aside_stops_and_keeps_it(counters):
    group = counters(2, spec=[A, B])
    command(group, 1, reply_from=B)
    shrink(group, B)
    group.stores[B].full = True
    start(group, B)
    group.sim.let_pass(15.0)
    assert "stays in the store" in group.problems(B)["raft_member_down"]
    assert group.stores[B].read("counter").stored.entries


def test_a_stopped_member_is_set_aside_when_its_node_is_added_and_other_clusters_stay(counters):
    group = counters(2)
    group.sim.call(A, ra.start_cluster, "other", Counter, [A, B], 7)
    group.do(ra.stop_server, on=B)
    shrink(group)
    rejoin(group, B)
    assert len(group.stores[B].aside) == 1
    assert group.sim.call(B, ra.process_command, "other", "meta").reply[0] == 2


def test_a_shrink_that_cannot_be_stored_leaves_the_member_as_it_was(counters, monkeypatch):
    def refuse(*_):
        raise DiskFull("no space")

    group = counters(2)
    monkeypatch.setattr(group.stores[A], "create", refuse)
    with pytest.raises(ra.NotDone, match="no space"):
        shrink(group, B)
    start(group, B)
    assert command(group, 1, B) == 1


@pytest.mark.parametrize("how", ["shrink", "restore"])
def test_the_uncommitted_commands_of_a_survivor_are_decided(counters, how, file):
    group = counters(2)
    stop(group, B)
    for one in (1, "raise", 2):
        group.do(ra.pipeline_command, one)
    group.refusal(ra.backup, file, timeout=5.0)
    assert not file.exists()
    if how == "shrink":
        shrink(group)
    else:
        group.do(ra.backup, file, local=True)
        restore(group, file)
    assert state(group) == 3


def test_indexes_and_terms_grow_through_shrinks_and_restores_of_one_old_backup(counters, file):
    group, seen = counters(2), []
    group.do(ra.backup, file)
    for step in ("nothing", "shrink", "shrink", "restore", "restore"):
        if step == "shrink":
            assert shrink(group, B) >= seen[-1][0]
            start(group, B)
            assert group.do(ra.add_member, B, vote="now")[0] > seen[-1][0]
        elif step == "restore":
            restore(group, file)
        seen += [command(group, "meta")[:2] for _ in range(3)]
        index = seen[-1][0]
        assert group.do(ra.local_query, value, index=index).applied == index
        assert group.do(ra.key_metrics)["commit_index"] == index
    indexes, terms = map(list, zip(*seen, strict=True))
    assert indexes == sorted(set(indexes))
    assert terms[::3] == sorted(set(terms))


@pytest.mark.parametrize("how", ["shrink", "restore"])
def test_a_machine_that_keeps_its_log_reads_and_releases_commands_of_all_epochs(
    counters, how, file
):
    def read():
        ra.process_command("counter", ("read", self_pid(), B))
        return process.receive(list, timeout=10.0)

    group = counters(2, Mailbag, kept_entries=0)
    indexes = [command(group, "old")]
    if how == "shrink":
        shrink(group, B)
        start(group, B)
    else:
        group.do(ra.backup, file)
        restore(group, file)
    for letter in ("new", "newer"):
        indexes.append(command(group, letter))
        command(group, "checkpoint")
    rejoin(group, B)
    assert state(group, B) == indexes
    assert group.sim.call(B, read) == ["old", "new", "newer"]
    command(group, ("burn", 2))
    group.sim.let_pass(1.0)
    assert indexes[1] < group.do(ra.key_metrics)["snapshot_index"] < indexes[2]


def test_a_copy_of_crons_ledger_from_a_lost_history_is_read_anew(counters, file):
    def change(row):
        assert command(group, ("begin", "me", -1)) == "behind"
        command(group, ("begin", "me", state(group).version))
        assert command(group, ("commit", "me", {(row,): ()})) == "committed"
        return state(group).version

    group = counters(1, cron.RaftLedger)
    group.do(ra.backup, file)
    lost = change("lost")
    restore(group, file)
    assert change("kept") > lost
    assert command(group, ("begin", "me", lost)) == "behind"


@pytest.mark.parametrize("keeps_log", [False, True])
def test_a_backup_has_timers_monitors_numbers_failures_and_the_version(
    counters, file, monkeypatch, keeps_log
):
    monkeypatch.setattr(Counter, "keeps_log", keeps_log)
    group = counters(3, members=[A, B])
    monkeypatch.setattr(Counter, "version", 1)
    stop(group, A, B)
    start(group, A, B)
    group.sim.let_pass(5.0)
    assert group.do(ra.lookup_leader) == A
    watched = group.sim.call(A, process.spawn, process.receive)
    command(group, ("effects", [ra.Timer(100, 30.0), ra.Monitor(watched)]))
    command(group, 5, once=("me", 1))
    with suppress(ra.CommandFailed):
        command(group, ("raise on", A), once=("me", 2))
    assert group.sim.call(C, ra.backup, ["counter", At("counter", B)], file) == B
    restore(group, file, C)
    assert command(group, "version", C) == 1
    assert command(group, 5, C, once=("me", 1)) == 5
    with pytest.raises(ra.CommandFailed):
        command(group, ("raise on", A), C, once=("me", 2))
    group.do(ra.add_member, B, on=C)
    assert state(group, B) == 5
    group.sim.call(A, process.send, watched, "end")
    group.sim.let_pass(30.0)
    assert state(group, B) == 1105


def test_a_member_whose_disk_lacks_answered_commands_gives_no_backup(counters, file):
    group = counters(3)
    group.stores[B].full = True
    command(group, 1)
    assert "the disk is full" in str(group.refusal(ra.backup, file, on=B))
    assert not file.exists()


def test_a_backup_travels_in_pieces_and_is_not_replayed_by_later_code(counters, file, monkeypatch):
    group = counters(2, Diary, members=[A], piece_bytes=1000)
    command(group, page := bytes(range(256)) * 20)
    group.sim.call(B, ra.backup, At("counter", A), file)
    monkeypatch.delattr(Diary, "apply")
    restore(group, file)
    rejoin(group, B)
    assert state(group, B) == [page]


@pytest.mark.parametrize("spec", [[A, B, C], 3], ids=["listed", "counted"])
def test_empty_nodes_wait_for_the_restored_one(counters, spec, file):
    group = counters(3, spec=spec)
    command(group, 5)
    group.do(ra.backup, file)
    stop(group, A, B, C)
    group.stores = {node: ra.MemoryStore() for node in (A, B, C)}
    group.sim.call(C, ra.restore, file, group.stores[C], C)
    start(group, A, B)
    group.refusal(ra.process_command, 1)
    start(group, C)
    rejoin(group, A, B)
    assert state(group) == 5


def test_nodes_that_were_all_restored_end_in_one_cluster(counters, file):
    group = counters(3, spec=3)
    command(group, 5)
    group.do(ra.backup, file)
    stop(group, A, B, C)
    for node in (A, B, C):
        group.stores[node] = ra.MemoryStore()
        group.sim.let_pass(0.1)
        group.sim.call(node, ra.restore, file, group.stores[node], node)
    start(group, A, B, C)
    rejoin(group, A, B)
    assert state(group) == 5


def test_an_empty_cluster_that_was_founded_before_the_restore_is_reported(counters, file):
    group = counters(3, spec=3)
    command(group, 5)
    group.do(ra.backup, file)
    stop(group, A, B, C)
    group.stores = {node: ra.MemoryStore() for node in (A, B, C)}
    start(group, A, B, C)
    assert state(group) == 0
    restore(group, file)
    assert "two clusters" in group.await_problem("raft_not_joined")
    assert state(group) == 5
