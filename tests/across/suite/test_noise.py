"""Counts and logs do not depend on other threads, or on the speed of the machine."""

import asyncio
import gc
import threading
import time
from contextlib import closing

import pytest

from otpy import gen_server, process, task
from otpy.testing import eventually
from tests.across.hot_paths.counting import Calls
from tests.devtools.benchmarks.peers import Green
from tests.helpers.logs import without_watchdog
from tests.helpers.work import counted


def test_the_memory_of_another_thread_is_not_counted():
    is_over = threading.Event()

    def allocate():
        while not is_over.wait(0.001):
            bytes(100_000_000)

    threading.Thread(target=allocate).start()
    try:
        steps = []
        for _ in range(3):
            with counted(copies=True) as work:
                for _ in range(10_000):
                    pass
            steps.append(work.steps)
    finally:
        is_over.set()
    assert min(steps) < 30_000


@pytest.fixture
def calls():
    with Calls() as watching:
        yield watching


def test_a_slow_machine_adds_no_calls(calls, node):
    def body():
        server = gen_server.start_link(Green, 0)
        for _ in calls.steps():
            time.sleep(0.002)  # longer than a scheduler's time slice
            gen_server.call(server, "get", 60)
        gen_server.stop(server)

    task.await_(task.async_(body, green=True), 60)
    names = {code.co_name for code in calls.of_a_round()}
    assert "call" in names
    assert "poll" not in names


@pytest.mark.holds_a_scheduler
def test_a_warning_of_the_watchdog_is_cut_out_of_a_log(node, caplog):
    is_reported = threading.Event()
    process.spawn(lambda: is_reported.wait(60), green=True)
    log = eventually(lambda: caplog.text)
    is_reported.set()
    assert without_watchdog(f"before\n{log}after\n") == "before\nafter\n"


@pytest.fixture(scope="module")
def earlier_garbage():
    with closing(asyncio.new_event_loop()) as loop:
        forgotten = loop.create_future()
    forgotten.set_exception(ValueError(forgotten))  # a cycle, which only a collection frees


def test_the_garbage_of_an_earlier_test_does_not_write_to_the_log(earlier_garbage, caplog):
    gc.collect()
    assert caplog.text == ""
