"""Cron through every operation, with each ledger.

No slot is doubled or lost against its promise, no job on a healthy node is killed, and jobs run
again within 10 s after the ledger is back. In the long form ``claim_time`` has its default, and
each fault outlasts it. A few drills also have a short form.
"""

import sqlite3
import time
from collections import Counter
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta

import pytest

from otpy import RemoteError
from otpy.testing import eventually
from tests.across.drills import cron_shop
from tests.across.drills.postgres import PooledStore, PostgresStore
from tests.across.drills.stores import FAILING_OVER
from tests.helpers.servers import module_of
from tests.helpers.waiting import until

POSTGRES = ("postgres", "pgbouncer")
MYSQL = ("mariadb", "mysql")
REDIS = ("redis", "valkey")
SERVERS = (*POSTGRES, *MYSQL, *REDIS)
LEDGERS = (*SERVERS, "sqlite", "raft")
COMEBACK = 10.0  # seconds within which jobs run again
PATIENT = 90.0  # seconds; for a busy machine
LONG_JOBS = ("backup", "reindex")


@dataclass(frozen=True)
class Form:
    claim_time: float
    seconds: float  # the length of a fault


def forms(ledgers=LEDGERS, short=()):
    """Run a drill in its long form with ``ledgers``, and in its short form with ``short``."""
    long = [
        pytest.param((one, Form(15.0, 20.0)), id=one, marks=pytest.mark.long) for one in ledgers
    ]
    brief = [pytest.param((one, Form(6.0, 7.0)), id=f"{one}, short") for one in short]
    return pytest.mark.parametrize("shop", [*brief, *long], indirect=True)


@pytest.fixture
def shop(request, drill, tmp_path):
    """Return a function that starts the application, with options of the drill."""
    ledger, form = request.param
    with ExitStack() as stack:
        store = None
        if ledger in POSTGRES:
            kind = PooledStore if ledger == "pgbouncer" else PostgresStore
            store = stack.enter_context(closing(kind()))
        elif ledger in SERVERS:
            store = stack.enter_context(closing(FAILING_OVER[ledger](module_of(ledger), tmp_path)))
        yield lambda **options: Shop(drill, ledger, form, store, **options)


