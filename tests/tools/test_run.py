"""``otpy run``: a supervision tree as a program, on real processes."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import urllib.error
import urllib.request

import pytest

from otpy.tools.run.options import OPTIONS
from tests.helpers.ports import free_port
from tests.helpers.waiting import until

UP = " runs shop:"  # the line of the log when the tree is up


def get(port, page):
    """The code and the text of a probe."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/{page}", timeout=5) as answer:
            return answer.status, answer.read().decode().strip()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode().strip()
    except OSError:
        return 0, ""


@pytest.mark.parametrize(
    ("name", "child"),
    [
        ("children", "second"),
        ("Tree", "in a tree"),
        ("App", "in an application"),
        ("make", "second"),
        ("singleton", "it"),
    ],
)
def test_run_01_each_kind_of_target_runs_and_stops(run, name, child):
    program = run(f"shop:{name}", fresh=True)
    program.until(f"begins {child}")
    program.until(UP)
    assert program.end(signal.SIGTERM) == 0, program.text
    assert f"ends {child}" in program.text


@pytest.mark.parametrize(
    ("target", "told"),
    [
        ("nowhere:x", "there is no module 'nowhere' in"),
        (
            "shop:missing",
            "shop has no 'missing'; it has Tree, Configured, App, Job, ",
        ),
        ("shop:number", "shop:number is 3; expected a list of children"),
        ("shop:needs", "expected a list of children"),
        ("shop:makes_nothing", "shop:makes_nothing() returned 7; expected a list"),
        ("/app/shop.py:children", "in its folder, give its module: shop:children"),
        ("shop.py", "'shop.py' is a file; give its module: shop:NAME"),
        ("shop", "'shop': expected MODULE:NAME"),
    ],
)
def test_run_02_what_cannot_be_run_is_named_in_one_line(run, target, told):
    program = run(target, "--log-level", "critical")
    assert program.end() == 2
    (line,) = program.lines
    assert line.startswith("otpy run: ")
    assert told in line


def test_run_02_an_exception_in_the_module_shows_its_traceback(run, tmp_path):
    (tmp_path / "bad.py").write_text("def fail():\n    import not_installed\nfail()\n")
    program = run("bad:children")
    assert program.end() == 3
    assert "line 2, in fail" in program.text
    assert "No module named 'not_installed'" in program.text


def test_run_03_options_reach_the_node_and_the_supervisor(run):
    port = free_port()
    program = run("shop:one", "--name", "shop@127.0.0.1", "--port", str(port))
    program.until("begins one on shop@127.0.0.1")
    with socket.create_connection(("127.0.0.1", port)):
        pass
    program.until(UP)
    assert program.end(signal.SIGTERM) == 0
    assert run("shop:crashing", "--max-restarts", "0").end() == 1
    assert run("shop:Tree", "--strategy", "one_for_all", "--log-level", "critical").end() == 2


def test_run_03_the_node_listens_on_the_given_address_and_keeps_its_state_there(run, tmp_path):
    port, state = free_port(), tmp_path / "state"
    program = run(
        *("shop:voted", "--name", "shop@127.0.0.1", "--host", "127.0.0.2", "--port", str(port)),
        *("--state-dir", str(state)),
    )
    program.until("begins it")
    with socket.create_connection(("127.0.0.2", port)):
        pass
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port))
    assert list(state.iterdir())
    assert program.end(signal.SIGTERM) == 0


def test_run_03_restarts_count_within_the_given_period(run):
    # Each restart is forgotten before the next, so the tree never gives up.
    program = run("shop:crashing", "--max-restarts", "1", "--max-seconds", "0.000001")
    for _ in range(5):
        program.until("terminated")
    assert program.end(signal.SIGTERM) == 0


