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
    sys,
    task,
)
from otpy._runtime import remote_limits
from otpy._runtime._current import current
from otpy._runtime.remote_limits import ANSWER_TIMEOUT, FIRST_BURST, MAX_ADDRESSES
from otpy._simulation.cluster import ClusterSimulation
from otpy.testing import eventually
from tests.distribution import ways
from tests.helpers.nodes import cluster as cluster
from tests.runtime.limited import FULL, LIMIT, SERVERS, Green, Thread, got, paused

MANY = list(range(50))
FLOOD = list(range(4 * FIRST_BURST))
B = "b@sim"


def start(cls, overflow, name="server"):
    return gen_server.start(cls, None, name=name, max_queue=LIMIT, overflow=overflow)


def credits():
    return current().node.delivery.remote_limits.credits


def waits(dest):
    return dest in credits() and credits()[dest].waiters


def produce(send, dest, sent, numbers=MANY):
    for number in numbers:
        send(dest, number)
        sent.append(number)


@pytest.fixture(params=[*ways.ALL, "simulated"])
def pair(request, monkeypatch):
    """Functions that run a function as a process: on the sender's node, and on the receiver's."""
    if request.param == "simulated":
        simulation = ClusterSimulation(1, ("a@sim", B))
        simulation.run(process.sleep, 1)
        return lambda *job: simulation.run(*job), lambda *job: simulation.run(*job, node=B)
    ways.force(request.param, monkeypatch)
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
            eventually(lambda: dest in credits())
            producer = task.async_(produce, send, dest, sent, green=green)
            eventually(lambda: waits(dest))
            for _ in MANY:
                assert gen_server.call(other, "got") == []
            assert len(sent) <= 2 * LIMIT
            with pytest.raises(CallTimeout):
                gen_server.call(dest, "late", 0.01)
            assert process.send(dest, "late", nosuspend=True) == "nosuspend"
        task.await_(producer, 30)
        return gen_server.call(dest, "got")

    assert here(body) == MANY


def start_suspended():
    pid = start(Green, "wait")
    sys.suspend(pid)
    return pid


def flood(send, dest):
    """Send to a suspended server until the sender waits; return what it has got in the end."""
    sent, began = [], process.monotonic_time()
    producer = task.async_(produce, send, dest, sent, FLOOD, green=True)
    eventually(lambda: (waits(dest) and credits()[dest].owner) or len(sent) == len(FLOOD))
    sys.get_state(dest, timeout=30)  # a round trip, in which more credit could arrive
    is_bounded = len(sent) <= FIRST_BURST + 2 * LIMIT
    is_starved = not current().node.simulated and process.monotonic_time() >= began + ANSWER_TIMEOUT
    assert is_bounded or is_starved
    sys.resume(dest, timeout=30)
    task.await_(producer, 60)
    return gen_server.call(dest, "got", 30)


@pytest.mark.parametrize("by_name", [False, True])
@pytest.mark.parametrize("send", [process.send, gen_server.cast, gen_server.send_request])
def test_the_first_burst_of_a_remote_sender_is_bounded(pair, send, by_name):
    here, there = pair
    pid = there(start_suspended)
    if not here(lambda: current().node.simulated):  # a starved start does not wait long enough
        here(eventually, lambda: pid.node in current().node.delivery.limiting)
    assert here(flood, send, At("server", pid.node) if by_name else pid) == FLOOD


def test_a_node_that_connects_later_knows_at_once_that_there_are_limits(cluster):
    nodes = cluster.start("ab").nodes
    cluster.partition("a", "b")
    eventually(lambda: not nodes["a"].peers and not nodes["b"].peers, 30)
    pid = nodes["b"].run(start_suspended)
    with pytest.MonkeyPatch.context() as patch:  # so only the hello can say it
        patch.setattr(nodes["b"].delivery.remote_limits, "_notify", lambda *_: None)
        cluster.heal("a", "b")
        eventually(lambda: pid.node in nodes["a"].delivery.limiting, 30)
    assert nodes["a"].run(flood, gen_server.cast, pid) == FLOOD


def two_nodes():
    simulation = ClusterSimulation(1, ("a@sim", B))
    simulation.run(process.sleep, 1)
    return simulation


def waits_in(dest):
    """Cast many messages; return before which of them the simulated sender had to wait."""
    found = []
    for number in FLOOD:
        before = process.monotonic_time()
        gen_server.cast(dest, number)
        if process.monotonic_time() > before:
            found.append(number)
    return found


