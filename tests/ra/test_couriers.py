"""Commands of many processes of one node, which leave as a stream."""

from otpy import At, Node, node, process, ra, self_pid
from otpy.ra._courier import Couriers
from otpy.runtime._current import current
from otpy.testing import eventually
from tests.cluster.conftest import COOKIE
from tests.ra.machines import value

PATIENCE = 60.0  # seconds for one command on a busy machine


def all_at_once(count, work):
    """Run ``work(number)`` in so many processes; return their results in the order of the end."""
    me = self_pid()

    def run(number):
        process.send(me, ("result", work(number)))

    for number in range(count):
        process.spawn_link(run, number, green=True)
    return [process.receive(tuple, timeout=4 * PATIENCE)[1] for _ in range(count)]


def add(server, number=1):
    return ra.process_command(server, number, timeout=PATIENCE).reply


def test_ra_11_each_of_many_processes_gets_its_own_reply(nodes):
    nodes.counter()
    leader = At("counter", nodes.name("a"))
    with nodes["b"].attached():
        totals = all_at_once(30, lambda _: [add(leader) for _ in range(5)])
        ((courier, _),) = current().node.own(Couriers).started.values()
        process.send(courier, b"\xc1 nonsense")
        process.send(courier, "nonsense")
        assert sorted(total for some in totals for total in some) == list(range(1, 151))
        assert all(some == sorted(some) for some in totals)  # RA-19
        assert not current().node.own(Couriers).waiting
        assert not current().node.own(Couriers).asking
        assert process.alive(courier)
    assert nodes.value() == 150


def test_rbet_10_each_of_many_processes_gets_its_own_error(nodes):
    nodes.counter()
    leader = At("counter", nodes.name("a"))

    def ask(number):
        if number % 3:
            return ra.process_command(leader, "meta", timeout=PATIENCE).reply[3] == self_pid()
        try:
            return add(leader, "raise")
        except ra.CommandFailed as error:
            return "as told" in str(error)

    with nodes["c"].attached():
        assert all(all_at_once(30, ask))
        assert add(leader) == 1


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
        assert ra.consistent_query("counter", value, timeout=PATIENCE).value == sum(counts)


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
        assert not late.own(Couriers).started  # its address would be useless to the members
        ra.pipeline_command(leader, 1, "c")
        assert process.receive(ra.Applied, timeout=PATIENCE).replies == (("c", 37),)