def test_run_04_each_option_has_a_variable_and_the_option_wins(run):
    program = run("shop:one", OTPY_NAME="from_variable@127.0.0.1")
    program.until("begins one on from_variable@127.0.0.1")
    other = run("shop:one", "--name", "given@127.0.0.1", OTPY_NAME="x@127.0.0.1")
    other.until("given@127.0.0.1 runs")
    wrong = run("shop:one", OTPY_SHUTDOWN="soon")
    assert wrong.end() == 2
    assert wrong.text == "otpy run: OTPY_SHUTDOWN=soon: expected seconds, as in 8 or 0.5"
    told = subprocess.run(
        [sys.executable, "-m", "otpy.tools.cli", "run", "--help"], capture_output=True, text=True
    ).stdout
    options = set(re.findall(r"^  (--[a-z-]+) ", told, re.MULTILINE))
    assert options == {option.flag for option in OPTIONS}
    for option in options:
        assert f"[OTPY_{option[2:].replace('-', '_').upper()}]" in re.sub(r"\s+", " ", told)
    assert "--cookie" not in told


def test_run_05_terminate_runs_in_a_server_that_does_not_trap_exits(run):
    program = run("shop:plain")
    program.until("begins it", UP)
    assert program.end(signal.SIGTERM) == 0
    assert "ends it" in program.text


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_run_05_a_signal_stops_the_latest_child_first(run, number):
    program = run("shop:children")
    program.until(UP)
    assert program.end(number) == 0
    ends = [line for line in program.lines if line.startswith("ends")]
    assert ends == ["ends second", "ends first"]


def test_run_05_and_obet_13_leadership_is_handed_over(run):
    first, second = (run("shop:one", "--name", f"{short}@127.0.0.1") for short in "ab")
    first.until(UP)
    second.until(UP)
    leader, other = (first, second) if "begins one" in first.text else (second, first)
    assert "begins one" not in other.text
    assert leader.end(signal.SIGTERM) == 0
    assert "ends one" in leader.text
    other.until("begins one")
    assert other.end(signal.SIGTERM) == 0


def test_run_06_what_runs_on_is_killed_and_named(run):
    program = run("shop:unstoppable", "--shutdown", "1")
    program.until(UP)
    assert program.end(signal.SIGTERM) == 4
    assert "stays it" in program.text
    assert re.search(r"otpy run: killed after 1 s: .*Unstoppable", program.lines[-1])


@pytest.mark.parametrize(
    ("name", "named"), [("blocked", "shop.Blocked"), ("blocked_loop", "shop.BlockedLoop")]
)
def test_run_06_a_job_cut_off_at_its_own_limit_is_named(run, name, named):
    program = run(f"shop:{name}", "--shutdown", "2", "--log-level", "critical")
    program.until("begins it")
    assert program.end(signal.SIGTERM) == 4
    assert program.lines[-1].startswith(f"otpy run: killed child {named}"), program.text
    assert program.lines[-1].endswith("after 0.2 s, its own limit")


@pytest.mark.parametrize("name", ["patient", "PatientApp"])
def test_run_06_what_waits_in_its_terminate_is_named(run, name):
    program = run(f"shop:{name}", "--shutdown", "3")
    program.until("begins it", UP)
    assert program.end(signal.SIGTERM) == 4
    assert re.search(r"otpy run: killed after 3 s: .*shop\.Patient", program.lines[-1])
    assert "did not stop within 0.1 s" not in program.text


def test_run_07_a_second_signal_ends_at_once(run):
    program = run("shop:unstoppable", "--shutdown", "60")
    program.until(UP)
    program.tell(signal.SIGTERM)
    program.until("stays it")
    assert program.end(signal.SIGINT) == 128 + signal.SIGINT
    other = run("shop:unstoppable", "--shutdown", "60")
    other.until(UP)
    assert other.end(signal.SIGQUIT) == 128 + signal.SIGQUIT
    assert "stays it" not in other.text


