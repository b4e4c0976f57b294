"""The hordes of one node share their connections to a database, and do not hold each other up."""

import logging
import threading
from functools import partial

import pytest
import sqlalchemy as sa

from otpy import GenServer, Ok, StoreError, gen_server, horde, process, supervisor, task
from otpy._runtime._current import current
from otpy.horde._key.horde import find
from otpy.horde._storage.lanes import SLOW_TIME
from otpy.horde._storage.queue import TableQueue
from otpy.horde._storage.table import Table
from otpy.testing import eventually
from tests.horde.key_tables import DATABASE, only
from tests.horde.key_tables import db as db

PATIENT = 60.0  # seconds
SERVERS = only("postgres", "mariadb", "mysql")
NAMES = [f"h{number}" for number in range(12)]
COUNTS = sa.Table(
    "counts",
    sa.MetaData(),
    sa.Column("id", sa.String(20), primary_key=True),
    sa.Column("total", sa.Integer),
)


class Counter(GenServer, green=True):
    def init(self, key):
        return Ok([0])

    @gen_server.request
    def add(self, state):
        state[0] += 1
        return state[0]

    @gen_server.request(read_only=True)
    def read(self, state):
        return state[0]


class ThreadCounter(Counter, green=False):
    pass


class RowCounter(Counter):
    row = horde.Row(COUNTS, lambda state: {"total": state[0]})


def start(store, names, **options):
    """Start hordes that are not restarted. ``store()`` gives each its ``store=``."""
    specs = {name: horde.child_spec(name=name, store=store(), **options) for name in names}
    return supervisor.start_link(
        [supervisor.child_spec(spec, id=name, restart="temporary") for name, spec in specs.items()]
    )


@pytest.fixture
def hordes(node, db):
    """Return a function like ``start``, whose hordes stop before the database goes."""
    started = []

    def start_hordes(store=lambda: db.store, names=NAMES, **options):
        started.append(start(store, names, **options))
        return started[-1]

    yield start_hordes
    for one in filter(process.alive, started):
        supervisor.stop(one)


def add(name, cls=Counter, key=None):
    return horde.call(name, (cls, key or name), cls.add(), PATIENT)


def add_everywhere(names=NAMES, cls=Counter):
    return task.await_many([task.async_(add, name, cls) for name in names], PATIENT)


def sessions(db, condition="TRUE"):
    """Return the ids of the connections to the test's database."""
    if db.kind == "postgres":
        rows = f"pid FROM pg_stat_activity WHERE datname = '{DATABASE}'"
        rows += " AND backend_type = 'client backend'"
    else:
        rows = f"id FROM information_schema.processlist WHERE db = '{db.name}'"
    return {id_ for (id_,) in db.server.sql(f"SELECT {rows} AND {condition}")}


def load(names, rounds=5):
    def keep_busy(name, key):
        for _ in range(rounds):
            total = add(name, ThreadCounter, key)
            assert horde.call(name, (ThreadCounter, key), Counter.read(), PATIENT) == total

    busy = [task.async_(keep_busy, name, key) for name in names for key in "abc"]
    task.await_many(busy, PATIENT)


def problems(node, kind):
    return {one["subject"] for one in node.problems.current() if one["kind"] == kind}


def returning(url):
    return lambda: url


@SERVERS
@pytest.mark.parametrize("form", [str, returning, partial(partial, str)])
def test_busy_hordes_take_four_connections(db, hordes, form):
    hordes(lambda: form(db.url))
    load(NAMES)
    assert 1 <= len(sessions(db)) <= 4
    rows = db.sql("SELECT horde, count(*) FROM otpy_keys WHERE key_text LIKE '%b%' GROUP BY horde")
    assert dict(rows).keys() == {*NAMES}


@only("postgres")
@pytest.mark.parametrize(("options", "most"), [({}, 2), ({"store_concurrency": 1}, 1)])
def test_a_lone_horde_takes_no_more_than_its_limit(db, hordes, options, most):
    hordes(names=["h0"], **options)
    load(["h0"], 20)
    assert len(sessions(db)) <= most


