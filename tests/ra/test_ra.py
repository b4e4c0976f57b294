"""Clusters of replicated state machines over real nodes, line by line of their contract."""

import asyncio
import inspect
import threading
import time

import pytest

from otpy import (
    At,
    BadArgument,
    NodeDown,
    NotAName,
    NotSendable,
    aio,
    gen_server,
    process,
    ra,
    supervisor,
    sys,
)
from otpy._distribution.codec import encode
from otpy._runtime._current import current
from otpy.ra import _member
from otpy.ra._machines.messages import NOTHING, Membership
from otpy.ra._machines.state import Write
from otpy.ra._store import MemberConfig
from otpy.ra._system import Create, Members
from otpy.testing import eventually
from tests.ra.clusters import ELECTION_TIMEOUT, with_election_timeouts, with_timings
from tests.ra.machines import Counter, Wanting, fail, value, wrong_oddly
from tests.ra.stored import written


def test_ra_01_11_a_cluster_starts_and_answers_with_the_reply_and_the_leader(nodes):
    assert nodes.counter() == (nodes.names(), [])
    assert nodes.add(2) == (2, nodes.name("a"))


def test_ra_01_02_a_cluster_needs_a_majority_of_its_nodes(nodes):
    away = ["x@127.0.0.1", "y@127.0.0.1"]
    started = nodes.run("a", ra.start_cluster, "one", Counter, [*nodes.names("ab"), away[0]])
    assert started == (nodes.names("ab"), away[:1])
    with pytest.raises(ra.NotDone, match="cluster_not_formed"):
        nodes.run("a", ra.start_cluster, "two", Counter, [nodes.name("a"), *away])
    with pytest.raises(ra.NotDone, match="noproc"):
        nodes.run("a", ra.process_command, "two", 1)


def test_ra_02_what_was_started_is_deleted_again(nodes):
    nodes.run("b", ra.start_cluster, "counter", Counter, nodes.names("b"))
    with pytest.raises(ra.NotDone, match="'counter' already runs on"):
        nodes.counter()
    nodes.run("b", ra.force_delete_server, "counter")
    assert nodes.counter().started == nodes.names()


def test_ra_02_no_member_is_left_if_nobody_is_elected_in_time(nodes):
    with pytest.raises(ra.NotDone, match="timeout"):
        nodes.run("a", ra.start_cluster, "counter", Counter, nodes.names(), timeout=0.0)
    with pytest.raises(BadArgument, match="timeout='soon'"):
        nodes.run("a", ra.start_cluster, "counter", Counter, nodes.names(), timeout="soon")
    assert nodes.counter().started == nodes.names()


def test_ra_02_a_name_that_no_process_can_have_harms_no_other_cluster(nodes):
    nodes.counter()
    with pytest.raises(NotAName, match="has 300 characters"):
        nodes.run("a", ra.start_cluster, "x" * 300, Counter, nodes.names())
    assert nodes.add(1) == (1, nodes.name("a"))


def test_ra_03_starting_a_cluster_that_exists_harms_nothing(nodes):
    nodes.counter()
    nodes.add(5)
    with pytest.raises(ra.NotDone, match="exists: 'counter' already runs") as refused:
        nodes.counter("ba")
    assert "delete" not in str(refused.value)
    assert nodes.add(1).reply == 6


@with_election_timeouts
def test_starting_a_cluster_whose_member_is_stopped_names_the_call_that_starts_it(nodes):
    nodes.counter("a")
    nodes.run("a", ra.stop_server, "counter")
    with pytest.raises(ra.NotDone, match=r"exists: .* ra\.restart_server starts that member"):
        nodes.counter("a")


def test_ra_04_07_a_stopped_member_comes_back_with_its_data(nodes):
    nodes.counter()
    nodes.add(5)
    for _ in range(2):
        nodes.run("c", ra.stop_server, "counter")
    nodes.add(5)
    nodes.run("c", ra.restart_server, "counter")
    with pytest.raises(ra.NotDone, match="already_started"):
        nodes.run("c", ra.restart_server, "counter")
    with pytest.raises(ra.NotDone, match="name_not_registered"):
        nodes.run("c", ra.restart_server, "stranger")
    assert nodes.value("c") == 10