def test_the_last_line_names_the_process_that_held_the_stop_up(run):
    program = run("shop:held_up", "--shutdown", "3")
    program.until("begins after", UP)
    assert program.end(signal.SIGTERM) == 4
    assert re.search(
        r"killed after 3 s: \S+ \(shop\.Patient\), for which 1 more waited$",
        program.lines[-1],
    )
    assert "terminating" not in program.text, "a killed process is no news"


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGQUIT])
def test_run_07_a_shell_script_that_ignores_signals_does_not_pass_that_on(run, number):
    program = run("shop:children", prefix=("sh", "-c", "trap '' INT QUIT; exec \"$@\"", "sh"))
    program.until(UP)
    assert program.end(number) == (0 if number == signal.SIGINT else 128 + signal.SIGQUIT)


def test_run_08_a_signal_stops_a_tree_that_computes(run):
    program = run("shop:busy", "--shutdown", "2")
    program.until("computes", UP)
    assert program.end(signal.SIGTERM) == 4
    assert "killed after 2 s" in program.lines[-1]


def test_run_08_a_child_that_hangs_in_its_init_leaves_the_others_time_to_stop(run):
    program = run("shop:slow", "--shutdown", "2")
    program.until("starts it")
    assert program.end(signal.SIGTERM) == 4
    assert "ends first" in program.text
    assert program.lines[-1].endswith("(shop.Slow), which was still starting")


def test_run_08_a_log_handler_that_hangs_does_not_keep_it_from_stopping(run, tmp_path):
    (tmp_path / "hanging.py").write_text(
        "import logging, time\n"
        "from shop import children\n"
        "class Hanging(logging.Handler):\n"
        "    def emit(self, record):\n"
        "        if 'stopping' in record.getMessage():\n"
        "            time.sleep(60)\n"
        "logging.getLogger().addHandler(Hanging())\n"
    )
    program = run("hanging:children")
    program.until(" runs hanging:")
    assert program.end(signal.SIGTERM) == 0, program.text
    assert "ends first" in program.text


@pytest.mark.parametrize("name", ["one", "App", "chief", "elected"])
def test_run_09_and_16_a_draining_program_answers_and_takes_no_leadership(run, name):
    port = free_port()
    leader = run(f"shop:{name}", "--name", "a@127.0.0.1")
    leader.until(UP)
    options = ("--drain", "3", "--ops", f"127.0.0.1:{port}")
    waiting = run(f"shop:{name}", "--name", "b@127.0.0.1", *options)
    waiting.until(UP)
    assert get(port, "readyz") == (200, "ok")
    waiting.tell(signal.SIGTERM)
    waiting.until("draining for 3 s")
    assert get(port, "readyz") == (503, "it stops")
    assert leader.end(signal.SIGTERM) == 0
    assert waiting.end() == 0
    assert "begins" not in waiting.text


def test_a_program_takes_no_leadership_while_a_slow_child_stops(run, tmp_path):
    leader = run("shop:flushing", "--name", "a@127.0.0.1")
    leader.until("begins elected")
    stopping = run("shop:flushing", "--name", "b@127.0.0.1", "--shutdown", "30")
    stopping.until(UP)
    stopping.tell(signal.SIGTERM)
    stopping.until("flushes")
    leader.tell(signal.SIGKILL)
    stopping.until("does not take over the name")
    successor = run("shop:flushing", "--name", "c@127.0.0.1")
    successor.until("begins one", "begins chief", "begins elected")
    (tmp_path / "flushed").touch()
    assert stopping.end() == 0
    assert "begins" not in stopping.text


def test_run_10_the_last_line_says_which_child_ended_the_tree(run):
    program = run("shop:crashing")
    assert program.end() == 1
    assert re.search(r"ended by itself: child .*lost the database", program.lines[-1])