@only("postgres")
def test_functions_for_two_schemas_do_not_share(db, hordes):
    db.sql("DROP SCHEMA IF EXISTS other CASCADE", "CREATE SCHEMA other")
    db.stack.callback(db.sql, "DROP SCHEMA other CASCADE")
    for name in ("public", "other"):
        url = db.server.url(database=DATABASE, options=f"-csearch_path%3D{name}")
        hordes(partial(returning, url), [name])
        add(name)
    for name in ("public", "other"):
        assert db.sql(f"SELECT horde FROM {name}.otpy_keys WHERE tag <> 'admitted'") == [(name,)]


@SERVERS
@pytest.mark.parametrize("is_killed", [False, True])
def test_connections_end_with_the_hordes_that_need_them(node, db, hordes, is_killed):
    def end(name):
        if is_killed:
            process.exit(find(node, name).pid, "kill")
        else:
            supervisor.terminate_child(top, name)

    top = hordes(names=NAMES[:4])
    load(NAMES[:4])
    before = sessions(db)
    end("h0")  # it has opened the first connection
    load(NAMES[1:4])
    assert before <= sessions(db)
    end("h1")
    end("h2")
    eventually(lambda: len(sessions(db)) <= 2, PATIENT)
    assert add("h3") == 1
    end("h3")
    eventually(lambda: not sessions(db), PATIENT)


@SERVERS
@pytest.mark.parametrize(("table", "cls"), [("otpy_keys", Counter), ("counts", RowCounter)])
def test_locked_rows_of_most_hordes_do_not_hold_up_another(node, db, hordes, table, cls):
    db.sql("CREATE TABLE counts (id VARCHAR(20) PRIMARY KEY, total INTEGER)")
    hordes()
    free, *locked = NAMES
    add_everywhere(locked, cls)
    lock = db.hold(f"SELECT * FROM {table} FOR UPDATE")
    waiting = [task.async_(add, name, cls) for name in locked]
    eventually(lambda: problems(node, "horde_store") == {*locked}, PATIENT)
    assert [add(free, cls) for _ in range(20)] == [*range(1, 21)]
    lock.execute("ROLLBACK")
    assert task.await_many(waiting, PATIENT) == [2] * len(locked)


class Trigger:
    """Makes the writes of the keys that begin with "slow" hang until ``release``."""

    def __init__(self, db):
        self.db = db
        db.sql("CREATE TABLE counts (id VARCHAR(20) PRIMARY KEY, total INTEGER)")
        if db.kind == "postgres":
            wait = """WHILE NEW.id LIKE 'slow%' AND NOT EXISTS (SELECT FROM released)
            LOOP PERFORM pg_sleep(0.02); END LOOP"""
            function = f"BEGIN {wait}; RETURN NEW; END"
            db.sql(f"CREATE FUNCTION hang() RETURNS trigger AS $$ {function} $$ LANGUAGE plpgsql")
            action, self.condition = "EXECUTE FUNCTION hang()", "wait_event = 'PgSleep'"
        else:
            action = f"DO IF(NEW.id LIKE 'slow%', GET_LOCK('{db.name}', 60), 0), "
            action += f"RELEASE_LOCK('{db.name}')"
            self.condition = "state = 'User lock'"
            self.holder = db.hold(f"DO GET_LOCK('{db.name}', 60)")
        db.sql("CREATE TABLE released (id INTEGER)")
        db.sql(f"CREATE TRIGGER hang BEFORE INSERT ON counts FOR EACH ROW {action}")

    def hanging(self):
        """Return how many writes hang."""
        return len(sessions(self.db, self.condition))

    def release(self):
        if self.db.kind == "postgres":
            self.db.sql("INSERT INTO released VALUES (1)")
        else:
            self.holder.execute(f"DO RELEASE_LOCK('{self.db.name}')")


