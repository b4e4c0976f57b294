"""The tree runs under each server or beside it, stops gracefully, and runs in no other command."""

import json
import os
import signal

import pytest

from otpy import cron
from tests.django.projects import PATH, WAIT, fetch
from tests.helpers.ports import free_port
from tests.helpers.waiting import until

GRACEFUL = ["started", "stopped: shutdown"]
USUAL = {
    "runserver": "manage.py runserver {port}",
    "uvicorn": "-m uvicorn --port {port} billing.asgi:application",
}
OTHERS = {
    "runserver without reloader": "manage.py runserver --noreload {port}",
    "gunicorn": "-m gunicorn -b 127.0.0.1:{port} --threads 2 billing.wsgi",
    "gunicorn with preload": "-m gunicorn -b 127.0.0.1:{port} --preload billing.wsgi",
    "uvicorn_worker": "-m gunicorn -b 127.0.0.1:{port} -k uvicorn_worker.UvicornWorker "
    "billing.asgi",
    "uvicorn with workers": "-m uvicorn --port {port} --workers 2 billing.asgi:application",
    "hypercorn": "-m hypercorn -b 127.0.0.1:{port} billing.asgi:application",
    "granian": "-m granian --interface asginl --port {port} billing.asgi:application",
    "daphne": "-m daphne -b 127.0.0.1 -p {port} billing.asgi:application",
}
UNKNOWN_SERVER = """
import sys
from wsgiref.simple_server import make_server
from billing.wsgi import application
make_server("127.0.0.1", int(sys.argv[1]), application).serve_forever()
"""
CALLING_COMMAND = """
import otpy.django
from concurrent.futures import ThreadPoolExecutor
with otpy.django.connected(), otpy.django.connected(), ThreadPoolExecutor() as threads:
    assert not otpy._runtime._current.current().node.router.serves
    assert threads.submit(otpy.self_pid).result().node == otpy.self_pid().node
    print("held by", otpy.gen_server.call(otpy.Global("probe"), "pid", 60, wait=True))
"""


@pytest.fixture
def probe(project):
    return project("sqlite", DJANGO_SETTINGS_MODULE="probe_settings")


def events(probe):
    file = probe.home / "events"
    return file.read_text().splitlines() if file.exists() else []


def lives(probe):
    return [event for event in events(probe) if event != "ran"]


@pytest.mark.parametrize(
    "server", [*USUAL, *(pytest.param(name, marks=pytest.mark.long) for name in OTHERS)]
)
def test_the_tree_starts_before_any_request_and_stops_gracefully(probe, server):
    if not server.startswith("runserver"):
        pytest.importorskip(server.split()[0])
    port = free_port()
    program = probe.start((USUAL | OTHERS)[server].format(port=port), fresh=True)
    until(lambda: events(probe))
    holder = until(lambda: fetch(port, "/plain")).split()[0]
    assert fetch(port, "/async") == holder
    until(lambda: "ran" in events(probe))
    os.kill(int(holder) if server == "runserver" else program.pid, signal.SIGTERM)
    program.wait(WAIT)
    assert lives(probe) in (GRACEFUL, GRACEFUL * 2 if "workers" in server else None)
    assert "Traceback" not in probe.log


@pytest.mark.always
def test_an_unknown_server_starts_the_tree_with_its_first_request(probe):
    (script := probe.home / "serve.py").write_text(UNKNOWN_SERVER)
    port, path = free_port(), f"{PATH}{os.pathsep}{probe.folder}"
    program = probe.start(f"{script} {port}", PYTHONPATH=path, fresh=True)
    assert until(lambda: fetch(port, "/plain")) == f"{program.pid} {program.pid}"
    fetch(port, "/give-up")
    until(lambda: events(probe).count("started") == 2)
    assert fetch(port, "/up")
    assert "has ended, and is started again" in probe.log


