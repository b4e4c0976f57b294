"""The programs of the guides that need another library or a client do what their pages say."""

import json
import os
import re
import socket

import pytest
from websockets.sync.client import connect

from tests.across.docs.terminal import (
    address_of,
    assert_no_mistake,
    run_pytest,
    run_python,
    uvicorn,
)
from tests.helpers.paths import DOCS
from tests.helpers.programs import PYTHON
from tests.helpers.terminal import Terminal

TIMEOUT = 180.0  # seconds; for a busy machine


def block(page, kind):
    return re.search(rf"```python {kind}\n(.*?)```", (DOCS / page).read_text(), re.DOTALL)[1]


def output_of(program, environment):
    return run_python("-c", program, env=environment, timeout=TIMEOUT).stdout


# For each library: the task, and a function for the arguments that its broker has received.
QUEUES = {
    "celery": """
from celery import Celery
app = Celery(broker="memory://")
@app.task
def export(tenant, key): ...
def enqueued():
    queue = app.connection().SimpleQueue("celery")
    return [queue.get_nowait().payload[0] for _ in range(queue.qsize())]
""",
    "dramatiq": """
import dramatiq
from dramatiq.brokers.stub import StubBroker
dramatiq.set_broker(broker := StubBroker())
@dramatiq.actor
def export(tenant, key): ...
def enqueued():
    return [dramatiq.Message.decode(one).args for one in broker.queues["default"].queue]
""",
    "django.tasks": """
import django.conf
backend = {"BACKEND": "django.tasks.backends.dummy.DummyBackend"}
django.conf.settings.configure(TASKS={"default": backend})
from django.tasks import task
from django.tasks.signals import task_enqueued
results = []
task_enqueued.connect(lambda task_result, **_: results.append(task_result), weak=False)
@task
def export(tenant, key): ...
def enqueued():
    return [one.args for one in results]
""",
}
RUN_THE_JOB = """
import json, shop
from otpy import cron, supervisor
from otpy.testing import eventually
supervisor.start_link(children)
(name,) = cron.entries()
slot = cron.run_now(name)
eventually(lambda: cron.last_run(name).state == "done", 30)
print(json.dumps([slot, shop.enqueued()]))
"""


@pytest.mark.parametrize(
    ("library", "method"), [("celery", "delay"), ("dramatiq", "send"), ("django.tasks", "enqueue")]
)
def test_a_job_hands_work_to_a_task_queue(library, method, tmp_path, own_cluster):
    pytest.importorskip(library)
    assert f"export.{method}(tenant, key)" in (DOCS / "cron.md").read_text()
    (tmp_path / "shop.py").write_text(QUEUES[library] + "def active_tenants(): return 'a', 'b'\n")
    program = block("cron.md", "queue").replace(".delay(", f".{method}(") + RUN_THE_JOB
    slot, enqueued = json.loads(output_of(program, own_cluster))
    assert enqueued == [["a", f"{slot}/a"], ["b", f"{slot}/b"]]


CRASH = """
import json
from otpy import CallExit, GenServer, Reply, gen_server, supervisor

class Divider(GenServer, name="divider", hide_state=True):
    def handle_call(self, number, from_, state):
        return Reply(1 / number)

events = []
sentry_sdk.get_client().options["before_send"] = lambda event, hint: events.append(event)
supervisor.start_link([(Divider, "confidential".upper())])
try:
    gen_server.call("divider", 0, None)
except CallExit:
    gen_server.call("divider", 1, None, wait=True)
print(json.dumps(events, default=repr))
"""


def test_sentry_gets_a_crash_without_the_hidden_state(own_cluster):
    pytest.importorskip("sentry_sdk")
    environment = {**own_cluster, "SENTRY_DSN": ""}  # so that nothing is sent
    output = output_of(block("metrics.md", "sentry") + CRASH, environment)
    of_server, of_supervisor = json.loads(output)
    assert of_server["exception"]["values"][0]["type"] == "ZeroDivisionError"
    assert of_supervisor["logger"] == "otpy.supervisor"
    assert "CONFIDENTIAL" not in output