@SERVERS
def test_a_horde_works_while_a_trigger_hangs_for_all_others(db, hordes):
    trigger = Trigger(db)
    hordes()
    waiting = [task.async_(add, name, RowCounter, f"slow {name}") for name in NAMES[1:]]
    eventually(lambda: trigger.hanging() >= 2, PATIENT)
    load(["h0"])
    trigger.release()
    assert task.await_many(waiting, PATIENT) == [1] * 11
    assert db.sql("SELECT count(*), sum(total) FROM counts") == [(11, 11)]


@SERVERS
def test_a_horde_whose_requests_hang_takes_two_connections(node, db, hordes):
    hanging, released = [], threading.Event()

    def hang(table):
        hanging.append(table)
        return released.wait(2 * PATIENT)

    hordes(lambda: returning(db.url))
    add_everywhere()
    waiting = [task.async_(find(node, "h0").storage.queue.query, hang) for _ in range(4)]
    try:
        eventually(lambda: len(hanging) >= 2, PATIENT)
        assert add_everywhere(NAMES[1:]) == [2] * 11
        assert len(hanging) == 2
    finally:
        released.set()
    assert task.await_many(waiting, PATIENT) == [True] * 4


class Address:
    """A function for the database's address, which fails during an outage."""

    def __init__(self, db):
        self.db = db
        self.is_down = False

    def __call__(self):
        if self.is_down:
            raise OSError("it is away")
        return self.db.url

    def cut(self):
        self.is_down = True
        kill = "SELECT pg_terminate_backend({})" if self.db.kind == "postgres" else "KILL {}"
        for one in sessions(self.db):
            self.db.server.sql(kill.format(one))


@only("postgres")
def test_an_outage_is_logged_once_and_shown_for_each_horde(node, db, hordes, caplog):
    address = Address(db)
    hordes(lambda: address)
    add_everywhere()
    caplog.set_level(logging.INFO, "otpy.horde")
    caplog.clear()
    address.cut()
    waiting = [task.async_(add, name) for name in NAMES]
    starting = [task.async_(add, name, Counter, "new") for name in NAMES]
    kinds = ("horde_alarms", "horde_requests_wait", "horde_store", "horde_unchecked")
    eventually(lambda: all(problems(node, kind) == {*NAMES} for kind in kinds), PATIENT)
    address.is_down = False
    assert task.await_many(waiting, PATIENT) == [2] * len(NAMES)
    assert task.await_many(starting, PATIENT) == [1] * len(NAMES)
    eventually(lambda: not any(problems(node, kind) for kind in kinds), PATIENT)
    records = [one for one in caplog.records if one.name == "otpy.horde"]
    reports = [one.problem for one in records if one.levelno > logging.INFO]
    assert len({(one["kind"], one["subject"]) for one in reports}) == len(kinds)
    assert sum("is resolved" in one.getMessage() for one in records) == len(kinds)


def test_one_failed_connection_tells_all_hordes_of_a_silent_database(node):
    connecting, may_fail = [], threading.Semaphore(0)

    def connect():
        connecting.append(current())
        may_fail.acquire(timeout=2 * PATIENT)
        began = node.clock.now()
        eventually(lambda: node.clock.now() - began >= SLOW_TIME)  # as a timeout does
        raise StoreError("no answer in time")

    def ask(queue):
        with pytest.raises(StoreError, match="no answer in time"):
            queue.query(lambda table: table.tags([["an id"]]))

    queues = [TableQueue(current(), Table(name, connect, 2, "database"), 2) for name in NAMES]
    shared, waiting = queues[0].workers, [task.async_(ask, queue) for queue in queues]
    try:
        eventually(lambda: (len(connecting), len(shared.ready)) == (4, 8), PATIENT)
        may_fail.release()
        ended = task.yield_many(waiting, PATIENT, limit=9)
    finally:
        may_fail.release(len(NAMES))
        for queue in queues:
            queue.close()
    assert sum(result is not None for _, result in ended) == 9
