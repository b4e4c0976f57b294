"""The kernel's table of waiting threads grows with their number. Each test has its own program."""

import subprocess
import sys
from textwrap import dedent

import pytest

from otpy._system.futexes import GET_SLOTS, PR_FUTEX_HASH
from otpy._system.kernel import prctl_result
from tests.helpers.logs import without_watchdog

PRELUDE = """
import ctypes, os, sys, threading
from otpy import Node, process, task
from otpy._system import futexes
from otpy.testing import eventually

prctl, never = ctypes.CDLL(None).prctl, threading.Event()

def slots():
    for thread in threading.enumerate():
        if thread.name == "otpy-futex":
            eventually(lambda: thread not in threading.enumerate(), 60)
    return prctl(78, 2, 0, 0, 0)

def choose(size):
    assert prctl(78, 1, size, 0, 0) == 0
    eventually(lambda: slots() == size, 60)

def crowd(count, start=lambda: process.spawn(never.wait)):
    for _ in range(count):
        start()

def attach():
    global attached
    attached = Node(watchdog=False).attached()
    attached.__enter__()

attach()
"""


@pytest.fixture(autouse=True)
def _kernel_with_tables(node):  # a program gets its table with its first threads
    if prctl_result(PR_FUTEX_HASH, GET_SLOTS) <= 0:
        pytest.skip("this system has no table for each program")


def run(code):
    program = f"{PRELUDE}\n{dedent(code)}\nos._exit(0)"
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program]
    done = subprocess.run(command, capture_output=True, text=True, timeout=180, check=False)
    assert (done.returncode, without_watchdog(done.stderr)) == (0, "")


def test_the_table_keeps_up_with_thread_processes():
    run("""
        crowd(20)
        assert slots() < 4096
        crowd(80)
        eventually(lambda: slots() == 4096, 60)
        crowd(2000)
        eventually(lambda: slots() == 8192, 60)
    """)


@pytest.mark.parametrize(
    "start", ["task.async_(never.wait)", "process.spawn(process.blocking, never.wait, green=True)"]
)
def test_it_grows_for_tasks_and_blocking_jobs(start):
    run(f"""
        crowd(100, lambda: {start})
        eventually(lambda: slots() == 4096, 60)
    """)


def test_the_watchdog_notices_the_programs_own_threads():
    run("""
        crowd(100, lambda: threading.Thread(target=never.wait, daemon=True).start())
        Node().start()
        eventually(lambda: slots() == 4096, 60)
    """)


@pytest.mark.parametrize("size", [0, 2, 2048, 16384])
def test_the_programs_own_choice_stays(size):
    run(f"""
        choose({size})
        crowd(100)
        assert slots() == {size}
    """)


def test_a_forked_child_enlarges_its_own_table():
    run("""
        crowd(100)
        eventually(lambda: slots() == 4096, 60)
        if os.fork():
            assert os.wait()[1] == 0
        else:
            attach()
            crowd(100)
            eventually(lambda: slots() == 4096, 60)
    """)


def test_processes_start_while_the_kernel_is_busy():
    run("""
        asked = threading.Event()
        futexes.prctl_result = lambda *_: asked.set() or never.wait()
        crowd(100)
        assert asked.wait(60)
    """)


def test_a_kernel_that_refuses_is_not_asked_for_each_thread():
    run("""
        asked = []
        futexes.prctl_result = lambda *question: asked.append(question) or -1
        crowd(100)
        slots()
        assert len(asked) == 1
    """)


def test_a_python_without_ctypes_says_nothing():
    run("""
        sys.modules["ctypes"] = None
        crowd(100)
        assert slots() < 4096
    """)
