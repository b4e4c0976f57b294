"""The elections of one node share their connections, and none costs another its lease."""

import logging
import os
import re
import signal
import threading
import time
from collections import Counter
from contextlib import closing, contextmanager
from functools import partial

import psycopg
import pymysql
import pytest

from otpy import Leader, Ok, Postgres, Redis, StoreError, election, process, self_pid, supervisor
from otpy.election._messages import Answer, Send
from otpy.election._postgres import READ, TAKE, Table
from otpy.election._shared.jobs import Renewal
from otpy.testing import eventually
from tests.election.fixtures import unshared
from tests.helpers.servers import ORACLE
from tests.helpers.waiting import until

pytestmark = pytest.mark.usefixtures("node")
NAMES = [f"job-{number}" for number in range(40)]
TTL = 3.0
SQL = pytest.mark.parametrize("kind", ["postgres", "mariadb", ORACLE])
ALL = pytest.mark.parametrize("kind", ["postgres", "mariadb", "redis", ORACLE])


class Job(Leader):
    def init(self, state):
        return Ok(state)

    def elected(self, state, lease):
        terms, name = state
        terms.begun[name] += 1

    def surrendered(self, state):
        terms, name = state
        terms.ended[name] += 1


class Terms:
    """The candidates of one supervisor, and the number of terms that each has begun and ended."""

    def __init__(self, elections):
        self.begun, self.ended = Counter(), Counter()
        specs = [
            supervisor.child_spec((type("Job", (Job,), {}, election=one), (self, name)), id=name)
            for name, one in elections.items()
        ]
        self.supervisor = supervisor.start_link(specs)

    def lead(self, names=NAMES):
        eventually(lambda: self.begun - self.ended == Counter(names))
        return self


class Store:
    """A new database on a server."""

    def __init__(self, kind, server):
        self.kind, self.server, self.started = kind, server, []
        if kind == "redis":
            self.url = server.url
        elif kind == "postgres":
            self.name = "shop"
            server.sql("CREATE DATABASE shop")
            self.url = server.url(database="shop")
        else:
            self.name = server.new_database()
            self.url = server.url_of("root", self.name)

    def start(self, names=NAMES, form=str, ttl=TTL):
        make = Redis if self.kind == "redis" else election.in_database
        return self.run({name: make(name, form(self.url), ttl) for name in names})

    def run(self, elections):
        self.started.append(Terms(elections))
        return self.started[-1]

    def sql(self, statement):
        return self.server.sql(statement, database=self.name)

    def sessions(self):
        """Return the ids of otpy's connections."""
        if self.kind == "redis":
            clients = self.server.ask("CLIENT", "LIST").splitlines()
            return [one.split()[0] for one in clients if "cmd=client" not in one]
        if self.kind == "postgres":
            rows = "pid FROM pg_stat_activity WHERE application_name = 'otpy'"
        else:
            rows = f"id FROM information_schema.processlist WHERE db = '{self.name}'"
        return [one for (one,) in self.server.sql(f"SELECT {rows}")]

    @contextmanager
    def transaction(self):
        if self.kind == "postgres":
            connection = psycopg.connect(self.url)
        else:
            address = {"host": "127.0.0.1", "port": self.server.port}
            connection = pymysql.connect(user="root", database=self.name, **address)
        with closing(connection):
            yield connection.cursor()

    def outlast(self, name):
        """Wait until an election's lease has been renewed for longer than its ttl."""
        query = f"SELECT `until` / 1e6 FROM otpy_elections WHERE name = '{name}'"
        if self.kind == "postgres":
            query = query.replace("`until` / 1e6", "extract(epoch FROM until)")
        ((first,),) = self.sql(query)
        until(lambda: float(self.sql(query)[0][0] - first) > TTL)


@pytest.fixture
def store(kind, node, own_server):
    """A store whose connections must all close once its candidates have stopped."""
    made = Store(kind, own_server(kind))
    yield made
    for one in made.started:
        if process.alive(one.supervisor):
            supervisor.stop(one.supervisor)
    until(lambda: not made.sessions())


def returning(url):
    return lambda: url


@ALL
@pytest.mark.parametrize("form", [str, returning, partial(partial, str)])
def test_many_elections_take_four_connections(store, form):
    first = store.start(form=form).lead()
    second = store.start(form=form)
    assert len(store.sessions()) <= 4
    supervisor.stop(first.supervisor)
    second.lead()
    assert 1 <= len(store.sessions()) <= 4


@ALL
def test_one_election_takes_at_most_two_connections(store):
    store.start(["job"]).lead(["job"])
    assert 1 <= len(store.sessions()) <= 2


@ALL
def test_all_followers_take_over_long_before_the_ttl(store):
    first = store.start(ttl=1.0).lead()  # in Redis, a new name waits for a ttl
    supervisor.stop(first.supervisor)
    first = store.start(ttl=600.0).lead()
    second = store.start(ttl=600.0, form=returning)
    supervisor.stop(first.supervisor)
    second.lead()


@ALL
def test_a_renewal_does_not_wake_its_requester(store, monkeypatch):
    renewed, answer = set(), Renewal.answer

    def record(renewal, node, value):
        if isinstance(value, float):
            renewed.add(renewal.elector)
        answer(renewal, node, value)

    monkeypatch.setattr(Renewal, "answer", record)
    store.start(NAMES[:3], ttl=1.0)
    eventually(lambda: len(renewed) == 3)


