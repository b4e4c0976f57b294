"""What a ``Command`` starts is stopped and killed with it, wherever it has gone."""

import logging
import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

from otpy import Command, process, supervisor
from otpy._system import descendants
from otpy.peer import _sweeps
from otpy.testing import eventually
from tests.helpers import programs
from tests.helpers.os_processes import all_processes, runs
from tests.helpers.stopping import stop
from tests.peer.stoppers import CLEANS_UP, IGNORES, Journal, Runs

pytestmark = pytest.mark.linux
# Debian's cron starts a job in a new session, and PAM resets its limits.
AS_CRON_DOES = 'setsid prlimit --locks=unlimited sh -c "$1" "$0"'


@pytest.fixture
def journal(tmp_path):
    return Journal(tmp_path / "journal")


def command(script, journal, job="", **options):
    args = ["sh", "-c", script, journal, job]
    return supervisor.child_spec((Command, args), id="command", restart="temporary", **options)


def parent_of(pid):
    return next(one.parent for one in all_processes() if one.pid == pid)


def exists(pid):
    return Path(f"/proc/{pid}").exists()


def start_daemon(journal):
    subprocess.run(["sh", "-c", f"{AS_CRON_DOES} &", journal.path, IGNORES], check=True)
    time.sleep(600)


@pytest.fixture
def neighbours(forks, tmp_path):
    """The daemons of another command and of an isolated task, in this order."""
    journal = Journal(tmp_path / "neighbours")
    other = command(f"({AS_CRON_DOES} &); exec sleep 600", journal, IGNORES, shutdown=0.01)
    top = supervisor.start_link([other])
    eventually(journal.pids)
    task = supervisor.child_spec((Runs, (start_daemon, journal)), shutdown="brutal_kill")
    supervisor.start_child(top, task)
    eventually(lambda: len(journal.pids()) == 2)
    eventually(lambda: parent_of(journal.pids()[1]) == forks.pid)
    yield journal.pids()
    supervisor.stop(top)
    eventually(lambda: not any(map(runs, journal.pids())))


@pytest.mark.every_case
@pytest.mark.parametrize(
    "script", [f"({AS_CRON_DOES}; true) & wait", f"({AS_CRON_DOES} &); exec sleep 600"]
)
def test_a_job_in_its_own_session_gets_the_signal_and_is_awaited(neighbours, journal, script):
    top = supervisor.start_link([command(script, journal, CLEANS_UP)])
    (job,) = eventually(journal.pids)
    journal.allow_end()
    supervisor.stop(top)
    assert journal.events() == ["ready", "signal", "clean"]
    assert not exists(job)
    assert all(map(runs, neighbours))


def test_sigint_reaches_the_foreground_job_of_a_script(journal):
    class Interrupted(Command, stop_signal=signal.SIGINT, shutdown=30):
        pass

    script = ["sh", "-c", 'sh -c "$1" "$0"; true', journal, CLEANS_UP]
    top = supervisor.start_link([(Interrupted, script)])
    eventually(journal.pids)
    journal.allow_end()
    supervisor.stop(top)
    assert journal.events() == ["ready", "signal", "clean"]


@pytest.mark.every_case
@pytest.mark.parametrize("end", ["late", "exit", "kill", "frozen parent", "killed parent"])
def test_such_a_job_has_gone_when_its_command_is_down(neighbours, journal, end):
    script = f'{AS_CRON_DOES} & until [ -e "$0.go" ]; do sleep 0.01; done'
    top = supervisor.start_link([command(script, journal, IGNORES, shutdown=0.1)])
    (job,) = eventually(journal.pids)
    (child,) = supervisor.which_children(top)
    process.monitor(child.pid)
    match end:
        case "late":
            supervisor.terminate_child(top, "command")
        case "exit":
            journal.allow_end()
        case "kill":
            process.exit(child.pid, "kill")
        case "frozen parent":
            stop(parent_of(parent_of(job)))
            supervisor.terminate_child(top, "command")
        case "killed parent":
            os.kill(parent_of(parent_of(job)), signal.SIGKILL)
    process.receive(timeout=30)
    assert not exists(job)
    assert all(map(runs, neighbours[:1] if end == "killed parent" else neighbours))


def test_such_a_job_does_not_outlive_the_fork_server(node, journal):
    top = supervisor.start_link([command(f"{AS_CRON_DOES} & wait", journal, IGNORES)])
    (job,) = eventually(journal.pids)
    process.monitor(supervisor.which_children(top)[0].pid)
    os.kill(parent_of(parent_of(parent_of(job))), signal.SIGKILL)
    assert process.receive(timeout=30).reason.type == "ForkServerEnded"
    assert not runs(job)


