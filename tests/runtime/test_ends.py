"""What is left of a process, and of a program, when it has ended: nothing."""

import gc
import logging
import subprocess
import sys
import threading
import weakref
from concurrent.futures import Future

import pykka
import pytest

from otpy import Down, GenServer, Node, Ok, gen_server, process, self_pid
from otpy._inspection.rows import work
from otpy._runtime._watch.debugger import _threads_at_prompt
from otpy._runtime._watch.frames import frames_of_job
from otpy.testing import eventually

SENDING = """
import time
import pykka
from otpy.testing import eventually
from otpy import process, self_pid
main = self_pid()
def feed():
    while True:
        process.send(main, "news")
for _ in range(4):
    process.spawn(feed)
for _ in range(1000):
    process.receive(str)
print("done", flush=True)
"""


@pytest.mark.always
def test_a_program_ends_while_processes_send_to_its_main_thread():
    done = subprocess.run(
        [sys.executable, "-c", SENDING], capture_output=True, text=True, timeout=30
    )
    assert (done.returncode, done.stdout) == (0, "done\n"), done.stderr[-2000:]


class Model:
    """Something large."""


class Predictor(GenServer):
    def init(self, models):
        model = Model()
        models.add(model)
        return Ok(model)

    def handle_cast(self, request, model):
        raise ValueError(request)


class Green(Predictor, green=True):
    pass


class Awaiting(Predictor):
    async def handle_info(self, message, model):
        return None


@pytest.mark.parametrize("kind", [Predictor, Green, Awaiting])
@pytest.mark.parametrize("end", ["stop", "kill", "crash"])
def test_the_state_of_a_server_is_freed_with_its_end(node, kind, end):
    logging.disable()  # records hold states
    models = weakref.WeakSet()
    gc.collect()
    gc.disable()
    try:
        for _ in range(10):
            pid, ref = gen_server.start_monitor(kind, models)
            if end == "stop":
                gen_server.stop(pid)
            elif end == "kill":
                process.exit(pid, "kill")
            else:
                gen_server.cast(pid, "no")
            process.receive(Down, where=lambda down, ref=ref: down.ref == ref, timeout=10)
        assert eventually(lambda: len(models) <= 1)
    finally:
        gc.enable()
        logging.disable(logging.NOTSET)


def test_the_thread_of_an_ended_process_is_freed_without_a_garbage_collection(node):
    """The system keeps a thread's stack until its ``Thread`` is freed."""
    threads = weakref.WeakSet()
    gc.disable()
    try:
        for _ in range(10):
            process.spawn_monitor(lambda: threads.add(threading.current_thread()))
            process.receive(Down, timeout=10)
        assert eventually(lambda: len(threads) <= 1)
    finally:
        gc.enable()


LOOKS = {
    "for a debugger": lambda node: _threads_at_prompt(),
    "for a job": lambda node: frames_of_job(Future()),
    "at itself": lambda node: work(node, node.procs[self_pid()]),
}


@pytest.mark.parametrize("look", LOOKS)
def test_a_look_at_stacks_keeps_no_variable_of_any_thread(node, look):
    """The watchdog looks for a debugger whenever a green process is slow."""
    models = weakref.WeakSet()

    def with_model(then, *args):
        model = Model()
        models.add(model)
        then(*args)

    gc.disable()
    try:
        bystander = process.spawn(with_model, process.receive)
        eventually(lambda: models)
        process.spawn_monitor(with_model, LOOKS[look], node)
        assert process.receive(Down, timeout=10).reason == "normal"
        process.send(bystander, "end")
        eventually(lambda: not models)
    finally:
        gc.enable()


@pytest.mark.parametrize("end", ["cancelled", "its process ended"])
def test_the_message_of_a_timer_that_will_not_fire_is_free(node, end):
    class Thing:
        pass

    message = Thing()
    free = weakref.ref(message)
    pid = process.spawn(process.receive, str)
    timer = process.send_after(pid, message, 1000)
    del message
    if end == "cancelled":
        process.cancel_timer(timer)
        eventually(lambda: free() is None)
    process.exit(pid, "kill")
    eventually(lambda: free() is None)


class Resting(GenServer, green=True):
    def init(self, arg):
        process.sleep(0)  # in a greenlet of its own
        return Ok(arg)


def test_a_stopped_node_is_freed():
    """An unused greenlet of its schedulers would keep the node, because their thread is gone."""
    with Node("short@127.0.0.1") as node, node.attached():
        gen_server.stop(gen_server.start(Resting, None))
    freed = weakref.ref(node)
    del node

    def is_freed():
        gc.collect()
        return freed() is None

    assert eventually(is_freed)


def test_a_thread_process_is_a_pykka_actor_that_stops_with_it(node):
    pids = [process.spawn(process.receive) for _ in range(2)]
    early, late = (node.procs[pid].actor for pid in pids)
    assert isinstance(early, pykka.ThreadingActor)
    assert early.actor_ref.is_alive()
    for pid in pids:
        process.send(pid, "stop")
    assert early.actor_stopped.wait(30)
    eventually(lambda: late.proc is None)
    assert not late.actor_ref.is_alive()