def test_ra_07_a_member_on_a_node_that_is_down_cannot_be_stopped(nodes):
    with pytest.raises(ra.NotDone, match="nodedown"):
        nodes.run("a", ra.stop_server, At("counter", "gone@127.0.0.1"))


@with_election_timeouts
def test_ra_06_a_new_member_waits_for_its_first_election_and_a_known_one_does_not(nodes):
    with nodes["a"].attached():
        config = MemberConfig(
            "counter", "1", encode((Counter, None, 0)), Membership(nodes.names("a"))
        )
        assert gen_server.call("ra", Create(config)) == "ok"
        raft = nodes.raft("a")
        assert (raft.role, raft.term, raft.wake_at) == ("follower", 0, float("inf"))
        ra.trigger_election("counter")
        assert ra.process_command("counter", 1).reply == 1
        ra.stop_server("counter")
        ra.restart_server("counter")
        assert ra.process_command("counter", 1).reply == 2


def test_ra_08_09_a_deleted_cluster_leaves_nothing(nodes):
    nodes.counter()
    nodes.add(5)
    assert nodes.run("b", ra.delete_cluster, "counter") == []
    nodes.counter()
    assert nodes.value() == 0


def test_ra_08_a_cluster_without_a_majority_cannot_be_deleted(nodes):
    nodes.counter()
    nodes.add(5)
    for short in "bc":
        nodes.run(short, ra.stop_server, "counter")
    with pytest.raises(ra.NotDone):
        nodes.run("a", ra.delete_cluster, "counter", timeout=1.0)
    nodes.run("b", ra.restart_server, "counter")
    eventually(lambda: nodes.run("a", ra.lookup_leader, "counter") is not None)
    assert nodes.value() == 5


@pytest.mark.parametrize("joined", ["first", "later"])
@pytest.mark.usefixtures("no_repeats")
@with_election_timeouts
def test_ra_08_a_member_that_was_down_deletes_its_data_when_it_comes_back(nodes, joined):
    if joined == "first":
        nodes.counter()
    else:
        nodes.counter("ab")
        nodes.run("a", ra.add_member, "counter", nodes.name("c"))
        nodes.run("c", ra.local_query, "counter", value, index=2)
    with nodes["c"].attached():
        gen_server.stop("ra", "shutdown")
    assert nodes.run("a", ra.delete_cluster, "counter") == [nodes.name("c")]
    nodes.start("c")
    eventually(lambda: nodes.run("c", restarted) == "name_not_registered")


def test_a_member_that_left_does_not_make_the_others_delete_their_data(nodes):
    nodes.counter()
    nodes.add(5)
    nodes.run("a", ra.leave_and_delete_server, "counter", nodes.name("b"))
    with nodes["c"].attached():
        gen_server.stop("ra", "shutdown")
    nodes.start("c")
    with pytest.raises(AssertionError):
        eventually(lambda: nodes.run("c", restarted) == "name_not_registered", 2.0)
    assert nodes.value("c") == 5


def restarted():
    try:
        ra.restart_server("counter")
    except ra.NotDone as error:
        return error.reason


def test_ra_10_a_member_that_crashes_is_restarted_with_its_state(nodes):
    nodes.counter()
    nodes.add(5)
    with nodes["b"].attached():
        pid = process.whereis("counter")
        process.exit(pid, "kill")
        eventually(lambda: process.whereis("counter") not in (None, pid))
    assert nodes.value("b") == 5


