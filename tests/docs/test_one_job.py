"""The programs of ``docs/one-job.md`` do what the page says."""

import re
import signal
import threading
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from websockets.sync.server import serve

from tests.docs.terminal import Terminal

PAGE = (Path(__file__).parents[2] / "docs" / "one-job.md").read_text()


@pytest.fixture
def database():
    postgres = pytest.importorskip("tests.election.servers.postgres", reason="there is no psycopg")
    if postgres.MISSING is not None:
        pytest.skip(postgres.MISSING)
    with closing(postgres.Server()) as server:
        server.sql(re.findall(r"```sql\n(.*?)```", PAGE, re.DOTALL)[0])
        server.sql("CREATE TABLE orders AS SELECT false AS billed")
        yield server


def test_billing_is_handed_over_and_stops_at_a_greater_token(database, tmp_path, own_cluster):
    (tmp_path / "billing.py").write_text(re.findall(r"# billing.py\n(.*?)```", PAGE, re.DOTALL)[0])
    env = {**own_cluster, "DATABASE_URL": database.url()}
    with ExitStack() as started:

        def start(name):
            terminal = Terminal(tmp_path, "billing:children", name, env)
            started.callback(terminal.end)
            terminal.prints("runs billing:children")
            return terminal

        a = start("a")
        a.prints("billed")
        assert database.sql("SELECT billed FROM orders") == [(True,)]
        b = start("b")
        database.sql("UPDATE orders SET billed = false; UPDATE fence SET token = token * 2")
        a.process.send_signal(signal.SIGTERM)
        b.prints("a newer leader has taken over")
        assert database.sql("SELECT billed FROM orders") == [(False,)]


def test_one_node_listens_to_the_feed_and_closes_it_before_the_next(
    database, tmp_path, own_cluster
):
    (tmp_path / "feed.py").write_text(re.findall(r"# feed.py\n(.*?)```", PAGE, re.DOTALL)[0])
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
