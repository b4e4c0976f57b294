"""Worker processes of web servers on two hosts are one cluster, which runs one job."""

import os
import re
import signal
import socket
from contextlib import ExitStack

import pytest

from otpy import BadArgument, NodeNameTaken, asgi, start_node
from otpy.testing import eventually
from tests.helpers.name_server import NameServer, reply
from tests.helpers.ports import free_port
from tests.helpers.web_servers import GUNICORN, PATIENT_UVICORN, UVICORN, serving

COOKIE = "the cookie of the web workers"
HOSTS = ("127.0.0.81", "127.0.0.82")
TWO_WORKERS = (*PATIENT_UVICORN, "--workers", "2")
APP = """
import os
from otpy import Dns, GenServer, Global, Ok, Static, asgi, gen_server, node, process

class Job(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=Global("job"))
    def init(self, arg):
        process.flag(trap_exit=True)
        note("begins")
        return Ok(arg)
    def terminate(self, reason, state):
        note("ends")

def note(what):
    with open(os.environ["NOTES"], "a") as file:
        file.write(f"{what} {node.self_()}\\n")

async def empty(scope, receive, send): ...

port = os.environ["NODES_PORT"]
if "NAME_SERVER" in os.environ:
    name_server = {"nameserver": "127.0.0.1", "nameserver_port": int(os.environ["NAME_SERVER"])}
    others = Dns("app.default.svc.", int(port), **name_server)
else:
    others = Static([f"web@{host}:{port}" for host in os.environ["HOSTS"].split()])
here = asgi.worker_node(
    f"web@{os.environ['HOST']}",
    port=int(port),
    cookie="the cookie of the web workers",
    discovery=[others],
)
app = asgi.Lifespan(empty, [(Job, None)], strategy="one_for_one", node=here)
"""


@pytest.fixture(params=[pytest.param("a list", marks=pytest.mark.long), "DNS"])
def serve(request, tmp_path):
    variables = {"HOSTS": " ".join(HOSTS), "NODES_PORT": free_port(), "NOTES": tmp_path / "notes"}

    def start(host):
        own = tmp_path / host  # the files of the host's only user
        own.mkdir()
        (own / "served.py").write_text(APP)
        server = stack.enter_context(serving(TWO_WORKERS, own, HOST=host, **variables))
        up = (own / "log").read_text
        eventually(lambda: up().count("Application startup complete") >= 2, 60.0)
        return server

    with NameServer(lambda query: reply(query, HOSTS)) as name_server, ExitStack() as stack:
        if request.param == "DNS":
            variables["NAME_SERVER"] = name_server.port
        yield start


def test_workers_of_two_hosts_run_one_job_and_hand_it_over(serve, tmp_path):
    def notes():
        return (tmp_path / "notes").read_text().split("\n")[:-1]

    first = serve(HOSTS[0])
    serve(HOSTS[1])
    (begun,) = notes()
    assert re.fullmatch(rf"begins web(-\d+)?@{HOSTS[0]}", begun)
    first.send_signal(signal.SIGTERM)
    first.wait(30)
    # Other workers of the same host may have taken over for a moment.
    eventually(lambda: notes()[-1].endswith(HOSTS[1]) and notes()[-1].startswith("begins"), 30.0)
    alternate(notes())
    for host in HOSTS:
        assert "refused" not in (tmp_path / host / "log").read_text(), "a worker sought another one"


def alternate(told):
    """Check that each run of the job has ended before the next one began."""
    assert [line.split()[0] for line in told] == (["begins", "ends"] * len(told))[: len(told)]
    for begins, ends in zip(told[::2], told[1::2], strict=False):
        assert begins.split()[1] == ends.split()[1], "two at one time"


BUSY = """
import asyncio, pathlib
notes = pathlib.Path(os.environ["NOTES"])

async def busy(scope, receive, send):
    if scope["type"] != "http":
        raise RuntimeError("no lifespan")
    if f"-{os.getpid()}@" not in notes.read_text():  # this worker does not run the job
        notes.with_name("busy").touch()
        while "ends" not in notes.read_text():
            await asyncio.sleep(0.01)
        await asyncio.sleep(1.0)  # more than a standby's pause: it would take over now
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": b""})

app = asgi.Lifespan(busy, [(Job, None)], strategy="one_for_one", node="web")
"""


def test_the_stop_of_the_whole_server_does_not_begin_the_job_again(tmp_path):
    """One worker still answers a request when the job of the other one has ended."""
    (tmp_path / "served.py").write_text(APP.partition("port =")[0] + BUSY)
    notes = tmp_path / "notes"
    notes.touch()
    log = tmp_path / "log"

    def ask():
        port = int(re.findall(r"running on http://127.0.0.1:(\d+)", log.read_text())[0])
        request = requests.enter_context(socket.create_connection(("127.0.0.1", port)))
        request.sendall(b"GET / HTTP/1.1\r\nHost: here\r\n\r\n")
        return (tmp_path / "busy").exists()

    with ExitStack() as requests, serving(TWO_WORKERS, tmp_path):
        eventually(lambda: log.read_text().count("startup complete") >= 2, 60.0)
        eventually(ask, 30.0)
    assert [line.split()[0] for line in notes.read_text().splitlines()] == ["begins", "ends"]


