"""What a machine wants done: messages, monitors, timers and further commands."""

import functools

import pytest

from otpy import At, GenServer, NodeDown, NodeUp, Ok, Reply, gen_server, node, process, ra
from otpy.testing import eventually
from tests.ra.clusters import with_election_timeouts
from tests.ra.machines import Persistent, Reasons, Wanting, note_node, value
from tests.ra.stored import written


def want(nodes, *effects, short="a"):
    nodes.add(("effects", effects), short)


@pytest.mark.usefixtures("no_repeats")
def test_ra_45_the_member_on_the_node_of_the_receiver_sends_a_local_message(nodes):
    nodes.counter()
    with nodes["b"].attached() as me:
        ra.stop_server("counter")
        want(nodes, ra.SendMessage(me, "local", local=True), ra.SendMessage(me, "from the leader"))
        assert process.receive(str, timeout=10) == "from the leader"
        ra.restart_server("counter")
        assert process.receive(str, timeout=10) == "local"
        eventually(lambda: written(nodes, "b") == 2)
        ra.stop_server("counter")  # when it is back, it applies the command again
        ra.restart_server("counter")
        ra.local_query("counter", value, index=2)
        want(nodes, ra.SendMessage(me, "end", local=True))
        assert process.receive(str, timeout=10) == "end"


@pytest.mark.usefixtures("no_repeats")
def test_ra_45_the_leader_sends_a_local_message_to_a_node_without_a_member(nodes):
    nodes.counter("ab")
    with nodes["c"].attached() as me:
        want(nodes, ra.SendMessage(me, "m", local=True))
        assert process.receive(str, timeout=10) == "m"
        ra.add_member(At("counter", nodes.name("a")), nodes.name("c"))
        ra.local_query("counter", value, index=2)  # the new member has applied the old command
        ra.stop_server("counter")
        want(nodes, ra.SendMessage(me, "local", local=True), ra.SendMessage(me, "from the leader"))
        assert process.receive(str, timeout=10) == "from the leader"
        ra.restart_server("counter")
        assert process.receive(str, timeout=10) == "local"


def test_ra_44_a_message_can_be_wrapped_and_cast(nodes):
    nodes.counter()
    server = At("counter", nodes.name("a"))
    with nodes["b"].attached():
        pid = gen_server.start(Mailbox, None)
        send = functools.partial(ra.SendMessage, pid)
        want(
            nodes, send(1), send(2, event=True), send(3, cast=True), send(4, event=True, cast=True)
        )
        eventually(lambda: len(gen_server.call(pid, "got")) == 4)
        assert gen_server.call(pid, "got") == [
            ("info", 1),
            ("info", ra.MachineEvent(server, 2)),
            ("cast", 3),
            ("cast", ra.MachineEvent(server, 4)),
        ]


class Mailbox(GenServer):
    """Keeps what it gets, and how."""

    def init(self, arg):
        return Ok([])

    def handle_call(self, request, from_, state):
        return Reply(state)

    def handle_cast(self, request, state):
        state.append(("cast", request))

    def handle_info(self, message, state):
        state.append(("info", message))


def test_ra_46_a_receiver_that_is_gone_does_not_stop_the_machine(nodes):
    nodes.counter()
    with nodes["b"].attached():
        gone = process.spawn(lambda: None)
    away = At("somebody", "away@127.0.0.1")
    want(nodes, ra.SendMessage(gone, "m"), ra.SendMessage(away, "m"), ra.SendMessage("nobody", 1))
    want(nodes, *(ra.SendMessage(to, "m", cast=True) for to in (gone, away, "nobody")))
    assert nodes.add(1).reply == 1


def test_ra_47_the_monitor_of_a_dead_process_tells_noproc(nodes):
    with nodes["a"].attached():
        dead = process.spawn(lambda: None)
        eventually(lambda: not process.alive(dead))
        ra.start_cluster("reasons", Reasons, nodes.names())
        ra.process_command("reasons", dead)
        eventually(lambda: ra.consistent_query("reasons", value).value == ["noproc"])


def test_ra_47_an_end_is_told_although_its_reason_cannot_be_stored(nodes):
    with nodes["a"].attached():
        pid = process.spawn(lambda: process.exit(process.receive(str) and object()))
        ra.start_cluster("reasons", Reasons, nodes.names())
        ra.process_command("reasons", pid)
        process.send(pid, "end")
        eventually(lambda: ra.consistent_query("reasons", value).value)
        assert ra.consistent_query("reasons", value).value[0][0] == "not_sendable"


def test_ra_47_a_machine_can_monitor_a_process_again_when_it_learns_of_its_end(nodes):
    with nodes["a"].attached():
        pid = process.spawn(lambda: process.exit("done"))
        ra.start_cluster("persistent", Persistent, nodes.names())
        ra.process_command("persistent", ra.Monitor(pid))
        eventually(lambda: len(ra.consistent_query("persistent", value).value) == 3)
        ends = ra.consistent_query("persistent", value).value
        assert ends[1:] == [ra.ProcessDown(pid, "noproc")] * 2


def test_ra_49_the_end_of_a_process_comes_after_its_commands(nodes):
    nodes.counter()
    with nodes["a"].attached() as me:

        def client():
            process.receive(str)
            for _ in range(200):
                ra.pipeline_command("counter", 1)
            ra.pipeline_command("counter", ("effects", [ra.SendMessage(me, "last")]))

        pid = process.spawn(client)
        want(nodes, ra.Monitor(pid))
        process.send(pid, "go")
        assert process.receive(str, timeout=20) == "last"
    eventually(lambda: nodes.value() == 1200)


