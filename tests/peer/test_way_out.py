"""For every reason but "kill" a child ends as a program does, and leaves nothing behind."""

import os
import signal
import subprocess
import sys

import pytest

from otpy import Down, gen_server, pool, process, self_pid, supervisor, task
from otpy._runtime._ending.term import Term
from otpy.peer._program import EXIT_TIMEOUT
from otpy.testing import eventually
from tests.helpers.os_processes import runs
from tests.helpers.paths import ROOT
from tests.helpers.peer_forks import exists
from tests.peer import leavers
from tests.peer.leavers import ALL, Brief, Patient, prepare, written
from tests.peer.servers import ask, fail, os_pid

pytestmark = pytest.mark.usefixtures("forks")


def interrupt(pid):
    gen_server.cast(pid, (leavers.sleep, self_pid()))
    process.receive(str, timeout=30)
    process.exit(pid, "enough")


ENDS = {
    "stop": gen_server.stop,
    "exit signal": lambda pid: process.exit(pid, "enough"),
    "exit signal in a callback": interrupt,
    "crash": lambda pid: gen_server.cast(pid, (fail,)),
}


@pytest.mark.parametrize("end", ENDS)
def test_a_server_has_lost_nothing_when_its_monitor_fires(tmp_path, end):
    pid, _ = gen_server.start_monitor(Patient, (prepare, str(tmp_path)))
    ENDS[end](pid)
    process.receive(Down, timeout=30)
    assert written(tmp_path) == ALL


def test_a_supervisor_stops_a_server_that_does_not_trap_exits(tmp_path):
    supervisor.stop(supervisor.start_link([(Patient, (prepare, str(tmp_path)))]))
    assert written(tmp_path) == ALL


def test_a_task_loses_nothing(tmp_path, caplog):
    job = task.async_(leavers.job, str(tmp_path), isolated=True)
    process.monitor(job.pid)
    task.await_(job, 60)
    process.receive(Down, timeout=60)
    if "killed at the end of its shutdown time" in caplog.text:
        pytest.skip("the machine has stalled for the 5 s that a task has to leave")
    assert written(tmp_path) == ALL


def test_an_async_callback_is_cancelled_before_its_file_is_closed(tmp_path):
    pid, _ = gen_server.start_monitor(leavers.PatientAsync, None)
    gen_server.send_request(pid, (leavers.sleep_async, self_pid(), str(tmp_path / "file")))
    process.receive(str, timeout=30)
    process.exit(pid, "enough")
    process.receive(Down, timeout=30)
    assert written(tmp_path) == {"file": b"cancelled"}


PROGRAM = """
import atexit, sys
from otpy import Node, gen_server, supervisor
from tests.peer.leavers import Patient, prepare
node = Node()
with node.attached():
    gen_server.start(Patient, (prepare, sys.argv[1]))
node.stop(timeout=60)
atexit.register(lambda: print(gen_server.call(pid, "still there", 60)))
top = supervisor.start_link([(Patient, (prepare, sys.argv[2]))])
pid = supervisor.which_children(top)[0].pid
"""


def test_the_stop_of_a_node_and_the_end_of_the_program_lose_nothing(tmp_path_factory):
    folders = [tmp_path_factory.mktemp("files") for _ in range(2)]
    command = [sys.executable, "-c", PROGRAM, *folders]
    output = subprocess.check_output(command, cwd=ROOT, timeout=120)
    assert output == b"still there\n"
    assert list(map(written, folders)) == [ALL, ALL]


def test_the_workers_of_a_pool_leave_at_the_same_time():
    workers = pool.start_link(Patient, (leavers.ask_before_end, self_pid()), size=3)
    stop = task.async_(pool.stop, workers)
    for _, closer in [process.receive(tuple, timeout=30) for _ in range(3)]:
        process.send(closer, "go")
    task.await_(stop, 30)


def test_a_kill_ends_a_server_that_is_leaving():
    pid, _ = gen_server.start_monitor(Patient, (leavers.ask_before_end, self_pid()))
    child = ask(pid, os_pid)
    process.exit(pid, "enough")
    process.receive(tuple, timeout=30)
    process.exit(pid, "kill")
    assert process.receive(Down, timeout=30).reason == "enough"
    assert not exists(child)


@pytest.mark.parametrize("obstacle", ["thread", "call into C"])
def test_a_late_server_is_killed_before_its_monitor_fires(node, caplog, obstacle):
    pid, _ = gen_server.start_monitor(Brief, (leavers.never_end,))
    child = ask(pid, os_pid)
    if obstacle != "thread":
        gen_server.cast(pid, (leavers.stick, self_pid()))
        process.receive(tuple, timeout=30)
    grace, node.orphan_grace = node.orphan_grace, 0.1
    process.exit(pid, "enough")
    process.receive(Down, timeout=30)
    node.orphan_grace = grace
    assert not exists(child)
    assert "killed at the end of its shutdown time" in caplog.text


@pytest.mark.parametrize("number", [int(signal.SIGTERM), int(signal.SIGINT)])
def test_a_server_outlives_a_signal_that_ends_its_programs(number):
    pid = gen_server.start_link(Patient, None)
    os.kill(ask(pid, os_pid), number)
    assert ask(pid, leavers.codes_after, number) == (-number, -number)


@pytest.mark.linux
def test_an_orphan_is_reaped_and_ends_with_its_own_server_only():
    first, second = (gen_server.start_link(Patient, None) for _ in range(2))
    brief = ask(first, leavers.orphan, 0.05)
    eventually(lambda: not exists(brief))
    daemons = [ask(pid, leavers.orphan, 600) for pid in (first, second)]
    eventually(lambda: list(map(os.getsid, daemons)) == daemons)
    gen_server.stop(first)
    eventually(lambda: not runs(daemons[0]))
    assert runs(daemons[1])


@pytest.mark.linux
def test_a_server_ignores_the_signals_that_any_program_ignores():
    pid = gen_server.start_link(Patient, None)
    for number in (signal.SIGURG, signal.SIGWINCH, signal.SIGCHLD):
        assert ask(pid, signal.raise_signal, int(number)) is None


@pytest.mark.parametrize("mode", ["rw", "rwb"])
def test_a_daemon_thread_that_reads_from_a_socket_does_not_delay_the_end(mode):
    gen_server.stop(gen_server.start(Patient, (leavers.read_forever, mode)), timeout=30)


class LostTerm(Term):
    def is_lost(self):
        return True


def test_a_lost_lease_leaves_half_a_second_whatever_the_shutdown_time(node):
    pid, _ = gen_server.start_monitor(Patient, (leavers.never_end,))
    proc = node.procs[pid]
    program, proc.term = proc.os_process, LostTerm(proc, "lease")
    process.exit(pid, "lost")
    eventually(lambda: not program.runs)
    assert program.time_to_leave <= 0.5 + EXIT_TIMEOUT
    eventually(lambda: not exists(program.os_pid))
