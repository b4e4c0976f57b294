"""The programs of ``docs/one-job.md`` do what the page says."""

import re
import signal
import subprocess
import sys
import threading
from contextlib import ExitStack, closing

import pytest
from websockets.sync.server import serve

from tests.across.docs.terminal import Terminal
from tests.helpers.paths import DOCS, ROOT

PAGE = (DOCS / "one-job.md").read_text()


@pytest.fixture
def database():
    postgres = pytest.importorskip("tests.helpers.servers.postgres", reason="there is no psycopg")
    if postgres.MISSING is not None:
        pytest.skip(postgres.MISSING)
    with closing(postgres.Server()) as server:
        yield server


def save(folder):
    for name, text in re.findall(r"```python\n# (\w+\.py)\n(.*?)```", PAGE, re.DOTALL):
        (folder / name).write_text(text)


def url_of(database):
    return database.url().replace("postgresql", "postgresql+psycopg")


@pytest.mark.parametrize("page", ["README.md", "one-job.md"])
def test_billing_runs_on_sqlite(page, tmp_path, own_cluster):
    save(tmp_path)
    if page == "README.md":
        program = re.search(r"```python fence\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)[1]
        work = "db.connection().exec_driver_sql('SELECT 1'); print('billed', flush=True)"
        (tmp_path / "billing.py").write_text(program.replace("...", work))
    env = {**own_cluster, "DATABASE_URL": "sqlite:///shop.db"}
    with ExitStack() as started:
        a = Terminal(tmp_path, "billing:children", "a", env)
        started.callback(a.end)
        a.prints("billed")
        assert "election.fence" not in a.log.read_text()


@pytest.mark.parametrize(
    ("line", "outcome"),
    [
        ("election.fence(engine)", "1 passed"),
        pytest.param("", "len([1, 1])", marks=pytest.mark.long),
    ],
)
def test_the_test_of_a_freeze_passes_only_with_the_fence(
    line, outcome, database, tmp_path, own_cluster
):
    save(tmp_path)
    billing = tmp_path / "billing.py"
    billing.write_text(billing.read_text().replace("election.fence(engine)", line))
    env = {**own_cluster, "DATABASE_URL": url_of(database), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-potpy.testing.plugin", "test_billing.py"]
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True)
    assert outcome in done.stdout, done.stdout


def test_the_token_stops_a_leader_at_a_greater_one(database, tmp_path, own_cluster):
    save(tmp_path)
    database.sql(re.findall(r"```sql\n(.*?)```", PAGE, re.DOTALL)[0])
    billing = tmp_path / "billing.py"
    program = billing.read_text().replace("election.fence(engine)", "from tokens import *")
    program = program.replace("last =", "check_token(db); last =")
    billing.write_text(program.replace("every=60", "every=0.1"))
    env = {**own_cluster, "DATABASE_URL": url_of(database)}
    with ExitStack() as started:
        a = Terminal(tmp_path, "billing:children", "a", env)
        started.callback(a.end)
        a.prints("billed")
        database.sql("UPDATE fence SET token = token * 2")
        a.prints("a newer leader has taken over")


def test_one_node_listens_to_the_feed_and_closes_it_before_the_next(
    database, tmp_path, own_cluster
):
    save(tmp_path)
    connections = []

    def greet(connection):
        connections.append(connection)
        still_open = sum(one.protocol.state.name == "OPEN" for one in connections)
        connection.send(f"connection {len(connections)}, {still_open} open")
        connection.recv_events_thread.join()

    with serve(greet, "127.0.0.1", 0) as server, ExitStack() as started:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"ws://127.0.0.1:{server.socket.getsockname()[1]}"
        env = {**own_cluster, "DATABASE_URL": database.url(), "FEED_URL": url, "no_proxy": "*"}
        a = Terminal(tmp_path, "feed:children", "a", env)
        started.callback(a.end)
        a.prints("connection 1, 1 open with token")
        b = Terminal(tmp_path, "feed:children", "b", env)
        started.callback(b.end)
        b.prints("runs feed:children")
        a.process.send_signal(signal.SIGTERM)
        b.prints("connection 2, 1 open with token")
        assert a.process.wait(60) == 0