class Shop:
    """The application, with the knowledge of which nodes the drill has harmed."""

    def __init__(self, drill, ledger, form, store, **options):
        urls = {
            "sqlite": "sqlite:///{shared}/cron.db",
            "raft": "raft",
            **dict.fromkeys(MYSQL, "mysql://root@{store}/jobs"),
            **dict.fromkeys(REDIS, "redis://{store}"),
        }
        env = {
            "LEDGER": urls.get(ledger, "postgresql://postgres@{store}/postgres"),
            "CLAIM_TIME": form.claim_time,
            "DATA": "{disk}",
            "SHARED": "{shared}",
            "HOST": "{host}",
            "RELEASE": "{release}",
        }
        self.ledger, self.form, self.store = ledger, form, store
        self.has_invoices = ledger not in ("raft", *REDIS)
        self.d = drill(cron_shop.children, env=env, store=store, timeout=PATIENT, **options)
        if self.has_invoices:
            self.sql(cron_shop.INVOICES)
        self.harmed_pids, self.harmed_nodes = set(), set()
        self.comebacks = []
        eventually(lambda: self.d.records("notify"), PATIENT)
        self.work = {kind: self.d.watch(kind) for kind in ("notify", "export", "report")}
        self.d.settle()

    def connect(self):
        return closing(
            sqlite3.connect(self.d.shared / "cron.db", timeout=PATIENT, isolation_level=None)
        )

    def sql(self, statement):
        if self.store is not None:
            return self.store.server.sql(statement)
        with self.connect() as connection:
            return connection.execute(statement).fetchall()

    def is_locked(self):
        """Return whether a node is inside a transaction of the ledger."""
        if self.ledger in REDIS:
            return self.store.server.ask("HGET", "otpy:{cron}:state", "holder")
        if self.ledger in MYSQL:
            return not self.sql(
                "SELECT 1 FROM otpy_cron_number WHERE name = 'format' FOR UPDATE SKIP LOCKED"
            )
        return self.sql("SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND granted")

    def ask(self, function, *args):
        """Return the result of a function on a node, as soon as the ledger answers."""

        def answer():
            return [self.d.call("a", function, *args, timeout=PATIENT)]

        return until(answer, PATIENT, ignoring=RemoteError)[0]

    def start_long_jobs(self):
        """Start jobs on every host that run until the audit."""
        for name in LONG_JOBS:
            self.d.call("a", cron_shop.request, name, len(self.d.hosts), timeout=PATIENT)
        for name in LONG_JOBS:
            eventually(lambda name=name: len(self.d.records(name)) == len(self.d.hosts), PATIENT)

    def busiest(self):
        """Return the host whose loss costs most: Raft's leader, or that of the latest job."""
        if self.ledger == "raft":
            return self.d.host(self.ask(cron_shop.raft_leader))
        return self.d.records("notify")[-1].host

    def harm(self, *hosts):
        """Note that the present nodes of hosts may lose their jobs."""
        self.harmed_pids.update(map(self.d.pid, hosts))
        self.harmed_nodes.update(map(self.d.node, hosts))

    def a_while(self):
        """Let a fault last, during which jobs must go on."""
        time.sleep(self.form.seconds)
        self.work["notify"].wait(1, PATIENT)

    @contextmanager
    def outage(self):
        """Surround a fault during which no job can begin, and measure the time until one does."""
        yield
        back = time.monotonic()
        self.d.settle()
        began = min(one.at for one in self.d.records("notify") if one.at >= back)
        self.comebacks.append(began - back)

    def ended_rows(self):
        rows = [row for row in self.ask(cron_shop.rows) if row[1] != "new"]
        assert [row for row in rows if row[2] in ("waiting", "claimed")] == []
        return rows

    def audit(self, exits=0):
        """Let all slots end, and compare the records of the jobs with the promises."""
        self.d.settle()
        for work in self.work.values():
            work.stop()
        (self.d.shared / "may-end").touch()
        self.ask(cron_shop.pause, [*self.work, *["invoice"] * self.has_invoices])
        rows = until(self.ended_rows, PATIENT)
        self.check_that_healthy_jobs_were_left_alone(rows)
        interrupted = {id_ for id_, _, state, *_ in rows if state == "interrupted"}
        limits = {"failed": None, "exits": exits, "named": "cron cannot use its ledger"}
        once = self.work["notify"].count(set(slots_of("notify", rows)) - interrupted)
        print(once, "; comebacks:", [f"{one:.1f} s" for one in self.comebacks], interrupted)
        once.check(**limits, pause=None if self.comebacks else COMEBACK)
        assert max(self.comebacks, default=0.0) <= COMEBACK
        again = self.work["export"].count(slots_of("export", rows))
        again.check(**limits, doubled=None, overlaps=None)
        self.check_long_jobs(interrupted)
        for pair in self.work["report"].count().overlaps:
            assert self.harmed_pids & {one.pid for one in pair}, f"{pair} overlap"
        if self.has_invoices:
            invoices = Counter(slot for (slot,) in self.sql("SELECT slot FROM invoice"))
            assert invoices == Counter(slots_of("invoice", rows))

    def check_that_healthy_jobs_were_left_alone(self, rows):
        for kind in (*self.work, *LONG_JOBS):
            healthy = [one for one in self.d.records(kind) if one.pid not in self.harmed_pids]
            assert [one for one in healthy if one.error or one.ended is None] == []
            begun = Counter(one.key for one in healthy if one.key)
            assert [key for key, count in begun.items() if count > 1] == []
        logged = "\n".join(self.d.logs(host) for host in self.d.hosts)
        for row in rows:
            id_, name, state, holder, _ = row
            if state == "interrupted":
                assert holder.partition("/")[0] in self.harmed_nodes, row
                assert name in ("notify", "report", "backup"), row
                assert id_ in logged, f"no log names {row}"
            else:
                assert state == "done" or (state, name) == ("skipped", "report"), row

    def check_long_jobs(self, interrupted):
        backups, reindexes = (self.d.records(name) for name in LONG_JOBS)
        assert len({one.key for one in backups}) == len(backups)
        for records, excused in ((backups, interrupted), (reindexes, set())):
            done = {one.key for one in records if one.ended is not None and one.error is None}
            assert {one.key for one in records} - done <= excused


def slots_of(name, rows):
    """Return the id of every second from the first slot of an entry to its last."""
    times = [datetime.fromisoformat(row[0].partition("@")[2]) for row in rows if row[1] == name]
    seconds = range(int((max(times) - min(times)).total_seconds()) + 1)
    return [f"{name}@{min(times) + timedelta(seconds=one):%Y-%m-%dT%H:%M:%SZ}" for one in seconds]


# Operations on nodes.


@pytest.mark.parametrize("new_names", [False, True], ids=["same names", "new names"])
@forms()
def test_a_slow_deploy_and_a_quick_roll_back(shop, new_names):
    app = shop(new_names=new_names)
    app.d.deploy(2, between=lambda: app.work["notify"].wait(5, PATIENT))
    app.d.settle()
    app.d.roll_back()
    app.audit()


@forms(short=["sqlite"])
def test_a_canary_that_is_taken_back(shop):
    app = shop(new_names=True)
    app.d.deploy(2, "a")
    app.d.settle()
    app.d.roll_back()
    app.audit()


@pytest.mark.parametrize("new_names", [False, True], ids=["same names", "new names"])
@forms()
def test_all_nodes_stop_at_once_and_are_killed_at_once(shop, new_names):
    app = shop(new_names=new_names, stall=3600.0)  # no node is left that could name the pause
    with app.outage():
        app.d.restart(during=app.form.seconds)
    app.start_long_jobs()
    app.harm(*app.d.hosts)
    with app.outage():
        app.d.kill()
    app.audit()


