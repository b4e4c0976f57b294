"""A program ends in time and with 0, and each host lets its short tasks finish."""

import subprocess
from contextlib import contextmanager

import pytest

from otpy.testing import eventually
from tests.across.drills.programs import alone
from tests.helpers import programs
from tests.helpers.programs import PYTHON
from tests.helpers.time_limits import within

PATIENT = 60.0  # seconds; for a busy machine
PROGRAM = """
import asyncio, socket, sys, time
from pathlib import Path

from otpy import GenServer, Ok, Reply, aio, horde, supervisor

def begin():
    Path(f"{horde.task_id()}.begun").touch()

def sleeping():
    begin()
    time.sleep(3600)

def reading():
    begin()
    ours, theirs = socket.socketpair()
    ours.recv(1)

async def awaiting():
    begin()
    await asyncio.sleep(3600)

async def offloading():
    await aio.blocking(sleeping)

class Order(GenServer):
    def init(self, key):
        for function in sleeping, reading, awaiting, offloading:
            horde.start_task(function)
        return Ok(None)

    def handle_call(self, request, from_, state):
        return Reply(None)

children = [horde.child_spec(name="shop", store="sqlite:///shop.db")]

if __name__ == "__main__":
    supervisor.start_link(children)
    horde.call("shop", (Order, 1), "start", 60)
    sys.stdin.read()
"""


@contextmanager
def running(folder, *words):
    """Give a program and the ids of its tasks, once all four have begun."""
    env = alone(folder)
    for file in folder.glob("*.begun"):
        file.unlink()
    with programs.running([PYTHON, *words], cwd=folder, env=env, stdin=subprocess.PIPE) as program:
        eventually(lambda: len([*folder.glob("*.begun")]) == 4, PATIENT)
        yield program, {file.stem for file in folder.glob("*.begun")}


def test_a_script_and_then_a_node_end_during_the_same_tasks(tmp_path):
    (tmp_path / "slow_shop.py").write_text(PROGRAM)
    with running(tmp_path, "slow_shop.py") as (script, first_ids), within(3.0):
        script.stdin.close()
        assert script.wait(PATIENT) == 0
    command = "-m", "otpy", "run", "slow_shop:children", "--shutdown", "4"
    share = 1.0  # the quarter of that deadline for which the node waits for its tasks
    with running(tmp_path, *command) as (node, ids), within(share + 3.0):
        node.terminate()
        assert node.wait(PATIENT) == 0
    assert ids == first_ids


SHORT_TASK = """
import asyncio, os, signal, threading

import otpy
from otpy import GenServer, Task, aio, asgi, gen_server, horde, supervisor, wsgi
from otpy.horde._key.horde import find
from otpy._runtime._current import current
from otpy.testing import eventually

begun = threading.Event()

def mail():
    runner = find(current().node, "shop").task_runner
    begun.set()
    eventually(lambda: runner.is_stopping, 60)
    horde.call("shop", (Order, "new"), Order.say("called"), 60)
    return "sent"

class Order(GenServer):
    @gen_server.request
    def place(self, state):
        horde.start_task(mail, then=Order.say)

    @gen_server.request
    def say(self, state, word):
        print(word, flush=True)

def place():
    horde.call("shop", (Order, 1), Order.place(), 60)
    begun.wait()

def place_and_stop():
    place()
    os.kill(os.getpid(), signal.SIGTERM)

def view(environ, start_response):
    eventually(lambda: gen_server.whereis("shop"), 60)
    place()
    return []

async def serve():
    async with asgi.lifespan(children, shutdown=60)(None):
        await aio.blocking(place)

async def script():
    await aio.supervisor.start_link(children)
    await aio.blocking(place)

children = [horde.child_spec(name="shop", store="sqlite:///shop.db")]
"""
HOSTS = {
    "run": "otpy.run([*children, (Task, place_and_stop)], shutdown=60)",
    "asgi": "asyncio.run(serve())",
    "wsgi": "wsgi.Lifespan(view, children, shutdown=60)({}, None)",
    "script": "asyncio.run(script())",
}


@pytest.mark.parametrize("host", HOSTS)
def test_a_host_waits_for_a_short_task_but_a_script_does_not(tmp_path, host):
    (tmp_path / "quick_shop.py").write_text(SHORT_TASK + HOSTS[host])
    said = programs.run([PYTHON, "quick_shop.py"], cwd=tmp_path, env=alone(tmp_path)).stdout
    assert said.split() == ([] if host == "script" else ["called", "sent"])


SETTINGS = {
    "run": "--shutdown",
    "asgi": "shutdown= of asgi.lifespan",
    "wsgi": "shutdown= of wsgi.Lifespan",
}
HANGS = """
@horde.task_options(shutdown=600)
def mail():
    begun.set()
    threading.Event().wait()
"""


@pytest.mark.parametrize("host", SETTINGS)
def test_a_host_names_its_deadline_if_that_cuts_a_task_short(tmp_path, host):
    program = SHORT_TASK + HANGS + HOSTS[host]
    (tmp_path / "slow_shop.py").write_text(program.replace("shutdown=60", "shutdown=6"))
    log = programs.run([PYTHON, "slow_shop.py"], cwd=tmp_path, env=alone(tmp_path)).stderr
    assert f"run again: mail (1). Raise the deadline with {SETTINGS[host]}" in log
