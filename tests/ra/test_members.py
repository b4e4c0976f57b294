"""Members that join and leave."""

import shutil
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from otpy import At, gen_server, process, ra, sys
from otpy._runtime._current import current
from otpy.ra import _transfers
from otpy.ra._system import Members, SystemState
from otpy.testing import eventually
from tests.ra.clusters import ELECTION_TIMEOUT, with_election_timeouts, with_timings
from tests.ra.machines import Counter, Large, value


def test_ra_56_a_change_returns_its_entry_and_the_newcomer_catches_up(nodes):
    nodes.counter("ab")
    nodes.add(5)
    assert nodes.run("b", ra.add_member, "counter", nodes.name("c")) == (3, 1)
    eventually(lambda: nodes.run("c", ra.local_query, "counter", value).value == 5)
    eventually(
        lambda: nodes.run("a", ra.members_info, "counter")[nodes.name("c")]["status"] == "voter"
    )
    assert nodes.run("a", ra.remove_member, "counter", nodes.name("b")) == (5, 1)
    assert nodes.add(1).reply == 6


def test_ra_57_changes_without_effect_are_refused_and_write_nothing(nodes):
    nodes.counter("ab")
    nodes.run("c", ra.start_cluster, "other", Counter, nodes.names("c"))
    before = nodes.run("a", ra.key_metrics, "counter")["last_index"]
    with pytest.raises(ra.NotDone, match="already_member"):
        nodes.run("a", ra.add_member, "counter", nodes.name("b"))
    with pytest.raises(ra.NotDone, match="not_member"):
        nodes.run("a", ra.remove_member, "counter", nodes.name("c"))
    assert nodes.run("a", ra.key_metrics, "counter")["last_index"] == before


def test_a_member_whose_node_does_not_answer_is_not_replaced_and_stays(nodes):
    nodes.counter()
    nodes.run("c", gen_server.stop, "ra", "shutdown")
    with pytest.raises(ra.NotDone, match="nothing was changed"):
        nodes.run("a", ra.replace_member, "counter", nodes.name("c"))
    assert nodes.name("c") in nodes.run("a", ra.members, "counter")[0]


def test_a_replacement_that_fails_halfway_says_so_and_can_be_repeated(nodes, monkeypatch):
    nodes.counter()
    with monkeypatch.context() as patch:
        patch.setattr(SystemState, "create", lambda *args: ("error", "no space"))
        with pytest.raises(ra.NotDone, match=r"no space.*has been removed, but no new one"):
            nodes.run("a", ra.replace_member, "counter", nodes.name("c"))
    with pytest.raises(ra.NotDone, match="because the cluster has removed it"):
        nodes.add(1, "c")
    nodes.run("a", ra.replace_member, "counter", nodes.name("c"))
    assert nodes.name("c") in nodes.run("a", ra.members_info, "counter")


def test_ra_05_and_rbet_17_a_member_with_data_is_not_replaced_by_an_empty_one(nodes):
    nodes.counter()
    nodes.add(5)
    nodes.run("a", ra.remove_member, "counter", nodes.name("c"))
    with pytest.raises(ra.NotDone, match="force_delete_server deletes it"):
        nodes.run("a", ra.add_member, "counter", nodes.name("c"))
    nodes.run("c", ra.force_delete_server, "counter")
    nodes.run("a", ra.add_member, "counter", nodes.name("c"))
    eventually(lambda: nodes.run("c", ra.local_query, "counter", value).value == 5)


def test_ra_58_a_member_leaves_and_its_data_goes_also_if_it_is_lost_for_good(nodes):
    nodes.counter()
    nodes["c"].stop()
    nodes.run("a", ra.leave_and_delete_server, "counter", nodes.name("c"))
    nodes.run("a", ra.leave_and_delete_server, "counter", nodes.name("b"))
    with pytest.raises(ra.NotDone, match="name_not_registered"):
        nodes.run("b", ra.restart_server, "counter")
    assert nodes.run("a", ra.members, "counter") == (nodes.names("a"), nodes.name("a"))
    assert nodes.add(1).reply == 1


@pytest.mark.usefixtures("no_repeats")
@with_election_timeouts
def test_ra_60_the_members_with_their_figures_and_as_one_of_them_sees_them(nodes):
    nodes.counter("ab")
    nodes.run("a", ra.add_member, "counter", nodes.name("c"), vote="never")
    nodes.run("b", ra.stop_server, "counter")
    info = nodes.run("a", ra.members_info, "counter")
    assert {node: one["status"] for node, one in info.items()} == {
        nodes.name("a"): "voter",
        nodes.name("b"): "voter",
        nodes.name("c"): "non_voter",
    }
    assert info[nodes.name("a")]["role"] == "leader"
    assert info[nodes.name("a")]["last_index"] == 2
    assert info[nodes.name("b")] == {"status": "voter"}  # it does not run
    nodes.run("c", ra.local_query, "counter", value, index=1)
    nodes.run("a", ra.stop_server, "counter")
    own = nodes.run("c", ra.members, "counter", own=True)  # without a leader
    assert own[0] == nodes.names()