@with_election_timeouts
def test_ra_10_a_member_that_crashes_again_and_again_stays_down_and_no_other(nodes, caplog):
    nodes.counter("a")
    with nodes["a"].attached():
        ra.start_cluster("other", Counter, nodes.names("a"))
        other = process.whereis("other")
        killed = {None}
        for _ in range(3):
            eventually(lambda: process.whereis("counter") not in killed)
            killed.add(pid := process.whereis("counter"))
            process.exit(pid, "kill")
        eventually(lambda: "'counter' stays down after 3 crashes" in caplog.text)
        assert process.whereis("counter") is None
        assert process.whereis("other") == other
        ra.restart_server("counter")
        assert ra.process_command("counter", 1).reply == 1


def test_ra_12_a_follower_finds_the_leader_and_names_it(nodes):
    nodes.counter()
    assert nodes.add(3, "c") == (3, nodes.name("a"))


def test_ra_13_members_of_a_list_are_tried_in_turn(nodes):
    nodes.counter("ab")
    servers = [At("counter", nodes.name("c")), At("counter", nodes.name("b"))]
    assert nodes.run("c", ra.process_command, servers, 1).reply == 1
    with pytest.raises(ra.NotDone) as failed:
        nodes.run("c", ra.process_command, servers[:1], 1)
    assert failed.value.reason == {nodes.name("c"): "noproc"}
    assert "no member of 'counter' runs on this node" in str(failed.value)


def test_ra_15_a_missing_name_and_a_node_that_is_down_are_noticed_at_once(nodes):
    began = time.monotonic()
    for member in (At("counter", nodes.name("b")), At("counter", "gone@127.0.0.1")):
        with pytest.raises(ra.NotDone):
            nodes.run("a", ra.process_command, member, 1, timeout=20.0)
    assert time.monotonic() - began < 8.0


def test_ra_16_without_a_majority_the_error_names_the_member(nodes):
    nodes.counter()
    for short in "bc":
        nodes.run(short, ra.stop_server, "counter")
    with pytest.raises(ra.MaybeDone) as failed:
        nodes.add(1, timeout=0.3)
    assert failed.value.reason == {nodes.name("a"): "timeout"}
    assert inspect.signature(ra.process_command).parameters["timeout"].default == 5.0


def test_ra_18_a_reply_may_look_like_an_error(nodes):
    nodes.counter()
    assert nodes.add("error").reply == ("error", "not_an_error")


def test_ra_20_a_chosen_member_answers_and_has_then_applied_the_command(nodes):
    nodes.counter("ab")
    for short in "ab":
        with nodes[short].attached():
            for _ in range(5):
                reply = ra.process_command("counter", 1, reply_from="local").reply
                assert ra.local_query("counter", value).value == reply
    assert nodes.value() == 10
    assert nodes.add(1, reply_from=nodes.name("c")).reply == 11  # c has no member
    with pytest.raises(BadArgument, match="reply_from='b'"):
        nodes.add(1, reply_from="b")


def test_ra_20_the_chosen_member_need_not_wait_for_a_heartbeat(nodes):
    seldom = ra.Timings(heartbeat=20.0, election=60.0)
    for short in "abc":
        nodes.run(short, gen_server.stop, "ra", "shutdown")
        nodes.run(short, ra.start, nodes.folder / short, timings=seldom)
    nodes.counter()
    began = time.monotonic()
    assert nodes.add(1, reply_from=nodes.name("b"), timeout=15.0).reply == 1
    assert time.monotonic() - began < 10


def test_ra_20_if_the_chosen_member_is_down_the_command_is_done_all_the_same(nodes):
    nodes.counter()
    nodes.run("b", ra.stop_server, "counter")
    with pytest.raises(ra.MaybeDone):
        nodes.add(5, reply_from=nodes.name("b"), timeout=1.5)
    assert nodes.value() == 5


def test_ra_21_22_pipelined_commands_are_answered_in_order(nodes):
    nodes.counter()
    with nodes["a"].attached():
        for correlation, number in ((1, 4), (1, 1), (2, 1)):
            ra.pipeline_command("counter", number, correlation)
        replies = []
        while len(replies) < 3:
            replies += process.receive(ra.Applied, timeout=10).replies
        assert replies == [(1, 4), (1, 5), (2, 6)]
        ra.pipeline_command(At("counter", nodes.name("b")), 1, "c")
        rejected = process.receive(ra.Rejected, timeout=10)
        assert rejected == ra.Rejected("not_leader", nodes.name("a"), "c")