# The application around the guide's function ``forward``.
GAME = """
import asyncio
from dataclasses import dataclass

from fastapi import FastAPI, WebSocket, WebSocketDisconnect

from otpy import GenServer, Ok, PubSub, aio, asgi, gen_server, horde, pubsub

@dataclass
class Game:
    room: str
    moves: list[str]

class Room(GenServer, green=True):
    def init(self, room):
        return Ok(Game(room, []))

    @gen_server.request
    def play(self, game, move):
        game.moves.append(move)
        pubsub.broadcast("news", game.room, "changed")

    @gen_server.request
    def moves(self, game):
        return list(game.moves)

children = [(PubSub, {"name": "news"}), horde.child_spec(name="rooms", idle_timeout=3600)]
app = FastAPI(lifespan=asgi.lifespan(children, node="game"))

@app.websocket("/rooms/{room}")
async def play(socket: WebSocket, room: str):
    await socket.accept()
    try:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(forward(socket, room))
            while True:
                move = await socket.receive_text()
                await aio.horde.call("rooms", (Room, room), Room.play(move))
    except* WebSocketDisconnect:
        pass
"""


@pytest.mark.skipif(os.name != "posix", reason="nodes connect on Linux and macOS only")
def test_the_players_of_a_room_see_each_others_moves(tmp_path, own_cluster):
    (tmp_path / "game.py").write_text(GAME + block("from-asyncio.md", "websocket"))
    with uvicorn("game:app", own_cluster) as server:
        room = f"{address_of(server).replace('http', 'ws')}/rooms/chess"
        with connect(room, proxy=None) as ann, connect(room, proxy=None) as bob:
            assert [json.loads(one.recv(TIMEOUT)) for one in (ann, bob)] == [[], []]
            ann.send("e4")
            assert [json.loads(one.recv(TIMEOUT)) for one in (ann, bob)] == [["e4"], ["e4"]]
        server.process.terminate()
        server.wait()
    assert "Traceback" not in server.text


def test_the_async_server_of_the_guide_runs_on_the_loop_of_its_caller(own_cluster):
    program = block("from-asyncio.md", "run")
    show_loop = "print(id(asyncio.get_running_loop()))"
    program = re.sub(r"(?m)^( *)async def .*$", rf"\g<0>\n\1    {show_loop}", program)
    caller, server = output_of(program, own_cluster).split()
    assert caller == server


def test_the_test_of_the_coroutine_that_reconnects_passes(tmp_path, own_cluster):
    (tmp_path / "feed.py").write_text(block("outages.md", "feed"))
    (tmp_path / "test_feed.py").write_text(block("outages.md", "feed_test"))
    assert "1 passed" in run_pytest("test_feed.py", env=own_cluster)


@pytest.mark.skipif(os.name != "posix", reason="sends SIGTERM")
def test_the_coroutine_outlasts_an_outage_counts_its_crashes_and_says_goodbye(
    tmp_path, own_cluster
):
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))  # the port refuses connections until the test listens
        program = block("outages.md", "feed").replace("9001, 9002", f"{server.getsockname()[1]},")
        (tmp_path / "feed.py").write_text(program)
        with Terminal([PYTHON, "-u", "feed.py"], cwd=tmp_path, env=own_cluster) as feed:
            feed.prints("__main__.listen raised ConnectionRefusedError")
            server.listen()
            server.settimeout(TIMEOUT)
            with server.accept()[0] as connection, connection.makefile("rb") as lines:
                connection.sendall(b"21 degrees\n")
                feed.prints("21 degrees")
                listing = run_python("-m", "otpy.tools.cli", "ls", "--json", env=own_cluster).stdout
                feed.process.terminate()
                assert lines.read() == b"goodbye\n"
            log = feed.ends(0)
    crashes = log.count("listen raised ConnectionRefusedError")
    assert re.findall(r'"crashes_last_hour": (\d+)', listing) == [str(crashes)]
    assert_no_mistake(log)
