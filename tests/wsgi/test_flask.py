"""The Flask example under real servers and commands."""

import os
import signal
import sqlite3
from contextlib import closing

import pytest

from otpy import wsgi
from otpy._runtime._default import default_or_none
from tests.django.projects import WAIT, fetch
from tests.helpers.ports import free_port
from tests.helpers.waiting import until

pytest.importorskip("flask")

APP = """
import os, threading
from pathlib import Path
from flask import Flask
from examples.flask_prices import shop
from otpy import GenServer, Ok, process, wsgi

class Witness(GenServer):
    def init(self, arg):
        process.flag(trap_exit=True)
        Path(f"{os.getpid()}.started").touch()
        return Ok(None)

    def terminate(self, reason, state):
        Path(f"{os.getpid()}.stopped").touch()

def create_app():
    app = Flask(__name__)
    app.add_url_rule("/price/<product>", view_func=shop.price)
    app.add_url_rule("/ready", "ready", lambda: str(wsgi.tree_runs()))
    app.wsgi_app = wsgi.Lifespan(app.wsgi_app, [*shop.children("shop.db"), Witness], start_wait=100)

    @app.cli.command()
    def threads():
        app.test_client().get("/")
        print("threads:", threading.active_count())

    return app
"""
HOOK = """
from otpy.wsgi import _worker, post_worker_init
_worker._callers = lambda: ()  # as under a gunicorn with other frames
"""
GUNICORN = "-m gunicorn -t 120 -b 127.0.0.1:{port} app:create_app()"


@pytest.fixture
def shop(project, tmp_path):
    (tmp_path / "app.py").write_text(APP)
    (tmp_path / "hook.py").write_text(HOOK)
    return project("sqlite", tmp_path)


@pytest.mark.parametrize(
    ("command", "workers"),
    [
        (f"{GUNICORN} -w 2 --preload --threads 2 -c hook.py", 2),
        ("-m flask run --debug -p {port}", 1),
        pytest.param("-m flask run -p {port}", 1, marks=pytest.mark.long),
        pytest.param(f"{GUNICORN} -w 2", 2, marks=pytest.mark.long),
        pytest.param(f"{GUNICORN} -w 2 --preload", 2, marks=pytest.mark.long),
    ],
)
def test_each_worker_runs_the_tree_from_before_its_first_request(shop, command, workers):
    def pids(event):
        return {int(file.stem) for file in shop.home.glob(f"*.{event}")}

    port = free_port()
    program = shop.start(command.format(port=port), fresh=True)
    until(lambda: len(pids("started")) == workers)
    assert until(lambda: fetch(port, "/price/lamp")) == "2500"
    assert fetch(port, "/ready") == "True"
    os.kill(pids("started").pop() if "--debug" in command else program.pid, signal.SIGTERM)
    program.wait(WAIT)
    assert len(pids("started")) == len(pids("stopped")) == workers
    with closing(sqlite3.connect(shop.home / "shop.db")) as database:
        assert database.execute("select count(*) from prices").fetchone() == (1,)
    assert "Traceback" not in shop.log


def test_neither_a_command_nor_a_test_client_starts_the_tree(shop):
    assert "threads: 1\n" in shop.run("-m", "flask", "threads")


def test_a_server_inside_a_test_starts_no_tree(node):
    app = wsgi.Lifespan(lambda environ, start_response: [b"up"], [])
    assert app({}, None) == [b"up"]
    assert default_or_none() is node


def test_a_worker_whose_tree_hangs_serves_and_stops(shop):
    hanging = APP.replace("return Ok(None)", "threading.Event().wait()")
    (shop.home / "app.py").write_text(
        hanging.replace("start_wait=100", "start_wait=0, shutdown=999")
    )
    port = free_port()
    program = shop.start(f"{GUNICORN.format(port=port)} --graceful-timeout 999")
    until(lambda: list(shop.home.glob("*.started")) and "is still starting" in shop.log)
    assert fetch(port, "/price/lamp") == "2500"
    assert fetch(port, "/ready") == "False"
    program.terminate()
    assert program.wait(WAIT) == 0


STOPPING = """
import logging, os, signal
from flask import Flask
from otpy import GenServer, Global, gen_server, global_, process, supervisor, wsgi
from otpy.testing import capture_log, eventually

class Job(GenServer, name=Global("job")):
    pass

app = Flask(__name__)
app.add_url_rule("/ready", "ready", lambda: str(wsgi.tree_runs()))

@app.get("/last")
def last_request():
    holder = process.spawn(process.sleep, 100)
    global_.re_register_name("job", holder)
    eventually(lambda: any(row.standby for row in supervisor.which_children("jobs")))
    os.kill(os.getpid(), signal.SIGTERM)
    with capture_log(logging.INFO, "otpy") as log:
        process.exit(holder, "kill")
        eventually(lambda: "over the name" in log.text)
    return str(gen_server.whereis(Global("job")))

jobs = {"id": "jobs", "start": (lambda: supervisor.start_link([Job], name="jobs"), ())}
app.wsgi_app = wsgi.Lifespan(app.wsgi_app, [jobs], start_wait=100)
"""


@pytest.mark.always
def test_a_worker_that_finishes_its_last_request_takes_over_nothing(shop):
    (shop.home / "app.py").write_text(STOPPING)
    port = free_port()
    shop.start(f"-m gunicorn -t 120 -b 127.0.0.1:{port} app:app", fresh=True)
    assert until(lambda: fetch(port, "/ready")) == "True"
    assert fetch(port, "/last") == "None"
