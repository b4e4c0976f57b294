"""Tests that need Django in their program. ``test_inside.py`` runs them with pytest-django."""

import asyncio
import threading
from functools import partial, wraps

import pytest
from asgiref.sync import sync_to_async
from django import db
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db import connection, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from django.test import TestCase
from probe_tree import Isolated, count_in_a_new_horde
from tenacity import stop_after_attempt

import otpy.django
from billing.models import Subscription
from otpy import (
    GenServer,
    GenStatem,
    Leader,
    Ok,
    Reply,
    StartError,
    StoreError,
    StoreRefused,
    agent,
    aio,
    cron,
    election,
    gen_server,
    gen_statem,
    horde,
    process,
    supervisor,
    task,
)
from otpy.django import DatabaseElection, DatabaseLedger, DatabaseStore
from otpy.horde._routing.key_values import identity
from otpy.horde._storage.table import StateRow, Write, table_at
from otpy.testing import assert_receive, eventually
from tests.horde import task_sql

commits = pytest.mark.django_db(transaction=True)
RARELY = "0 0 29 2 *"


def query():
    return Subscription.objects.count()


@pytest.fixture
def opened(node):
    """The connections that other threads than the test's have opened."""
    found, own = [], db.connections["default"]

    def note(connection, **_):
        if connection is not own:
            found.append(connection)

    connection_created.connect(note)
    yield found
    connection_created.disconnect(note)


def all_are_returned(opened, count=1):
    eventually(lambda: len(opened) >= count and not any(one.connection for one in opened))
    opened.clear()


class Plain(GenServer):
    def init(self, arg):
        return Ok(query())

    def handle_call(self, function, from_, state):
        return Reply(function())

    def terminate(self, reason, state):
        query()


class Green(GenServer, green=True):
    def init(self, arg):
        return Ok(process.blocking(query))

    def handle_call(self, function, from_, state):
        return Reply(process.blocking(function))

    def terminate(self, reason, state):
        process.blocking(query)


class Async(GenServer):
    async def init(self, arg):
        return Ok(await Subscription.objects.acount())

    async def handle_call(self, function, from_, state):
        return Reply(await Subscription.objects.acount() + await aio.blocking(function))

    async def terminate(self, reason, state):
        await Subscription.objects.acount()


@commits
@pytest.mark.parametrize("server", [Plain, Green, Async])
def test_a_server_returns_its_connection_after_each_callback(opened, server):
    pid = gen_server.start_link(server, None)
    all_are_returned(opened)
    for _ in range(6):  # more than the pool has
        assert gen_server.call(pid, query) == 0
        all_are_returned(opened)
    gen_server.stop(pid)
    all_are_returned(opened)


@commits
def test_other_processes_return_their_connections(opened):
    class Machine(GenStatem, callback_mode="handle_event_function"):
        def init(self, arg):
            return gen_statem.Ok("idle", None)

        def handle_event(self, *event):
            query()
            return gen_statem.KeepState(None)

    counter, machine = agent.start_link(int), gen_statem.start_link(Machine, None)
    for work in (
        lambda: agent.get(counter, lambda _: query()),
        lambda: gen_statem.cast(machine, "query"),
        lambda: task.await_(task.async_(query)),
    ):
        work()
        all_are_returned(opened)


@commits
def test_an_isolated_server_returns_its_connection_to_the_test_database(start_supervised):
    pid = start_supervised((Isolated, None))
    for _ in range(2):
        assert gen_server.call(pid, "query", 60.0) == (False, connection.settings_dict["NAME"])


@commits
def test_a_transaction_or_conn_max_age_keeps_a_connection_until_the_end(opened, monkeypatch):
    pid, block = gen_server.start_link(Plain, None), transaction.atomic()
    all_are_returned(opened)
    gen_server.call(pid, block.__enter__)
    assert gen_server.call(pid, lambda: connection.in_atomic_block and not query())
    gen_server.call(pid, lambda: block.__exit__(None, None, None))
    all_are_returned(opened)
    if "pool" not in connection.settings_dict["OPTIONS"]:
        monkeypatch.setitem(connection.settings_dict, "CONN_MAX_AGE", None)
        for _ in range(3):
            gen_server.call(pid, query)
        assert len(opened) == 1
    gen_server.stop(pid)
    all_are_returned(opened)


