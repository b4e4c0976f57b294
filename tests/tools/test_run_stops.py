"""The deadline of a stop and the closing of a terminal, with real processes and signals."""

import os
import signal

import pytest

from otpy import cron
from otpy.testing import eventually
from tests.helpers import programs
from tests.helpers.ports import free_port
from tests.helpers.programs import PYTHON, own_home

PATIENCE = 60.0
LOSING = """
import threading
from otpy import GenServer, Global, Ok, Reply, cron, horde
from shop import tell

class Cart(GenServer):
    def init(self, key):
        return Ok(0)
    def handle_call(self, request, from_, count):
        return Reply(None, count + 1)
    def load_state(self, key):
        return None
    def save_state(self, key, count, version):
        raise ConnectionError("too many clients")

class Report(GenServer, name=Global("report"), every=0.1):
    def handle_tick(self, state):
        horde.call("carts", (Cart, "ann"), "add")
        tell("reports")
        threading.Event().wait()

def export():
    tell("exports")
    threading.Event().wait()

jobs = {"crontab": [("@reboot", export, {"name": "export"})], "ledger": "sqlite:///cron.db"}
children = [(cron.Cron, jobs), horde.child_spec(name="carts", save_interval=3600), Report]
"""
PRINTING = """
import os, sys, time
from pathlib import Path
from otpy import GenServer, Ok, asgi, process

class Printer(GenServer, shutdown=60):
    def init(self, arg):
        process.flag(trap_exit=True)
        return Ok(None)
    def terminate(self, reason, state):
        Path("stops").touch()
        while not Path("may end").exists():
            time.sleep(0.01)
        print("ends", flush=True)
        print("ends", file=sys.stderr)
        Path(f"{type(self).__name__} {os.getpid()}.ended").touch()

class Isolated(Printer, isolated=True):
    pass

async def inner(scope, receive, send):
    pass

children = [Printer, Isolated]
app = asgi.Lifespan(inner, children, shutdown=60)
"""
SLOW_KILLS = """
import threading
from shop import Busy, Worker, process

def exit_later(*args, exit=process.exit):
    if threading.current_thread() is not threading.main_thread():
        exit(*args)

process.exit = exit_later  # the node's stop finds the tree that the main thread has killed
children = [(Worker, "before"), (Busy, "it")]
"""
WARNS_DURING_KILLS = """
import threading
from otpy._runtime._current import current
from otpy._runtime._mistakes import warn_once
from shop import Busy, process

def warn_and_exit(*args, exit=process.exit):
    if threading.current_thread() is threading.main_thread():
        warn_once(current().node, "slow_saves", "the saves are slow")
    exit(*args)

process.exit = warn_and_exit  # the main thread kills the tree when the time for the stop is over
children = [(Busy, "it")]
"""
SLOW_EXIT = "import atexit, time; atexit.register(time.sleep, 600)"  # the last line stays the last
IN_TERMINAL = "import os, sys; os.login_tty(0); os.execv(sys.executable, sys.argv[1:])"
RUN = "otpy run printing:children --shutdown 60"


def test_a_holder_that_hangs_leaves_time_to_record_and_each_loss_is_named(run, tmp_path):
    (tmp_path / "losing.py").write_text(LOSING + SLOW_EXIT)
    program = run("losing:children", "--shutdown", "8")  # with the longest reserve
    program.until("reports", "exports", " runs losing:")
    assert program.end(signal.SIGTERM) == 4
    for loss in ("killed child losing.Report", "without saving 1 of its keys", "kills export"):
        assert loss in program.lines[-1], program.text
        assert loss in "".join(program.lines[:-1])
    assert [one.state for one in cron.runs(ledger=tmp_path / "cron.db")] == ["interrupted"]


def test_the_last_line_is_the_same_if_the_kill_of_the_tree_takes_effect_late(run, tmp_path):
    (tmp_path / "slow_kills.py").write_text(SLOW_KILLS)
    program = run("slow_kills:children", "--shutdown", "2")
    program.until("computes", " runs slow_kills:")
    assert program.end(signal.SIGTERM) == 4
    held_up = "Global(name='Busy it') (shop.Busy), for which 1 more waited"
    assert program.lines[-1] == f"otpy run: killed after 2 s: {held_up}", program.text


def test_a_one_time_warning_is_still_logged_while_a_late_tree_is_killed(run, tmp_path):
    (tmp_path / "warning.py").write_text(WARNS_DURING_KILLS)
    program = run("warning:children", "--shutdown", "1")
    program.until("computes", " runs warning:")
    assert program.end(signal.SIGTERM) == 4
    assert "the saves are slow" in program.text


@pytest.mark.parametrize(
    ("command", "up", "nodes", "code"),
    [
        (RUN, b" runs printing:", 1, 0),
        pytest.param(f"{RUN} --nodes 2", b" runs printing:", 2, 0, marks=pytest.mark.long),
        ("uvicorn printing:app --port {port}", b"running on", 1, -signal.SIGTERM),
    ],
)
def test_closing_the_terminal_is_a_graceful_stop(tmp_path, command, up, nodes, code):
    (tmp_path / "printing.py").write_text(PRINTING)
    window, terminal = os.openpty()
    words = [PYTHON, "-m", *command.format(port=free_port()).split()]
    options = {"cwd": tmp_path, "env": own_home(tmp_path), "start_new_session": True}
    with programs.running(
        [PYTHON, "-c", IN_TERMINAL, *words], stdin=terminal, **options
    ) as program:
        os.close(terminal)
        with open(window, "rb") as screen:
            for _ in range(nodes):
                assert any(up in line for line in screen)
        eventually((tmp_path / "stops").exists, PATIENCE)
        os.killpg(program.pid, signal.SIGHUP)  # as a shell does, after the kernel
        (tmp_path / "may end").touch()
        assert program.wait(PATIENCE) == code
        assert len(list(tmp_path.glob("*.ended"))) == 2 * nodes


def test_the_guardian_keeps_the_deadline_after_a_hangup(run, tmp_path):
    program = run("shop:locking", "--shutdown", "1")
    program.until("begins it")
    assert program.end(signal.SIGHUP) == 4


def test_a_hangup_stops_nothing_under_nohup(run):
    program = run("shop:children", prefix=("nohup",))
    os.kill(int(program.until(" runs shop:").split()[-1]), signal.SIGHUP)
    program.tell(signal.SIGHUP)
    assert program.end(signal.SIGTERM) == 0
    assert "SIGTERM: stopping" in program.text


def test_a_program_keeps_its_own_handler_of_sighup(run, tmp_path):
    (tmp_path / "reloading.py").write_text(
        "from shop import children, signal, tell\n"
        "signal.signal(signal.SIGHUP, lambda *_: tell('reloads'))\n"
    )
    program = run("reloading:children")
    program.until(" runs reloading:")
    program.tell(signal.SIGHUP)
    program.until("reloads")
    assert program.end(signal.SIGTERM) == 0
    assert "SIGTERM: stopping" in program.text
