"""A stop gives a callback that waits without a timeout the time of saved tasks, then ends it."""

import signal
import sys

import pytest

from otpy import GenServer, NoReply, Ok, aio, gen_server, process, supervisor
from otpy.testing import Simulation, eventually
from tests.helpers.logs import warnings_in
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.terminal import Terminal
from tests.horde.stops import seconds_to_stop, with_deadline

DONE = []


@pytest.fixture(autouse=True)
def _reset():
    DONE.clear()


class Queue(GenServer, name="queue"):
    """Has a job for a caller after so many seconds, or never."""

    def handle_call(self, request, from_, seconds):
        if seconds is not None:
            process.spawn(lambda: (process.sleep(seconds), gen_server.reply(from_, "job")))
        return NoReply()


class Worker(GenServer):
    def init(self, arg):
        return Ok(None, continue_="work")

    def handle_continue(self, arg, state):
        DONE.append(gen_server.call("queue", "next", timeout=None))


class AsyncWorker(Worker):
    async def handle_continue(self, arg, state):
        DONE.append(await aio.call("queue", "next", timeout=None))


class GreenWorker(Worker, green=True):
    pass


class IsolatedWorker(Worker, isolated=True):
    pass


class ClosingWorker(Worker):
    def terminate(self, reason, state):
        DONE.append("closed")


class TrappingWorker(ClosingWorker):
    def init(self, arg):
        process.flag(trap_exit=True)
        return super().init(arg)


class Receiver(ClosingWorker):
    def handle_continue(self, arg, state):
        process.receive(float)


class Flusher(GenServer):
    def terminate(self, reason, state):
        process.sleep(3)
        DONE.append("flushed")


def workers(kind, count, **options):
    return [supervisor.child_spec(kind, id=number, **options) for number in range(count)]


@pytest.mark.parametrize("kind", [Worker, AsyncWorker, ClosingWorker])
@pytest.mark.parametrize(
    ("answer_time", "shutdown", "stop"),
    [(4, 5, with_deadline(8)), (12, 15, supervisor.stop), (12, 15, with_deadline(25))],
)
def test_a_call_that_is_answered_in_time_finishes(caplog, kind, answer_time, shutdown, stop):
    answer_time -= 0.5
    children = [(Queue, answer_time), *workers(kind, 1, shutdown=shutdown)]
    assert seconds_to_stop(children, lambda: None, stop) == answer_time
    assert (DONE[0], warnings_in(caplog)) == ("job", [])


@pytest.mark.every_case
@pytest.mark.parametrize("kind", [Worker, AsyncWorker, ClosingWorker, TrappingWorker, Receiver])
def test_idle_workers_share_one_wait_and_the_rest_stops_in_order(caplog, kind):
    children = [Flusher, Queue, *workers(kind, 20)]
    assert seconds_to_stop(children, lambda: None, with_deadline(8)) < 6
    assert DONE[-1] == "flushed"
    assert DONE.count("closed") == (20 if issubclass(kind, ClosingWorker) else 0)
    assert ["without a timeout" in text for text in warnings_in(caplog)] == [True] * 20


@pytest.mark.parametrize("kind", [Worker, ClosingWorker, Receiver])
@pytest.mark.parametrize("shutdown", [5, "infinity"])
def test_they_share_one_wait_in_a_stop_without_a_deadline(kind, shutdown):
    children = [Queue, *workers(kind, 20, shutdown=shutdown)]
    assert 3 < seconds_to_stop(children, lambda: None) < 6


def test_they_delay_a_restart_only_once():
    def body():
        children = [Queue, *workers(Worker, 4), GenServer]
        tree = supervisor.start_link(children, strategy="one_for_all")
        queue = process.whereis("queue")
        process.sleep(1)
        process.exit(supervisor.which_children(tree)[0].pid, "broken")
        process.sleep(5)
        assert process.whereis("queue") not in (None, queue)

    Simulation(seed=1).run(body)


def test_real_workers_of_every_kind_are_ended_and_not_killed(node, caplog):
    kinds = (Worker, GreenWorker, AsyncWorker, IsolatedWorker, ClosingWorker)
    tree = supervisor.start_link([Queue, *(supervisor.child_spec(x, shutdown=2) for x in kinds)])
    eventually(lambda: len(node.procs[process.whereis("queue")].deferred or ()) == len(kinds), 60)
    supervisor.stop(tree)
    assert ["without a timeout" in text for text in warnings_in(caplog)] == [True] * len(kinds)
    assert DONE == ["closed"]


SERVICE = """
import otpy
from otpy import GenServer, NoReply, Ok, gen_server

class Queue(GenServer, name="queue"):
    def handle_call(self, request, from_, state):
        print("asked", flush=True)
        return NoReply()

    def terminate(self, reason, state):
        print("closed", flush=True)

class Worker(GenServer):
    def init(self, arg):
        return Ok(None, continue_="work")

    def handle_continue(self, arg, state):
        gen_server.call("queue", "next", timeout=None)

otpy.run([Queue, Worker], shutdown=3)
"""


@pytest.mark.skipif(sys.platform == "win32", reason="sends SIGTERM")
def test_a_program_with_an_idle_worker_exits_with_0(tmp_path):
    (tmp_path / "service.py").write_text(SERVICE)
    with Terminal([PYTHON, "service.py"], cwd=tmp_path, env=own_home(tmp_path)) as service:
        service.prints("asked")
        service.process.send_signal(signal.SIGTERM)
        service.ends(0)
    assert "closed" in service.text