def test_ra_23_without_a_correlation_a_follower_passes_a_command_on(nodes):
    nodes.counter()
    nodes.run("b", ra.pipeline_command, "counter", 10)
    eventually(lambda: nodes.value() == 10)


def test_ra_24_pipelined_commands_are_rejected_while_leadership_is_handed_over(nodes):
    slow = ra.Timings(election=5.0)
    for short in "abc":
        nodes.run(short, gen_server.stop, "ra", "shutdown")
        nodes.run(short, ra.start, nodes.folder / short, timings=slow)
    nodes.counter()
    nodes.run("b", ra.stop_server, "counter")
    with nodes["a"].attached():
        process.spawn(ra.transfer_leadership, "counter", nodes.name("b"))
        eventually(lambda: not nodes.raft("a").takes_commands)
        ra.pipeline_command("counter", 1, "c")
        assert process.receive(ra.Rejected, timeout=4) == ra.Rejected(
            "not_leader", nodes.name("a"), "c"
        )


@pytest.mark.usefixtures("no_repeats")
def test_ra_32_a_command_knows_where_it_stands_and_who_asked(nodes):
    nodes.counter()
    with nodes["b"].attached() as me:
        index, term, at, source = ra.process_command("counter", "meta").reply
    assert (index, term, source) == (2, 1, me)
    assert abs(at - time.time()) < 60


def test_ra_44_and_47_and_50_messages_monitors_and_timers(nodes):
    nodes.counter()
    with nodes["b"].attached() as me:
        worker = process.spawn(process.receive, str)
        effects = [ra.SendMessage(me, "m"), ra.Monitor(worker), ra.Timer(20, 0.05)]
        ra.process_command("counter", ("effects", effects))
        assert process.receive(str, timeout=10) == "m"
        eventually(lambda: nodes.value() == 20)
        process.send(worker, "end")
        eventually(lambda: nodes.value() == 1020)


def test_ra_59_and_rbet_14_leadership_is_handed_over_when_the_call_returns(nodes):
    nodes.counter()
    nodes.run("a", ra.transfer_leadership, "counter", nodes.name("b"))
    assert nodes.add(1).leader == nodes.name("b")
    for target, why in (("b", "already_leader"), ("x", "unknown_member")):
        with pytest.raises(ra.NotDone, match=why):
            nodes.run("a", ra.transfer_leadership, "counter", f"{target}@127.0.0.1")


def test_ra_62_metrics_while_the_member_is_busy(nodes):
    nodes.counter()
    nodes.run("a", ra.pipeline_command, "counter", ("sleep", 1.0))
    metrics = nodes.run("b", ra.key_metrics, At("counter", nodes.name("a")))
    assert (metrics["role"], metrics["term"], metrics["leader"]) == ("leader", 1, nodes.name("a"))


# Where the real ra disappoints.


def test_rbet_01_a_command_that_raises_is_its_callers_error_alone(nodes):
    nodes.counter()
    nodes.add(5)
    for bad, text in (
        ("raise", "ValueError: as told"),
        ("wrong", "Counter.apply returned"),
        ("exit", "ProcessExit"),
        ("cancel", "CancelledError"),
    ):
        with pytest.raises(ra.CommandFailed, match=text):
            nodes.add(bad)
    assert [nodes.value(short) for short in "abc"] == [5, 5, 5]


@pytest.mark.parametrize(
    "effect", [ra.Call(fail), ra.ReadLog(["first"], value), ra.AppendCommand(1, "somebody", 1)]
)
def test_rbet_03_an_effect_that_raises_harms_nobody(nodes, effect):
    nodes.counter()
    assert nodes.add(("effects", [effect])).reply == "ok"
    assert nodes.add(1) == (1, nodes.name("a"))
    assert nodes.run("a", ra.key_metrics, "counter")["term"] == 1