def test_ra_50_a_timer_is_replaced_and_cancelled(nodes):
    nodes.counter()
    want(nodes, ra.Timer(1, 600.0), ra.Timer(10, 0.3), ra.Timer(100, 0.1))
    want(nodes, ra.Timer(1, 0.2), ra.Timer(10, None))
    eventually(lambda: nodes.value() == 101)
    want(nodes, ra.Timer(1000, 0.5))  # set after the one that was cancelled, and due after it
    eventually(lambda: nodes.value() >= 1000)
    assert nodes.value() == 1101


def test_ra_50_a_timer_can_be_set_again_for_the_same_instant(nodes):
    with nodes["a"].attached():
        ra.start_cluster("persistent", Persistent, nodes.names())
        ra.process_command("persistent", ra.Timer("late", at=1.0))
        late = [ra.TimedOut("late")] * 3
        eventually(lambda: ra.consistent_query("persistent", value).value == late)


@with_election_timeouts
def test_rbet_11_a_timer_that_fires_while_no_one_takes_over_is_not_lost(nodes):
    nodes.counter()
    nodes.run("c", ra.stop_server, "counter")
    want(nodes, ra.Timer(1, 0.3))
    with pytest.raises(ra.NotDone, match="timeout"):
        nodes.run("a", ra.transfer_leadership, "counter", nodes.name("c"))
    eventually(lambda: nodes.value() == 1)


def test_ra_51_a_machine_appends_a_command(nodes):
    nodes.counter()
    want(nodes, ra.AppendCommand(5))
    eventually(lambda: [nodes.value(short) for short in "abc"] == [5, 5, 5])


def test_ra_51_the_reply_to_such_a_command_goes_where_the_machine_wants(nodes):
    nodes.counter()
    with nodes["b"].attached() as me:
        want(nodes, ra.AppendCommand(5, me, "sum"), ra.AppendCommand("raise", me, "error"))
        got = []
        while len(got) < 2:
            got += process.receive(ra.Applied, timeout=10).replies
        assert got == [("sum", 5), ("error", ra.Failure("ValueError: as told"))]


@pytest.mark.usefixtures("no_repeats")
def test_rbet_04_a_failure_that_no_caller_learns_is_reported(nodes, caplog):
    nodes.counter()
    want(nodes, ra.AppendCommand("raise"))
    text = "counter: the command 3: 'raise' has failed: ValueError: as told"
    eventually(lambda: text in caplog.text)
    assert caplog.text.count(text) == 1  # by the leader alone


def test_rbet_04_a_command_of_the_machine_that_cannot_be_stored_is_reported(nodes, caplog):
    nodes.counter()
    nodes.add("append oddly")
    eventually(lambda: "counter: a command of the machine cannot be stored" in caplog.text)


def test_ra_48_a_node_is_monitored_until_the_machine_demonitors_it(nodes):
    with nodes["a"].attached() as me:
        ra.start_cluster("wanting", Wanting, nodes.names("ab"), me)
        ra.process_command("wanting", "watch")
        nodes.cluster.partition("a", "c")
        assert process.receive(NodeDown, timeout=20).node == nodes.name("c")
        nodes.cluster.heal("a", "c")
        assert process.receive(NodeUp, timeout=20).node == nodes.name("c")
        ra.process_command("wanting", "ignore")
        before = nodes.raft("a", "wanting").log.last
        node.monitor_nodes(True)
        nodes.cluster.partition("a", "c")
        process.receive(NodeDown, timeout=20)  # that of this process
        assert ra.process_command("wanting", "release").reply is None
        assert nodes.raft("a", "wanting").log.last == before + 1


@with_election_timeouts
def test_ra_48_a_new_leader_reports_what_the_last_one_did_not_see(nodes):
    with nodes["a"].attached() as me:
        ra.start_cluster("wanting", Wanting, nodes.names("ab"), me)
        ra.process_command("wanting", "watch")
        nodes.cluster.partition("b", "c")
        ra.transfer_leadership("wanting", nodes.name("b"))
        assert process.receive(NodeDown, timeout=20).node == nodes.name("c")
        ra.transfer_leadership("wanting", nodes.name("a"))
        assert process.receive(NodeUp, timeout=20).node == nodes.name("c")


def test_ra_48_the_monitor_of_a_node_that_is_down_tells_so(nodes):
    with nodes["a"].attached() as me:
        ra.start_cluster("wanting", Wanting, nodes.names("ab"), me)
        node.monitor_nodes(True)
        nodes.cluster.partition("a", "c")
        process.receive(NodeDown, timeout=20)  # that of this process
        for command in ("watch", "watch again"):
            ra.process_command("wanting", command)
            assert process.receive(NodeDown, timeout=20).node == nodes.name("c")


def test_ra_52_a_function_is_called_on_the_node_of_the_leader(nodes):
    nodes.counter()
    with nodes["a"].attached() as me:
        for short in "acb":
            if short != "a":
                ra.transfer_leadership("counter", nodes.name(short))
            ra.process_command("counter", ("effects", [ra.Call(note_node, (me,))]))
            assert process.receive(str, timeout=10) == nodes.name(short)


def test_ra_17_a_command_whose_caller_gave_up_may_be_applied_later(nodes):
    nodes.counter()
    for short in "bc":
        nodes.run(short, ra.stop_server, "counter")
    with pytest.raises(ra.MaybeDone):
        nodes.add(100, timeout=0.3)
    nodes.run("b", ra.restart_server, "counter")
    eventually(lambda: nodes.value() == 100)


@with_election_timeouts
def test_ra_14_19_commands_wait_for_a_leader_and_keep_their_order(nodes):
    nodes.counter()
    with nodes["c"].attached():
        gen_server.stop(At("ra", nodes.name("a")), "shutdown")  # the leader
        replies = [ra.process_command("counter", 1, timeout=30.0).reply for _ in range(5)]
    assert replies == [1, 2, 3, 4, 5]