def test_run_10_the_last_line_says_why_it_did_not_start(run, tmp_path):
    program = run("shop:broken")
    assert program.end() == 3
    assert re.search(r"shop:broken did not start: child .*no database", program.lines[-1])
    assert "ends first" in program.text
    run("shop:one", "--name", "a@127.0.0.1").until(UP)
    taken = run("shop:one", "--name", "a@127.0.0.1")
    assert taken.end() == 3
    assert "a@127.0.0.1 runs already" in taken.lines[-1]
    with socket.create_server(("127.0.0.1", 0)) as busy:
        port = busy.getsockname()[1]
        for option in (("--port", str(port)), ("--ops", f"127.0.0.1:{port}")):
            refused = run("shop:one", *option)
            assert refused.end() == 3
            assert str(port) in refused.lines[-1]
    lonely = run("shop:one", "--name", "b@127.0.0.1", "--min-nodes", "5", "--ready-timeout", "0.1")
    assert lonely.end() == 3
    assert "5" in lonely.lines[-1]


@pytest.mark.parametrize(
    ("name", "why"),
    [
        ("wordy", "child shop.Wordy: (LookupError) no database at db:5432"),
        ("deep", "child shop.Broken: (LookupError) no database"),
        ("forgetful", "child shop.Forgetful: init returned None; expected Ok(state)"),
        ("same", "child 'second': its name 'orders' belongs to <"),
    ],
)
def test_run_10_the_last_line_names_the_cause_in_full(run, name, why):
    program = run(f"shop:{name}", "--log-level", "critical")
    assert program.end() == 3
    assert program.lines[-1].startswith(f"otpy run: shop:{name} did not start: {why}")


def test_run_10_the_exit_code_does_not_depend_on_logging(run, tmp_path):
    (tmp_path / "quiet.py").write_text(
        "import logging.config\n"
        "logging.config.dictConfig({'version': 1, 'root': {'level': 'CRITICAL'}})\n"
        "from shop import crashing\n"
    )
    program = run("quiet:crashing")
    assert program.end() == 1
    assert "lost the database" in program.lines[-1]


def test_run_10_a_tree_that_has_finished_is_no_failure(run):
    program = run("shop:Job")
    assert program.end() == 0, program.text


def test_run_11_as_first_process_it_collects_orphans(run):
    unshare = ("unshare", "--pid", "--fork", "--mount-proc", "--kill-child")
    if shutil.which("unshare") is None or subprocess.run([*unshare, "true"]).returncode:
        pytest.skip("needs unshare and the right to use it")
    program = run("shop:orphans", prefix=unshare)
    program.until("zombies", UP)
    assert "code 7 zombies 0 pid 2" in program.lines
    # unshare itself ignores the signal, so it is sent from within.
    inner = subprocess.run(
        ["pgrep", "-P", str(program.child.pid)], capture_output=True, text=True, check=True
    )
    os.kill(int(inner.stdout), signal.SIGTERM)
    assert program.end() == 0, program.text
    assert "SIGTERM: stopping" in program.text


def test_the_log_shows_the_steps_of_the_program_and_not_the_start_of_each_child(run):
    steps = run("shop:children")
    steps.until(UP)
    steps.tell(signal.SIGTERM)
    assert steps.end() == 0
    assert "stopped after" in steps.lines[-1]
    assert "Start Call" not in steps.text
    everything = run("shop:children", "--log-level", "debug")
    everything.until("Start Call")


def test_run_12_sigusr1_shows_what_each_process_does(run):
    program = run("shop:busy")
    program.until("computes", UP)
    program.tell(signal.SIGUSR1)
    program.until("processes ----")
    program.until("runs, 0 messages, started as shop.Busy.init")
    assert "in handle_info" in program.until("in handle_info")
    program.until("----")
    program.tell(signal.SIGUSR1)
    program.until("processes ----")