@pytest.mark.usefixtures("no_repeats")
def test_rbet_01_an_error_with_any_text_harms_nobody(nodes):
    nodes.counter()
    with pytest.raises(ra.CommandFailed, match=r"OSError: caf\?"):
        nodes.add("raise oddly", "b")
    with pytest.raises(ra.CommandFailed, match=r"OSError: caf\?"):
        nodes.run("b", ra.leader_query, "counter", wrong_oddly)
    nodes.add(("effects", [ra.ReleaseCursor()]))
    eventually(lambda: nodes.run("a", ra.key_metrics, "counter")["snapshot_index"] == 4)


@with_election_timeouts
def test_rbet_05_without_a_majority_requests_fail_early(nodes):
    nodes.counter()
    nodes.add(5)
    for short in "bc":
        nodes.run(short, ra.stop_server, "counter")
    began = time.monotonic()
    with pytest.raises((ra.MaybeDone, ra.NotDone), match="no_quorum"):
        nodes.add(1, timeout=60.0)
    with pytest.raises(ra.NotDone, match="no_quorum"):
        nodes.run("a", ra.leader_query, "counter", value, timeout=60.0)
    assert time.monotonic() - began < 30
    nodes.run("b", ra.restart_server, "counter")
    eventually(lambda: nodes.run("a", ra.lookup_leader, "counter") is not None)
    assert nodes.add(0).reply in (5, 6)


def test_rbet_09_a_command_sent_again_counts_once(nodes):
    nodes.counter()
    assert nodes.add(5, once=("client", 1)).reply == 5
    nodes.run("a", ra.transfer_leadership, "counter", nodes.name("c"))
    assert nodes.add(5, once=("client", 1)).reply == 5
    assert nodes.value() == 5


def test_rbet_11_and_12_timers_and_monitors_survive_a_change_of_leader(nodes):
    nodes.counter()
    with nodes["b"].attached():
        worker = process.spawn(process.receive, str)
        effects = [ra.Monitor(worker), ra.Timer(20, 0.5)]
        ra.process_command("counter", ("effects", effects))
        ra.transfer_leadership("counter", nodes.name("c"))
        process.send(worker, "end")
    eventually(lambda: nodes.value() == 1020)


def test_rbet_15_a_removed_member_knows_it(nodes):
    nodes.counter()
    nodes.run("a", ra.remove_member, "counter", nodes.name("c"))

    def answer():
        try:
            nodes.add(1, "c", timeout=0.5)
        except ra.RaftError as error:
            return "not_member" in str(error)

    eventually(answer)


@with_election_timeouts
def test_rbet_15_a_leader_that_was_removed_knows_it_after_a_restart(nodes):
    nodes.counter()
    nodes.run("b", ra.remove_member, "counter", nodes.name("a"))
    eventually(lambda: nodes.leader("b") in ("b", "c"))
    nodes.run("a", ra.stop_server, "counter")
    nodes.run("a", ra.restart_server, "counter")
    with pytest.raises(ra.RaftError, match="not_member"):
        nodes.add(1)


@with_election_timeouts
def test_rbet_16_a_long_command_delays_no_heartbeat(nodes):
    nodes.counter()
    nodes.run("a", ra.pipeline_command, "counter", ("sleep", 2.0))
    eventually(lambda: nodes.run("a", ra.key_metrics, "counter")["busy"])
    what, seconds = nodes.run("a", ra.key_metrics, "counter")["busy"]
    assert what == "the command 2: ('sleep', 2.0)"
    assert 0 <= seconds < 10
    assert nodes.add(1, timeout=30.0) == (1, nodes.name("a"))
    metrics = nodes.run("a", ra.key_metrics, "counter")
    assert (metrics["term"], metrics["busy"]) == (1, None)
    assert metrics["slow"][0] == what
    assert metrics["slow"][1] >= 2.0


