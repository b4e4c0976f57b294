"""The default ledger with ``OTPY_CLUSTER``, and the move of a host's file into it."""

import json
import re
import shutil
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest

from otpy import (
    BadArgument,
    Cron,
    Global,
    StartError,
    cron,
    election,
    process,
    start_node,
    supervisor,
)
from otpy.cron._default_ledger import DefaultDatabase
from otpy.cron._options import read_entries
from otpy.cron._urls import ledger_of, open_database
from otpy.terms.errors import StoreError, StoreRefused
from otpy.terms.pid import Pid
from otpy.testing import assert_receive, eventually
from otpy.tools.cli import main
from tests.helpers.paths import FORMATS

pytestmark = pytest.mark.usefixtures("quiet_log")
WAIT = 60.0
CRON = ("cron", "otpy_cron")
LATER = datetime(2999, 1, 1, tzinfo=UTC)
RARELY = "0 0 29 2 *"
SLOTS = "SELECT * FROM otpy_cron_slot"


def job(*args):
    pass


CRONTAB = {"crontab": [(RARELY, job, {"name": name}) for name in ("report", "export")]}
OPTIONS = {**CRONTAB, "jobs": {"remind": job}}
children = [(Cron, OPTIONS)]


@pytest.fixture
def host(tmp_path, monkeypatch):
    """Return a function that turns this program into one on another host, and returns its file."""

    def enter(name):
        (tmp_path / name).mkdir(exist_ok=True)
        monkeypatch.setenv("HOME", str(tmp_path / name))
        file = DefaultDatabase(read_entries(OPTIONS).all.values())
        file.make_folder()
        return Path(file.path)

    monkeypatch.delenv("OTPY_CLUSTER", raising=False)
    enter("a")
    return enter


@pytest.fixture(params=["postgres", "mariadb"])
def cluster(request, database_servers, host, monkeypatch):
    """An empty database in ``OTPY_CLUSTER``."""
    server, name = database_servers(request.param), f"cron{time.monotonic_ns()}"
    server.sql(f"CREATE DATABASE {name}")
    is_postgres = request.param == "postgres"
    url = server.url(database=name) if is_postgres else server.url_of("root", name)
    monkeypatch.setenv("OTPY_CLUSTER", url)
    return SimpleNamespace(url=url, server=server, name=name, is_postgres=is_postgres)


in_postgres = pytest.mark.parametrize("cluster", ["postgres"], indirect=True)


def rows(ledger, query):
    with closing(open_database(ledger)) as database:
        return sorted(database.read(query), key=str)


def sql(file, script):
    with closing(sqlite3.connect(file)) as connection:
        connection.executescript(script)


def with_history(file, count):
    with closing(open_database(file)) as database:
        database.open()
    sql(
        file,
        f"""WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {count})
        INSERT INTO otpy_cron_slot SELECT 'report', i, i, 'failed', 1, 0, 'a', NULL, i, i,
        '100% "ü" ?' FROM n""",
    )


def move():
    with closing(ledger_of(OPTIONS, read_entries(OPTIONS).all).move) as one:
        while one.advance() and one.is_copying:
            pass


def run_now(name):
    id_ = cron.run_now(name)
    eventually(lambda: (id_, "done") in [(row.id, row.state) for row in cron.runs(name)], WAIT)
    return id_


def test_the_files_of_two_hosts_join(cluster, host, start_supervised, stop_supervised):
    runs = set()
    for name in "ab":
        start_supervised((Cron, {**OPTIONS, "ledger": host(name)}))
        runs.add(run_now("report"))
        cron.add(f"only {name}", "remind", at=LATER, args=[name])
        cron.add("both", "remind", at=LATER)
        if name == "b":
            cron.pause("report")
            cron.pause("both")
            cron.reschedule("export", "0 1 29 2 *")
        stop_supervised(CRON)
    host("a")
    start_supervised((Cron, OPTIONS))
    host("b")
    move()
    eventually(lambda: cron.get("report").paused, WAIT)
    eventually(lambda: cron.entries()["export"] == "0 1 29 2 *", WAIT)
    found = {one.name: one.paused for one in cron.find(ledger=cluster.url)}
    assert found == {"both": True, "only a": False, "only b": False}
    assert {row.id for row in cron.runs("report")} == runs
    run_now("only b")