def test_a_job_that_keeps_moving_to_a_new_pid_is_killed(neighbours, journal):
    import fcntl

    hops = 'hop() { [ $1 -lt 20000 ] && hop $(($1 + 1)) & }; echo "ready $$" >> "$0"; hop 0'
    script = f'exec 9>> "$0"; flock 9; {AS_CRON_DOES}; exec sleep 600'
    top = supervisor.start_link([command(script, journal, hops)])
    eventually(journal.pids)
    (child,) = supervisor.which_children(top)
    process.monitor(child.pid)
    process.exit(child.pid, "kill")
    process.receive(timeout=30)
    with journal.path.open() as file:  # each process of the job inherits the lock
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_a_script_can_wait_for_its_daemon_to_vanish_before_and_during_its_stop(forks, journal):
    script = """
    begin() { daemon=$(setsid sleep 600 > /dev/null & echo $!); }
    end() { kill -9 $daemon; while kill -0 $daemon 2> /dev/null; do sleep 0.01; done; }
    begin; end; begin
    trap 'end; echo clean >> "$0"; exit 0' TERM
    echo "ready $$" >> "$0"
    while :; do sleep 0.01; done
    """
    top = supervisor.start_link([command(script, journal)])
    eventually(journal.pids)
    supervisor.stop(top)
    assert journal.events() == ["ready", "clean"]


def test_a_script_that_dies_of_a_signal_is_advised_to_use_exec(forks, journal, caplog):
    caplog.set_level(logging.INFO, "otpy.peer")
    supervisor.start_link([command("sleep 600 & kill -HUP $$", journal)])
    eventually(lambda: "start its program with exec" in caplog.text)


def test_a_program_may_signal_its_own_group(forks, journal):
    journal.allow_end()
    top = supervisor.start_link([command(f"trap '' HUP; kill -HUP 0; {CLEANS_UP}", journal)])
    eventually(journal.pids)
    supervisor.stop(top)
    assert journal.events() == ["ready", "signal", "clean"]


@pytest.mark.every_case
@pytest.mark.parametrize("script", ['exec sh -c "$1" "$0"', 'sh -c "$1" "$0"; true'])
@pytest.mark.parametrize(
    ("clean_up", "level", "text"),
    [
        *(
            (f"kill -{name} $$", "WARNING", f"was ended by SIG{name}")
            for name in ("SEGV", "BUS", "ILL", "FPE", "ABRT")
        ),
        ("kill -PIPE $$", "INFO", "was ended by SIGPIPE"),
        ("exit 73", "INFO", "exited with code 73"),
        ("exit 143", "INFO", "exited with code 143"),
        ("exit 0", None, None),
        ("trap - TERM; kill $$", None, None),
    ],
)
def test_a_failed_clean_up_is_logged(forks, journal, caplog, script, clean_up, level, text):
    caplog.set_level(logging.INFO, "otpy.peer")
    job = "ulimit -c 0;" + IGNORES.replace("''", f"'{clean_up}'")
    top = supervisor.start_link([command(script, journal, job)])
    eventually(journal.pids)
    supervisor.stop(top)
    logged = [one for one in caplog.records if "runs as OS process" not in one.getMessage()]
    assert [one.levelname for one in logged] == ([level] if level else [])
    assert all(text in one.getMessage() for one in logged)


def test_a_command_in_a_tree_is_killed_before_its_node_if_memory_runs_out(forks, journal):
    supervisor.start_link([command('cat /proc/self/oom_score_adj >> "$0"', journal)])
    own = int(Path("/proc/self/oom_score_adj").read_text())
    assert eventually(journal.lines) == [str(max(500, own))]


def test_a_process_that_outlasts_its_kill_is_named_too(monkeypatch):
    monkeypatch.setattr(descendants, "send", lambda pid, number: True)  # as in a read from NFS
    with programs.running(["cat"], stdin=subprocess.PIPE) as stuck:
        eventually(lambda: Path(f"/proc/{stuck.pid}/comm").read_text() == "cat\n")
        survivors = _sweeps.Sweep(os.getpid(), lambda pid: pid != stuck.pid).finish()
    text = _sweeps.survivors_text(survivors)
    assert f"OS process {stuck.pid} (cat)" in text
    assert "SIGKILL had no effect" in text
