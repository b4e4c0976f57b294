"""A node keeps nothing for ever about nodes whose names never return."""

from contextlib import closing

from otpy import sys
from otpy._distribution.transport import Timings
from otpy._runtime.connections import Sessions
from otpy.global_._server import SERVER
from otpy.testing import ClusterSimulation, eventually

A, JOINED = "a@127.0.0.1", "joined@127.0.0.1"


def come_and_go(join, a, name):
    other = join(name)
    eventually(lambda: name in a.router.nodes())
    other.router.stop()
    eventually(a.router.connections[name].has_departed)


def test_only_the_nodes_that_left_last_are_remembered(join):
    a = join(A, timings=Timings(departed_nodes=1, mentioned_timeout=0))
    names = [f"pod{number}@127.0.0.1" for number in range(4)]
    for name in names:
        come_and_go(join, a, name)
    dialing, sessions = a.router.dialing, a.connections.sessions
    for table in (a.router.connections, dialing.incarnations, a.counts.traffic, sessions.ended):
        assert list(table) == names[-2:]
    returned = join(names[0], bits=1)
    eventually(returned.router.nodes)
    a.send(returned.pid(), "hello")
    assert eventually(returned.got) == ["hello"]


def test_a_node_that_was_joined_by_its_address_is_never_forgotten(join):
    a = join(A, timings=Timings(departed_nodes=0, mentioned_timeout=0))
    joined = join(JOINED, discovery=[])
    a.router.join(JOINED, f"tcp://127.0.0.1:{joined.router.port}")
    eventually(a.router.nodes)
    joined.router.stop()
    for name in ("pod1@127.0.0.1", "pod2@127.0.0.1"):
        come_and_go(join, a, name)
    assert list(a.router.connections) == [JOINED, "pod2@127.0.0.1"]


def test_the_number_of_a_session_stays_while_a_process_has_it():
    class Sender:
        peers, alive = None, True

    sessions, sender = Sessions(), Sender()
    sessions.end(A)
    number = sessions.enter(sender, A)
    sessions.forget_node(A)
    assert sessions.present(A) == number
    sessions.forget(sender)
    sessions.forget_node(A)
    assert sessions.ended == sessions.users == {}


def test_the_name_server_forgets_the_session_of_a_lost_node():
    with closing(ClusterSimulation(1)) as sim:
        sim.wait(sim.meshed)
        sim.kill("c@sim")
        sim.let_pass(1)
        assert list(sim.call("a@sim", sys.get_state, SERVER).sessions) == ["b@sim"]
