"""When systemd's watchdog fires, the log names the code that hangs."""

import os
import re
import signal
import sys

import pytest

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="systemd runs on Linux")

RUN = ("-m", "otpy", "run", "worker:children")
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
HANGS = "otpy run: SIGABRT for the program: "


def hang(one, name=""):
    """Let a node hang until the watchdog is due; return the id of its OS process."""
    one.await_state("READY=1")
    pid = one.pid_of_node(name)
    os.kill(pid, signal.SIGUSR2)
    one.entry("wedges")
    one.await_watchdog()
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


def test_the_stacks_are_shown_if_the_program_gets_the_signal_directly_too(service):
    """systemd does that with the default ``KillMode``."""
    one = service(*RUN, source=WORKER, watchdog=WATCHDOG, GREEN="1")
    os.kill(hang(one), signal.SIGABRT)
    one.entry("line 9 in wedge")
    assert one.end(signal.SIGABRT) == ABORTED


@pytest.mark.skipif(sys.version_info < (3, 15), reason="faulthandler shows 100 threads")
def test_it_is_named_among_more_than_a_hundred_newer_threads(service):
    one = service(*RUN, source=WORKER, watchdog=WATCHDOG, THREADS="150")
    hang(one)
    assert one.end(signal.SIGABRT) == ABORTED
    assert_finds(one, rf"{HANGS}\S+, line \d+, in idle; {WEDGE}")


def test_the_node_that_hangs_is_named_and_none_is_started_again(service):
    one = service(*RUN, "--nodes", "2", source=WORKER, watchdog=WATCHDOG)
    hang(one, "-2@")
    assert one.end(signal.SIGABRT) == ABORTED
    assert re.fullmatch(f"otpy run: SIGABRT for node 2: {WEDGE}", findings(one)[-1].message)


def test_a_suspended_node_of_otpy_lead_dies(service, tmp_path):
    words = ("-m", "otpy", "lead", "job", "--", "sleep", "600")
    one = service(*words, watchdog=WATCHDOG, OTPY_ELECTION=f"sqlite:///{tmp_path}/elections.db")
    one.await_state("READY=1")
    os.kill(one.pid_of_node(), signal.SIGSTOP)
    assert one.end(signal.SIGABRT) == ABORTED


def test_a_program_that_does_not_answer_dies_all_the_same(service):
    deaf = WORKER + "signal.signal(signal.SIGRTMAX, signal.SIG_IGN)"
    one = service(*RUN, source=deaf, watchdog=WATCHDOG)
    hang(one)
    assert one.end(signal.SIGABRT) == ABORTED


def test_code_that_blocks_the_scheduler_is_named(service):
    blocking = "current().node.kernel.post(None, block) or print('wedges', flush=True)"
    one = service(*RUN, source=WORKER, watchdog=WATCHDOG, HANG=blocking)
    hang(one)
    assert one.end(signal.SIGABRT) == ABORTED
    assert_finds(one, rf"{HANGS}\S+, line 12, in block")


def test_the_function_shows_the_stacks_of_all_threads(service):
    one = service("worker.py", source=WORKER, watchdog=WATCHDOG)
    hang(one)
    assert one.end(signal.SIGABRT) == -signal.SIGABRT
    one.entry("line 9 in wedge")


@pytest.mark.parametrize("is_journal", [True, False])
def test_without_a_watchdog_only_the_journal_gets_the_place(service, is_journal):
    one = service(*RUN, source=WORKER, **{} if is_journal else {"JOURNAL_STREAM": None})
    os.kill(one.pid_of_node(), signal.SIGUSR2)
    one.entry("wedges")
    assert one.end(signal.SIGABRT) == ABORTED
    assert ["in wedge" in entry.message for entry in findings(one)] == [True] * is_journal