def test_rbet_16_metrics_name_a_query_that_takes_long(nodes):
    nodes.counter()
    nodes.run("b", ra.local_query, "counter", slow)
    what, seconds = nodes.run("b", ra.key_metrics, "counter")["slow"]
    assert "the query <function slow" in what
    assert seconds >= 0.2


def slow(state):
    time.sleep(0.2)


@with_election_timeouts
def test_rbet_18_the_best_survivor_goes_on_alone(nodes):
    nodes.counter()
    nodes.add(5)
    with pytest.raises(ra.NotDone, match="a majority is there"):
        nodes.run("a", ra.force_shrink_to, "counter")
    for short in "bc":
        nodes[short].stop()
    assert nodes.run("a", ra.force_shrink_to, "counter") == 2
    assert nodes.add(1, timeout=10.0).reply == 6
    assert nodes.run("a", ra.members, "counter") == (nodes.names("a"), nodes.name("a"))


@with_election_timeouts
def test_rbet_18_a_log_that_is_longer_but_of_an_earlier_term_is_not_the_best(nodes):
    away = ["x@127.0.0.1", "y@127.0.0.1", "z@127.0.0.1"]
    members = Membership((*nodes.names("ab"), *away))
    for short, terms in (("a", (1, 1, 1)), ("b", (1, 2))):
        store = nodes.store(nodes.name(short))
        store.create(MemberConfig("counter", "uid", encode((Counter, None, 0)), members))
        entries = [(term, NOTHING, b"") for term in terms]
        store.write([("counter", Write(1, terms[-1], None, 0, 1, entries))])
        nodes.run(short, ra.restart_server, "counter")
    with pytest.raises(ra.NotDone, match=r"b@127\.0\.0\.1 has more"):
        nodes.run("a", ra.force_shrink_to, "counter")
    assert nodes.run("b", ra.force_shrink_to, "counter") == 2


@pytest.mark.usefixtures("no_repeats")
def test_rbet_22_what_cannot_be_stored_is_refused_at_the_call(nodes):
    nodes.counter()
    with pytest.raises(NotSendable, match="lock"):
        nodes.add({"key": __import__("threading").Lock()})
    assert nodes.run("a", ra.key_metrics, "counter")["last_index"] == 1


def test_the_functions_that_wait_can_be_awaited(nodes):
    nodes.counter()

    async def main():
        async with aio.attached(nodes["b"]):
            replied = await aio.ra.process_command("counter", 3)
            found = await aio.ra.consistent_query("counter", lambda state: state)
            return replied, found.value

    assert asyncio.run(main()) == ((3, nodes.name("a")), 3)


@with_election_timeouts
def test_ra_38_a_new_version_is_in_force_when_all_members_have_it(nodes, monkeypatch):
    nodes.counter()
    monkeypatch.setattr(Counter, "version", 1)
    for short in "bc":
        restart(nodes, short)
    assert nodes.add("version").reply == 0
    restart(nodes, "a")
    eventually(lambda: nodes.add("version").reply == 1)


def restart(nodes, short):
    nodes.run(short, ra.stop_server, "counter")
    nodes.run(short, ra.restart_server, "counter")
    eventually(lambda: nodes.leader(short) is not None)


@with_election_timeouts
def test_ra_34_35_48_and_54_what_else_a_machine_may_want(nodes):
    with nodes["a"].attached() as me:
        ra.start_cluster("wanting", Wanting, nodes.names("ab"), me)
        assert process.receive(str, timeout=10) == "leader"
        assert abs(process.receive(float, timeout=10) - time.time()) < 60
        ra.process_command("wanting", "watch")
        nodes["c"].stop()
        assert process.receive(NodeDown, timeout=20).node == "c@127.0.0.1"
        ra.process_command("wanting", "release")
        eventually(lambda: ra.key_metrics("wanting")["snapshot_index"] > 2)
        ra.delete_cluster("wanting")
        assert process.receive(str, timeout=10) == "eol"