@pytest.mark.parametrize(
    ("command", "restart"),
    [
        ((*UVICORN, "--reload"), "touch"),
        ((*GUNICORN, "-w", "3"), "HUP"),
        ((*GUNICORN, "-w", "3", "--preload"), "HUP"),
    ],
    ids=["uvicorn reload", "gunicorn", "gunicorn preload"],
)
def test_a_restart_of_all_workers_hands_the_job_over(command, restart, tmp_path):
    (tmp_path / "served.py").write_text(APP.partition("port =")[0] + SIMPLE)
    notes = tmp_path / "notes"
    notes.touch()

    def is_reloading():
        if "Reloading" in (tmp_path / "log").read_text():
            return True
        (tmp_path / "served.py").touch()  # uvicorn misses a change before its first scan
        return False

    with serving(command, tmp_path) as server:
        eventually(lambda: notes.read_text().count("begins") == 1, 60.0)
        if restart == "touch":
            eventually(is_reloading, 60.0)
        else:
            server.send_signal(signal.SIGHUP)
        # A worker that is about to end may take over for a moment.
        eventually(lambda: notes.read_text().count("begins") >= 2, 60.0)
    alternate(notes.read_text().splitlines())


def test_a_job_goes_on_until_a_new_worker_has_imported_the_application(tmp_path):
    """``kill -HUP`` stops the old workers of gunicorn when the new ones have just been forked."""
    (tmp_path / "served.py").write_text(IMPORTED + APP.partition("port =")[0] + SIMPLE)
    notes = tmp_path / "notes"
    notes.touch()
    with serving((*GUNICORN, "-w", "1"), tmp_path) as server:
        # A worker waits only for those that were forked after its whole tree had started.
        eventually(lambda: "startup complete" in (tmp_path / "log").read_text(), 60.0)
        server.send_signal(signal.SIGHUP)
        eventually(lambda: notes.read_text().count("begins") == 2, 60.0)
    told = [line.split()[0] for line in notes.read_text().splitlines()]
    assert told.index("imported") < told.index("ends")


IMPORTED = """
import os, time
if os.path.getsize(os.environ["NOTES"]):  # one of the new workers
    time.sleep(1.0)  # as an application with large libraries takes
    with open(os.environ["NOTES"], "a") as file:
        file.write("imported\\n")
"""
SIMPLE = 'app = asgi.Lifespan(empty, [(Job, None)], strategy="one_for_one", node="web")\n'


def test_a_name_that_is_none_is_refused_at_once():
    with pytest.raises(BadArgument, match="expected a name such as 'web'"):
        asgi.lifespan([], strategy="one_for_one", node="web worker@")


@pytest.fixture
def own_directory(tmp_path, monkeypatch):
    """Let nodes of this test find only each other."""
    for name in ("HOME", "TMPDIR", "XDG_RUNTIME_DIR"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", None)  # or the former TMPDIR stays in use


@pytest.mark.usefixtures("own_directory")
@pytest.mark.parametrize("source", ["OTPY_COOKIE", "OTPY_COOKIE_FILE", "argument"])
def test_a_worker_takes_the_cookie_that_otpy_run_would_take(source, tmp_path, monkeypatch):
    (tmp_path / "secret").write_text(COOKIE)
    variable, value = {
        "OTPY_COOKIE": ("OTPY_COOKIE", COOKIE),
        "OTPY_COOKIE_FILE": ("OTPY_COOKIE_FILE", str(tmp_path / "secret")),
        "argument": ("OTPY_COOKIE", "the argument wins"),
    }[source]
    monkeypatch.delenv("OTPY_COOKIE", raising=False)
    monkeypatch.setenv(variable, value)
    start = asgi.worker_node("web", cookie=COOKIE if source == "argument" else None)
    with start_node("job@127.0.0.1", cookie=COOKIE) as job, start() as worker:
        eventually(lambda: job.connections.sees(worker.name))


@pytest.mark.usefixtures("own_directory")
def test_one_worker_warns_if_another_program_has_the_port(caplog):
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        start = asgi.worker_node("web", port=port, cookie=COOKIE)
        with start() as first, start() as second:
            assert (first.name, second.name) == ("web@127.0.0.1", f"web-{os.getpid()}@127.0.0.1")
    (told,) = [record.getMessage() for record in caplog.records if record.name == "otpy.asgi"]
    assert f"port {port} is not theirs" in told
    assert "Address already in use" in told


@pytest.mark.usefixtures("own_directory")
def test_a_worker_does_not_warn_if_another_worker_has_the_port(caplog):
    port = free_port()
    start = asgi.worker_node("web", port=port, cookie=COOKIE)
    with start() as first, start() as second:
        assert (first.name, second.name) == ("web@127.0.0.1", f"web-{os.getpid()}@127.0.0.1")
    assert "otpy.asgi" not in [record.name for record in caplog.records]


@pytest.mark.usefixtures("own_directory")
def test_a_worker_warns_if_a_node_with_another_port_has_its_name(caplog):
    port = free_port()
    with start_node("web@127.0.0.1", cookie=COOKIE), pytest.raises(NodeNameTaken) as taken:
        start_node("web@127.0.0.1", cookie=COOKIE)
    assert 'node="web"' in str(taken.value), "the error leads a web developer on"
    with (
        start_node("web@127.0.0.1", cookie=COOKIE),
        asgi.worker_node("web", port=port, cookie=COOKIE)() as worker,
    ):
        assert worker.name == f"web-{os.getpid()}@127.0.0.1"
    assert f"port {port} is not theirs: web@127.0.0.1 runs already" in caplog.text
