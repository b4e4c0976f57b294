"""When systemd's watchdog fires, the log names the code that hangs."""

import os
import re
import signal
import sys

import pytest

from otpy._system import clocks
from otpy.tools.run._hangs import Countdown
from otpy.tools.run.stacks import LIBRARY, OTPY, place_of_thread, suspects

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="systemd runs on Linux")

# The command, with a guardian that says when it has examined a program. On a busy machine that may
# be later than the short watchdog of these tests allows.
COMMAND = """
import os, runpy
from otpy.tools.run._hangs import Hang

def examine(self, original=Hang.examine):
    original(self)
    os.write(1, b"has examined\\n")

Hang.examine = examine
runpy.run_module("otpy", run_name="__main__")
"""
RUN = ("-c", COMMAND, "run", "worker:children")
WATCHDOG = 1.5  # seconds
ABORTED = 128 + signal.SIGABRT
WORKER = """
import ctypes, os, signal, threading
import otpy
from otpy._runtime._current import current

def wedge(seconds=600):
    os.write(1, b"wedges\\n")
    ctypes.PyDLL(None).sleep(seconds)

def block():
    threading.Event().wait()

def idle():
    threading.Event().wait()

told = threading.Event()
signal.signal(signal.SIGUSR2, lambda *_: told.set())

class Job(otpy.GenServer, every=600):
    def handle_tick(self, state):
        for _ in range(int(os.getenv("THREADS", 0))):
            threading.Thread(target=idle, daemon=True).start()
        self.wait()
        eval(os.getenv("HANG", "wedge()"))

    def wait(self):
        otpy.process.blocking(told.wait) if os.getenv("GREEN") else told.wait()

class GreenJob(Job, green=True):
    pass

children = [GreenJob if os.getenv("GREEN") else Job]

if __name__ == "__main__":
    otpy.run(children)
"""
WEDGE = r"\S+/worker\.py, line 9, in wedge"
HANGS = "otpy run: SIGABRT from the watchdog: the program hangs: "


def hang(one, name="", awaits_guardian=True):
    """Let a node hang until the watchdog is due; return the id of its OS process."""
    one.await_state("READY=1")
    pid = one.pid_of_node(name)
    os.kill(pid, signal.SIGUSR2)
    one.entry("wedges")
    one.await_watchdog()
    if awaits_guardian:
        one.entry("has examined")
    return pid


def findings(one):
    return [entry for entry in one.entries if re.match(r"otpy \w+: SIGABRT", entry.message)]


def assert_finds(one, pattern):
    ((priority, message),) = findings(one)
    assert priority == 3
    assert re.fullmatch(pattern, message)


@pytest.mark.parametrize("log_format", ["text", "json"])
def test_c_code_that_holds_the_interpreters_lock_is_named(service, log_format):
    one = service(*RUN, "--log-format", log_format, source=WORKER, watchdog=WATCHDOG)
    hang(one)
    assert one.end(signal.SIGABRT) == ABORTED
    assert_finds(one, HANGS + WEDGE)
    assert one.entries[-1] == (3, "otpy run: the program was ended by SIGABRT")


def test_it_is_named_if_the_program_gets_the_signal_directly_too(service):
    """systemd does that with the default ``KillMode``. The guardian is paused, so it comes last."""
    one = service(*RUN, source=WORKER, watchdog=WATCHDOG, GREEN="1")
    pid = hang(one)
    one.await_watchdog()  # the program writes its stacks meanwhile
    one.program.send_signal(signal.SIGSTOP)
    one.program.send_signal(signal.SIGABRT)
    os.kill(pid, signal.SIGABRT)
    one.entry("Fatal Python error")
    assert one.end(signal.SIGCONT) == ABORTED
    assert_finds(one, HANGS + WEDGE)


def test_it_is_named_among_more_than_a_hundred_newer_threads(service):
    one = service(*RUN, source=WORKER, watchdog=WATCHDOG, THREADS="150")
    hang(one)
    assert one.end(signal.SIGABRT) == ABORTED
    assert_finds(one, rf"{HANGS}{WEDGE}; or \S+, line \d+, in idle")


def test_the_node_that_hangs_is_named_and_none_is_started_again(service):
    one = service(*RUN, "--nodes", "2", source=WORKER, watchdog=WATCHDOG)
    hang(one, "-2@")
    assert one.end(signal.SIGABRT) == ABORTED
    assert_finds(one, f"otpy run: SIGABRT from the watchdog: node 2 hangs: {WEDGE}")


