"""The steps for servers, workers and saved tasks in a stop."""

from tests.across.upgrading.edits import edited
from tests.across.upgrading.steps import step

MAILER = """
import logging
import time

from otpy import GenServer, gen_server, supervisor

class Mailer(GenServer, name="mailer"):
    @gen_server.request
    def send(self, state, address):
        time.sleep(0.1)
        print("mailed", address)

    def terminate(self, reason, state):
        print("has terminated")

logging.basicConfig(level=logging.INFO)
tree = supervisor.start_link([Mailer])
for address in range(3):
    gen_server.cast("mailer", Mailer.send(address))
"""
CLASS = 'name="mailer"'
WITHOUT_TERMINATE = (CLASS, f"{CLASS}, terminate_on_shutdown=False")


def check_that_only_this_version_finishes(release, program):
    output = release.runs(program)
    assert ("has terminated" in output) is not release.is_old, output
    assert release.is_old or "mailed 2" in output
    assert "has terminated" not in release.runs(edited(program, WITHOUT_TERMINATE))


@step("terminate-on-shutdown", warning="is shut down without running its terminate")
def test_a_stop_runs_terminate_unless_the_class_declines(release):
    check_that_only_this_version_finishes(release, f"{MAILER}supervisor.stop(tree)")


@step("end-of-script")
def test_the_end_of_a_script_runs_terminate_unless_the_class_declines(release):
    check_that_only_this_version_finishes(release, MAILER)


@step("end-of-script")
def test_a_ticking_server_cannot_decline(release):
    ticking = edited(
        MAILER,
        (CLASS, f"{CLASS}, every=60"),
        ("    def terminate", "    def handle_tick(self, state): pass\n\n    def terminate"),
    )
    assert ("has terminated" in release.runs(ticking)) is not release.is_old
    release.fails(edited(ticking, WITHOUT_TERMINATE), prints="terminate_on_shutdown")


# These programs stop their tree in a simulation, and print how many seconds that has taken.
TIMED_STOP = """
from otpy.testing import ClusterSimulation

def stop(tree):
    began = time.monotonic()
    supervisor.stop(tree)
    return time.monotonic() - began

trees = []
sim = ClusterSimulation(1, ("a@sim",), start=lambda: trees.append(supervisor.start_link(children)))
sim.run(begin)
sim.let_pass(3.5)
print("seconds:", sim.run(stop, trees[0]))
"""
WORKER = f"""
import time

from otpy import GenServer, NoReply, gen_server, process, supervisor

class Queue(GenServer, name="queue"):
    def handle_call(self, request, from_, state):
        return NoReply(state)  # it has no job

    def handle_info(self, waiting, state):
        gen_server.reply(waiting, None)

class Worker(GenServer, name="worker"):
    def handle_cast(self, request, state):
        gen_server.call("queue", "next", timeout=None)
        gen_server.cast("worker", "work")

def begin():
    gen_server.cast("worker", "work")

children = [Queue, Worker]
{TIMED_STOP}"""
EXPORT = f"""
import time

from otpy import GenServer, Ok, gen_server, horde, supervisor

def export():
    time.sleep(600)

class Order(GenServer):
    def init(self, number):
        return Ok([])

    @gen_server.request
    def export(self, order):
        horde.start_task(export)

def begin():
    horde.call("shop", (Order, 7), Order.export())

children = [horde.child_spec(name="shop", store="sqlite:///shop.db")]
{TIMED_STOP}"""


def seconds_of_stop(release, program):
    output = release.runs(program)
    assert " raised " not in output, output
    return float(output.partition("seconds:")[2].split()[0])


@step("waiting-worker")
def test_a_queue_that_answers_each_second_keeps_the_stop_short(release):
    assert (seconds_of_stop(release, WORKER) < 1.5) is release.is_old
    answering = "process.send_after('queue', from_, 1.0)\n        return NoReply"
    assert seconds_of_stop(release, edited(WORKER, ("return NoReply", answering))) < 1.5


@step("long-task")
def test_a_stop_does_not_wait_for_a_task_with_a_shutdown_time_of_0(release):
    assert (seconds_of_stop(release, EXPORT) < 1.5) is release.is_old
    declared = ("def export():", "@horde.task_options(shutdown=0)\ndef export():")
    assert seconds_of_stop(release, edited(EXPORT, declared)) < 0.5
