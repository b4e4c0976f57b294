"""The first process of ``otpy run``: signals, time limits and several nodes."""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading

import pytest

from otpy.testing import eventually
from otpy.tools.run._hangs import QUIET_TIME, StackReader
from otpy.tools.run.guardian import FAULTS, FORWARDED, StopRequests
from otpy.tools.run.stacks import places
from tests.tools.running import UNSHARE

UP = " runs shop:"  # the line of the log when a tree is up


def children_of(pid):
    """The child processes of a process, the oldest first."""
    with open(f"/proc/{pid}/task/{pid}/children") as file:
        return [int(child) for child in file.read().split()]


def as_first_process(run, *words):
    """Run a program as the first process of a container; return it and that process's id."""
    if shutil.which("unshare") is None or subprocess.run([*UNSHARE, "true"]).returncode:
        pytest.skip("needs unshare and the right to use it")
    program = run(*words, prefix=UNSHARE)
    # unshare itself ignores signals, so they are sent to its child.
    return program, eventually(lambda: children_of(program.child.pid))[0]


def test_run_06_c_code_that_locks_the_interpreter_is_killed_and_named(run):
    program = run("shop:locking", "--shutdown", "1")
    program.until("begins it")
    assert program.end(signal.SIGTERM) == 4
    assert re.search(
        r"killed after 1 s, .*: \S+/shop\.py, line \d+, in handle_info$", program.lines[-1]
    )


@pytest.mark.parametrize("numbers", [(signal.SIGTERM, signal.SIGINT), (signal.SIGQUIT,)])
def test_run_07_c_code_that_locks_the_interpreter_is_ended_at_once(run, numbers):
    program = run("shop:locking", "--shutdown", "60")
    program.until("begins it")
    for number in numbers:
        program.tell(number)
    assert program.end() - 128 in numbers  # two pending signals arrive in either order


def test_run_08_as_first_process_it_ends_c_code_that_locks_the_interpreter(run):
    program, first = as_first_process(run, "shop:locking", "--shutdown", "1")
    program.until("begins it")
    os.kill(first, signal.SIGTERM)
    assert program.end() == 4
    assert "in handle_info" in program.lines[-1]


def test_run_08_a_signal_before_the_program_is_loaded_is_logged(run):
    program = run("shop:one", fresh=True)
    eventually(lambda: children_of(program.child.pid))
    assert program.end(signal.SIGTERM) == 0
    assert "SIGTERM: stop" in program.text


def test_run_12_sigusr1_before_the_program_is_loaded_does_no_harm(run):
    program = run("shop:one", fresh=True)
    eventually(lambda: children_of(program.child.pid))
    program.tell(signal.SIGUSR1)
    program.until(UP)
    assert program.end(signal.SIGTERM) == 0


@pytest.mark.parametrize("nodes", ["1", "2"])
def test_run_05_a_signal_to_every_process_counts_once(run, nodes):
    """Ctrl-C in a terminal does that, and systemd."""
    program = run("shop:one", "--nodes", nodes, prefix=("setsid",))
    for _ in range(int(nodes)):
        program.until(UP)
    os.killpg(program.child.pid, signal.SIGINT)
    assert program.end() == 0, program.text
    assert "ends one" in program.text


@pytest.mark.parametrize(
    ("second", "after", "count"),
    [(signal.SIGTERM, 0.001, 1), (signal.SIGTERM, 0.3, 1), (signal.SIGINT, 0.001, 2)],
)
def test_run_05_the_two_signals_of_the_command_timeout_count_once(second, after, count):
    requests = StopRequests()
    requests.add(signal.SIGTERM, 100.0)
    requests.add(second, 100.0 + after)
    assert requests.count == count


def test_run_07_the_same_signal_again_ends_at_once_and_is_logged(run):
    program = run("shop:unstoppable", "--shutdown", "60")
    program.until(UP)
    eventually(lambda: program.child.send_signal(signal.SIGINT) or program.child.poll(), 30.0)
    # A further signal may end the guardian while it exits, which a shell shows as the same code.
    assert program.end() in (128 + signal.SIGINT, -signal.SIGINT)
    assert program.lines[-1] == "otpy run: killed at once because of SIGINT, the second signal"


def test_a_signal_to_a_guardian_that_exits_adds_nothing_to_the_last_line(run):
    code = (
        "import os, signal, sys; from otpy.tools.cli import main\n"
        "guardian, code = os.getpid(), main(sys.argv[3:])\n"
        "if os.getpid() == guardian: signal.raise_signal(signal.SIGTERM)\n"
        "sys.exit(code)"
    )
    program = run("shop:number", python=("-c", code))
    assert program.end() == 2
    assert program.lines[-1].startswith("otpy run: "), program.text


