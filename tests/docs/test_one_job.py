"""The programs of ``docs/one-job.md`` do what the page says."""

import re
import signal
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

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
