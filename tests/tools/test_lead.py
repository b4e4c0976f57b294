"""``otpy lead``. ``tests/across/drills/test_one_copy.py`` takes it through faults."""

import os
import shutil
import signal
import socket
import subprocess
import urllib.error
import urllib.request
from contextlib import suppress
from pathlib import Path

import pytest

from otpy import Leader, election, gen_server
from otpy.testing import eventually
from tests.helpers import programs
from tests.helpers.os_processes import children_of, runs
from tests.helpers.ports import free_port
from tests.helpers.stopping import stop
from tests.helpers.waiting import until
from tests.peer.stoppers import CLEANS_UP, IGNORES
from tests.tools.leading import UP, descendants_of
from tests.tools.running import UNSHARE


def probe(port, path):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}") as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


@pytest.mark.always
def test_a_follower_is_healthy_and_starts_the_program_when_the_leaders_has_ended(
    hosts, journal, loop
):
    first = hosts.lead("a", "daily report", *loop)
    (program,) = eventually(journal.pids)
    port = free_port()
    second = hosts.lead("b", "daily report", "--ops", f"127.0.0.1:{port}", *loop)
    second.prints("follows in 'daily report'", UP)
    assert probe(port, "/readyz") == probe(port, "/problemz") == (200, "ok\n")
    assert "nobody" not in hosts.look("b", "ls")
    assert "elsewhere" in hosts.look("b", "names")
    assert f"`, OS process {program}:" in hosts.look("a", "tree")

    first.process.terminate()
    eventually(lambda: "signal" in journal.lines())
    journal.allow_end()
    assert "ERROR" not in first.ends(code=0)
    eventually(lambda: len(journal.pids()) == 2)
    assert journal.events() == ["ready", "signal", "clean", "ready"]


@pytest.mark.linux
def test_the_program_keeps_the_oom_score_of_its_service(hosts):
    copy = hosts.lead("a", "job", "--", "sh", "-c", "echo score $(cat /proc/$$/oom_score_adj).")
    copy.prints(f"score {int(Path('/proc/self/oom_score_adj').read_text())}.")


def test_everything_after_the_dashes_belongs_to_the_program(hosts):
    words = ["--help", "--", "--shutdown", "", " a b ", "--database=x"]
    script = 'printf "<%s>" "$@"; echo " token $OTPY_TOKEN"; exec sleep 600'
    copy = hosts.lead("a", "--shutdown", "3", "job", "--", "sh", "-c", script, "sh", *words)
    token = copy.satisfies(lambda text: text.partition("with token ")[2].split()[:1])[0]
    copy.prints("".join(f"<{word}>" for word in words) + f" token {token}\n")


@pytest.mark.parametrize("store", ["sqlite", "postgres", "mariadb", "redis"])
def test_it_competes_with_a_leader_of_the_same_name(
    hosts, journal, loop, database_servers, store, node
):
    name = f"competes-{os.getpid()}"
    if store != "sqlite":
        hosts.elect_in(database_servers(store))
    chosen = (election.Redis if store == "redis" else election.in_database)(name, hosts.url)
    rival = gen_server.start(type("Rival", (Leader,), {}, election=chosen), None)
    until(lambda: election.leader(chosen) == rival)
    copy = hosts.lead("a", name, *loop).prints("follows in")
    assert "nobody" not in hosts.look("a", "ls")
    assert journal.lines() == []
    gen_server.stop(rival)
    eventually(journal.pids)
    journal.allow_end()
    copy.ctrl_c().ends(code=0)


@pytest.mark.parametrize("code", [0, 3])
def test_a_program_that_keeps_ending_is_a_problem_until_it_recovers(hosts, code):
    port = free_port()
    script = f"[ -e mended ] && exec sleep 600; exit {code}"
    copy = hosts.lead("a", "job", "--ops", f"127.0.0.1:{port}", "--", "sh", "-c", script)
    copy.prints("has failed 3 times in a row", f"exited with code {code}")
    status, text = probe(port, "/problemz")
    assert (status, text.partition(",")[0]) == (503, "warning: child_failing of job of Supervisor")
    assert f"exited with code {code}" in hosts.look("a", "ls", code=1)
    assert probe(port, "/readyz")[0] == 200
    (hosts.folder / "mended").touch()
    until(lambda: probe(port, "/problemz")[0] == 200)


