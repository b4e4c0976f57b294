"""Commands of many processes of one node, which leave as a stream."""

import threading

import msgspec
import pytest

from otpy import At, Node, Pid, node, process, ra, self_pid
from otpy._runtime._current import current
from otpy.ra._batcher import MANY_CALLERS, MAX_COMMANDS, Batchers
from otpy.ra._machines.messages import pack
from otpy.ra._member import BatchedCommand, CommandBatch
from otpy.testing import eventually
from tests.helpers.nodes import COOKIE
from tests.ra.clusters import with_election_timeouts
from tests.ra.machines import Counter, value

COMMAND_TIMEOUT = 60.0  # seconds for one command on a busy machine


def all_at_once(count, work, green=True):
    """Run ``work(number)`` in so many processes; return their results in the order of the end."""
    me = self_pid()

    def run(number):
        process.send(me, ("result", work(number)))

    def start():  # on the scheduler, so that green processes begin in this order, without a pause
        for number in range(count):
            process.spawn(run, number, green=green)

    process.spawn_link(start, green=True)
    return [process.receive(tuple, timeout=4 * COMMAND_TIMEOUT)[1] for _ in range(count)]


def add(server, number=1):
    return ra.process_command(server, number, timeout=COMMAND_TIMEOUT).reply


@pytest.mark.parametrize("green", [True, False], ids=["green", "threads"])
def test_ra_11_each_of_many_processes_gets_its_own_reply(nodes, green):
    nodes.counter()
    leader = At("counter", nodes.name("a"))
    with nodes["b"].attached():
        totals = all_at_once(30, lambda _: [add(leader) for _ in range(5)], green)
        (batcher,) = (one.pid for one in current().node.own(Batchers).started.values())
        process.send(batcher, b"\xc1 nonsense")
        process.send(batcher, "nonsense")
        assert sorted(total for some in totals for total in some) == list(range(1, 151))
        assert all(some == sorted(some) for some in totals)  # RA-19
        assert not current().node.own(Batchers).waiting
        assert not current().node.own(Batchers).asking
        assert process.alive(batcher)
    assert nodes.value() == 150


def test_rbet_10_each_of_many_processes_gets_its_own_error(nodes):
    nodes.counter()
    leader = At("counter", nodes.name("a"))

    def ask(number):
        if number % 3:
            return (
                ra.process_command(leader, "meta", timeout=COMMAND_TIMEOUT).reply[3] == self_pid()
            )
        try:
            return add(leader, "raise")
        except ra.CommandFailed as error:
            return "as told" in str(error)

    with nodes["c"].attached():
        assert all(all_at_once(30, ask))
        assert add(leader) == 1


@with_election_timeouts
def test_rbet_09_commands_of_many_processes_count_once_while_leaders_come_and_go(nodes):
    nodes.counter()
    servers = [At("counter", name) for name in nodes.names()]
    done = []

    def work(number):
        if number == 0:
            ra.transfer_leadership(servers[0], nodes.name("b"))
            ra.stop_server(servers[1])
            ra.restart_server(servers[1])
            done.append(True)
        count = 0
        while count < 5 or not done:
            add(servers)
            count += 1
        return count

    with nodes["c"].attached():
        counts = all_at_once(20, work)
        assert ra.consistent_query("counter", value, timeout=COMMAND_TIMEOUT).value == sum(counts)


def test_rbet_09_commands_of_many_processes_count_once_beside_a_slow_one(nodes):
    """The others wait for it for so long that they are sent again."""
    nodes.counter()
    leader = At("counter", nodes.name("a"))

    def work(number):
        if number < 39:
            return [add(leader) for _ in range(3)]
        return add(leader, ("sleep", 1.0))

    with nodes["b"].attached():
        results = all_at_once(40, work)
    assert results.count(1.0) == 1
    assert nodes.value() == 39 * 3


def test_more_processes_than_one_message_has_room_for_get_their_replies(nodes):
    nodes.counter()
    leader, count = At("counter", nodes.name("a")), 2 * MAX_COMMANDS + 20
    with nodes["b"].attached():
        all_at_once(10, lambda _: add(leader, 0))  # starts the batcher
        assert sorted(all_at_once(count, lambda _: add(leader))) == list(range(1, count + 1))


def test_ra_49_a_batcher_sends_no_command_after_the_end_of_its_sender(nodes):
    nodes.counter()
    leader, doomed = At("counter", nodes.name("a")), []

    def work(number):
        if number == MANY_CALLERS:
            process.send(me, ("result", None))
            doomed.append(self_pid())
            add(leader, 1000)
        elif number > MANY_CALLERS:
            process.exit(doomed[0], "kill")
        return add(leader)

    with nodes["b"].attached() as me:
        all_at_once(10, lambda _: add(leader, 0))  # starts the batcher
        all_at_once(MANY_CALLERS + 2, work)
    assert nodes.value() == MANY_CALLERS + 1


def test_processes_get_their_replies_after_their_batcher_was_killed(nodes):
    nodes.counter()
    leader = At("counter", nodes.name("a"))

    def work(number):
        if number == 8:
            process.exit(batcher.pid, "kill")  # before it has sent the commands of the others
        return add(leader)

    with nodes["b"].attached():
        all_at_once(10, lambda _: add(leader, 0))
        (batcher,) = current().node.own(Batchers).started.values()
        assert sorted(all_at_once(12, work)) == list(range(1, 13))
        assert not current().node.own(Batchers).gathered  # or each command would be sent twice


class Gated(Counter):
    """A counter whose command "gate" waits for a test."""

    gate = threading.Event()

    def apply(self, meta, command, state):
        if command == "gate":
            return state, self.gate.wait(20.0)
        return super().apply(meta, command, state)


@pytest.mark.usefixtures("no_repeats")
def test_rbet_16_an_answer_does_not_wait_for_a_series_of_slow_commands(nodes):
    Gated.gate.clear()
    nodes.run("a", ra.start_cluster, "gated", Gated, nodes.names())
    leader = At("gated", nodes.name("a"))

    def work(number):
        if number == MANY_CALLERS:
            add(leader, ("sleep", 0.02))
            Gated.gate.set()
        return add(leader, "gate" if number > MANY_CALLERS else "error")

    with nodes["b"].attached():
        all_at_once(10, lambda _: add(leader, 0))  # starts the batcher
        assert True in all_at_once(MANY_CALLERS + 2, work)


def test_ra_21_and_23_a_node_that_was_named_late_gets_its_answers(nodes):
    """Others know its pids by another name, which the mesh puts only into objects."""
    nodes.counter()
    leader = At("counter", nodes.name("a"))
    with Node().start() as late, late.attached():
        node.start("late@127.0.0.1", cookie=COOKIE, directory=nodes.cluster.directory)
        assert late.renamed
        eventually(lambda: nodes.name("a") in late.peers)
        totals = all_at_once(12, lambda _: [add(leader) for _ in range(3)])
        assert max(map(max, totals)) == 36
        assert not late.own(Batchers).started  # its address would be useless to the members
        ra.pipeline_command(leader, 1, "c")
        assert process.receive(ra.Applied, timeout=COMMAND_TIMEOUT).replies == (("c", 37),)


def test_a_batch_has_the_bytes_that_released_nodes_send_and_read():
    batch = CommandBatch(Pid(1, "a@h", 2, 3), [BatchedCommand(b"body", "client", 4, 5, b"pid")])
    released = [1, [5, 1, "a@h", 2, 3], [[b"body", "client", 4, 5, b"pid"]]]
    assert pack(batch) == msgspec.msgpack.encode(released)