def test_the_rows_of_a_released_file_arrive_whole(cluster, host):
    (sample,) = (FORMATS / "55cb9c7f" / "cron").glob("*.db")
    file = Path(shutil.copy(sample, host("a")))
    sql(file, "UPDATE otpy_cron_node SET alive_until = 0")
    move()
    entries = "SELECT name, given, schedule, last, paused FROM otpy_cron_entry"
    positions = "SELECT name, change FROM otpy_cron_entry WHERE change <= 0"
    for query in (SLOTS, entries, positions, "SELECT * FROM otpy_cron_definition"):
        assert rows(cluster.url, query) == rows(file, query) != []


def test_a_move_that_breaks_off_goes_on_and_brings_each_row_once(cluster, host):
    with_history(file := host("a"), 3500)
    with closing(open_database(cluster.url)) as database:
        database.open()
    change = "ALTER TABLE otpy_cron_slot {} CONSTRAINT breaks {}"
    cluster.server.sql(change.format("ADD", "CHECK (started <> 2500)"), database=cluster.name)
    with pytest.raises(StoreError):
        move()
    assert len(rows(cluster.url, SLOTS)) == 2000
    with pytest.raises(StoreRefused, match="have moved to the database of OTPY_CLUSTER"):
        cron.find(ledger=file)
    cluster.server.sql(change.format("DROP", ""), database=cluster.name)
    cluster.server.sql("DELETE FROM otpy_cron_slot WHERE started = 1", database=cluster.name)
    with ThreadPoolExecutor() as workers:
        list(workers.map(lambda _: move(), range(4)))
    assert rows(cluster.url, SLOTS) == rows(file, f"{SLOTS} WHERE started > 1")


def test_the_move_of_a_stored_sealed_file_goes_on(cluster, host):
    file = Path(shutil.copy(FORMATS / "otpy-cron-moved-1.db", host("a")))
    with pytest.raises(StoreRefused, match="have moved"):
        cron.find(ledger=file)
    move()
    assert rows(cluster.url, SLOTS) == rows(file, SLOTS) != []


@in_postgres
def test_reboot_runs_again_after_a_move(cluster, host, start_supervised, stop_supervised):
    me = process.self_pid()
    crontab = [*CRONTAB["crontab"], ("@reboot", lambda: process.send(me, "up"), {"name": "boot"})]
    for ledger in ({"ledger": host("a")}, {}):
        start_supervised((Cron, {"crontab": crontab, **ledger}))
        assert_receive("up", timeout=WAIT)
        stop_supervised(CRON)


def test_a_node_shares_the_file_while_another_needs_it(
    cluster, host, start_supervised, stop_supervised, caplog
):
    me, file = process.self_pid(), host("a")

    def slow():
        process.send(me, process.self_pid())
        process.receive()

    start_supervised((Cron, {**CRONTAB, "ledger": file, "name": "old"}))
    start_supervised((Cron, {**CRONTAB, "jobs": {"slow": slow}}))
    cron.add("during", "slow", at=datetime.now(UTC))
    running = assert_receive(Pid, timeout=WAIT)
    cron.add("of a script", "remind", at=LATER, ledger=OPTIONS)
    assert main(["cron", "pause", f"{__name__}:children", "report"]) == 0
    assert len(cron.find(ledger=file)) == 2
    assert rows(cluster.url, SLOTS) == []

    stop_supervised(("cron", "old"))
    eventually(lambda: rows(cluster.url, "SELECT 1 FROM otpy_cron_node"), WAIT)
    process.send(running, "end")
    eventually(lambda: cron.last_run("during", ledger=cluster.url).state == "done", WAIT)
    assert cron.remove("of a script", ledger=OPTIONS)
    assert main(["cron", "pause", f"{__name__}:children", "export"]) == 0
    assert all(cron.get(name, ledger=cluster.url).paused for name in ("report", "export"))
    assert "lost rows" not in caplog.text
    assert "cannot use its ledger" not in caplog.text


@pytest.mark.parametrize("how", ["URL", "function"])
def test_two_clusters_share_no_ledger(cluster, monkeypatch, how):
    monkeypatch.delenv("OTPY_CLUSTER")
    url = cluster.url if how == "URL" else lambda: cluster.url

    def found_by(name):
        node = start_node("n@127.0.0.1", cluster=url, cluster_name=name, cookie="c" * 32)
        with node, node.attached():
            supervisor.start_link(children)
            cron.add(f"of {name[:4]}", "remind", at=LATER)
            return [one.name for one in cron.find()]

    assert found_by("shop") == found_by("shop") == ["of shop"]
    if not cluster.is_postgres:
        with pytest.raises(StartError, match="another OTPY_CLUSTER_NAME"):
            found_by("")
        return
    for name in ("", "100%'\"?", "long" * 20):
        assert found_by(name) == [f"of {name[:4]}"]
    assert cron.get("of shop", ledger={"jobs": [], "ledger": url, "schema": "otpy_cluster_shop"})


