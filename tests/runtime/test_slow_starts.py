"""A start function that takes its time holds up its own supervisor, and nobody else."""

import threading

import pytest

from otpy import GenServer, Node, Ok, gen_server, process, self_pid, supervisor
from otpy.testing import eventually


class Worker(GenServer):
    @classmethod
    def start_link(cls, name):
        return gen_server.start_link(cls, None, name=name)

    def init(self, arg):
        return Ok(arg)


class Connected(Worker):
    """Waits in its start function, as for a database, on the supervisor's own thread."""

    @classmethod
    def start_link(cls, gate):
        begun, over = gate
        begun.set()
        assert over.wait(30)
        return gen_server.start_link(cls, None, name="connected")


@pytest.fixture
def slow():
    """A supervisor in the midst of a start, in a thread of the test; ending the test ends it."""
    begun, over = threading.Event(), threading.Event()
    with Node("slow@127.0.0.1", green_limit=0.1) as node:
        results = []

        def start():
            with node.attached():
                process.flag(trap_exit=True)
                top = supervisor.start_link([(Connected, (begun, over))], strategy="one_for_one")
                results.append(gen_server.whereis("connected"))
                supervisor.stop(top)

        thread = threading.Thread(target=start)
        thread.start()
        assert begun.wait(10)
        with node.attached():
            yield over, thread, results
        over.set()
        thread.join(10)


def test_another_supervisor_restarts_its_children_meanwhile(slow):
    process.flag(trap_exit=True)
    supervisor.start_link([(Worker, "healthy")], strategy="one_for_one")
    first = gen_server.whereis("healthy")
    process.exit(first, "boom")
    assert eventually(lambda: gen_server.whereis("healthy") not in (None, first))


def test_timers_fire_meanwhile_and_nothing_cuts_the_start_off(slow):
    over, thread, results = slow
    for number in range(5):  # longer than green_limit, which ends green processes only
        process.send_after(self_pid(), number, 0.05)
        assert process.receive(int, timeout=10) == number
    over.set()
    thread.join(10)
    assert results[0] is not None


def test_idle_supervisors_hold_no_threads(node):
    process.flag(trap_exit=True)
    before = threading.active_count()
    tops = [supervisor.start_link([], strategy="one_for_one") for _ in range(50)]
    assert threading.active_count() < before + 25
    for top in tops:
        supervisor.stop(top)


def test_a_supervisor_acts_as_soon_as_there_is_a_thread_for_it(node, monkeypatch):
    process.flag(trap_exit=True)
    begun, over = threading.Event(), threading.Event()

    def blocked():
        begun.set()
        over.wait(30)

    top = supervisor.start_link([(Worker, "restarted")], strategy="one_for_one")
    first = gen_server.whereis("restarted")
    eventually(lambda: node.pool._idle)  # the supervisor has given its thread back
    holders = []
    while node.pool._idle:  # every thread that the pool has is at work
        begun.clear()
        node.pool.submit(blocked)
        assert begun.wait(10)
        holders.append(begun)
    refused = threading.Event()

    def refuse(*_, **__):
        refused.set()
        raise RuntimeError("can't start new thread")

    with monkeypatch.context() as scarce:
        scarce.setattr(threading.Thread, "start", refuse)
        process.exit(first, "boom")
        assert refused.wait(10)
    assert eventually(lambda: gen_server.whereis("restarted") not in (None, first))
    over.set()
    supervisor.stop(top)