@pytest.fixture
def run(start_supervised):
    """Run a job to its end; return its row."""

    def run_job(job, ledger=None, **options):
        name = f"cron{id(job)}"
        crontab = [(RARELY, job, {"name": name, **options})]
        given = {} if ledger is None else {"ledger": ledger}
        start_supervised((cron.Cron, {"crontab": crontab, "name": name, **given}))
        cron.run_now(name, cron=name)
        return eventually(lambda: (row := cron.last_run(name, cron=name)).finished and row)

    return run_job


@commits
def test_jobs_of_each_kind_return_their_connections(opened, run):
    async def awaiting():
        await Subscription.objects.acount()

    async def hangs():
        await awaiting()
        await aio.sleep(3600)

    jobs = {query: "done", awaiting: "done", lambda: awaiting(): "done", hangs: "failed"}
    for job, state in {**jobs, lambda: query() / 0: "failed"}.items():
        assert run(job, timeout=1.0 if job is hangs else None).state == state
        all_are_returned(opened)


@commits
def test_a_query_that_is_cancelled_before_it_has_a_connection_returns_it(opened, run):
    began, may_connect = threading.Event(), threading.Event()

    def late_query():  # as while the pool is empty
        began.set()
        may_connect.wait()
        query()

    async def gives_up():
        waiting = asyncio.ensure_future(sync_to_async(late_query)())
        await aio.blocking(began.wait)
        waiting.cancel()
        asyncio.get_running_loop().call_soon(may_connect.set)

    assert run(gives_up).state == "done"
    all_are_returned(opened)


@commits
def test_models_are_committed_with_the_end_of_the_slot_or_not_at_all(run, caplog):
    me = process.self_pid()

    def job(customer, inside=lambda: None, before=lambda slot: None):
        def write(slot):
            before(slot)
            with slot.transaction():
                Subscription.objects.create(customer=customer)
                inside()
            raise LookupError("too late to fail")

        return write

    def take_away(slot):
        with connection.cursor() as cursor:
            sql = "UPDATE otpy_cron_slot SET state = 'skipped', finished = 1 WHERE name = %s"
            cursor.execute(sql, [slot.name])
        process.send(me, process.self_pid())

    def nested(slot):
        with transaction.atomic():
            job("nested")(slot)

    assert run(job("good")).state == "done"
    assert run(job("hook", lambda: transaction.on_commit(lambda: 1 / 0))).state == "done"
    eventually(lambda: "a function of on_commit has failed" in caplog.text)
    assert run(job("raises", lambda: 1 / 0)).state == "failed"
    assert run(job("rolls back", lambda: transaction.set_rollback(True))).state == "failed"
    assert "cannot be inside transaction.atomic()" in run(nested).reason
    assert run(job("late", before=take_away)).state == "skipped"
    late = assert_receive(type(me))
    eventually(lambda: not process.alive(late))
    assert {one.customer for one in Subscription.objects.all()} == {"good", "hook"}


@commits
@pytest.mark.skipif(connection.vendor != "sqlite", reason="only a file is locked as a whole")
def test_a_killed_job_whose_thread_hangs_does_not_keep_the_lock(start_supervised):
    me, blocker = process.self_pid(), threading.Lock()

    def hangs(slot):
        with slot.transaction():
            Subscription.objects.create(customer="killed")
            process.send(me, process.self_pid())
            blocker.acquire(timeout=60.0)

    start_supervised((cron.Cron, {"crontab": [("@reboot", hangs, {"name": "hangs"})]}))
    with blocker:
        process.exit(assert_receive(type(me), timeout=30.0), "kill")
        connection.cursor().execute("PRAGMA busy_timeout = 20000")
        Subscription.objects.create(customer="other")
    eventually(lambda: cron.last_run("hangs").state == "failed")
    assert [one.customer for one in Subscription.objects.all()] == ["other"]


def write_two(slot):
    with slot.transaction():
        query()
        for customer in ("ada", "bob"):
            Subscription.objects.create(customer=customer)