def test_ra_56_a_change_that_is_asked_for_again_finds_itself_done(nodes):
    nodes.counter("a")
    nodes.run("a", ra.add_member, "counter", nodes.name("b"), vote="never")
    nodes.run("a", sys.suspend, "counter")  # for longer than until a request is repeated
    timer = threading.Timer(1.2, nodes.run, ("a", sys.resume, "counter"))
    timer.start()
    assert nodes.run("a", ra.remove_member, "counter", nodes.name("b")) == (3, 1)
    timer.join()
    with pytest.raises(ra.NotDone, match="not_member"):
        nodes.run("a", ra.remove_member, "counter", nodes.name("b"))


@with_election_timeouts
def test_rbet_13_a_change_right_after_an_election_waits_until_it_is_allowed(nodes):
    nodes.counter("ab")
    for short in "ba" * 5:
        nodes.run("a", ra.transfer_leadership, "counter", nodes.name(short))
        nodes.run(short, ra.add_member, "counter", nodes.name("c"))
        nodes.run(short, ra.leave_and_delete_server, "counter", nodes.name("c"))


@pytest.mark.parametrize(
    "change", [ra.remove_member, ra.replace_member, ra.leave_and_delete_server]
)
@with_timings(election=1.0)
def test_a_change_that_would_cost_the_majority_is_refused(nodes, change):
    nodes.counter()
    nodes.run("b", ra.stop_server, "counter")
    nodes.add(5)
    with pytest.raises(ra.NotDone, match=r"no_majority.*no answer from b@.*force=True .*nothing"):
        nodes.run("a", change, "counter", nodes.name("c"), timeout=30.0)
    assert nodes.add(1, "c", timeout=30.0).reply == 6


@pytest.mark.usefixtures("no_repeats")
def test_a_forced_removal_deletes_no_data_before_it_is_committed(nodes):
    nodes.counter()
    nodes.run("b", ra.stop_server, "counter")
    nodes.add(5)
    with pytest.raises(ra.MaybeDone, match="the removal is not committed"):
        nodes.run(
            "a", ra.leave_and_delete_server, "counter", nodes.name("c"), force=True, timeout=1.0
        )
    assert nodes.run("c", ra.key_metrics, "counter")["last_index"] >= 2
    nodes.run("b", ra.restart_server, "counter")
    assert nodes.add(1, timeout=30.0).reply == 6
    assert nodes.run("a", ra.members, "counter")[0] == nodes.names("ab")


@pytest.mark.parametrize(
    ("change", "option", "keeps_data"),
    [
        (ra.remove_member, {"force": True}, True),
        (ra.leave_and_delete_server, {"wait": False}, False),
    ],
)
def test_one_option_removes_a_member_without_a_majority_or_a_wait(
    nodes, change, option, keeps_data
):
    nodes.counter()
    nodes.run("b", ra.stop_server, "counter")
    nodes.add(5)
    nodes.run("a", change, "counter", nodes.name("c"), **option)
    assert nodes.raft("a").commit < nodes.raft("a").log.last
    assert ("counter" in nodes.run("c", sys.get_state, "ra").known) == keeps_data
    nodes.run("b", ra.restart_server, "counter")
    assert nodes.add(1, timeout=30.0).reply == 6
    assert nodes.run("a", ra.members, "counter")[0] == nodes.names("ab")


def test_a_forced_replacement_begins_without_a_majority_and_ends_when_that_is_back(nodes):
    nodes.counter()
    nodes.run("b", ra.stop_server, "counter")
    nodes.add(5)
    with ThreadPoolExecutor() as pool:
        replaced = pool.submit(
            nodes.run, "a", ra.replace_member, "counter", nodes.name("c"), force=True, timeout=30.0
        )
        eventually(lambda: nodes.name("c") not in nodes.raft("a").members.names)
        nodes.run("b", ra.restart_server, "counter")
        replaced.result()
    eventually(lambda: nodes.run("c", ra.local_query, "counter", value).value == 5)


@with_election_timeouts
def test_members_are_replaced_while_commands_arrive(nodes):
    nodes.counter()
    everyone, answered, done = [At("counter", name) for name in nodes.names()], [], False

    def send():
        while not done:
            answered.append(nodes.run("a", ra.process_command, everyone, 1, timeout=60.0).reply)

    sender = threading.Thread(target=send)
    sender.start()
    try:
        for short in "abc":  # the first one leads
            nodes.run(short, ra.replace_member, "counter", nodes.name(short), timeout=60.0)
            eventually(lambda short=short: len(nodes.raft(short).members.voters) == 3, 60.0)
    finally:
        done = True
        sender.join()
    assert answered == list(range(1, len(answered) + 1))
    assert [nodes.value(short) for short in "abc"] == [len(answered)] * 3


