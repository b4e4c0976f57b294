"""A simulation keeps every ledger in memory, for all its nodes and across their restarts."""

import datetime
import sys
from contextlib import closing
from pathlib import Path

import pytest
from sqlalchemy import make_url

from otpy import BadArgument, Cron, aio, cron, supervisor
from otpy.testing import ClusterSimulation, Simulation
from tests.cron.virtual import Ran
from tests.horde.scripts import run_script

URL = "postgresql://app@127.0.0.1:1/shop"
EACH_MINUTE = "* * * * *"


def never_called():
    raise AssertionError("the function may read a real file")


LEDGERS = {
    "default": None,
    "sqlite": "sqlite:///jobs.db",
    "path": Path("jobs.db"),
    "postgresql": URL,
    "conninfo": "host=127.0.0.1 port=1 dbname=shop",
    "sqlalchemy": make_url("postgresql+psycopg://app@127.0.0.1:1/shop"),
    "mysql": "mysql://app@127.0.0.1:1/shop",
    "redis": "redis://127.0.0.1:1",
    "function": never_called,
}


def cluster(*crons):
    children = [(Cron, {key: it for key, it in one.items() if it is not None}) for one in crons]
    return closing(
        ClusterSimulation(1, ("a@sim", "b@sim"), start=lambda: supervisor.start_link(children))
    )


@pytest.mark.parametrize("kind", LEDGERS)
def test_nodes_share_a_ledger_that_survives_them(kind, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    for driver in ("psycopg", "psycopg2", "pymysql", "MySQLdb", "redis"):
        monkeypatch.setitem(sys.modules, driver, None)
    job = Ran()
    with cluster({"crontab": [(EACH_MINUTE, job)], "ledger": LEDGERS[kind]}) as sim:
        sim.let_pass(120)
        for name in sim.names:
            sim.kill(name)
        sim.restart("b@sim")
        sim.let_pass(60)
        assert len(job.slots) == len(set(job.slots)) == len(sim.run(cron.runs)) == 3
        assert sim.sched.sandbox.refused == []
    assert list(tmp_path.iterdir()) == []


def test_each_simulation_begins_with_an_empty_ledger():
    def add():
        before = cron.find(ledger=URL)
        cron.add("one", "job", every=60, ledger=URL)
        return len(before), len(cron.find(ledger=URL))

    simulations = [Simulation(1), Simulation(1)]
    assert [sim.run(add) for sim in simulations] == [(0, 1), (0, 1)]


@pytest.mark.parametrize(
    "other", [{"ledger": URL + "2"}, {"ledger": URL, "schema": "other"}], ids=["database", "schema"]
)
def test_different_ledgers_stay_apart(other):
    job = Ran()
    crontab = {"crontab": [(EACH_MINUTE, job)]}
    with cluster({**crontab, "ledger": URL}, {**crontab, **other, "name": "other"}) as sim:
        sim.let_pass(60)
    assert len(job.slots) == 2


@pytest.mark.parametrize("ledger", [URL, LEDGERS["sqlalchemy"], never_called])
def test_a_program_without_cron_adds_an_entry_for_the_present(ledger):
    async def add():
        now = datetime.datetime.now(datetime.UTC)
        await aio.cron.add("once", "job", at=now, ledger=ledger)

    job = Ran()
    with cluster({"jobs": {"job": job}, "ledger": URL}) as sim:
        sim.run(add)
        sim.let_pass(5)
    assert len(job.runs) == 1


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"ledger": "postgrs://db"}, "expected sqlite"),
        ({"ledger": "sqlite:///a.db", "schema": "s"}, "only a ledger in Post"),
    ],
)
def test_options_that_fail_in_production_fail_in_a_simulation(options, text):
    with pytest.raises(BadArgument, match=text):
        Simulation(1).run(Cron.start_link, {"crontab": [], **options})


def test_a_django_project_uses_neither_of_its_databases(tmp_path):
    (tmp_path / "script.py").write_text("""
import django
from django.conf import settings

files = {name: {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{name}.db"}
         for name in ("default", "jobs")}
settings.configure(INSTALLED_APPS=["otpy.django"], DATABASES=files)
django.setup()

from otpy import Cron, supervisor
from otpy.django import DatabaseLedger
from otpy.testing import ClusterSimulation

def job():
    print("ran")

def start():
    crontab = [("* * * * *", job)]
    other = {"crontab": crontab, "ledger": DatabaseLedger("jobs"), "name": "other"}
    supervisor.start_link([(Cron, {"crontab": crontab}), (Cron, other)])

ClusterSimulation(1, start=start).let_pass(60)
""")
    assert run_script(tmp_path, "script.py", forked=False).stdout == "ran\nran\n"
    assert list(tmp_path.glob("*.db")) == []
