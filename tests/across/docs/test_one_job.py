"""The programs of ``one-job.md`` and ``existing-programs.md`` do what those pages say."""

import os
import re
import runpy
import signal
import threading
from contextlib import ExitStack
from types import SimpleNamespace

import psycopg
import pytest
from sqlalchemy import NullPool, create_engine
from websockets.sync.server import serve

from otpy import Leader, Reply, election
from tests.across.docs.terminal import OtpyRun, run_pytest
from tests.helpers.paths import DOCS, ROOT
from tests.helpers.programs import PYTHON
from tests.helpers.terminal import Terminal

PAGE = (DOCS / "one-job.md").read_text()
EXISTING = DOCS / "existing-programs.md"


def execute(url, statement):
    with psycopg.connect(url) as connection:
        connection.execute(statement)


def save(folder, page=PAGE):
    for name, text in re.findall(r"```python\n# (\w+\.py)\n(.*?)```", page, re.DOTALL):
        (folder / name).write_text(text)


def for_sqlalchemy(postgres_url):
    return postgres_url.replace("postgresql", "postgresql+psycopg")


@pytest.mark.parametrize("page", ["README.md", "one-job.md"])
def test_billing_runs_on_sqlite(page, tmp_path, own_cluster):
    save(tmp_path)
    if page == "README.md":
        program = re.search(r"```python fence\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)[1]
        work = "db.connection().exec_driver_sql('SELECT 1'); print('billed', flush=True)"
        (tmp_path / "billing.py").write_text(program.replace("...", work))
    env = {**own_cluster, "DATABASE_URL": "sqlite:///shop.db"}
    with OtpyRun(tmp_path, "billing:children", "a", env) as a:
        a.prints("billed")


@pytest.mark.parametrize(
    ("url", "outcome"),
    [
        ("URL", "1 passed"),
        pytest.param("'sqlite:///leases.db'", "len([1, 1])", marks=pytest.mark.long),
    ],
)
def test_the_test_of_a_freeze_passes_only_with_the_fence(
    url, outcome, postgres_url, tmp_path, own_cluster
):
    save(tmp_path)
    billing = tmp_path / "billing.py"
    billing.write_text(billing.read_text().replace('"billing", URL', f'"billing", {url}'))
    env = {**own_cluster, "DATABASE_URL": for_sqlalchemy(postgres_url)}
    output = run_pytest("test_billing.py", env=env, code=None)
    assert outcome in output, output


ONE_TICK = """
from sqlalchemy import select
from sqlalchemy.orm import Session

from billing import Base, Billing, Invoice, Order, engine
from otpy.testing import eventually

def test_one_tick(start_supervised):
    Base.metadata.create_all(engine)
    with Session(engine) as db:
        db.add(Order())
        db.commit()
        start_supervised(Billing)
        eventually(lambda: db.scalars(select(Invoice.number)).all() == [1], 120)
"""


def test_a_test_that_starts_the_leader_gets_a_tick(tmp_path, own_cluster):
    save(tmp_path)
    (tmp_path / "test_tick.py").write_text(ONE_TICK)
    env = {**own_cluster, "DATABASE_URL": f"sqlite:///{tmp_path}/shop.db"}
    assert "1 passed" in run_pytest(tmp_path / "test_tick.py", env=env)


def test_the_token_stops_a_leader_at_a_greater_one(postgres_url, tmp_path, own_cluster):
    save(tmp_path)
    execute(postgres_url, re.findall(r"```sql\n(.*?)```", PAGE, re.DOTALL)[0])
    billing = tmp_path / "billing.py"
    program = "from tokens import *\n" + billing.read_text()
    program = program.replace("last =", "check_token(db); last =")
    billing.write_text(program.replace("every=60", "every=0.1"))
    env = {**own_cluster, "DATABASE_URL": for_sqlalchemy(postgres_url)}
    with OtpyRun(tmp_path, "billing:children", "a", env) as a:
        a.prints("billed")
        execute(postgres_url, "UPDATE fence SET token = token * 2")
        a.prints("a newer leader has taken over")


def test_a_transaction_with_the_token_may_not_stay_idle(postgres_url, tmp_path, monkeypatch):
    save(tmp_path)
    execute(postgres_url, re.findall(r"```sql\n(.*?)```", PAGE, re.DOTALL)[0])
    monkeypatch.setattr("otpy.election.lease", lambda: SimpleNamespace(token=1))
    check_token = runpy.run_path(str(tmp_path / "tokens.py"))["check_token"]
    with create_engine(for_sqlalchemy(postgres_url), poolclass=NullPool).begin() as db:
        check_token(db)
        assert db.exec_driver_sql("SHOW idle_in_transaction_session_timeout").scalar() == "10s"


def test_the_lines_for_psycopg_commit_in_a_term_on_postgres(postgres_url, start_supervised):
    lines = re.search(r"```python\n(with connection.transaction.*?)```", PAGE, re.DOTALL)[1]
    execute(postgres_url, "CREATE TABLE orders AS SELECT false AS billed")

    class Billing(Leader, election=election.in_database("billing", postgres_url, 300)):
        def handle_call(self, _, from_, connection):
            exec(lines, {"connection": connection, "election": election})
            return Reply(None)

    with psycopg.connect(postgres_url) as kept, psycopg.connect(postgres_url) as reader:
        start_supervised((Billing, kept))
        election.call(Billing, "bill", 60)
        assert reader.execute("SELECT billed FROM orders").fetchall() == [(True,)]


def test_the_loop_of_a_long_job_ends_with_the_lease():
    sent = []
    lease = SimpleNamespace(valid=lambda: len(sent) < 2)
    names = {
        "election": SimpleNamespace(lease=lambda: lease),
        "unsent_invoices": lambda: range(5),
        "send_mail": sent.append,
        "mark_as_sent": lambda invoice: None,
    }
    exec(re.findall(r"```python\n(def handle_tick.*?)```", PAGE, re.DOTALL)[0], names)
    names["handle_tick"](None, None)
    assert sent == [0, 1]


def test_one_node_listens_to_the_feed_and_closes_it_before_the_next(
    postgres_url, tmp_path, own_cluster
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
        env = {**own_cluster, "DATABASE_URL": postgres_url, "FEED_URL": url, "no_proxy": "*"}
        a = started.enter_context(OtpyRun(tmp_path, "feed:children", "a", env))
        a.prints("connection 1, 1 open with token")
        b = started.enter_context(OtpyRun(tmp_path, "feed:children", "b", env))
        b.prints("runs feed:children")
        a.process.send_signal(signal.SIGTERM)
        b.prints("connection 2, 1 open with token")
        assert a.process.wait(60) == 0


@pytest.fixture
def stand_ins(tmp_path, own_cluster):
    """An environment in which celery and ffmpeg only print their arguments, and wait."""
    (folder := tmp_path / "bin").mkdir()
    (folder / "otpy").write_text(f'#!/bin/sh\nexec "{PYTHON}" -m otpy "$@"\n')
    for name in ("celery", "ffmpeg"):
        (folder / name).write_text(f'#!/bin/sh\necho "{name} got $*"\nexec sleep 600\n')
    for file in folder.iterdir():
        file.chmod(0o755)
    path = f"{folder}{os.pathsep}{os.environ['PATH']}"
    return {**own_cluster, "PATH": path, "DATABASE_URL": "sqlite:///shop.db"}


@pytest.mark.parametrize("page", [ROOT / "README.md", EXISTING], ids=lambda x: x.name)
def test_the_two_lines_run_a_program(page, tmp_path, stand_ins):
    lines = re.search(r"```sh\n(export OTPY_ELECTION.*?)```", page.read_text(), re.DOTALL)[1]
    with Terminal(["sh", "-c", lines], cwd=tmp_path, env=stand_ins, start_new_session=True) as one:
        one.prints("leads 'beat'", "celery got -A shop beat")


def test_the_camera_is_recorded(tmp_path, stand_ins):
    save(tmp_path, EXISTING.read_text())
    with OtpyRun(tmp_path, "cameras:children", "a", stand_ins | {"CAMERA_URL": "rtsp://door"}) as a:
        a.prints("leads 'camera'", "ffmpeg got -i rtsp://door")