@forms(short=["raft"])
def test_the_busiest_node_is_killed(shop):
    app = shop(new_names=True)
    app.start_long_jobs()
    app.harm(host := app.busiest())
    app.d.kill(host, app.a_while)
    app.audit()


@forms()
def test_one_host_is_killed_again_and_again(shop):
    app = shop()
    app.start_long_jobs()
    host = app.busiest()
    for _ in range(6):
        app.harm(host)
        app.d.kill(host)
        app.work["notify"].wait(2, PATIENT)
    app.audit()


@forms([*SERVERS, "raft"])
def test_a_host_freezes(shop):
    app = shop()
    app.start_long_jobs()
    app.harm(host := app.busiest())
    app.d.freeze(host, app.a_while)
    app.audit()


@forms(SERVERS, short=["pgbouncer"])
def test_a_host_freezes_inside_a_transaction(shop):
    app = shop()
    app.start_long_jobs()
    app.harm("b")
    caught = []

    def stay_frozen_if_it_has_the_lock():
        # The other nodes hold the lock for milliseconds.
        if all(app.is_locked() and not time.sleep(0.1) for _ in range(4)):
            caught.append(app.a_while())

    def freeze_once():
        if app.is_locked():
            app.d.freeze("b", stay_frozen_if_it_has_the_lock)
        return caught

    app.d.slow_store(0.05, lambda: eventually(freeze_once, PATIENT), "b")
    app.audit()


@forms(["sqlite"])
def test_a_program_freezes_that_may_have_the_lock_of_the_file(shop):
    app = shop()
    app.start_long_jobs()
    app.harm(host := app.busiest())
    with app.outage():
        app.d.freeze(host, app.form.seconds)
    app.audit()


@forms()
def test_a_split_moves_over_all_hosts(shop):
    app = shop()
    app.start_long_jobs()
    first = app.busiest()
    if app.ledger == "raft":  # the others need no connection between the nodes
        app.harm(*app.d.hosts)
    app.d.split(sorted(app.d.hosts, key=lambda host: host != first), app.a_while)
    app.audit()


@forms(["raft"])
def test_a_split_that_moves_quickly_costs_no_job(shop):
    app = shop()
    app.start_long_jobs()
    with app.outage():
        app.d.split(app.d.hosts * 3, 2.0)
    app.audit()


@forms()
def test_the_process_manager_restarts_a_node_whose_tree_gives_up(shop):
    app = shop(new_names=True)
    wanted = app.d.shared / f"give-up-{app.busiest()}"
    wanted.touch()
    eventually(lambda: len(app.d.exits) >= 4, PATIENT)
    wanted.unlink()
    app.audit(exits=None)


# Operations on the ledger.


@forms(SERVERS, short=["postgres", "mariadb", "redis"])
def test_the_database_restarts(shop):
    app = shop()
    app.start_long_jobs()
    for seconds in (app.form.seconds, 0.0):
        with app.outage():
            app.d.restart_store(seconds)
    app.audit()


@forms(SERVERS)
def test_the_nodes_start_while_the_database_is_down(shop):
    app = shop()
    with app.outage():
        app.harm(*app.d.hosts)  # they cannot record the ends of their last jobs
        app.d.restart_store(lambda: (app.d.restart(), time.sleep(app.form.seconds)))
    app.audit()


@forms(SERVERS)
def test_the_database_fails_over(shop):
    app = shop()
    app.start_long_jobs()
    for _ in range(2):
        with app.outage():
            app.d.fail_over_store()
    app.audit()


@pytest.mark.parametrize("delay", [0.02, 0.1])
@forms(SERVERS)
def test_the_database_is_slow(shop, delay):
    app = shop()
    app.start_long_jobs()
    app.d.slow_store(delay, app.a_while)
    app.audit()


@forms(SERVERS)
def test_the_database_is_silent(shop):
    app = shop()
    app.start_long_jobs()
    with app.outage():
        app.d.silence_store(app.form.seconds)
    app.audit()


@forms(SERVERS)
def test_one_host_loses_the_database(shop):
    app = shop()
    app.start_long_jobs()
    app.harm(host := app.busiest())
    app.d.silence_store(app.a_while, host)
    app.audit()


@forms(["sqlite"])
def test_another_program_keeps_the_file_locked(shop):
    app = shop()
    app.start_long_jobs()
    with app.outage(), app.connect() as connection:
        connection.execute("BEGIN EXCLUSIVE")
        time.sleep(app.form.seconds)
    app.audit()


@forms(["raft"])
def test_raft_loses_its_majority(shop):
    app = shop()
    app.start_long_jobs()
    app.harm("b", "c")
    with app.outage():
        app.d.kill(["b", "c"], app.form.seconds)
    app.audit()


@forms(["raft"])
def test_the_leader_of_raft_is_replaced_by_a_host_with_an_empty_disk(shop):
    app = shop(new_names=True)
    app.start_long_jobs()
    app.harm(host := app.busiest())
    app.d.replace(host, app.a_while)
    app.audit()