@commits
@pytest.mark.parametrize("by_url", [False, True])
def test_models_that_the_slot_does_not_cover_are_refused(run, tmp_path, by_url):
    if by_url and connection.vendor == "sqlite":
        pytest.skip("the stand-in has the lock of the file")
    ledger = f"sqlite:///{tmp_path}/real.db" if by_url else cron.MemoryLedger()
    assert """{"ledger": DatabaseLedger('default')}""" in run(write_two, ledger).reason
    assert not Subscription.objects.exists()
    assert not (tmp_path / "real.db").exists()


@commits
def test_the_stand_in_for_redis_has_no_transaction_either(run, tmp_path):
    assert "a Redis ledger has no tables" in run(write_two, f"unix://{tmp_path}/none").reason


@commits
@pytest.mark.skipif(connection.vendor == "sqlite", reason="a file has no connection to lose")
def test_a_slot_whose_transaction_loses_its_connection_runs_again(run):
    ending = {
        "postgresql": "SELECT pg_terminate_backend(pg_backend_pid())",
        "mysql": "KILL CONNECTION_ID()",
    }

    def job(slot):
        with slot.transaction():
            Subscription.objects.create(customer=f"attempt {slot.attempt}")
            if slot.attempt == 1:
                connection.cursor().execute(ending[connection.vendor])

    assert run(job, promise="at_least_once").state == "done"
    assert [one.customer for one in Subscription.objects.all()] == ["attempt 2"]


def test_a_test_that_may_not_use_the_database_does_not_get_the_real_one():
    with pytest.raises(RuntimeError, match="Database access not allowed"):
        DatabaseLedger().open()
    with pytest.raises(StoreRefused, match="Database access not allowed"):
        table_at(DatabaseStore(), "carts").load([])


def test_an_election_at_a_url_never_gets_that_database(start_supervised, tmp_path, monkeypatch):
    class Job(Leader, election=election.in_database("job", tmp_path / "real.db")):
        pass

    job = start_supervised(Job)
    eventually(lambda: election.leader(Job) == job)
    monkeypatch.setattr("otpy.django._framework.is_testing", lambda: False)
    assert election.leader(Job) == job  # in a node that has outlived the tests
    assert not (tmp_path / "real.db").exists()


def test_an_unknown_database_or_engine_is_refused(node, monkeypatch):
    class Job(Leader, election=DatabaseElection("job", "replica")):
        def init(self, arg):
            return Ok(arg)

    with pytest.raises(StartError, match="DATABASES has no 'replica'; expected one of 'default'"):
        gen_server.start(Job, None)
    monkeypatch.setattr(BaseDatabaseWrapper, "ensure_connection", lambda self: None)
    monkeypatch.setattr(type(db.connections["default"]), "vendor", "oracle")
    with pytest.raises(StoreRefused, match="otpy needs PostgreSQL, MySQL, MariaDB or SQLite"):
        DatabaseLedger().open()


@pytest.mark.parametrize(
    ("setting", "why"),
    [
        ("shop.children", "OTPY is a str; expected OTPY = "),
        ({}, "the settings name no children"),
        ({"children": []}, "the key 'children'; expected CHILDREN"),
        ({"CHILDREN": "billing.jobs.none"}, "cannot be imported .* expected the dotted path"),
        ({"CHILDREN": "billing.jobs:Mailer"}, "expected a list of children"),
        ({"SHUTDOWN": "soon"}, "expected seconds"),
        ({"IN_WORKERS": "no"}, "expected a bool"),
        ({"NODE": 1}, "expected a name such as"),
    ],
)
def test_a_bad_setting_is_refused(settings, setting, why):
    settings.OTPY = setting
    with pytest.raises(ImproperlyConfigured, match=why):
        otpy.django.children()


def test_a_view_uses_the_ledger_that_the_tree_names(node, settings):
    ledger = cron.MemoryLedger()
    settings.OTPY = {"CHILDREN": [(cron.Cron, {"jobs": [query], "ledger": ledger})]}
    cron.add("one", query, RARELY)
    assert [one.name for one in cron.find(ledger=ledger)] == ["one"]


