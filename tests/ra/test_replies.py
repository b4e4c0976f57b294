"""Replies and messages of a machine: none is lost on the way, and none changes afterwards."""

import pytest

from otpy import At, process, ra, self_pid, sys
from otpy._runtime._current import current
from otpy.testing import Cluster, eventually
from tests.ra.machines import Diary, Echo, value

ANSWER_TIMEOUT = 60.0  # seconds on a busy machine


def replies(count):
    """Return the correlations and replies of so many pipelined commands."""
    found = []
    while len(found) < count:
        found += process.receive(ra.Applied, timeout=ANSWER_TIMEOUT).replies
    return found


@pytest.mark.parametrize("size", [300, 70_000])
def test_ra_21_every_pipelined_command_gets_its_reply_however_large(nodes, size):
    nodes.run("a", ra.start_cluster, "echo", Echo, nodes.names("a"))
    count = 3000 if size < 1000 else 300
    with nodes["b"].attached():
        for number in range(count):
            ra.pipeline_command(At("echo", nodes.name("a")), size, number)
        assert replies(count) == [(number, bytes(size)) for number in range(count)]


@pytest.mark.parametrize("cast", [False, True])
def test_ra_44_messages_that_follow_a_large_one_arrive_in_order(nodes, cast):
    nodes.counter()
    messages = [bytes(1_000_000), 1, bytes(200_000), 2]
    with nodes["b"].attached():
        effects = [ra.SendMessage(self_pid(), one, cast=cast) for one in messages]
        ra.process_command("counter", ("effects", effects))
        mailbox = current().mailbox
        eventually(lambda: len(mailbox) == len(messages))
        assert [one.request if cast else one for one in mailbox] == messages


def test_ra_46_a_client_that_hangs_stops_nobody_and_gets_its_messages_later(
    tmp_path, otpy_fork_server
):
    size = 8_000_000  # more than a connection takes while nobody reads it
    modules = ["tests.ra.machines", __name__]
    with Cluster(2, modules=modules, forks=otpy_fork_server, net_ticktime=120.0) as cluster:
        cluster.start("a", [ra.child_spec(tmp_path)])
        cluster.call("a", ra.start_cluster, "echo", Echo, cluster.nodes[:1])
        client = cluster.call("b", process.spawn, ask_and_collect, cluster.nodes[0], size)
        cluster.wait_for(lambda: cluster.call("a", ra.local_query, "echo", value).value == 1)
        cluster.pause("b")
        try:
            for _ in range(3):
                cluster.call("a", ra.process_command, "echo", (client, size))
            assert cluster.call("a", ra.process_command, "echo", 1).reply == bytes(1)
        finally:
            cluster.resume("b")
        assert cluster.call("b", sizes_of, client) == [size] * 3


def ask_and_collect(node, size):
    ra.process_command(At("echo", node), 1)
    sizes = [len(process.receive(bytes)) for _ in range(3)]
    process.send(process.receive(tuple)[0], sizes)


def sizes_of(client):
    process.send(client, (self_pid(),))
    return process.receive(list, timeout=ANSWER_TIMEOUT)


def test_rbet_09_a_reply_that_is_a_part_of_the_state_stays_as_it_was(nodes):
    with nodes["a"].attached():
        ra.start_cluster("diary", Diary, nodes.names())
        for entry in "xyx":
            reply = ra.process_command("diary", entry, once=("me", ord(entry))).reply
        assert reply == ["x"]
        reply.append("changed by the caller")
        assert ra.process_command("diary", "x", once=("me", ord("x"))).reply == ["x"]
        for entry in "ab":
            ra.pipeline_command("diary", entry, entry)
        assert replies(2) == [("a", [*"xya"]), ("b", [*"xyab"])]


def test_rbet_23_a_reply_that_is_a_part_of_the_state_is_the_same_after_a_restart(nodes):
    nodes.run("a", ra.start_cluster, "diary", Diary, nodes.names())
    nodes.run("a", ra.process_command, "diary", "x")
    nodes.run("c", ra.consistent_query, "diary", value)
    nodes.run("c", ra.stop_server, "diary")  # with a checkpoint
    nodes.run("c", ra.restart_server, "diary")
    nodes.run("a", ra.process_command, "diary", "y")
    copies = set()
    for short in "ac":
        nodes.run(short, ra.consistent_query, "diary", value)
        applier = nodes.run(short, sys.get_state, "diary").applier
        copies.add(nodes.run(short, sys.get_state, applier).replicated.dump())
    assert len(copies) == 1


def test_ra_26_the_result_of_a_query_is_no_part_of_the_state(nodes):
    with nodes["a"].attached():
        ra.start_cluster("diary", Diary, nodes.names())
        found = ra.consistent_query("diary", value).value
        found.append("changed by the caller")
        assert ra.process_command("diary", "x").reply == ["x"]
        assert next(ra.local_query("diary", iter).value) == "x"  # it cannot be copied


def test_rbet_22_a_reply_that_cannot_be_stored_is_named_with_its_machine(nodes):
    nodes.run("a", ra.start_cluster, "echo", Echo, nodes.names())
    with pytest.raises(ra.CommandFailed, match=r"Echo\.apply: reply\['lock'\]: a builtins\.object"):
        nodes.run("a", ra.process_command, "echo", "unsendable")
