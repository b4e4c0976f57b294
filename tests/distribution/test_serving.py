"""The scheduler that gets the messages serves the sockets, and a busy one loses them."""

import threading
from collections import deque

import pytest

from otpy import At, GenServer, NoReply, Ok, Reply, gen_server, process, self_pid, start_node
from otpy._distribution.serving import Serving
from otpy._runtime.node import SystemClock
from otpy._runtime.scheduler import Scheduler
from otpy.testing import eventually

pytestmark = pytest.mark.usefixtures("both_ways")

A, B = "a@127.0.0.1", "b@127.0.0.1"


class Sockets:
    """Sockets that are events: what arrives is a function for the thread that serves."""

    def __init__(self):
        self.arrived = deque()
        self.jobs = deque()
        self.event = threading.Semaphore(0)

    def has_work(self):
        return bool(self.jobs)

    def poll(self, seconds):
        return self.event.acquire(timeout=None if seconds < 0 else seconds)

    def serve(self, events):
        for queue in (self.arrived, self.jobs):
            while queue:
                queue.popleft()()

    def wake(self):
        self.event.release()

    def arrive(self, message):
        self.arrived.append(message)
        self.event.release()


@pytest.fixture
def serving():
    """Two schedulers, the host and the guest, that share sockets."""
    host, guest = (Scheduler(name, SystemClock()) for name in ("host", "guest"))
    made = Serving(Sockets(), host, guest)
    host.begin()
    guest.begin()
    made.begin()
    eventually(lambda: made.server is made.host)
    yield made
    made.end()
    made.sockets.wake()
    assert guest.stop(10)
    assert host.stop(10)


def deliver(serving, sched, count=1):
    """Let messages for a scheduler arrive; return the names of the threads that served them."""
    served = []
    for _ in range(count):
        done = threading.Event()

        def message(done=done):
            served.append(threading.current_thread().name)
            sched.post(None, done.set)

        serving.sockets.arrive(message)
        assert done.wait(10)
    return served


def hold(sched):
    """Keep a scheduler busy; return the event that ends this."""
    begun, over = threading.Event(), threading.Event()
    sched.post(None, lambda: (begun.set(), over.wait(30)))
    assert begun.wait(10)
    return over


def test_the_scheduler_that_gets_the_messages_reads_them(serving):
    guest, host = serving.guest.sched, serving.host.sched
    eventually(lambda: deliver(serving, guest, 20)[-1] == "guest")
    eventually(lambda: deliver(serving, host, 20)[-1] == "host")


def test_the_host_serves_again_when_nothing_arrives(serving):
    eventually(lambda: deliver(serving, serving.guest.sched, 20)[-1] == "guest")
    eventually(lambda: serving.server is serving.host)


def test_a_busy_guest_loses_the_sockets(serving):
    guest, host = serving.guest.sched, serving.host.sched
    eventually(lambda: deliver(serving, guest, 20)[-1] == "guest")
    over = hold(guest)
    try:
        assert deliver(serving, host) == ["host"]
    finally:
        over.set()


def test_a_job_is_done_while_the_guest_is_busy(serving):
    eventually(lambda: deliver(serving, serving.guest.sched, 20)[-1] == "guest")
    over = hold(serving.guest.sched)
    done = threading.Event()
    try:
        serving.sockets.jobs.append(done.set)
        serving.wakeup()
        assert done.wait(10)
    finally:
        over.set()


def test_no_ring_is_lost_while_the_sockets_change_hands(serving):
    """Threads ring both schedulers and queue jobs, while messages move the sockets."""
    left = threading.Semaphore(0)

    def ring(sched):
        for _ in range(300):
            done = threading.Event()
            sched.post(None, done.set)
            assert done.wait(10)
            job = threading.Event()
            serving.sockets.jobs.append(job.set)
            serving.wakeup()
            assert job.wait(10)
        left.release()

    both = [serving.guest.sched, serving.host.sched]
    for sched in both:
        threading.Thread(target=ring, args=(sched,), daemon=True).start()
    for number in range(300):
        deliver(serving, both[number // 10 % 2])
    assert left.acquire(timeout=60)
    assert left.acquire(timeout=60)


class Relay(GenServer):
    """Sends each number to the process that it was told of."""

    def init(self, arg):
        return Ok(arg)

    def handle_cast(self, request, state):
        process.send(state, ("far", request))
        return NoReply(state)


def test_a_message_does_not_overtake_the_one_that_caused_it(tmp_path):
    """A thread sends to a green process, then to another node, which sends to that process, too."""
    with (
        start_node(A, cookie="cookie of the tests", directory=tmp_path) as a,
        start_node(B, cookie="cookie of the tests", directory=tmp_path) as b,
    ):
        eventually(lambda: A in b.peers and B in a.peers)
        with a.attached():
            me, count = self_pid(), 2000

            def collect():
                process.send(me, [process.receive(tuple, timeout=60) for _ in range(2 * count)])

            collector = process.spawn(collect, green=True)
            with b.attached():
                gen_server.start(Relay, collector, name="relay")
            for number in range(count):
                process.send(collector, ("near", number))
                gen_server.cast(At("relay", B), number)
            seen = process.receive(list, timeout=60)
        near = {number: at for at, (where, number) in enumerate(seen) if where == "near"}
        assert all(near[number] < at for at, (where, number) in enumerate(seen) if where == "far")


class Echo(GenServer, green=True):
    def init(self, arg):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        return Reply(threading.current_thread().name)


def test_a_call_between_green_processes_changes_no_thread(tmp_path):
    with (
        start_node(A, cookie="cookie of the tests", directory=tmp_path) as a,
        start_node(B, cookie="cookie of the tests", directory=tmp_path) as b,
    ):
        eventually(lambda: A in b.peers and B in a.peers)
        with b.attached():
            gen_server.start(Echo, None, name="echo")
        wires = [node.router.wire.serving for node in (a, b)]
        with a.attached():
            me = self_pid()

            def calls():
                for _ in range(3000):
                    gen_server.call(At("echo", B), "x", timeout=60)
                    if all(wire.wanted is wire.guest for wire in wires):
                        break
                process.send(me, [wire.wanted is wire.guest for wire in wires])

            process.spawn(calls, green=True)
            assert process.receive(list, timeout=60) == [True, True]