def stored():
    return sorted(one.name for one in cron.find())


@pytest.mark.parametrize(
    "name",
    [
        *(pytest.param(name, marks=pytest.mark.django_db) for name in ("first", "second")),
        pytest.param("committed", marks=commits),
    ],
)
@pytest.mark.parametrize("by_url", [False, True])
def test_stored_entries_do_not_outlast_their_test(name, by_url, settings, tmp_path_factory):
    real = tmp_path_factory.getbasetemp() / "real.db"
    if by_url:
        settings.OTPY = {
            "CHILDREN": [(cron.Cron, {"jobs": [query], "ledger": f"sqlite:///{real}"})]
        }
    Subscription.objects.create(customer=name)  # SQLite is locked until the rollback
    cron.add(name, query, RARELY)
    assert (stored(), real.exists()) == ([name], False)


@pytest.mark.parametrize(
    "mode",
    [pytest.param("rollback", marks=pytest.mark.django_db), pytest.param("commit", marks=commits)],
)
@pytest.mark.parametrize("by_url", [False, True])
def test_stored_keys_do_not_outlast_their_test(node, mode, by_url, tmp_path):
    Subscription.objects.create(customer=mode)  # SQLite is locked until the rollback
    table = table_at(tmp_path / "real.db" if by_url else DatabaseStore(), "carts")
    write = Write(identity((Plain, 1)), (Plain, 1), None, StateRow(b"", "1", None, 0))
    assert table.write([write]) == [True]
    assert table.again().load([write.identity]) == [write.row]
    assert not (tmp_path / "real.db").exists()
    assert mode == "rollback" or "otpy_keys" in connection.introspection.table_names()


@commits
def test_stored_keys_outlast_their_horde(node):
    assert [count_in_a_new_horde() for _ in range(2)] == [1, 2]


@commits
@pytest.mark.parametrize("check", task_sql.CHECKS)
def test_the_sql_of_tasks_and_receipts(node, check):
    check(table_at(DatabaseStore(), "carts"))


async def awaiting_query():
    return await Subscription.objects.acount()


def decorated_query():
    return awaiting_query()


@horde.task_options(stop=stop_after_attempt(1))
def failing_query():
    return query() / 0


@horde.task_options(timeout=1.0, stop=stop_after_attempt(1))
def hanging_query():
    query()
    process.sleep(3600)


@horde.task_options(timeout=1.0, stop=stop_after_attempt(1))
async def awaiting_for_ever():
    await awaiting_query()
    await aio.sleep(3600)


class Querying(GenServer, green=True):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def start(self, outcomes, function):
        horde.start_task(function, then=Querying.note, on_error=Querying.note)

    @gen_server.request
    def note(self, outcomes, outcome):
        outcomes.append(type(outcome).__name__)

    @gen_server.request(read_only=True)
    def outcomes(self, outcomes):
        return outcomes


@commits
@pytest.mark.parametrize(
    ("function", "outcome", "count"),
    [
        (query, "int", 6),  # more than the pool has
        (awaiting_query, "int", 6),
        (decorated_query, "int", 6),
        (failing_query, "ZeroDivisionError", 6),
        (hanging_query, "TimeoutError", 1),
        (awaiting_for_ever, "TimeoutError", 1),
    ],
)
def test_saved_tasks_return_their_connections(opened, start_supervised, function, outcome, count):
    start_supervised(horde.child_spec(name="queries", store=DatabaseStore()))
    ask = partial(horde.call, "queries", (Querying, 1), timeout=60)
    for number in range(count):
        ask(Querying.start(function), request_id=number)
    eventually(lambda: ask(Querying.outcomes()) == [outcome] * count, 60)
    all_are_returned(opened, count)


@pytest.mark.django_db
def test_a_key_can_be_watched_in_a_test_that_rolls_back(node):
    server = horde.dynamic_supervisor.start_link(name="watched", store=DatabaseStore())
    values = horde.watch("watched", (Querying, 1), Querying.outcomes(), timeout=60)
    assert next(values) == []
    horde.cast("watched", (Querying, 1), Querying.note(1))
    assert next(values) == ["int"]
    horde.delete("watched", (Querying, 1))
    with pytest.raises(horde.KeyDeleted):
        next(values)
    gen_server.stop(server)


