"""The figures of a node: those of the last hour, and the totals for metrics."""

import json
import threading
import time
from collections import deque

import pytest

from otpy import GenServer, Node, Ok, Reply, gen_server, process, start_mesh, supervisor
from otpy._distribution.memory import Network
from otpy._inspection.overview import overview
from otpy._inspection.processes import processes
from otpy._inspection.statistics import history, totals
from otpy._inspection.tree import tree
from otpy._runtime._watch import vitals
from otpy._runtime._watch.sampling import SAMPLING_TIME, Sampling
from otpy._system.clocks import own_cpu_clock
from otpy.testing import eventually
from tests.runtime.clocks import ClockAhead


class Worker(GenServer):
    def init(self, arg, /):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        if request:
            until = time.thread_time() + request
            while time.thread_time() < until:
                pass
        return Reply(None)


class Green(Worker, green=True):
    """The same on the scheduler of green processes."""


class Async(Worker):
    """The same on an event loop."""

    async def handle_call(self, request, from_, state):
        return Reply(None)


@pytest.mark.linux
@pytest.mark.parametrize("kind", [Worker, Green, Async])
def test_met_01_messages_are_counted_for_each_class_also_of_the_dead(kind):
    with Node("a@127.0.0.1") as node, node.attached():
        name = f"{__name__}.{kind.__name__}"
        one, other = gen_server.start(kind, None), gen_server.start(kind, None)
        for number in range(250):
            gen_server.call(one if number % 2 else other, 0)
        gen_server.stop(one)
        found = totals(node)
        # The request to stop is a message, too.
        assert found["classes"][name] == {"processes": 1, "queued": 0, "handled": 251}
        gen_server.stop(other)
        assert totals(node)["classes"][name] == {"processes": 0, "queued": 0, "handled": 252}
        assert found["scheduler_cpu_seconds"]["kernel"] > 0
        json.dumps(found, allow_nan=False)


def test_obs_09_a_node_keeps_an_hour_of_figures():
    assert vitals.KEPT_RECORDS * vitals.RECORD_INTERVAL == 3600
    node = Node("a@127.0.0.1")
    assert node.vitals.records.maxlen == vitals.KEPT_RECORDS
    node.vitals.check_interval, node.vitals.record_interval = 0.02, 0.05
    node.vitals.records = deque(maxlen=5)
    with node, node.attached():
        pid = process.spawn(process.sleep, float("inf"), green=True)
        for _ in range(300):
            process.send(pid, "message")
        assert process.info(pid, "message_queue_len") == {"message_queue_len": 300}
        arrived = time.time()
        found = eventually(lambda: len((had := history(node, since=arrived))["rows"]) == 5 and had)
        assert len(found["keys"]) == 12
        row = dict(zip(found["keys"], found["rows"][-1], strict=True))
        assert (row["queued"], row["longest_queue"], row["processes"]) == (300, 300, 2)
        assert row["memory_bytes"] is None or row["memory_bytes"] > 1_000_000
        eventually(lambda: history(node, since=row["at"])["rows"])
        assert len(history(node)["rows"]) == 5


@pytest.mark.linux
@pytest.mark.parametrize("kind", [Worker, Green])
def test_cli_12_a_process_that_computes_is_busy(kind):
    with Node("a@127.0.0.1") as node, node.attached():
        sampling = node.own(Sampling)
        pid = gen_server.start(kind, None)
        idle = gen_server.start(kind, None)
        sampling.interval(node)
        done = threading.Event()

        def work():
            with node.attached():
                while not done.is_set():
                    gen_server.call(pid, 0.03)

        worker = threading.Thread(target=work)
        worker.start()
        # On a busy machine a thread that computes gets only a small part of the time.
        found = eventually(
            lambda: ratio(one := sampling.interval(node), pid) > 0.02 and one, timeout=60
        )
        assert ratio(found, idle) < ratio(found, pid)
        done.set()
        worker.join()


def test_cli_12_an_idle_supervisor_is_not_busy_when_its_last_thread_is():
    with Node("a@127.0.0.1") as node, node.attached():
        pid = supervisor.start_link([])
        proc, sampling = node.procs[pid], node.own(Sampling)
        eventually(lambda: not proc.has_body)
        proc.cpu_clock = own_cpu_clock()  # this thread computes while it samples
        sampling._read(node)
        assert sampling._read(node).active[pid].busy == 0.0


def ratio(interval, pid):
    activity = interval.active.get(pid)
    return 0.0 if activity is None else activity.busy / interval.seconds


def test_cli_12_sampling_ends_when_nobody_looks():
    clock = ClockAhead()
    with Node("a@127.0.0.1", clock=clock) as node, node.attached():
        sampling = node.own(Sampling)
        sampling.interval(node)
        clock.ahead += SAMPLING_TIME
        eventually(lambda: sampling.busy is None)


def test_met_01_bytes_to_and_from_each_node_are_counted():
    network = Network()
    with Node("a@127.0.0.1") as a, Node("b@127.0.0.1") as b:
        for node in (a, b):
            start_mesh(node, network=network)
        eventually(lambda: a.peers and b.peers)
        with b.attached() as there, a.attached():
            before = totals(a)["mesh_bytes"][b.name]
            process.send(there, b"x" * 10_000)
            eventually(lambda: totals(a)["mesh_bytes"][b.name]["sent"] > before["sent"] + 10_000)
        with b.attached():
            eventually(lambda: totals(b)["mesh_bytes"][a.name]["received"] > 10_000)


class Broken(type):
    """The metaclass of a class of which nothing can be said."""

    @property
    def __module__(cls):
        raise SystemExit

    def __hash__(cls):
        raise RuntimeError("no hash")


LOOKS = {
    "totals": totals,
    "processes": lambda node: processes(node, sort="class", rates=False),
    "filtered": lambda node: processes(node, match="odd", rates=False),
    "overview": overview,
    "tree": tree,
}


@pytest.mark.parametrize("look", LOOKS)
def test_obet_03_a_class_of_which_nothing_can_be_said_hides_no_other(look):
    with Node("a@127.0.0.1") as node, node.attached():
        pid = gen_server.start(Green, None, name="odd")
        node.procs[pid].server.module = Broken("Odd", (), {})()
        json.dumps(LOOKS[look](node), allow_nan=False)