def test_another_host_takes_over_from_a_program_that_fails(hosts, journal, loop):
    hosts.lead("a", "job", "--", "false").prints("exited with code 1")
    hosts.lead("b", "job", *loop)
    eventually(journal.pids)


def test_the_program_gets_more_time_than_an_ordinary_child_and_keeps_the_lease(hosts, journal):
    script = CLEANS_UP.replace('until [ -e "$0.go" ]; do sleep 0.01; done', "sleep 6.5")
    words = ["job", "--shutdown", "60", "--", "sh", "-c", script, journal.path]
    first = hosts.lead("a", *words)
    eventually(journal.pids)
    hosts.lead("b", *words).prints("follows in")
    first.process.terminate()
    first.ends(code=0)
    eventually(lambda: len(journal.pids()) == 2)
    assert journal.events() == ["ready", "signal", "clean", "ready"]


def test_a_program_that_outlasts_the_deadline_is_killed_and_named(hosts, journal):
    copy = hosts.lead("a", "job", "--shutdown", "1", "--", "sh", "-c", IGNORES, journal.path)
    (program,) = eventually(journal.pids)
    copy.process.terminate()
    last = copy.ends(code=4).splitlines()[-1]
    assert last.startswith("otpy lead: killed after 1 s:")
    assert "sh -c" in last
    eventually(lambda: not runs(program))


# Where it runs.


def test_ctrl_c_in_a_terminal_reaches_the_program_as_one_sigterm(hosts, journal):
    script = CLEANS_UP.replace(" INT ", " ")
    copy = hosts.lead("a", "job", "--", "sh", "-c", script, journal.path, size=(24, 200))
    eventually(journal.pids)
    journal.allow_end()
    copy.press("\x03").ends(code=0)
    assert journal.events() == ["ready", "signal", "clean"]


@pytest.mark.linux
def test_it_is_the_first_process_of_a_container(hosts, journal, loop):
    if shutil.which("unshare") is None or subprocess.run([*UNSHARE, "true"]).returncode:
        pytest.skip("needs unshare and the right to use it")
    copy = hosts.lead("a", "job", *loop, prefix=UNSHARE)
    eventually(journal.pids)
    journal.allow_end()
    os.kill(*children_of(copy.process.pid), signal.SIGTERM)  # unshare itself ignores signals
    copy.ends(code=0)
    assert journal.events() == ["ready", "signal", "clean"]


@pytest.mark.linux
def test_under_systemd_it_reports_for_itself_and_lets_the_program_finish(hosts, journal):
    address = f"otpy-lead-{os.getpid()}"
    script = f'[ "$NOTIFY_SOCKET" ] && exit; {CLEANS_UP}'
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{address}")
        systemd.settimeout(programs.TIMEOUT)
        words = ["job", "--", "sh", "-c", script, journal.path]
        copy = hosts.lead("a", *words, variables={"NOTIFY_SOCKET": f"@{address}"})
        assert b"READY=1" in systemd.recv(4096)
        eventually(journal.pids)
        group = descendants_of(copy.process.pid)
        journal.allow_end()
        copy.process.terminate()
        copy.ends(code=0)
    assert not any(map(runs, group))  # with KillMode=mixed, the rest would be killed now
    assert journal.events() == ["ready", "signal", "clean"]


@pytest.mark.parametrize("drain", ["0", "2"])
def test_a_signal_to_every_process_causes_no_restart(hosts, journal, drain):
    script = 'echo "ready $$" >> "$0"; exec sleep 600'
    copy = hosts.lead("a", "job", "--drain", drain, "--", "sh", "-c", script, journal.path)
    copy.prints(UP)
    eventually(journal.pids)
    for pid in descendants_of(copy.process.pid):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
    copy.ends(code=0)
    assert journal.events() == ["ready"]


def test_a_signal_to_every_process_causes_no_overlap(hosts, journal, loop):
    first = hosts.lead("a", "job", "--shutdown", "60", *loop)
    (program,) = eventually(journal.pids)
    hosts.lead("b", "job", *loop).prints("follows in")
    everybody = descendants_of(first.process.pid)
    for pid in everybody[: everybody.index(program) + 1]:
        os.kill(pid, signal.SIGTERM)
    first.prints("SIGTERM: stopping")
    assert "job" in hosts.look("a", "ls", code=None).splitlines()[1].split()[-1]  # it still leads
    journal.allow_end()
    first.ends(code=0)
    eventually(lambda: len(journal.pids()) == 2)
    assert journal.events()[-2:] == ["clean", "ready"]