def test_run_12_sigusr1_does_no_harm_while_the_module_is_loaded(run, tmp_path):
    (tmp_path / "loading.py").write_text(
        "import shop, time\nshop.tell('loads')\n"
        "while not os.path.exists('go'): time.sleep(0.01)\n".replace("os.", "shop.os.")
        + "from shop import children\n"
    )
    program = run("loading:children")
    program.until("loads")
    program.tell(signal.SIGUSR1)
    program.until("there are no processes yet")
    (tmp_path / "go").touch()
    program.until(" runs loading:children")
    assert program.end(signal.SIGTERM) == 0


@pytest.mark.parametrize("abstract", [False, True])
def test_run_13_systemd_hears_of_each_step(run, tmp_path, abstract):
    address = f"@otpy-{tmp_path.name}-{os.getpid()}" if abstract else str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("\0" + address[1:] if abstract else address)
        systemd.settimeout(60)
        program = run("shop:one", NOTIFY_SOCKET=address, WATCHDOG_USEC="200000")
        heard = []
        while "READY=1" not in heard:
            heard += systemd.recv(4096).decode().splitlines()
        while "WATCHDOG=1" not in heard:
            heard += systemd.recv(4096).decode().splitlines()
        while not any("leads: one" in line or "Worker one" in line for line in heard):
            heard += systemd.recv(4096).decode().splitlines()
        program.tell(signal.SIGTERM)
        while "STOPPING=1" not in heard:
            heard += systemd.recv(4096).decode().splitlines()
    assert program.end() == 0


def test_run_15_a_process_that_computes_fails_no_probe(run):
    port = free_port()
    program = run("shop:busy", "--ops", f"127.0.0.1:{port}")
    program.until("computes", UP)
    for page in ("livez", "readyz", "startupz"):
        assert get(port, page) == (200, "ok")


def test_run_14_and_16_probes_tell_why_it_is_not_ready(run):
    port = free_port()
    program = run(
        "shop:one", "--name", "a@127.0.0.1", "--ops", f"127.0.0.1:{port}", "--min-nodes", "2"
    )
    until(lambda: get(port, "readyz") == (503, "it starts"))
    assert get(port, "startupz") == (503, "it starts")
    assert get(port, "livez") == (200, "ok")
    other = run("shop:one", "--name", "b@127.0.0.1", "--min-nodes", "2")
    program.until(UP)
    other.until(UP)
    assert get(port, "readyz") == (200, "ok")
    code, text = get(port, "metrics")
    assert code == 200
    assert "python_info" in text
    assert get(port, "else")[0] == 404
    other.child.kill()
    until(lambda: get(port, "readyz") == (503, "1 of 2 nodes"))
    assert get(port, "livez") == (200, "ok")


def test_run_14_the_node_is_reported_ready_once_after_its_tree(run, tmp_path):
    (tmp_path / "ready.py").write_text(
        "from shop import Worker, tell\n"
        "from otpy._runtime._current import current\n"
        "class Late(Worker):\n"
        "    def terminate(self, reason, arg):\n"
        "        for one in current().node.events.kept.since(event='node_ready'):\n"
        "            tell('ready:', one.data['reason'])\n"
        "children = [(Late, 'x')]\n"
    )
    program = run("ready:children")
    program.until("runs ready:")
    assert program.end(signal.SIGTERM) == 0
    assert [line for line in program.lines if line.startswith("ready:")] == ["ready: tree started"]


def test_run_17_json_logs_have_the_data_of_a_report(run):
    program = run("shop:crashing", "--log-format", "json", "--max-restarts", "0")
    assert program.end() == 1
    records = [json.loads(line) for line in program.lines if line.startswith("{")]
    crash = next(record for record in records if record.get("label") == "gen_server_terminate")
    assert crash["level"] == "error"
    assert "lost the database" in crash["message"]
    others = [line for line in program.lines if not line.startswith("{")]
    assert others == ["ends it", program.lines[-1]]