@pytest.mark.parametrize("kind", ["postgres"])
def test_a_renewal_fails_in_time_although_its_worker_hangs(store):
    def elector(test):
        requests = Postgres("job", store.url).store("ann", time.monotonic)
        token, is_over = requests.acquire(None, 60).session, threading.Event()
        requests._renew_all = lambda *_: [is_over.wait(60) and 0.0]
        assert requests._otpy_post_renewal(Send(7, "renew", token, 0.1), test, self_pid())
        process.receive(str)
        is_over.set()

    pid = process.spawn_link(elector, self_pid())
    answer = process.receive(Answer, timeout=60)
    process.send(pid, "over")
    assert answer.number == 7
    assert isinstance(answer.result, StoreError)


@pytest.mark.parametrize("kind", ["postgres"])
def test_a_follower_that_was_notified_takes_over_in_one_round_trip(store, monkeypatch):
    first = store.start(["job"], ttl=600.0).lead(["job"])
    ((leader,),) = store.sql("SELECT candidate FROM otpy_elections")
    asked, run = [], Table.run

    def record(table, database, job, statements, *more, **values):
        rows = run(table, database, job, statements, *more, **values)
        if table.client.candidate != leader:
            asked.append(statements)
        return rows

    monkeypatch.setattr(Table, "run", record)
    second = store.start(["job"], ttl=600.0, form=unshared)
    eventually(lambda: READ in asked and TAKE in asked)  # it watches and follows
    asked.clear()
    supervisor.stop(first.supervisor)
    second.lead(["job"])
    assert asked == [TAKE]


@SQL
def test_locked_rows_cost_only_their_own_leases(store, caplog):
    terms, locked = store.start().lead(), NAMES[:10]
    with store.transaction() as cursor:
        for name in locked:
            cursor.execute("SELECT 1 FROM otpy_elections WHERE name = %s FOR UPDATE", [name])
        terms.lead(NAMES[10:])
        store.outlast(NAMES[-1])
        assert len(store.sessions()) <= 5  # with that of the transaction
    terms.lead()
    assert terms.ended == Counter(locked)
    assert re.search(r"the store of 'job-\d' gives no answer", caplog.text), "it is no outage"


HANGING_TRIGGER = {
    "postgres": """
        CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_sleep(600); RETURN NEW; END';
        CREATE TRIGGER hang BEFORE UPDATE ON otpy_elections
        FOR EACH ROW WHEN (NEW.name = 'job-7') EXECUTE FUNCTION hang()""",
    "mariadb": """
        CREATE TRIGGER hang BEFORE UPDATE ON otpy_elections
        FOR EACH ROW SET @slept = IF(NEW.name = 'job-7', SLEEP(600), 0)""",
}


@pytest.mark.parametrize("kind", HANGING_TRIGGER)
def test_a_statement_that_hangs_costs_only_its_own_lease(store):
    terms = store.start().lead()
    store.sql(HANGING_TRIGGER[store.kind])
    terms.lead({*NAMES} - {"job-7"})
    store.outlast(NAMES[-1])
    assert terms.ended == {"job-7": 1}


@pytest.mark.linux
@pytest.mark.parametrize("kind", ["postgres"])
def test_connections_that_fall_silent_cost_no_lease(store):
    terms = store.start().lead()
    idle = "FROM pg_stat_activity WHERE application_name = 'otpy' AND state = 'idle'"
    frozen = []
    try:
        for (pid,) in store.sql(f"SELECT pid {idle}"):
            os.kill(pid, signal.SIGSTOP)
            frozen.append(pid)
            if not store.sql(f"SELECT pid {idle} AND pid = {pid}"):  # it may hold locks
                os.kill(pid, signal.SIGCONT)
        store.outlast(NAMES[0])
    finally:
        for pid in frozen:
            os.kill(pid, signal.SIGCONT)
    assert frozen
    assert not terms.ended


@pytest.mark.parametrize("kind", ["postgres"])
def test_elections_go_on_if_the_server_grants_only_two_connections(store):
    store.sql("CREATE ROLE app LOGIN CONNECTION LIMIT 2; GRANT ALL ON SCHEMA public TO app")
    store.url = store.url.replace("//postgres@", "//app@")
    terms = store.start().lead()
    store.outlast(NAMES[0])
    assert not terms.ended
    assert store.sql("SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'")[0][0] > 0


@pytest.mark.parametrize("kind", ["postgres"])
def test_a_batch_keeps_the_ttl_and_the_schema_of_each_election(store):
    options = {"a": (TTL, "one"), "b": (TTL, "two"), "c": (600.0, "one")}
    elections = {
        key: election.in_database("long" if ttl > TTL else "job", store.url, ttl, schema=schema)
        for key, (ttl, schema) in options.items()
    }
    terms = store.run(elections).lead(options.keys())
    store.sql("CREATE VIEW public.otpy_elections AS TABLE two.otpy_elections")
    store.outlast("job")
    rows = "SELECT name, until > now() + interval '1 minute' FROM one.otpy_elections ORDER BY name"
    assert store.sql(rows) == [("job", False), ("long", True)]
    assert not terms.ended
    assert len(store.sessions()) <= 4


@ALL
def test_an_outage_is_reported_once(store, node, caplog):
    def problems():
        return [one for one in node.problems.current() if one["kind"] == "election_store"]

    terms = store.start().lead()
    with caplog.at_level(logging.INFO, "otpy.election"):
        store.server.kill()
        terms.lead([])
        assert len(problems()) == 1
        store.server.start()
        terms.lead()
        eventually(lambda: not problems())
    (began,) = (one for one in caplog.messages if "no answer" in one and "has lasted" not in one)
    assert "which serves 40 of this node's elections" in began
    assert caplog.text.count("answers again") == 1
