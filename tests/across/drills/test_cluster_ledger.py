"""``Cron`` without a "ledger" on hosts that have ``OTPY_CLUSTER``."""

import time
from contextlib import ExitStack, closing
from datetime import datetime
from itertools import pairwise

import pytest

from otpy import cron
from otpy.cron._urls import open_database
from otpy.testing import eventually
from tests.helpers import programs
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.releases import LATEST, home_of

WAIT = 90.0
APP = """
import os
import otpy

def report(slot):
    with open(os.environ["RUNS"], "a") as runs:
        runs.write(f"{slot.at.isoformat()} {os.environ['WHO']}\\n")

def remind(): pass

crontab = [("* * * * * *", report, {"catch_up": "all", "overlap": "allow", "max_runs": 100})]
options = {"crontab": [*crontab, ("0 0 29 2 *", remind)]}
children = [(otpy.Cron, options)]
"""
PAUSE = "import app, otpy; otpy.cron.pause('app:remind', ledger=app.options)"


class Hosts:
    """Hosts that share only a database. Each has the application in its home directory."""

    def __init__(self, folder, url, releases, stack):
        self.folder, self.url, self.releases, self.stack = folder, url, releases, stack
        self.file = folder / "runs"
        self.file.touch()

    def place(self, who, version, **variables):
        home = self.folder / who[0]
        home.mkdir(mode=0o700, exist_ok=True)
        (home / "app.py").write_text(APP)
        own = {"RUNS": self.file, "WHO": who}
        cluster = {"OTPY_CLUSTER": self.url, "OTPY_HOST": "127.0.0.1", "OTPY_COOKIE": "c" * 32}
        path = home_of(version, self.releases)
        return {"cwd": home, "env": own_home(home, PYTHONPATH=path, **own | cluster | variables)}

    def start(self, who, version="current", **options):
        """Start a worker on the host ``who[0]``."""
        command, log = [PYTHON, "-m", "otpy", "run", "app:children"], self.folder / f"{who}.log"
        place = self.place(who, version, **options)
        return self.stack.enter_context(programs.running(command, log=log, **place))

    def log(self, who):
        return (self.folder / f"{who}.log").read_text()

    def runs(self):
        """Return the second of each run's slot."""
        lines = self.file.read_text().splitlines()
        return sorted(datetime.fromisoformat(line.split()[0]).timestamp() for line in lines)

    def let_run(self, slots):
        before = len({*self.runs()})
        eventually(lambda: len({*self.runs()}) >= before + slots, WAIT + slots)

    def await_nodes(self, count):
        """Wait until the ledger in the database has so many nodes."""
        query = "SELECT COUNT(*) FROM otpy_cron_node"
        with self.database() as database:
            eventually(lambda: database.exists() and database.read(query) == [(count,)], WAIT)

    def database(self):
        return closing(open_database(self.url))


@pytest.fixture(params=["postgres", "mariadb", pytest.param("mysql", marks=pytest.mark.long)])
def hosts(request, database_servers, tmp_path, tmp_path_factory):
    server, name = database_servers(request.param), f"cron{time.monotonic_ns()}"
    server.sql(f"CREATE DATABASE {name}")
    url = server.url(database=name) if request.param == "postgres" else server.url_of("root", name)
    with ExitStack() as stack:
        yield Hosts(tmp_path, url, tmp_path_factory, stack)
    for log in tmp_path.glob("*.log"):
        print(f"--- {log.name}\n{log.read_text()}")


def stop(*workers):
    for worker in workers:
        worker.terminate()
    assert [worker.wait(WAIT) for worker in workers] == [0] * len(workers)


def check_each_slot_once(runs):
    assert {later - earlier for earlier, later in pairwise(runs)} == {1.0}


@pytest.mark.timeout(300)
@pytest.mark.parametrize("slots", [5, pytest.param(100, marks=pytest.mark.long)])
def test_two_hosts_run_each_slot_once(hosts, slots):
    workers = [hosts.start(who) for who in "ab"]
    hosts.await_nodes(2)
    hosts.let_run(slots)
    stop(*workers)
    check_each_slot_once(hosts.runs())
    print(f"{len(hosts.runs())} runs for {len({*hosts.runs()})} slots")


@pytest.mark.timeout(300)
def test_a_host_of_the_latest_release_joins_a_cluster_and_is_rolled_back(hosts):
    old = hosts.start("a-old", LATEST, OTPY_CLUSTER=None)
    hosts.let_run(1)
    programs.run([PYTHON, "-c", PAUSE], **hosts.place("a", LATEST, OTPY_CLUSTER=None))
    new = {who: hosts.start(who) for who in ("a1", "a2")}
    eventually(lambda: all("cron keeps its ledger in" in hosts.log(who) for who in new), WAIT)
    hosts.let_run(2)
    stop(old)
    hosts.await_nodes(2)
    new["b"] = hosts.start("b")
    hosts.await_nodes(3)
    hosts.let_run(2)
    assert cron.get("app:remind", ledger=hosts.url).paused
    assert not any("ERROR" in hosts.log(who) for who in new)

    old = hosts.start("a-back", LATEST)
    hosts.await_nodes(4)
    stop(*new.values())
    hosts.let_run(2)
    stop(old)
    check_each_slot_once(hosts.runs())
    history = cron.runs("app:report", 1000, ledger=hosts.url)
    assert sorted(row.at.timestamp() for row in history if row.state == "done") == hosts.runs()
