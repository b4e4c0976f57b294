"""A drill and the check of keys, for runs that have no database server."""

import json
from functools import partial

import pytest

from otpy import start_node
from otpy._joining.listing import UNKNOWN_KEY
from otpy._joining.table import PostgresTable
from otpy.testing import eventually
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON, kill, own_home
from tests.helpers.terminal import Terminal
from tests.joining.databases import LOOPBACK, WAIT

STRANGER = f"stranger@{LOOPBACK}"
SERVICE = [PYTHON, "-u", "-m", "otpy", "run", "tests.joining.hosts.programs.service:children"]


@pytest.mark.always
def test_with_sqlite_a_standby_takes_the_job_of_a_killed_service(tmp_path):
    env = own_home(tmp_path, OTPY_CLUSTER=f"sqlite:///{tmp_path}/shop.db", REPORTS=tmp_path)
    command = [*SERVICE, f"--sync-nodes-timeout={WAIT}"]
    start = partial(Terminal, command, cwd=ROOT, env=env, start_new_session=True)

    def peer_counts():
        return [len(json.loads(file.read_text())["sees"]) for file in tmp_path.glob("*.json")]

    with start() as leader:
        leader.prints("the job starts")
        with start() as standby:
            eventually(lambda: peer_counts() == [1, 1], WAIT)
            assert "the job starts" not in standby.text
            kill(leader.process)
            standby.prints("the job starts")


@pytest.fixture
def join(monkeypatch, tmp_path):
    """Start a node whose table is a dict. No other node sees the row of ``STRANGER``."""
    rows = {}

    def write(table, row):
        rows[table] = row

    def read(table):
        return [
            row for writer, row in rows.copy().items() if writer is table or row.name != STRANGER
        ]

    monkeypatch.setattr(PostgresTable, "write", write)
    monkeypatch.setattr(PostgresTable, "read", read)
    monkeypatch.setattr(PostgresTable, "_run", lambda *_: [])
    return partial(start_node, cluster=f"host={tmp_path} dbname=shop", sync_nodes_timeout=0)


@pytest.mark.always
def test_only_a_key_of_the_table_is_admitted(join, caplog):
    with join(f"first@{LOOPBACK}") as first, join(f"second@{LOOPBACK}") as second:
        eventually(lambda: first.router.nodes() == [second.name], WAIT)
        with join(STRANGER) as stranger:
            eventually(lambda: UNKNOWN_KEY in caplog.text or stranger.router.nodes(), WAIT)
            assert stranger.router.nodes() == []
            assert STRANGER not in first.router.nodes() + second.router.nodes()