@with_timings(snapshot_entries=10)
def test_rbet_23_a_member_whose_state_differs_is_found(nodes):
    nodes.counter()
    for _ in range(12):
        nodes.add(1)
    assert all(nodes.run(short, ra.key_metrics, "counter") for short in "abc")
    spoil(nodes, "c")
    for _ in range(10):
        nodes.add(1)
    eventually(lambda: [one["kind"] for one in nodes["c"].problems.current()] == ["raft_differs"])
    assert nodes.add(1).reply == 23


@with_timings(snapshot_entries=10, kept_entries=0)  # a new member gets the snapshot
@pytest.mark.usefixtures("no_repeats")
def test_rbet_23_a_member_on_which_alone_apply_raised_is_found(nodes, caplog):
    nodes.counter()
    nodes.add(("raise on", nodes.name("c")))
    for _ in range(10):
        nodes.add(1)
    text = "stopped at the entry 2: apply raised OSError: no such file on this node"
    eventually(lambda: text in caplog.text)
    nodes.run("a", ra.replace_member, "counter", nodes.name("c"))
    assert nodes.value("c") == 11


def spoil(nodes, short):
    """Change the state of one member behind the back of its machine."""
    with nodes[short].attached():
        applier = current().node.own(Members).table["counter"].applier
        sys.replace_state(applier, spoiled)


def spoiled(applying):
    applying.replicated.state += 1000
    return applying


@with_election_timeouts
def test_rbet_10_a_command_is_never_called_not_done_when_its_member_dies_with_it(nodes):
    """The member takes the command, and its node ends before the answer."""

    def stop_during_the_command():
        eventually(lambda: "sleep" in str(nodes.run("a", ra.key_metrics, "counter")["busy"]))
        nodes["a"].stop()

    nodes.counter()
    with nodes["c"].attached():
        threading.Thread(target=stop_during_the_command).start()
        with pytest.raises(ra.MaybeDone):
            ra.process_command(At("counter", nodes.name("a")), ("sleep", 3.0), timeout=8.0)
        assert ra.process_command("counter", 1, timeout=20.0).reply == 1


def test_the_members_come_back_when_their_system_is_killed(nodes):
    nodes.counter()
    nodes.add(5)
    with nodes["c"].attached():
        gen_server.stop("ra", "shutdown")
        supervisor.start_link([ra.child_spec(nodes.folder / "c")], strategy="one_for_one")
        process.exit(process.whereis("ra"), "kill")

        def answers():
            try:
                return ra.consistent_query("counter", value, timeout=1.0).value == 5
            except ra.RaftError:
                return False  # the old member ends, or the new one does not run yet

        eventually(answers)


@with_election_timeouts
def test_ra_42_a_restart_does_not_carry_effects_out_again(nodes):
    nodes.counter("a")
    with nodes["b"].attached() as me:
        member = At("counter", nodes.name("a"))
        for number in range(3):
            ra.process_command(member, ("effects", [ra.SendMessage(me, number)]))
        assert [process.receive(int, timeout=10) for _ in range(3)] == [0, 1, 2]
        eventually(lambda: written(nodes, "a") == 4)
        nodes.run("a", ra.stop_server, "counter")
        nodes.run("a", ra.restart_server, "counter")
        ra.process_command(member, ("effects", [ra.SendMessage(me, 3)]))
        assert process.receive(int, timeout=10) == 3


@with_timings(election=ELECTION_TIMEOUT, hold_timeouts=0)
def test_ra_01_a_cluster_forms_although_its_first_election_takes_long(nodes, monkeypatch):
    """The member refuses requests at once, and may not be asked to stand again because of that."""
    stood, call = [], ra._founding.call_member
    monkeypatch.setattr(
        ra._founding, "call_member", lambda *args: stood.append(args) or call(*args)
    )
    receive = _member.MemberState.receive

    def late(state, data):
        time.sleep(0.005)
        receive(state, data)

    monkeypatch.setattr(_member.MemberState, "receive", late)
    nodes.counter()
    assert len(stood) < 5
    assert nodes.add(1).reply == 1