def test_the_command_runs_the_tree_beside_workers_that_reach_it(probe):
    setting, port = {"SETTING": '{"IN_WORKERS": false}'}, free_port()
    command = probe.start("manage.py otpy run --settings probe_settings", **setting)
    until(lambda: events(probe))
    probe.start(f"-m gunicorn -b 127.0.0.1:{port} billing.wsgi", **setting)
    assert until(lambda: fetch(port, "/threads")) == "1"
    holder, worker = until(lambda: fetch(port, "/plain")).split()
    assert holder != worker
    fetch(port, "/async")  # the worker has no Cron, and writes to the ledger
    until(lambda: "ran" in events(probe))
    assert "once" in probe.run("manage.py", "otpy", "cron", "list")
    command.terminate()
    assert command.wait(WAIT) == 0
    assert lives(probe) == GRACEFUL


@pytest.mark.parametrize("given_by", ["settings", "variable"])
def test_commands_join_the_cluster_of_the_workers(probe, given_by):
    folder, port = str(probe.home / "nodes"), free_port()
    node = {"directory": folder, "cookie": "the cookie of this project"}
    in_settings = {"SETTING": json.dumps({"NODE": node})}
    probe.variables |= in_settings if given_by == "settings" else {"OTPY_DIRECTORY": folder}
    probe.start(f"-m gunicorn -b 127.0.0.1:{port} billing.wsgi")
    holder = until(lambda: fetch(port, "/plain")).split()[0]
    assert f"web-{holder}@" in probe.run("manage.py", "otpy", "ls", "--timeout", "60")
    assert f"held by {holder}" in probe.run("manage.py", "shell", "-c", CALLING_COMMAND)


def test_no_other_command_runs_the_tree_even_if_it_loads_the_application(probe):
    code = (
        "import billing.wsgi, threading, django.test, django.core.management as commands; "
        "commands.call_command('migrate'); django.test.Client().get('/none'); "
        "print('threads:', threading.active_count())"
    )
    assert "threads: 1\n" in probe.run("manage.py", "shell", "-c", code)
    assert events(probe) == []


def test_children_that_cannot_be_imported_fail_the_command_but_no_worker(probe):
    port, error = free_port(), "'probe_tree.none' cannot be imported"
    probe.variables["SETTING"] = '{"CHILDREN": "probe_tree.none"}'
    probe.start(OTHERS["gunicorn"].format(port=port))
    until(lambda: fetch(port, "/up") and error in probe.log)
    assert error in probe.run("manage.py", "otpy", "run", check=False)


def test_a_command_without_a_home_runs_the_jobs_that_views_add_under_gevent(probe):
    pytest.importorskip("gevent")
    (probe.home / ".otpy").touch()  # so there can be no cookie
    assert "needs a node of a cluster" in probe.run("manage.py", "otpy", "run", check=False)
    port, probe.variables["SETTING"] = free_port(), '{"CHILDREN": "probe_tree.only_cron"}'
    command = probe.start("manage.py otpy run")
    probe.start(f"-m gunicorn -b 127.0.0.1:{port} -k gevent --preload billing.wsgi", fresh=True)
    until(lambda: fetch(port, "/add"))
    until(lambda: "ran" in events(probe))
    assert "because gevent has replaced the threads" in probe.log
    assert "once" in probe.run("manage.py", "otpy", "cron", "list")
    command.terminate()
    assert command.wait(WAIT) == 0


@pytest.mark.parametrize(
    ("server", "number"), [("gunicorn", signal.SIGTERM), ("uvicorn", signal.SIGHUP)]
)
def test_a_job_that_a_stopping_worker_kills_is_recorded_and_named(probe, server, number):
    port, setting = free_port(), json.dumps({"CHILDREN": "probe_tree.exporting", "SHUTDOWN": 8})
    program = probe.start((USUAL | OTHERS)[server].format(port=port), SETTING=setting)
    until(lambda: events(probe) and fetch(port, "/up"))
    program.send_signal(number)
    program.wait(WAIT)
    assert [run.state for run in cron.runs(ledger=probe.home / "billing.db")] == ["interrupted"]
    assert "cron stops and kills export" in probe.log