class TestWithDataOfTheClass(TestCase):
    @classmethod
    def setUpTestData(cls):
        cron.add("shared", query, RARELY)

    def test_plain_code_changes_a_copy(self):
        cron.add("plain", query, RARELY)
        assert stored() == ["plain", "shared"]

    async def test_a_coroutine_changes_a_copy(self):
        await aio.cron.add("awaited", query, RARELY)
        assert sorted(one.name for one in await aio.cron.find()) == ["awaited", "shared"]


@pytest.mark.django_db
def test_a_slot_does_not_commit_in_a_test_that_is_rolled_back(run):
    def job(slot):
        with slot.transaction():
            pass

    assert "django_db(transaction=True)" in run(job).reason


@pytest.mark.parametrize(
    ("children", "why"),
    [
        ("billing.jobs.children", None),
        (query, None),
        ("billing.job.children", "cannot be imported"),
        ([(cron.Cron, {"crontab": [("61 * * * *", query)]})], "61"),
        ([(cron.Cron, {"jobs": [query], "ledger": "pg://me:secret@db"})], "'pg://...'; expected"),
    ],
)
def test_the_system_check_warns_of_children_that_cannot_start(settings, children, why):
    settings.OTPY = {"CHILDREN": children}
    found = [one.msg for one in checks.run_checks() if one.id == "otpy.W001"]
    assert [why in text for text in found] == ([True] if why else [])


def with_session(method):
    return wraps(method)(lambda self, state: method(self, state, "session"))


@pytest.mark.parametrize(
    ("members", "options", "why"),
    [
        ({"handle_tik": lambda self, state: None}, {"every": 1}, "but no handle_tick"),
        ({"handle_tick": lambda self: None}, {"every": 1}, "the parameters (self, state)"),
        ({"handle_tick": lambda self, state: None}, {}, "is never called"),
        ({"handle_tick": lambda self, state: None}, {"every": 1}, None),
        ({"handle_tick": lambda self: None}, {"every": None}, None),
        ({"handle_tick": staticmethod(lambda state: None)}, {"every": 1}, None),
        ({"handle_tick": with_session(lambda self, state, session: None)}, {"every": 1}, None),
        ({}, {}, None),
    ],
)
def test_the_system_check_warns_of_ticks_that_cannot_run(settings, members, options, why):
    leads = DatabaseElection("job")
    leader = type("Job", (Leader,), members, election=leads, **options)
    elected = supervisor.child_spec(type("Job", (GenServer,), members, **options), election=leads)
    nested = {"id": "jobs", "start": (supervisor.start_link, ([leader],))}
    for child in (leader, elected, nested):
        settings.OTPY = {"CHILDREN": [child]}
        found = [(one.id, why in one.msg) for one in checks.run_checks()]
        assert found == ([("otpy.W002", True)] if why else [])


def test_the_system_check_warns_of_unknown_keys_of_the_node(settings):
    valid = {"name": "web", "cluster": "default", "port": 9100, "cookie": "secret", "discovery": []}
    settings.OTPY = {"CHILDREN": [], "NODE": {**valid, "exit_on_orphan": True, "hots": "web1"}}
    unknown, misspelt = checks.run_checks()
    assert "unknown key 'exit_on_orphan'" in unknown.msg
    assert "did you mean 'host'?" in misspelt.msg
    assert not unknown.is_serious()


@commits
@pytest.mark.skipif(connection.vendor == "sqlite", reason="a file has no changing address")
def test_each_connection_reads_the_settings_and_its_error_names_them(node, monkeypatch):
    store, ledger = DatabaseElection("job").store("me", process.monotonic_time), DatabaseLedger()
    ledger.open()
    ledger.close()
    with monkeypatch.context() as patch:
        patch.setitem(connection.settings_dict, "PORT", 1)
        for request in (lambda: store.holder(30.0), ledger.exists):
            with pytest.raises(StoreError, match=r"connects by itself.*DATABASES\['default'\]"):
                request()
    assert (store.holder(30.0), ledger.exists()) == (None, True)
