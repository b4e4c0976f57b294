"""A leader's job never runs twice at once, whatever ends the leader in the midst of it."""

import os
import signal
import threading
from contextlib import ExitStack

import pytest

from otpy import GenServer, Global, Ok, gen_server, global_, process, start_node, supervisor
from otpy._runtime.threads import ThreadProcess
from otpy.testing import capture_log, eventually
from tests.cluster.witnessed import (
    AsyncWorker,
    BesideTask,
    GreenWorker,
    InGather,
    InTaskGroup,
    InThread,
    InWaitFor,
    OnThreadOfPool,
    Tree,
    WithTask,
    Worker,
    noted,
)
from tests.helpers import programs
from tests.helpers.ports import free_port
from tests.helpers.programs import PYTHON

NAMES = ["a@127.0.0.1", "b@127.0.0.1", "c@127.0.0.1"]


class Sibling(GenServer):
    @classmethod
    def start_link(cls, name):
        return gen_server.start_link(cls, None, name=name)

    def init(self, arg):
        return Ok(arg)


@pytest.fixture
def start(tmp_path):
    """Starts a node with the worker and a sibling under ``one_for_all``."""
    started = []

    def start(name, worker=Worker, **options):
        node = start_node(name, cookie="c" * 32, directory=tmp_path / "nodes", **options)
        started.append(node)
        with node.attached():
            process.flag(trap_exit=True)
            tree = supervisor.start_link(
                [(worker, str(tmp_path)), (Sibling, "sibling")], strategy="one_for_all"
            )
            process.unlink(tree)
        return node, tree

    yield start
    for node in started:
        node.stop()


def in_the_midst(folder, more=1):
    """Wait until the job has begun so many times more, and is not over."""
    wanted = noted(folder).count("begins") + more
    eventually(lambda: noted(folder).count("begins") >= wanted, 60.0)


def stop_tree(node, tree):
    supervisor.stop(tree)


def crash_sibling(node, tree):
    process.exit(process.whereis("sibling"), "boom")


def stop_node(node, tree):
    node.stop()


def kill_leader(node, tree):
    process.exit(global_.whereis_name("witnessed"), "kill")


@pytest.mark.parametrize("end", [stop_tree, crash_sibling, stop_node, kill_leader])
def test_the_next_run_begins_when_the_last_one_is_over(start, tmp_path, end):
    node, tree = start(NAMES[0])
    other, _ = start(NAMES[1])
    in_the_midst(tmp_path)
    with other.attached() if end is stop_node else node.attached():
        end(node, tree)
    in_the_midst(tmp_path, 2)
    assert "two" not in noted(tmp_path)


@pytest.mark.parametrize("end", [stop_tree, kill_leader])
def test_a_coroutine_has_ended_before_the_next_one_begins(start, tmp_path, end):
    node, tree = start(NAMES[0], AsyncWorker)
    start(NAMES[1], AsyncWorker)
    in_the_midst(tmp_path)
    with node.attached():
        end(node, tree)
    in_the_midst(tmp_path, 2)
    assert "two" not in noted(tmp_path)


@pytest.mark.parametrize("end", [stop_tree, stop_node, kill_leader])
@pytest.mark.parametrize(
    "worker", [WithTask, BesideTask, GreenWorker, OnThreadOfPool, InThread, Tree]
)
def test_a_successor_waits_for_work_that_its_leader_left_to_others(start, tmp_path, worker, end):
    node, tree = start(NAMES[0], worker)
    other, _ = start(NAMES[1], worker)
    in_the_midst(tmp_path)
    with other.attached() if end is stop_node else node.attached():
        end(node, tree)
    in_the_midst(tmp_path, 2)
    assert "two" not in noted(tmp_path)


@pytest.mark.parametrize("worker", [WithTask, GreenWorker])
def test_a_warning_says_that_work_left_to_others_takes_too_long(start, tmp_path, worker):
    node, _ = start(NAMES[0], worker, orphan_grace=0.1)
    in_the_midst(tmp_path)
    with node.attached(), capture_log() as log:
        process.exit(global_.whereis_name("witnessed"), "kill")
        eventually(lambda: "may run" in log, 10.0)
    assert "'witnessed'" in log.text


def test_a_name_that_is_released_during_the_report_of_an_orphan_is_reported_too(start, monkeypatch):
    node, _ = start(NAMES[0], orphan_grace=0.01)
    begun, done = threading.Event(), threading.Event()
    report = node.orphans._report

    def job():
        begun.set()
        done.wait(60)

    def report_and_release(proc, case, now, successors):
        report(proc, case, now, successors)
        if not case.names:
            node.orphans.names_released(proc.pid, proc.pid, ["witnessed"])

    monkeypatch.setattr(node.orphans, "_report", report_and_release)
    with node.attached(), capture_log() as log:
        pid = process.spawn(job)
        assert begun.wait(60)
        process.exit(pid, "kill")
        try:
            eventually(lambda: "may run" in log, 10.0)
        finally:
            done.set()


def test_a_leader_that_is_shut_down_has_its_time_for_a_task_as_well(start, tmp_path):
    node, tree = start(NAMES[0], WithTask, orphan_grace=0.01)
    start(NAMES[1], WithTask)
    in_the_midst(tmp_path)
    with node.attached():
        supervisor.stop(tree)
    in_the_midst(tmp_path, 2)
    assert "two" not in noted(tmp_path)