@pytest.mark.linux
@pytest.mark.parametrize("victims", ["guardian", "node", "fork server", "child", "all"])
def test_the_program_dies_with_any_of_the_os_processes_of_otpy(hosts, journal, victims):
    script = f'[ "$1" = all ] || sh -c "$2" "$0" & {IGNORES}'
    copy = hosts.lead("a", "job", "--", "sh", "-c", script, journal.path, victims, IGNORES)
    pids = eventually(lambda: len(pids := journal.pids()) == 1 + (victims != "all") and pids)
    own = descendants_of(copy.process.pid)[:4]
    if victims == "all":
        stop(*own)
    else:
        own = [own[["guardian", "node", "fork server", "child"].index(victims)]]
    for pid in reversed(own):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    eventually(lambda: not any(map(runs, pids)))


# Mistakes.


@pytest.mark.parametrize(
    ("words", "url", "text"),
    [
        ("job -- true", None, "OTPY_ELECTION is not set; set it to the URL of a PostgreSQL"),
        ("job -- true", " ", "OTPY_ELECTION is empty"),
        ("job -- true", "amqp://app:hunter2@queue", "OTPY_ELECTION='amqp://...'; expected the URL"),
        ("job -- true", "sqlite:///:memory:", "that all copies share"),
        ("job --database postgres://app:hunter2@db -- true", "", "ps would show it; set OTPY_ELEC"),
        ("postgres://app:hunter2@db -- true", "", "put the URL into OTPY_ELECTION"),
        ("job celery -A shop beat", "", "expected -- and then a program"),
        ("job --", "", "expected -- and then a program"),
        ("-- true", "", "expected NAME"),
        ("job celery -- beat", "", "'celery' is one word too many; expected a single NAME"),
        ("job --shutdwn 3 -- true", "", "did you mean --shutdown?"),
    ],
)
def test_a_wrong_command_line_ends_it_with_one_line(hosts, words, url, text):
    copy = hosts.lead("a", *words.split(), variables={"OTPY_ELECTION": url})
    (line,) = copy.ends(code=2).splitlines()
    assert line.startswith("otpy lead: ")
    assert text in line
    assert "hunter2" not in line


@pytest.mark.parametrize(
    ("program", "script", "mode", "text"),
    [
        ("no-such-program", "", 0o755, "'no-such-program' is not on the PATH; install it"),
        ("./other.sh", "", 0o755, "other.sh does not exist"),
        ("job.sh", "#!/bin/sh\n", 0o755, "did you mean ./job.sh?"),
        ("./a", "", 0o755, "./a is a folder"),
        ("./job.sh", "#!/bin/sh\n", 0o644, "run: chmod +x ./job.sh"),
        ("./job.sh", "echo hello\n", 0o755, "does not begin with #!"),
        ("./job.sh", "#!/bin/sh\r\n", 0o755, "has the line ends of Windows"),
        ("./job.sh", "#!/old/venv/bin/python\n", 0o755, "needs the interpreter /old/venv/bin/py"),
        ("celery -A shop beat", "", 0o755, "did you mean: -- celery -A shop beat"),
        ("QUEUE=mail", "", 0o755, "did you mean: -- env QUEUE=mail"),
        ("--once", "", 0o755, "options before --"),
    ],
)
def test_a_program_that_cannot_run_ends_it_before_any_election(hosts, program, script, mode, text):
    (file := hosts.folder / "job.sh").write_bytes(script.encode())
    file.chmod(mode)
    (line,) = hosts.lead("a", "job", "--", program).ends(code=3).splitlines()
    assert text in line
    assert not (hosts.folder / "elections.db").exists()


@pytest.mark.parametrize(
    ("scheme", "driver", "extra"),
    [("postgresql", "psycopg", "postgres"), ("mysql", "pymysql", "mysql"), ("redis",) * 3],
)
def test_a_missing_driver_ends_it_with_the_remedy(hosts, scheme, driver, extra):
    (hosts.folder / f"{driver}.py").write_text("raise ImportError('it is not installed')")
    url = f"{scheme}://app@127.0.0.1:{free_port()}/0"
    copy = hosts.lead("a", "job", "--", "true", variables={"OTPY_ELECTION": url})
    (line,) = copy.ends(code=3).splitlines()
    assert f"pip install 'otpy-actors[{extra}]'" in line
