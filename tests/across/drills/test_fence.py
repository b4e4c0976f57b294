"""A leader that is frozen or cut off in a transaction neither commits late nor blocks the next one.

Two hosts run ``fenced_invoices.py``. They form no cluster, so only the database connects them. The
long test prints its figures: ``OTPY_LONG=1 pytest -s -m long tests/across/drills/test_fence.py``.
"""

import math
import random
import re
import statistics
import time
from contextlib import closing
from importlib.util import find_spec
from typing import NamedTuple

import psycopg
import pytest

from otpy.testing import eventually
from otpy.testing._drill_node import LOGGED
from otpy.testing._fork_server import ForkServer
from tests.across.drills import fenced_invoices as program
from tests.across.drills.postgres import PostgresStore
from tests.helpers.seeds import seed
from tests.helpers.servers import postgres as servers
from tests.helpers.waiting import until

WAIT = 60.0  # seconds after which a drill gives up
PRELOAD = (
    *("otpy.election._postgres", "psycopg", "psycopg2", "asyncpg", "django.db.models"),
    *("sqlalchemy.ext.asyncio", "sqlalchemy.dialects.postgresql"),
)
SETTINGS = {**servers.SETTINGS, "track_commit_timestamp": "on"}
READ, WRITE = "after the read", "after the write"
TERM_IS_OVER = re.compile(r"LeaseLost|term .*(is|was) over")
HAS_NOTICED = re.compile(f"{TERM_IS_OVER.pattern}|no longer leads")
DOUBLED = "SELECT count(*) - count(DISTINCT number) FROM invoice"
LATE = """
SELECT count(*) FROM invoice AS old
WHERE pg_xact_commit_timestamp(xmin) > (SELECT min(began) FROM invoice WHERE token > old.token)
"""
BLOCKED = """
SELECT 1 FROM pg_stat_activity WHERE query = %s AND cardinality(pg_blocking_pids(pid)) > 0
"""


class Harm(NamedTuple):
    doubled: int = 0  # invoices with the number of another one
    late: int = 0  # invoices that were committed after a later term had begun to work
    blocked: int = 0  # successors that waited for a lock of the former leader


class Database(PostgresStore):
    """A server that can get a pooler or a synchronous standby."""

    def __init__(self):
        super().__init__(settings=SETTINGS)
        self.pooler = self.standby = None

    def address(self):
        return "127.0.0.1", (self.pooler or self.server).port

    def add_pooler(self):
        self.pooler = servers.Pooler(self.server, settings="default_pool_size = 10")

    def add_standby(self):
        self.standby = servers.Server(source=self.server, settings=SETTINGS)
        self.server.sql("ALTER SYSTEM SET synchronous_standby_names = '*'")
        self.server.sql("SELECT pg_reload_conf()")
        in_step = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"
        until(lambda: self.server.sql(in_step), WAIT)

    def fail_over(self):
        """Kill the primary, and promote the standby."""
        self.server.close()
        self.standby.sql("SELECT pg_promote()")
        self.server, self.standby = self.standby, None

    def remove_others(self):
        if self.standby:
            self.fail_over()
        if self.pooler:
            self.pooler.close()
            self.pooler = None


class Billing:
    """A drill of the application, and the faults that it suffers."""

    def __init__(self, drill, database):
        self.drill = drill
        self.database = database
        self.requests = drill.clients(program.request, 2, interval=0.1, timeout=3 * WAIT)
        self.pauses = []  # seconds from each fault to the successor's first invoice
        self.blocked = 0
        self.outages = []  # the periods in which a request may fail

    def sql(self, *statement):
        return self.database.server.sql(*statement)

    def recorded(self, kind, since):
        return [one for one in self.drill.records(kind) if one.at > since]

    def leader(self):
        """Wait for a new invoice, and return its host."""
        since = time.monotonic()
        return eventually(lambda: self.recorded("invoice", since), WAIT)[-1].host

    def hold(self, moment):
        """Hold the leader's transaction open, and that of a request beside it. Return the host."""
        self.leader()
        since = time.monotonic()
        (self.drill.shared / moment).touch()
        (held,) = eventually(lambda: self.recorded(f"held {moment}", since), WAIT)
        eventually(lambda: self.recorded("held in a request", since), WAIT)
        return held.host

    def let_go(self, host):
        (self.drill.shared / f"holding {host}").unlink(missing_ok=True)

    def await_successor(self, host):
        """Wait until the other host commits an invoice, or waits for the old leader's lock."""
        since = time.monotonic()
        self.let_go(host)

        def works():
            return [one for one in self.recorded("invoice", since) if one.host != host]

        with psycopg.connect(self.database.server.url(), autocommit=True) as operator:
            eventually(lambda: works() or operator.execute(BLOCKED, [program.LOCK]).rowcount, WAIT)
        if invoices := works():
            self.pauses.append(invoices[0].at - since)
        else:
            self.blocked += 1

    def freeze(self, host):
        self.drill.freeze(host, lambda: self.await_successor(host))

    def cut(self, host):
        """Hold back what the host sends next, such as its COMMIT, until its successor works."""
        self.drill.silence_store(lambda: self.await_successor(host), host)

    def fail_over(self, host):
        def meanwhile():
            self.drill.fail_over_store()
            self.await_successor(host)

        began = time.monotonic()
        self.drill.freeze(host, meanwhile)
        self.drill.settle()
        self.outages.append((began, time.monotonic()))

    def suffer(self, fault, moment):
        """Replace the leader at a named moment, or some seconds after one of its commits."""
        if fault == self.fail_over:
            self.database.add_standby()
        before = {host: len(self.drill.logs(host)) for host in self.drill.hosts}
        if isinstance(moment, str):
            host = self.hold(moment)
        else:
            host = self.leader()
            time.sleep(moment)
        fault(host)
        eventually(lambda: HAS_NOTICED.search(self.drill.logs(host), before[host]))
        self.drill.settle()
        self.leader()

    def is_in_outage(self, moment):
        return any(began < moment < end for began, end in self.outages)

    def errors(self):
        """Return the errors in the logs, except those that a failover may have caused."""
        logged = [one for one in self.drill.records(LOGGED) if not self.is_in_outage(one.at)]
        return [one.details["text"] for one in logged if one.details["level"] != "WARNING"]

    def finish(self):
        """Stop the hosts, check that nothing was lost, and return the harm to the invoices."""
        self.requests.stop()
        self.drill.stop()
        visits = self.requests.count(number for (number,) in self.sql("SELECT * FROM visit"))
        visits.check(failed=None)
        for request in visits.failed:
            assert self.is_in_outage(request.ended), request
        for error in self.errors():
            is_restart = error.startswith("Child ")  # the supervisor's line after a crash report
            assert is_restart or TERM_IS_OVER.search(error), error
        invoices = set(self.sql("SELECT number, token FROM invoice"))
        assert invoices >= {(one.key, one.details["token"]) for one in self.recorded("invoice", 0)}
        return self.harm()

    def harm(self):
        ((doubled, late),) = self.sql(f"SELECT ({DOUBLED}), ({LATE})")
        return Harm(doubled, late, self.blocked)