def test_a_sender_to_a_process_without_a_limit_waits_once_and_only_if_its_node_has_limits():
    simulation = two_nodes()
    free = simulation.run(gen_server.start, Green, None, node=B)
    simulation.run(start, Green, "refuse", None, node=B)
    assert simulation.run(waits_in, free) == []
    simulation.run(start, Green, "wait", node=B)
    assert simulation.run(waits_in, free) == [FIRST_BURST]
    assert simulation.run(waits_in, free) == []
    assert simulation.run(got, free) == FLOOD * 3
    assert not simulation.run(credits)


def test_a_silent_node_stops_the_senders_to_an_unknown_process_only_once(monkeypatch):
    simulation = two_nodes()
    free = simulation.run(gen_server.start, Green, None, node=B)
    simulation.run(start, Green, "wait", node=B)
    monkeypatch.setattr(remote_limits.RemoteLimits, "_asked", lambda *_: None)
    assert simulation.run(waits_in, free) == [FIRST_BURST]
    assert simulation.run(lambda: process.send(free, "last", nosuspend=True)) == "ok"
    assert simulation.run(got, free) == [*FLOOD, "last"]


def test_a_coroutine_is_not_refused_while_a_limit_is_unknown():
    simulation = two_nodes()
    free = simulation.run(gen_server.start, Green, None, node=B)
    simulation.run(start, Green, "wait", node=B)

    async def body():
        produce(gen_server.cast, free, [], FLOOD)
        return await aio.call(free, "got")

    assert simulation.run(lambda: task.await_(task.async_(body))) == FLOOD


def test_the_burst_is_bounded_for_a_name_that_was_vacant():
    simulation, dest = two_nodes(), At("server", B)
    simulation.run(start, Green, "wait", None, node=B)
    simulation.run(waits_in, dest)
    simulation.run(process.sleep, 1)
    simulation.run(start_suspended, node=B)
    assert simulation.run(flood, gen_server.cast, dest) == FLOOD


def test_the_burst_is_bounded_for_a_name_that_its_process_takes_again():
    simulation, dest = two_nodes(), At("server", B)
    pid = simulation.run(start, Green, "wait", node=B)
    simulation.run(gen_server.call, dest, "got")
    simulation.run(process.unregister, "server", node=B)
    simulation.run(waits_in, dest)
    simulation.run(process.sleep, 1)
    simulation.run(process.register, pid, "server", node=B)
    simulation.run(sys.suspend, pid)
    assert simulation.run(flood, gen_server.cast, dest) == FLOOD


def test_the_addresses_that_a_sender_remembers_are_bounded():
    simulation = two_nodes()
    simulation.run(start, Green, "wait", node=B)

    def body():
        me = current()
        for number in range(MAX_ADDRESSES + 5):
            me.node.delivery.remote_limits.take(me, At(f"name{number}", B), "hello")
        return len(current().node.delivery.limiting[B])

    assert 0 < simulation.run(body) <= MAX_ADDRESSES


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
            eventually(lambda: pid in credits())
            producer = task.async_(produce_async)
            eventually(lambda: waits(pid))
        return task.await_(producer, 30)

    assert here(body) == MANY


def test_waiting_senders_go_on_when_the_receiver_ends_and_its_successor_has_a_limit_too(pair):
    here, there = pair

    def body(pid):
        dest = At("server", pid.node)
        with paused(dest):
            eventually(lambda: dest in credits())
            producer = task.async_(produce, gen_server.cast, dest, [])
            eventually(lambda: waits(dest))
            process.exit(pid, "kill")
            task.await_(producer, 30)
        eventually(lambda: not credits())

    for _ in range(2):
        here(body, there(start, Green, "wait"))


def test_waiting_senders_go_on_when_the_session_ends(cluster, both_ways):
    nodes = cluster.start("ab").nodes
    pid = nodes["b"].run(start, Green, "wait")

    def call():
        with pytest.raises(CallExit) as failed:
            gen_server.call(pid, "late", None)
        return failed.value.reason

    with nodes["a"].attached(), paused(pid):
        eventually(lambda: pid in credits())
        producer = task.async_(produce, gen_server.cast, pid, [])
        limit = nodes["b"].procs[pid].limit
        eventually(lambda: limit.used >= LIMIT and limit.waiters and waits(pid))
        caller = task.async_(call)
        eventually(lambda: len(waits(pid)) == 2)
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
            eventually(lambda: pid in credits())
            producer = task.async_(produce, gen_server.cast, pid, [])
            process.sleep(30)
            assert waits(pid)
            assert process.alive(holder)
        task.await_(producer)
        return gen_server.call(pid, "got")

    simulation.run(process.sleep, 10)
    assert simulation.run(body) == MANY
