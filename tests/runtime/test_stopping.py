"""The end of a node where the end itself is in trouble: no threads, an exit of the program."""

import asyncio
import gc
import subprocess
import sys
import threading

import pytest

from otpy import BadArgument, GenServer, Node, Ok, gen_server, process
from tests.helpers.free_threads import IS_FREE_THREADED
from tests.helpers.logs import without_watchdog


class Ending(GenServer):
    """Says when it ends in order."""

    def init(self, arg):
        return Ok(arg)

    def terminate(self, reason, state):
        state.append(reason)


AT_EXIT = """
import atexit
from otpy import Node, gen_server
from tests.runtime.test_stopping import Ending

class Said(list):
    def append(self, reason):
        print("ended with", reason, flush=True)

node = Node("a@127.0.0.1").start()
with node.attached():
    gen_server.start(Ending, Said(), name="server")
node.before_stop(lambda reason, seconds: gen_server.stop("server"))

def stop():
    node.stop()
    node.stop()
    print("stopped", flush=True)

atexit.register(stop)
"""


def test_a_node_is_stopped_in_order_at_the_exit_of_the_program():
    done = subprocess.run(
        [sys.executable, "-c", AT_EXIT], capture_output=True, text=True, timeout=30
    )
    assert (done.stdout, without_watchdog(done.stderr)) == ("ended with normal\nstopped\n", "")


def no_thread(_):
    raise RuntimeError("can't create new thread at interpreter shutdown")


def test_hooks_run_here_when_no_thread_can_be_started(monkeypatch):
    ended = []
    threads = []
    node = Node("a@127.0.0.1").start()
    with node.attached():
        gen_server.start(Ending, ended, name="server")

    def hook(reason, seconds):
        threads.append(threading.current_thread())
        gen_server.stop("server")

    node.before_stop(hook)
    monkeypatch.setattr(threading.Thread, "start", no_thread)
    node.stop()
    assert threads == [threading.current_thread()]
    assert ended == ["normal"]


def test_a_stop_that_is_interrupted_has_stopped_the_node(monkeypatch):
    """By Ctrl-C, while it waits for the hooks."""
    node = Node("a@127.0.0.1").start()
    node.before_stop(lambda reason, seconds: None)

    def interrupted(_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", interrupted)
        with pytest.raises(KeyboardInterrupt):
            node.stop()
    assert node.wait(0) == "normal"
    assert node.stop() == []


def test_a_process_that_ends_during_a_garbage_collection_does_not_keep_its_node_up():
    node = Node("a@127.0.0.1").start()
    with node.attached():
        pids = [process.spawn(process.sleep, float("inf"), green=True) for _ in range(2_000)]

    def collected(phase, _):
        if node.state == "stopping" and pids:
            node.procs.pop(pids.pop(), None)  # as another thread may do now

    gc.callbacks.append(collected)
    before = gc.get_threshold()
    # Free-threaded Python also waits for the heap to grow, unless the second threshold is 0.
    gc.set_threshold(10, 0 if IS_FREE_THREADED else before[1])
    try:
        node.stop()
    finally:
        gc.set_threshold(*before)
        gc.callbacks.remove(collected)
    assert node.state == "stopped"
    assert len(pids) < 2_000


GREEN_ENDS = """
import gc, sys
from otpy import Node, process

sys.setswitchinterval(0.0005)

def work():
    process.send(process.self_pid(), ["never received"])
    gc.collect()

for _ in range(40):
    for green in (True, False):
        with Node("a@127.0.0.1", watchdog=False) as node, node.attached():
            process.spawn_monitor(work, green=green)
            process.receive()
        garbage = [{} for _ in range(2000)]
"""


def test_a_garbage_collection_beside_the_end_of_a_scheduler_does_not_crash():
    done = subprocess.run(
        [sys.executable, "-X", "faulthandler", "-c", GREEN_ENDS],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr


def test_a_node_may_stop_without_a_limit_and_refuses_what_is_no_time():
    for_ever, ended = float("inf"), []
    node = Node("unlimited@127.0.0.1").start()  # no other test leaves a thread with this name
    node.before_stop(lambda reason, seconds: ended.append(seconds))
    for wrong in ("5", None, float("nan")):
        with pytest.raises(BadArgument, match="expected a number"):
            node.stop(wrong)
        with pytest.raises(BadArgument, match="expected a number"):
            node.halt("normal", wrong)
    with pytest.raises(BadArgument, match="expected a number"):
        node.wait("5")
    assert node.state == "running"
    node.halt("over", for_ever)
    assert node.wait(for_ever) == "over"
    assert ended[0] > 1e6
    assert f"otpy-kernel-{node.name}" not in [thread.name for thread in threading.enumerate()]
    with pytest.raises(BadArgument, match="orphan_grace='5'; expected seconds"):
        Node("a@127.0.0.1", orphan_grace="5")


def test_a_task_that_a_stop_cancels_may_clean_up():
    cleaned = []

    async def background():
        try:
            await asyncio.sleep(600)
        finally:
            await asyncio.sleep(0.01)
            cleaned.append(True)

    async def start():
        task = asyncio.create_task(background())
        await asyncio.sleep(0.01)
        return task

    with Node("a@127.0.0.1") as node:
        task = node.run(process.await_coroutine, start())
        node.stop(0.1)
    assert task.cancelled()
    assert cleaned == [True]


def test_an_asynchronous_generator_is_closed_with_its_node():
    closed = []

    async def numbers():
        try:
            yield 1
        finally:
            await asyncio.sleep(0)
            closed.append(True)

    generator = numbers()
    with Node("a@127.0.0.1") as node:
        assert node.run(process.await_coroutine, first_of(generator)) == 1
    assert closed == [True]


async def first_of(generator):
    return await anext(generator)