@in_postgres
def test_the_ledger_of_a_named_cluster_stays_where_it_was(cluster, monkeypatch):
    for one in json.loads((FORMATS / "otpy-cron-cluster.json").read_text()):
        monkeypatch.setenv("OTPY_CLUSTER_NAME", one["name"])
        move()
        query = f"SELECT value FROM {one['schema']}.otpy_cron_number WHERE name = 'cluster'"
        assert rows(cluster.url, query) == [(one["digest"],)]


def as_child(how, options, start_supervised, tmp_path):
    """Return the child of a ``Cron`` that runs at once, or has to wait as a standby."""
    if how == "plain":
        return Cron, options
    chosen = election.in_database("cron", tmp_path / "elections.db")
    first = {"crontab": [], "ledger": cron.MemoryLedger(), "name": "first"}
    start_supervised(supervisor.child_spec((Cron, first), election=chosen))
    eventually(lambda: process.whereis("first"), WAIT)
    return supervisor.child_spec((Cron, options), election=chosen)


each_start = pytest.mark.parametrize("how", ["plain", "follower"])


@each_start
@in_postgres
def test_a_role_without_the_right_gets_the_sql(
    cluster, monkeypatch, start_supervised, tmp_path, how
):
    cluster.server.sql(f"CREATE ROLE {cluster.name} LOGIN")
    monkeypatch.setenv("OTPY_CLUSTER", cluster.server.url(cluster.name, cluster.name))
    monkeypatch.setenv("OTPY_CLUSTER_NAME", "shop")
    child = as_child(how, OPTIONS, start_supervised, tmp_path)
    with pytest.raises(StartError, match="Its owner must run"):
        start_supervised(child)
    with pytest.raises(StoreRefused) as refused:
        move()
    script = str(refused.value).partition("must run:")[2].replace("...", cluster.name)
    cluster.server.sql(script, database=cluster.name)
    start_supervised(child)


@each_start
@in_postgres
def test_a_file_with_other_tables_is_refused(cluster, host, start_supervised, tmp_path, how):
    with_history(file := host("a"), 1)
    sql(file, "CREATE TABLE invoice (number INTEGER PRIMARY KEY AUTOINCREMENT)")
    with pytest.raises(StartError, match="has your table 'invoice'"):
        start_supervised(as_child(how, OPTIONS, start_supervised, tmp_path))
    assert len(cron.runs(ledger=file)) == 1
    sql(file, "DROP TABLE invoice")
    assert len(cron.runs(ledger=OPTIONS)) == 1


@each_start
@pytest.mark.parametrize(
    ("setting", "options", "why"),
    [("none", CRONTAB, "would run on every host"), (None, OPTIONS, "would lose all stored")],
)
def test_a_default_that_doubles_or_loses_jobs_is_refused_with_the_url_of_its_file(
    host, monkeypatch, start_supervised, tmp_path, how, setting, options, why
):
    with_history(host("100% #?"), 1)
    if setting:
        monkeypatch.setenv("OTPY_CLUSTER", setting)
    with pytest.raises(StartError, match=why) as refused:
        start_supervised(as_child(how, options, start_supervised, tmp_path))
    url = re.search('"(sqlite:.*?)"', str(refused.value))[1]
    assert len(cron.runs(ledger=url)) == 1


@in_postgres
def test_a_standby_for_a_global_name_is_checked(cluster, host):
    with_history(file := host("a"), 1)
    sql(file, "CREATE TABLE invoice (number)")
    with start_node("n@127.0.0.1", cluster=cluster.url, cookie="c" * 32) as node, node.attached():
        named = {**CRONTAB, "name": Global("cron")}
        supervisor.start_link([(Cron, {**named, "ledger": cluster.url})])
        with pytest.raises(StartError, match="has your table"):
            supervisor.start_link([(Cron, named)])


@pytest.mark.usefixtures("host")
def test_the_setting_of_a_node_counts_without_the_variable():
    with start_node("n", cluster="sqlite:///dev.db") as node, node.attached():
        supervisor.start_link([(Cron, CRONTAB)])
    node = start_node("n", cluster="none")
    with node, node.attached(), pytest.raises(BadArgument, match="on every host"):
        Cron.start_link(CRONTAB)


def test_a_test_may_have_jobs_without_a_ledger(start_supervised, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    start_supervised((Cron, OPTIONS))


def test_none_as_a_ledger_is_refused():
    with pytest.raises(BadArgument, match="missing setting"):
        Cron.child_spec({**CRONTAB, "ledger": None})