@pytest.fixture(scope="module")
def otpy_fork_server():
    installed = [name for name in PRELOAD if find_spec(name.partition(".")[0])]
    with closing(ForkServer(preload=installed)) as server:
        yield server


@pytest.fixture(scope="module")
def shared_database():
    with closing(Database()) as database:
        yield database


@pytest.fixture
def database(shared_database):
    shared_database.server.sql(program.TABLES)
    yield shared_database
    shared_database.remove_others()


@pytest.fixture
def start(database, drill):
    def start(style, tree=program.children):
        for package in ("django", "psycopg2", "asyncpg"):
            if style.startswith(package):
                pytest.importorskip(package)
        env = {"STYLE": style, "ADDRESS": "{store}", "SHARED": "{shared}", "HOST": "{host}"}
        hosts = drill(tree, 2, store=database, env=env, cluster="none", stall=WAIT)
        return Billing(hosts, database)

    return start


@pytest.mark.parametrize("style", program.STYLES)
def test_a_frozen_leader_does_no_harm(start, style):
    billing = start(style)
    billing.suffer(billing.freeze, READ)
    assert billing.finish() == Harm()
    if not style.startswith("async"):  # a coroutine may be cancelled before its next statement
        assert any(map(TERM_IS_OVER.search, billing.errors()))


@pytest.mark.parametrize("style", ["row_lock", "django_autocommit"])
def test_the_fence_holds_behind_pgbouncer(start, database, style):
    database.add_pooler()
    billing = start(style)
    billing.suffer(billing.freeze, READ)
    billing.suffer(billing.cut, WRITE)
    assert billing.finish() == Harm()


@pytest.mark.parametrize("style", ["sqlalchemy", "asyncpg"])
def test_a_commit_that_the_network_holds_back_does_no_harm(start, style):
    billing = start(style)
    billing.suffer(billing.cut, WRITE)
    assert billing.finish() == Harm()


def test_the_fence_holds_through_a_failover_and_on_the_new_primary(start):
    billing = start("row_lock")
    billing.suffer(billing.fail_over, READ)
    billing.suffer(billing.freeze, READ)
    assert billing.finish() == Harm()


@pytest.mark.full_run
def test_without_the_sweep_a_frozen_leader_blocks_its_successor(start):
    billing = start("row_lock", program.children_without_sweep)
    billing.suffer(billing.freeze, READ)
    assert billing.finish() == Harm(blocked=1)


@pytest.mark.full_run
def test_without_the_sweep_a_late_commit_doubles_a_number(start):
    billing = start("sqlalchemy", program.children_without_sweep)
    for _ in range(5):  # if the machine stalls, the lease ends before the leader sends its COMMIT
        billing.suffer(billing.cut, WRITE)
        if any(billing.harm()):
            break
    assert billing.finish() == Harm(doubled=1, late=1)


@pytest.mark.long
@pytest.mark.parametrize("style", program.STYLES)
@pytest.mark.parametrize(
    ("case", "rounds"), [("freeze", 12), ("pgbouncer", 12), ("cut", 6), ("failover", 3)]
)
def test_many_faults_at_any_moment_do_no_harm(start, database, case, rounds, style):
    chosen = seed("OTPY_FENCE_SEED")
    print(f"\n{case}, {style}, OTPY_FENCE_SEED={chosen}:", end=" ")
    chance = random.Random(f"{chosen} {case} {style}")
    if case == "pgbouncer":
        database.add_pooler()
    billing = start(style)
    fault = {"cut": billing.cut, "failover": billing.fail_over}.get(case, billing.freeze)
    for moment in [READ, WRITE, *(chance.uniform(0, 0.1) for _ in range(rounds - 2))]:
        billing.suffer(fault, moment)
    harm = billing.finish()
    print(
        f"{rounds} faults, {len(billing.recorded('invoice', 0))} invoices,",
        f"{len(billing.requests.requests)} requests, {harm}, a successor worked after",
        f"{statistics.median(billing.pauses or [math.inf]):.1f} s (median)",
    )
    assert harm == Harm()
