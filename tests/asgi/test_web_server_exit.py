"""A web server whose tree gives up exits with a failure, or replaces the worker."""

import asyncio
import signal
from contextlib import ExitStack

import pytest

from otpy import asgi
from otpy.testing import eventually
from tests.helpers.web_servers import GUNICORN, UVICORN, serving

HYPERCORN = ("hypercorn", "served:app", "-b", "127.0.0.1:0")
APP = """
import asyncio, atexit, contextlib, os, signal, threading
from otpy import GenServer, NoReply, Ok, asgi, process, self_pid

def note(what):
    with open(os.environ["NOTES"], "a") as file:
        file.write(f"{what}\\n")

class Job(GenServer):
    def init(self, arg):
        note("begins")
        with contextlib.suppress(FileExistsError), open("first", "x"):
            process.send(self_pid(), "is it up?")
        return Ok(None)
    def handle_info(self, message, state):
        if not UP.is_set():
            process.send_after(self_pid(), message, 0.05)
            return NoReply(state)
        raise ConnectionError("the database is away")

async def inner(scope, receive, send):
    await receive()
    await send({"type": "lifespan.startup.complete"})
    UP.set()
    try:
        await receive()
    finally:
        note("inner ends")
    await send({"type": "lifespan.shutdown.complete"})

UP = threading.Event()
TREE = {"children": [(Job, None)], "strategy": "one_for_one", "max_restarts": 0}
app = asgi.Lifespan(inner, **TREE)
"""
FASTAPI = """
from fastapi import FastAPI

@contextlib.asynccontextmanager
async def lifespan(app):
    async with asgi.running(**TREE):
        UP.set()
        yield
        note("inner ends")

app = FastAPI(lifespan=lifespan)
"""
BESIDE = """
import uvicorn

async def main():
    server = uvicorn.Server(uvicorn.Config(app, port=0))
    await asyncio.gather(server.serve(), asyncio.Event().wait())

asyncio.run(main())
"""
OWN_HANDLER = """
import uvicorn

signal.signal(signal.SIGTERM, lambda *_: note("handled"))
uvicorn.run(app, port=0)
"""
WITHOUT_SERVER = """
async def main():
    async with asgi.running(**TREE):
        UP.set()
        try:
            await asyncio.Event().wait()
        finally:
            note("inner ends")

asyncio.run(main())
"""
ON_THREAD = """
import uvicorn

threading.Thread(target=uvicorn.run, args=(app,), kwargs={"port": 0}).start()
threading.Event().wait()
"""


@pytest.fixture
def serve(tmp_path):
    """Start a server; return it, and a function that reads the notes of its application."""

    def start(command, more=""):
        if command[0] == "hypercorn":
            pytest.importorskip("hypercorn")
        (tmp_path / "served.py").write_text(f"{APP}\natexit.register(note, 'atexit')\n{more}")
        (tmp_path / "notes").touch()
        server = stack.enter_context(serving(command, tmp_path))
        return server, lambda: (tmp_path / "notes").read_text().splitlines()

    with ExitStack() as stack:
        yield start


@pytest.mark.parametrize(
    ("command", "more", "last"),
    [
        pytest.param(UVICORN, "", ["inner ends", "atexit"], id="uvicorn", marks=pytest.mark.always),
        pytest.param(UVICORN, FASTAPI, ["inner ends", "atexit"], id="own lifespan"),
        pytest.param((*HYPERCORN, "-w", "0"), "", ["inner ends", "atexit"], id="hypercorn"),
        pytest.param(("served",), BESIDE, ["inner ends", "atexit"], id="beside other tasks"),
        pytest.param(("served",), OWN_HANDLER, ["inner ends", "handled", "atexit"], id="handler"),
        pytest.param(("served",), WITHOUT_SERVER, ["inner ends", "atexit"], id="no server"),
        pytest.param(("served",), ON_THREAD, [], id="on a thread"),
    ],
)
def test_a_single_process_stops_and_exits_with_1(serve, command, more, last, tmp_path):
    server, notes = serve(command, more)
    assert server.wait(60) == 1
    assert notes() == ["begins", *last]
    assert "the supervision tree ended" in (tmp_path / "log").read_text()


@pytest.mark.parametrize(
    "command",
    [(*UVICORN, "--workers", "2"), (*GUNICORN, "-w", "2"), (*HYPERCORN, "-w", "2")],
    ids=lambda command: command[0],
)
def test_a_worker_is_replaced_and_the_other_one_goes_on(serve, command):
    server, notes = serve(command)
    eventually(lambda: notes().count("begins") == 3, 60.0)
    assert notes().count("inner ends") == 1
    assert server.poll() is None


def test_a_server_that_is_stopped_from_outside_does_not_fail(serve, tmp_path):
    (tmp_path / "first").touch()
    server, _ = serve(UVICORN)
    eventually(lambda: "startup complete" in (tmp_path / "log").read_text(), 60.0)
    server.terminate()
    assert server.wait(60) in (0, -signal.SIGTERM)


def test_a_request_without_a_lifespan_is_answered_and_logged(capture_reports):
    answered = []

    async def inner(scope, receive, send):
        answered.append(scope["type"])

    app = asgi.Lifespan(inner, [], strategy="one_for_one")
    for kind in ("http", "websocket", "http"):
        asyncio.run(app({"type": kind}, None, None))
    assert answered == ["http", "websocket", "http"]
    (line,) = capture_reports.texts
    assert "has sent a request but no lifespan event" in line
