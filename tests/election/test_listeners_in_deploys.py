"""A program with a blocking listener stops in time, with code 0, and gives its lease back."""

import time

import pytest

from tests.helpers import programs
from tests.helpers.programs import PYTHON
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until

PROGRAM = """
import select, sys, time
import otpy, psycopg
from otpy import GenServer, Leader, Ok, Task, election, supervisor, task

url, name, kind, count = sys.argv[1:]

def listen():
    with psycopg.connect(url, autocommit=True) as db:
        db.execute("LISTEN orders")
        print("listens", flush=True)
        try:
            while kind == "select":
                select.select([db], [], [])
            for note in db.notifies():
                time.sleep(0.01)
        finally:
            print("has cleaned up", flush=True)

class Server(GenServer):
    def init(self, arg):
        return Ok(None, continue_="listen")

    def handle_continue(self, arg, state):
        listen()

class Starter(Leader, election=election.in_database(name, url, ttl=600)):
    def elected(self, state, lease):
        task.start_link(listen)

child = Server if kind == "server" else (Task, listen)
elections = [election.in_database(f"{name} {n}", url, ttl=600) for n in range(int(count))]
elected = [supervisor.child_spec(child, id=one.name, election=one) for one in elections]
otpy.run([Starter] if kind == "leader" else elected)
"""


@pytest.mark.parametrize(
    ("kind", "is_busy", "count"),
    [
        ("task", True, 1),
        ("task", False, 8),
        ("select", False, 1),
        ("server", False, 1),
        ("leader", True, 1),
        ("leader", False, 1),
    ],
)
def test_a_deploy_ends_a_blocking_listener(servers, tmp_path, kind, is_busy, count):
    server, name = servers("postgres"), tmp_path.name
    (tmp_path / "app.py").write_text(PROGRAM)
    command = [PYTHON, "app.py", server.url(), name, kind, count]
    with Terminal(command, cwd=tmp_path, env=programs.own_home(tmp_path)) as program:
        program.satisfies(lambda text: text.count("listens") == count)
        program.prints(" as process ")

        program.process.terminate()
        repeat_until = time.monotonic() + 1.0

        def has_ended():
            if time.monotonic() < repeat_until:
                program.process.terminate()  # a further SIGTERM must change nothing
            if is_busy:
                server.sql("NOTIFY orders")
            return program.process.poll() is not None

        until(has_ended)
        log = program.ends(code=0)
    assert ("has cleaned up" in log) == is_busy
    held = "SELECT 1 FROM otpy_elections WHERE starts_with(name, %s) AND until > now()"
    assert not server.sql(held, name)