def problems(node):
    return {one["kind"]: one["text"] for one in node.problems.current()}


@with_timings(election=1.0)
def test_a_member_whose_folder_was_wiped_is_named_until_it_is_replaced(nodes):
    nodes.counter()
    nodes.run("c", gen_server.stop, "ra")
    shutil.rmtree(nodes.folder / "c")
    nodes.start("c")
    text = eventually(lambda: problems(nodes["a"]).get("raft_member_missing"), 30.0)
    assert "has lost its data; call ra.replace_member('counter', 'c@127.0.0.1')" in text
    nodes.run("a", ra.replace_member, "counter", nodes.name("c"))
    eventually(lambda: not problems(nodes["a"]), 30.0)


@pytest.mark.usefixtures("no_repeats")
def test_a_member_that_was_restored_from_a_backup_is_named_and_catches_up(nodes, caplog):
    nodes.counter()
    nodes.run("c", gen_server.stop, "ra")
    shutil.copytree(nodes.folder / "c", nodes.folder / "backup")
    nodes.start("c")
    nodes.add(5)
    eventually(lambda: nodes.raft("a").peers[nodes.name("c")].match == 2, 30.0)
    nodes.run("c", gen_server.stop, "ra")
    nodes.run("c", ra.start, nodes.folder / "backup", timings=nodes.timings)
    assert nodes.run("c", ra.local_query, "counter", value, index=2, timeout=30.0).value == 5
    assert "on c@127.0.0.1 has lost entries up to 2 that it had acknowledged" in caplog.text


@with_timings(snapshot_entries=5)
@pytest.mark.usefixtures("no_repeats")
def test_a_state_that_no_snapshot_can_hold_is_named_and_the_log_is_kept(nodes):
    nodes.store(nodes.name("a")).max_snapshot_bytes = 3
    nodes.counter("a")
    for _ in range(6):
        nodes.add(1)
    assert "a snapshot can have 3" in eventually(lambda: problems(nodes["a"])).popitem()[1]
    assert (nodes.add(1).reply, nodes.raft("a").snapshot_index) == (7, 0)


class Gate:
    """The module ``process`` for one that sends; after some messages it waits for ``go``."""

    def __init__(self, most):
        self.left, self.waits, self.go = most, threading.Event(), threading.Event()

    def __getattr__(self, name):
        return getattr(process, name)

    def send(self, *args):
        self.left -= 1
        if self.left < 0:
            self.waits.set()
            self.go.wait(60)
        process.send(*args)


@with_timings(election=ELECTION_TIMEOUT, kept_entries=0)
@pytest.mark.usefixtures("no_repeats")
def test_raft_43_a_member_that_receives_a_large_snapshot_votes_and_follows(nodes, monkeypatch):
    """Leadership changes when half of the snapshot has arrived."""
    monkeypatch.setattr(_transfers, "process", gate := Gate(5))
    receiver, size = At("large", nodes.name("c")), 10 * nodes.timings.piece_bytes
    with nodes["a"].attached():
        ra.start_cluster("large", Large, nodes.names())
        ra.stop_server(receiver)
        ra.process_command("large", size)
        for short in "ab":
            eventually(lambda short=short: nodes.raft(short, "large").log.base == 2)
        ra.restart_server(receiver)
        assert gate.waits.wait(60)
        transfers = current().node.own(Members).table["large"].transfers
        eventually(lambda: transfers.sending)  # noted when the process has started
        before = dict(transfers.sending)
        transfers.send(receiver.node, 1)  # as the leader does when it has waited for long
        assert transfers.sending == before
        ra.transfer_leadership("large", nodes.name("b"))
        eventually(lambda: ra.key_metrics(receiver)["leader"] == nodes.name("b"))
        raft = nodes.raft("c", "large")
        assert (raft.vote, raft.snapshot_index) == (nodes.name("b"), 0)
        gate.go.set()
        assert ra.local_query(receiver, len, index=2, timeout=60.0).value == size


@with_timings(election=ELECTION_TIMEOUT, kept_entries=0, piece_bytes=1000)
@pytest.mark.usefixtures("no_repeats")
def test_raft_44_a_transfer_that_was_cut_off_begins_again(nodes, monkeypatch):
    receiver = At("large", nodes.name("c"))
    with nodes["a"].attached():
        ra.start_cluster("large", Large, nodes.names())
        ra.stop_server(receiver)
        ra.process_command("large", 10_000)
        eventually(lambda: nodes.raft("a", "large").log.base == 2)
        monkeypatch.setattr(_transfers, "process", gate := Gate(5))
        ra.restart_server(receiver)
        assert gate.waits.wait(60)
        ra.stop_server(receiver)  # with half of the pieces
        ra.restart_server(receiver)
        gate.go.set()
        assert ra.local_query(receiver, len, index=2, timeout=60.0).value == 10_000