def test_run_05_a_signal_may_go_to_the_program_itself(run):
    program = run("shop:one")
    pid = int(program.until(UP).rpartition(" ")[2])
    assert children_of(program.child.pid) == [pid]
    os.kill(pid, signal.SIGTERM)
    assert program.end() == 0
    assert "ends one" in program.text


def test_run_08_a_signal_may_reach_any_thread(run, tmp_path):
    program = run("shop:striking")
    program.until(UP)
    (tmp_path / "go").touch()
    assert program.end() == 0, program.text


def test_a_program_ends_with_its_guardian(run):
    program = run("shop:unstoppable")
    program.until(UP)
    program.child.kill()
    program.end()  # returns when no process has the pipe open
    assert "stays it" not in program.text


def test_signals_to_processes_of_user_code_are_their_own(run):
    program = run("shop:forking")
    assert program.until("child ended with").endswith(str(-signal.SIGTERM))
    assert program.end(signal.SIGTERM) == 0


def test_run_10_a_program_that_is_killed_is_named_with_the_signal(run):
    program = run("shop:one")
    os.kill(int(program.until(UP).rpartition(" ")[2]), signal.SIGKILL)
    assert program.end() == 128 + signal.SIGKILL
    assert program.lines[-1] == "otpy run: the program was ended by SIGKILL"


def test_run_11_signals_are_passed_on_but_for_those_of_the_kernel():
    unhandled = {signal.SIGKILL, signal.SIGSTOP, signal.SIGCHLD}
    assert signal.valid_signals() - FORWARDED == unhandled | set(FAULTS)


def test_the_places_of_user_code_are_found_in_stacks():
    library = os.path.dirname(os.__file__)
    otpy = sys.modules["otpy"].__path__[0]
    stacks = f"""\
Thread 0x01 (most recent call first):
  File "{library}/re/__init__.py", line 166 in match
  File "/app/shop.py", line 12 in handle_info
  File "{otpy}/behaviours/_loop.py", line 552 in _run

Thread 0x02 (most recent call first):
  File "{library}/site-packages/zmq/sugar/poll.py", line 106 in poll
  File "{otpy}/distribution/zeromq.py", line 9 in run

Current thread 0x03 (most recent call first):
  File "{otpy}/tools/run/program.py", line 3 in _wait
  File "/usr/bin/otpy", line 8 in <module>
"""
    assert places(stacks) == "/app/shop.py, line 12, in handle_info"


def test_the_stacks_of_a_program_that_gets_the_processor_late_are_awaited(monkeypatch):
    read, write = os.pipe()
    late = threading.Timer(1.5 * QUIET_TIME, os.write, (write, b"stacks"))
    with open(read), open(write, "w"), monkeypatch.context() as patch:
        patch.setattr(os, "kill", lambda *_: late.start())
        reader = StackReader(None, read)
        reader.ask()
        found = reader.answer()
        late.join()
    assert found == "stacks"


# Several nodes.


def test_run_19_several_nodes_are_one_program(run):
    program = run("shop:one", "--nodes", "3", "--name", "app@127.0.0.1")
    pids = {}
    for _ in range(3):
        line = program.until(UP)
        pids[re.search(r"(app-\d)@", line)[1]] = int(line.rpartition(" ")[2])
    leader = re.search(r"begins one on (app-\d)@", program.text)[1]
    assert program.text.count("begins one") == 1
    os.kill(pids[leader], signal.SIGKILL)
    program.until("begins one", f"{leader}@127.0.0.1 runs")
    assert program.end(signal.SIGTERM) == 0, program.text


def test_run_19_a_file_may_be_named_like_a_module_of_python(run, tmp_path):
    (tmp_path / "queue.py").write_text("JOBS = []\n")
    program = run("shop:one", "--nodes", "2", python=("-P",))  # as the command ``otpy`` runs
    program.until(UP)
    program.until(UP)
    assert program.end(signal.SIGTERM) == 0, program.text


@pytest.mark.long
def test_run_19_a_tree_that_gives_up_again_and_again_ends_all_nodes(run):
    program = run("shop:crashing", "--nodes", "2", "--max-restarts", "0")
    assert program.end() == 1
    assert re.search(r"node \d ended with exit code 1, 4 times in a row: all", program.text)


def test_run_19_what_cannot_be_run_is_named_once(run):
    program = run("shop:missing", "--nodes", "3")
    assert program.end() == 2
    assert len(program.lines) == 1


def test_run_13_and_19_systemd_hears_that_all_nodes_are_ready(run, tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(60)
        program = run("shop:one", "--nodes", "2", NOTIFY_SOCKET=str(tmp_path / "notify"))
        heard = ""
        while "READY=1" not in heard:
            heard += systemd.recv(4096).decode() + "\n"
        program.until(UP)
        program.until(UP)
        while not re.search(r"STATUS=app-1@.* \| app-2@", heard):
            heard += systemd.recv(4096).decode() + "\n"
        assert heard.count("READY=1") == 1
    assert program.end(signal.SIGTERM) == 0