def read_only(folder):
    """Return the prefix of a command that sees no folder to write to, as in a strict container."""
    unshare = ("unshare", "--mount", "--map-root-user")
    if shutil.which("unshare") is None or subprocess.run([*unshare, "true"]).returncode:
        pytest.skip("needs unshare and the right to use it")
    places = " ".join(dict.fromkeys(("/tmp", "/var/tmp", str(folder))))
    script = (
        f'for one in {places}; do mount --rbind "$one" "$one"; mount -o remount,bind,ro "$one"; '
        'done; cd "$PWD" && exec "$@"'
    )
    return (*unshare, "sh", "-ec", script, "sh")


def test_without_a_writable_folder_it_runs_alone_and_warns(run, tmp_path):
    prefix = (*read_only(tmp_path), "env", "-u", "OTPY_COOKIE")
    program = run("shop:one", prefix=prefix)
    program.until("this node runs alone", "has a random cookie", "begins one", "runs shop:one")
    assert program.end(signal.SIGTERM) == 0


def test_without_a_writable_folder_it_does_not_pretend_to_be_a_cluster(run, tmp_path):
    program = run("shop:one", "--discovery", "local", prefix=read_only(tmp_path))
    assert program.end() == 3
    assert program.lines[-1].endswith(
        "set TMPDIR to a writable folder, or give another --discovery"
    )
    program = run("shop:one", "--state-dir", "state", prefix=read_only(tmp_path))
    assert program.end() == 2
    assert program.lines[-1].endswith("is on a read-only file system")


def test_a_state_dir_on_a_read_only_disk_is_named_with_the_remedy(tmp_path):
    source = (
        "from otpy import start_node\n"
        "start_node('a@127.0.0.1', cookie='c', discovery=[], state_dir='state')"
    )
    command = [*read_only(tmp_path), sys.executable, "-c", source]
    last = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stderr
    assert f"state_dir of a@127.0.0.1: {tmp_path}/state cannot be used (Read-only" in last


def test_data_in_an_exception_forges_no_line_of_the_log(run, tmp_path):
    (tmp_path / "bad.py").write_text("raise LookupError('\\x1b[2J\\n2030-01-01 INFO forged')\n")
    program = run("bad:children")
    assert program.end() == 3
    assert "    2030-01-01 INFO forged" in program.lines
    assert "\x1b" not in program.text


def test_run_17_a_module_that_fails_to_import_is_one_record(run, tmp_path):
    (tmp_path / "bad.py").write_text("raise LookupError('no settings')\n")
    program = run("bad:children", "--log-format", "json")
    assert program.end() == 3
    record, last = program.lines
    assert "line 1, in <module>" in json.loads(record)["exception"]
    assert last == "otpy run: the module of bad:children raised (LookupError) no settings"


@pytest.mark.parametrize("target", ["shop:Configured", "web_shop"])
def test_an_application_gets_its_configuration_from_pyproject_toml(run, tmp_path, target):
    table = '[tool.otpy.applications.web_shop]\nmod = "shop:Configured"\nenv.currency = "eur"\n'
    (tmp_path / "pyproject.toml").write_text(table)
    program = run(target)
    program.until("currency eur", f" runs {target}")
    assert program.end(signal.SIGTERM) == 0


def test_options_give_the_application_the_switch_interval_and_the_raw_log(run, tmp_path):
    table = '[tool.otpy.applications.web_shop]\nmod = "old:Shop"\nenv.currency = "eur"\n'
    (tmp_path / "pyproject.toml").write_text(table)
    (tmp_path / "old.py").write_text("""
import logging, sys
from otpy import Application, application, supervisor

class Shop(Application):
    def start(self, how, arg):
        found = application.spec("Shop").name, application.get_env("web_shop", "currency")
        logging.warning("the first line\\n%s %s %.4f", *found, sys.getswitchinterval())
        return supervisor.start_link([])
""")
    program = run("old:Shop", "--no-pyproject", "--switch-interval", "0.005", "--log-format", "raw")
    program.until(" runs old:Shop")
    assert program.end(signal.SIGTERM) == 0
    assert "Shop None 0.0050" in program.lines