def test_a_suspended_node_of_otpy_lead_is_named_and_dies(service, tmp_path):
    words = ("-c", COMMAND, "lead", "job", "--", "sleep", "600")
    one = service(*words, watchdog=WATCHDOG, OTPY_ELECTION=f"sqlite:///{tmp_path}/elections.db")
    one.await_state("READY=1")
    os.kill(one.pid_of_node(), signal.SIGSTOP)
    one.entry("has examined")
    assert one.end(signal.SIGABRT) == ABORTED
    assert_finds(one, "otpy lead: SIGABRT from the watchdog: the node hangs: it is suspended, .*")


def test_a_program_that_does_not_answer_dies_all_the_same(service):
    deaf = WORKER + "signal.signal(signal.SIGRTMAX, signal.SIG_IGN)"
    one = service(*RUN, source=deaf, watchdog=WATCHDOG)
    hang(one)
    assert one.end(signal.SIGABRT) == ABORTED
    assert_finds(one, HANGS + "it did not answer the request for its stacks")


def test_a_program_that_recovers_is_not_blamed(service):
    one = service(*RUN, source=WORKER, watchdog=WATCHDOG, HANG="wedge(3)")
    hang(one, awaits_guardian=False)
    one.await_state("WATCHDOG=1")
    assert one.end(signal.SIGABRT) == ABORTED
    assert_finds(one, "otpy run: SIGABRT for the program: .*")


@pytest.mark.parametrize(
    ("words", "heading"),
    [(RUN, HANGS), (("worker.py",), "otpy run: ")],
    ids=["command", "function"],
)
def test_code_that_blocks_the_scheduler_is_named(service, words, heading):
    blocking = "current().node.kernel.post(None, block) or print('wedges', flush=True)"
    one = service(*words, source=WORKER, watchdog=WATCHDOG, HANG=blocking, THREADS="1")
    hang(one, awaits_guardian=words == RUN)
    one.end(signal.SIGABRT)
    priority, message = one.entry("is stuck")
    assert priority == 3
    assert re.fullmatch(rf"{heading}the scheduler is stuck: \S+, line 12, in block", message)


def test_the_function_shows_the_stacks_of_all_threads(service):
    one = service("worker.py", source=WORKER, watchdog=WATCHDOG)
    hang(one, awaits_guardian=False)
    assert one.end(signal.SIGABRT) == -signal.SIGABRT
    one.entry("line 9 in wedge")


@pytest.mark.parametrize("is_journal", [True, False])
def test_without_a_watchdog_only_the_journal_gets_the_place(service, is_journal):
    one = service(*RUN, source=WORKER, **{} if is_journal else {"JOURNAL_STREAM": None})
    os.kill(one.pid_of_node(), signal.SIGUSR2)
    one.entry("wedges")
    assert one.end(signal.SIGABRT) == ABORTED
    assert ["in wedge" in entry.message for entry in findings(one)] == [True] * is_journal


def test_no_program_is_examined_while_it_starts_or_stops():
    countdown = Countdown(0.0)
    found = []
    for state in ("WATCHDOG=1", "READY=1", "STATUS=up", "WATCHDOG=1", "STOPPING=1", "WATCHDOG=1"):
        countdown.note(state)
        found.append(countdown.expires())
    assert found == [False, True, False, True, False, False]


def test_no_program_is_examined_right_after_a_pause_of_the_whole_service():
    countdown = Countdown(30.0)
    countdown.due = clocks.monotonic() - 60
    assert not countdown.expires()
    assert clocks.monotonic() < countdown.due < clocks.monotonic() + 60


def test_the_likeliest_place_comes_first():
    def thread(*files):
        return "".join(f'  File "{file}", line 1 in f\n' for file in files)

    waiting, pooled = thread(f"{LIBRARY}queue.py", "/app/waiting.py"), thread("/app/pooled.py")
    stacks = "\n".join([waiting, pooled, pooled, thread(f"{LIBRARY}re/__init__.py", "/app/re.py")])
    names = ("re", "pooled", "waiting")
    assert suspects(stacks) == [f"/app/{name}.py, line 1, in f" for name in names]


def test_a_stuck_thread_is_placed_in_user_code_or_else_in_otpys():
    frames = [(f"{LIBRARY}threading.py", "1", "wait"), (f"{OTPY}calls.py", "2", "call")]
    assert place_of_thread(frames) == f"{OTPY}calls.py, line 2, in call"
    assert place_of_thread([*frames, ("/app/a.py", "3", "f")]) == "/app/a.py, line 3, in f"