@pytest.mark.parametrize("end", [stop_tree, kill_leader])
@pytest.mark.parametrize("worker", [InGather, InWaitFor, InTaskGroup])
def test_a_successor_waits_for_a_thread_job_that_is_not_awaited_directly(
    start, tmp_path, worker, end
):
    node, tree = start(NAMES[0], worker)
    start(NAMES[1], worker)
    in_the_midst(tmp_path)
    with node.attached():
        end(node, tree)
    in_the_midst(tmp_path, 2)
    assert "two" not in noted(tmp_path)


def test_a_killed_leader_whose_task_has_ended_is_no_orphan(start, tmp_path):
    node, tree = start(NAMES[0], WithTask)
    start(NAMES[1], WithTask)
    in_the_midst(tmp_path)
    with node.attached():
        kill_leader(node, tree)
    in_the_midst(tmp_path, 2)
    assert eventually(lambda: not node.orphans)


def test_a_rolling_restart_of_three_nodes_has_one_job_all_the_time(start, tmp_path):
    nodes = [start(name)[0] for name in NAMES]
    for place, name in enumerate(NAMES):
        in_the_midst(tmp_path)
        nodes[place].stop()
        nodes[place], _ = start(name)
    in_the_midst(tmp_path, 2)
    assert "two" not in noted(tmp_path)


def test_one_warning_names_both_when_a_killed_leader_runs_on_for_too_long(start, tmp_path):
    node, _ = start(NAMES[0], orphan_grace=0.1)
    in_the_midst(tmp_path)
    with node.attached(), capture_log() as log:
        first = global_.whereis_name("witnessed")
        process.exit(first, "kill")
        assert process.alive(first)  # its name is taken while its code runs
        eventually(lambda: "both may run" in log, 10.0)
        second = global_.whereis_name("witnessed")
    lines = [line for line in log.text.splitlines() if "both may run" in line]
    assert len(lines) == 1
    assert repr(first) in lines[0]
    assert repr(second) in lines[0]


@pytest.mark.parametrize("standby", [True, False])
def test_a_node_that_stops_beside_a_killed_leader_says_that_both_may_run(
    start, tmp_path, standby, monkeypatch
):
    if not standby:  # the job must outlast the half second in which the node looks for a successor
        monkeypatch.setattr("tests.cluster.witnessed.JOB", 10.0)
    node, tree = start(NAMES[0], orphan_grace=0.05)
    if standby:
        start(NAMES[1])
    in_the_midst(tmp_path)
    with node.attached():
        first = global_.whereis_name("witnessed")
        process.exit(tree, "kill")
    with capture_log() as log:
        node.stop()
    lines = [line for line in log.text.splitlines() if repr(first) in line or "may run" in line]
    assert len(lines) == 1
    assert ("both may run" if standby else "are free, so another process may run") in lines[0]


class Stuck(GenServer):
    def init(self, arg):
        return Ok(arg)

    def handle_cast(self, request, events):
        begun, may_end = events
        begun.set()
        may_end.wait()


def test_a_killed_leader_has_its_grace_once_when_the_node_stops_as_well(tmp_path, monkeypatch):
    begun, may_end = threading.Event(), threading.Event()
    with start_node(NAMES[0], directory=tmp_path, orphan_grace=0.1) as node, node.attached():
        leader = gen_server.start(Stuck, (begun, may_end), name=Global("stuck"))
        gen_server.cast(leader, "block")
        begun.wait(10.0)
        process.exit(leader, "kill")
        eventually(lambda: node.orphans, 10.0)  # its name is free, and its code runs
        waits = []
        monkeypatch.setattr(ThreadProcess, "join_body", lambda _, seconds: waits.append(seconds))
        assert node.stop() == [leader]
        assert waits == [0.0]
        may_end.set()


APP = """
import os
from otpy import asgi, start_node
from tests.cluster.witnessed import Worker

async def app(scope, receive, send):
    raise RuntimeError("no requests here")

folder = os.environ["FOLDER"]
node = start_node(os.environ["NODE"], cookie="c" * 32, directory=folder + "/nodes")
application = asgi.Lifespan(app, [(Worker, folder)], strategy="one_for_one", node=node)
"""


def test_a_web_server_that_gets_sigterm_lets_its_job_end_first(tmp_path):
    (tmp_path / "served.py").write_text(APP)
    servers = []
    with ExitStack() as stack:
        for name in NAMES[:2]:
            command = [PYTHON, "-m", "uvicorn", "served:application", "--lifespan", "on"]
            command += ["--port", str(free_port()), "--app-dir", str(tmp_path)]
            root = os.getcwd()
            path = f"{root}:{os.environ.get('PYTHONPATH', '')}"
            env = os.environ | {"FOLDER": str(tmp_path), "NODE": name, "PYTHONPATH": path}
            servers.append(stack.enter_context(programs.running(command, env=env)))
            in_the_midst(tmp_path)
        servers[0].send_signal(signal.SIGTERM)
        in_the_midst(tmp_path, 2)
        assert servers[0].wait(20) in (0, -signal.SIGTERM)
        assert "two" not in noted(tmp_path)
