"""``max_queue`` and ``overflow`` for senders on other nodes."""

import pytest

from otpy import (
    At,
    Busy,
    CallExit,
    CallTimeout,
    Down,
    Global,
    aio,
    gen_server,
    process,
    task,
)
from otpy.runtime._current import current
from otpy.simulation.cluster import ClusterSimulation
from tests.cluster.nodes import cluster as cluster
from tests.runtime.limited import FULL, LIMIT, SERVERS, Green, Thread, got, paused, until

MANY = list(range(50))
B = "b@sim"


def start(cls, overflow, name="server"):
    return gen_server.start(cls, None, name=name, max_queue=LIMIT, overflow=overflow)


def credits():
    return current().node.delivery.credits


def waits(dest):
    return dest in credits() and credits()[dest].waiters


def produce(send, dest, sent):
    for number in MANY:
        send(dest, number)
        sent.append(number)


@pytest.fixture(params=["sockets", "simulated"])
def pair(request):
    """Functions that run a function as a process: on the sender's node, and on the receiver's."""
    if request.param == "simulated":
        simulation = ClusterSimulation(1, ("a@sim", B))
        simulation.run(process.sleep, 1)
        return lambda *job: simulation.run(*job), lambda *job: simulation.run(*job, node=B)
    nodes = request.getfixturevalue("cluster").start("ab").nodes
    return nodes["a"].run, nodes["b"].run


@pytest.mark.parametrize("cls", SERVERS.values(), ids=SERVERS)
@pytest.mark.parametrize(
    ("overflow", "kept"), [("refuse", MANY[:LIMIT]), ("drop_oldest", [*MANY[-2:], "call"])]
)
def test_a_full_mailbox_refuses_or_drops_the_messages_of_another_node(pair, cls, overflow, kept):
    here, there = pair
    pid = there(start, cls, overflow)

    def body():
        with paused(pid):
            first = gen_server.send_request(pid, 0)
            for number in MANY[1:]:
                (process.send if number % 3 else gen_server.cast)(pid, number)
            last = gen_server.send_request(pid, "call")
            lost = last if overflow == "refuse" else first
            assert gen_server.receive_response(lost, 30) == ("error", (FULL, pid))
        return got(pid)

    assert here(body) == kept


def test_the_messages_of_another_node_can_end_a_process(pair):
    here, there = pair
    pid = there(start, Thread, "exit")

    def body():
        process.monitor(pid)
        with paused(pid):
            produce(gen_server.cast, pid, [])
            return process.receive(Down, timeout=30).reason

    assert here(body) == FULL


@pytest.mark.parametrize("green", [False, True])
@pytest.mark.parametrize("by_name", [False, True])
@pytest.mark.parametrize("send", [process.send, gen_server.cast, gen_server.send_request])
def test_a_remote_sender_waits_and_holds_up_no_other_traffic(pair, send, by_name, green):
    here, there = pair
    pid, other = there(start, Green if green else Thread, "wait"), there(start, Green, "wait", None)
    dest, sent = At("server", pid.node) if by_name else pid, []

    def body():
        with paused(dest):
            until(lambda: dest in credits())
            producer = task.async_(produce, send, dest, sent, green=green)
            until(lambda: waits(dest))
            for _ in MANY:
                assert gen_server.call(other, "got") == []
            assert len(sent) <= 2 * LIMIT
            with pytest.raises(CallTimeout):
                gen_server.call(dest, "late", 0.01)
            assert process.send(dest, "late", nosuspend=True) == "nosuspend"
        task.await_(producer, 30)
        return gen_server.call(dest, "got")

    assert here(body) == MANY


def test_a_coroutine_awaits_room_on_another_node(pair):
    here, there = pair
    pid = there(start, Thread, "wait")

    async def produce_async():
        sent = []
        with pytest.raises(Busy, match="is full"):
            produce(gen_server.cast, pid, sent)
        for number in MANY[len(sent) :]:
            await aio.sending(gen_server.cast, pid, number)
        return await aio.call(pid, "got", 30)

    def body():
        with paused(pid):
            until(lambda: pid in credits())
            producer = task.async_(produce_async)
            until(lambda: waits(pid))
        return task.await_(producer, 30)

    assert here(body) == MANY


def test_waiting_senders_go_on_when_the_receiver_ends_and_its_successor_has_a_limit_too(pair):
    here, there = pair

    def body(pid):
        dest = At("server", pid.node)
        with paused(dest):
            until(lambda: dest in credits())
            producer = task.async_(produce, gen_server.cast, dest, [])
            until(lambda: waits(dest))
            process.exit(pid, "kill")
            task.await_(producer, 30)
        until(lambda: not credits())

    for _ in range(2):
        here(body, there(start, Green, "wait"))


def test_waiting_senders_go_on_when_the_session_ends(cluster):
    nodes = cluster.start("ab").nodes
    pid = nodes["b"].run(start, Green, "wait")

    def call():
        with pytest.raises(CallExit) as failed:
            gen_server.call(pid, "late", None)
        return failed.value.reason

    with nodes["a"].attached(), paused(pid):
        until(lambda: pid in credits())
        producer = task.async_(produce, gen_server.cast, pid, [])
        limit = nodes["b"].procs[pid].limit
        until(lambda: limit.used >= LIMIT and limit.waiters and waits(pid))
        caller = task.async_(call)
        until(lambda: len(waits(pid)) == 2)
        cluster.partition("a", "b")
        assert task.await_many([producer, caller], 30) == [None, ("nodedown", pid.node)]
        assert not credits()


def test_the_node_of_a_waiting_sender_keeps_its_lease():
    simulation = ClusterSimulation(1)
    simulation.run(process.sleep, 1)
    pid = simulation.run(start, Green, "wait", node=B)

    def body():
        holder = gen_server.start(Green, None, name=Global("job", quorum=3))
        with paused(pid):
            until(lambda: pid in credits())
            producer = task.async_(produce, gen_server.cast, pid, [])
            process.sleep(30)
            assert waits(pid)
            assert process.alive(holder)
        task.await_(producer)
        return gen_server.call(pid, "got")

    simulation.run(process.sleep, 10)
    assert simulation.run(body) == MANY
