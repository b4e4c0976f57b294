"""The fence on Django's connections. ``test_inside.py`` runs these cases with pytest-django."""

import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from django.db import InternalError, connection, connections, transaction
from django.test import TestCase
from django.test.utils import CaptureQueriesContext

from billing.models import Subscription
from otpy import BadArgument, Stop, election, gen_server, process, task
from otpy._runtime._current import current
from otpy._runtime.framework import scoped
from otpy.django import DatabaseElection
from otpy.election import LeaseLost
from otpy.election._fence.for_django import INSISTED
from otpy.testing import eventually
from tests.election.fence.shop import Job, inside, leads, turn_off_watches

commits = pytest.mark.django_db(transaction=True)


def only_on(*vendors):
    return pytest.mark.skipif(connection.vendor not in vendors, reason="for another database")


@pytest.fixture
def elect(start_supervised, request, monkeypatch):
    """Return a function that starts a leader, whose predecessor still believes in its lease."""
    INSISTED.clear()
    turn_off_watches(monkeypatch)
    leaders = []

    def elect(job=Job):
        class Billing(job, election=DatabaseElection(request.node.name, ttl=300)):
            pass

        if leaders:
            sql("UPDATE otpy_elections SET until = 'epoch'")
        leaders.append(start_supervised(Billing, id=len(leaders), restart="temporary"))
        eventually(lambda: leads(leaders[-1]), 60)
        return leaders[-1]

    return elect


def sql(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchone()[0] if cursor.description else None


def marks():
    return sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'")


def subscribe(customer="ada"):
    Subscription.objects.create(customer=customer)


def subscribe_async(customer):
    async def work():
        await scoped(current().node, lambda: Subscription.objects.acreate(customer=customer))

    process.await_coroutine(work())


def copy(customer, midway=lambda: None):
    statement = "COPY billing_subscription (customer, in_trial) FROM STDIN"
    with connection.cursor() as cursor:
        if hasattr(cursor, "copy"):
            with cursor.copy(statement) as rows:
                rows.write_row((customer, True))
                midway()
        else:  # psycopg2
            lines = [f"{customer}\tt\n"]
            file = SimpleNamespace(read=lambda _: lines.pop() if lines else midway() or "")
            cursor.copy_expert(statement, file)


def copy_with_debug(customer):
    with CaptureQueriesContext(connection):
        copy(customer)


def customers():
    return sorted(one.customer for one in Subscription.objects.iterator())


@commits
@only_on("postgresql")
@pytest.mark.parametrize(
    "write",
    [
        subscribe,
        transaction.atomic(subscribe),
        subscribe_async,
        copy,
        transaction.atomic(copy),
        copy_with_debug,
    ],
)
def test_only_the_former_leader_is_refused(elect, write):
    old = elect()
    inside(old, write, "first")
    new = elect()
    with pytest.raises(LeaseLost):
        inside(old, write, "late")
    inside(new, write, "next")
    subscribe("web")
    assert inside(new, customers) == ["first", "next", "web"]


@commits
@only_on("postgresql")
@pytest.mark.parametrize("goes_on", [customers, lambda: None], ids=["statement", "commit"])
def test_the_successor_ends_an_open_transaction(elect, goes_on):
    committed = []
    has_written = threading.Event()

    @transaction.atomic
    def freeze():
        subscribe()
        transaction.on_commit(lambda: committed.append(True))
        has_written.set()
        process.receive(str)
        goes_on()

    def outlast_the_term():
        with pytest.raises(LeaseLost):
            inside(old, freeze)

    old = elect()
    frozen = task.async_(outlast_the_term)
    assert has_written.wait(60)
    inside(elect(), subscribe)  # the same unique key, so it would wait for the old transaction
    process.send(old, "wake up")
    task.await_(frozen, 60)
    assert inside(old, transaction.atomic(customers)) == ["ada"]
    assert not committed


@commits
@only_on("postgresql")
def test_a_transaction_that_the_driver_begins_does_not_count_as_marked(elect):
    @transaction.atomic
    def driver_first():
        connection.connection.cursor().execute("SELECT 1")
        return marks()

    assert inside(elect(), lambda: [transaction.atomic(marks)(), driver_first()]) == [1, 1]


@commits
@only_on("postgresql")
@pytest.mark.parametrize("write", [copy, transaction.atomic(copy)], ids=["autocommit", "atomic"])
def test_the_successor_ends_a_copy_that_is_under_way(elect, write):
    is_under_way = threading.Event()

    def freeze():
        is_under_way.set()
        process.receive(str)

    def outlast_the_term():
        with pytest.raises(LeaseLost):
            inside(old, write, "late", freeze)

    old = elect()
    frozen = task.async_(outlast_the_term)
    assert is_under_way.wait(60)
    new = elect()
    process.send(old, "go on")
    task.await_(frozen, 60)
    assert inside(new, customers) == []


@commits
@only_on("postgresql")
def test_a_copy_that_fails_leaves_no_transaction_open(elect):
    def fail_and_go_on():
        with pytest.raises(connection.Database.DataError):
            copy("x" * 10_000)
        copy("ada")

    inside(elect(), fail_and_go_on)
    assert customers() == ["ada"]


@commits
@only_on("postgresql")
def test_the_fence_reaches_a_connection_that_another_thread_has_opened(elect):
    with ThreadPoolExecutor(1) as threads:
        assert threads.submit(marks).result() == 0
        assert inside(elect(), lambda: threads.submit(marks).result()) == 1
        threads.submit(connections.close_all)


@commits
@only_on("postgresql")
def test_vacuum_and_set_transaction_work(elect):
    @transaction.atomic
    def serializable():
        sql("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        return marks(), sql("SHOW transaction_isolation")

    leader = elect()
    inside(leader, sql, "VACUUM billing_subscription")
    assert inside(leader, serializable) == (1, "serializable")


@commits
@only_on("postgresql")
def test_a_procedure_may_commit_unless_the_program_insists(elect):
    leader = elect()
    inside(leader, sql, "DO $$ BEGIN COMMIT; END $$")
    election.fence("default")
    with pytest.raises(InternalError, match="alias for which you do not call it"):
        inside(leader, sql, "DO $$ BEGIN COMMIT; END $$")


class Poller(Job):
    def handle_info(self, customer, state):
        subscribe(customer)


class AsyncPoller(Job):
    async def handle_call(self, function, from_, state):
        return super().handle_call(function, from_, state)

    async def handle_info(self, customer, state):
        await Subscription.objects.acreate(customer=customer)


@commits
@only_on("postgresql")
@pytest.mark.parametrize("job", [Poller, AsyncPoller])
def test_a_former_leader_that_goes_on_writing_is_refused(elect, job, caplog):
    old = elect(job)
    elect()
    election.resign(old)
    assert not leads(old)
    process.send(old, "ada")
    eventually(lambda: "so the fence refuses its write" in caplog.text, 60)
    assert customers() == []


class Polite(Job):
    def handle_cast(self, customer, state):
        subscribe(customer)

    def handle_info(self, message, state):
        return Stop("normal") if customers() else None

    def terminate(self, reason, state):
        subscribe("terminate")


@commits
@only_on("postgresql")
def test_requests_reads_and_last_words_of_a_former_leader_pass(elect):
    old = elect(Polite)
    elect()
    election.resign(old)
    assert not leads(old)
    inside(old, subscribe, "call")
    gen_server.cast(old, "cast")
    process.send(old, "read and stop")
    eventually(lambda: customers() == ["call", "cast", "terminate"], 60)


@commits
@only_on("postgresql")
def test_a_write_in_surrendered_passes(elect):
    class Leaving(Job):
        def surrendered(self, state):
            if not customers():
                subscribe("surrendered")

    election.resign(elect(Leaving))
    eventually(lambda: customers() == ["surrendered"], 60)


@commits
@only_on("postgresql")
def test_isolated_code_is_fenced(elect):
    assert inside(elect(), lambda: task.await_(task.async_(marks, isolated=True), 60)) == 1


@commits
@only_on("sqlite")
def test_sqlite_checks_the_lease(elect, caplog):
    @transaction.atomic
    def outlast_the_lease():
        subscribe("late")
        current().term.record.until = 0.0  # as after a freeze

    leader = elect()
    election.fence("default")
    inside(leader, subscribe)
    with pytest.raises(LeaseLost):
        inside(leader, outlast_the_lease)
    assert customers() == ["ada"]
    assert "election.fence" not in caplog.text


@only_on("postgresql", "sqlite")
class TestThatIsRolledBack(TestCase):
    @pytest.fixture(autouse=True)
    def keep(self, elect):
        self.elect = elect

    def test_the_test_and_its_leader_use_the_database(self):
        leader = self.elect()
        election.fence("default")
        assert inside(leader, customers) == []
        gen_server.stop(leader)
        subscribe()
        assert customers() == ["ada"]


@only_on("mysql")
def test_mysql_is_refused():
    with pytest.raises(BadArgument, match="token"):
        election.fence("default")


def test_an_unknown_alias_is_refused():
    with pytest.raises(BadArgument, match="expected an alias of DATABASES: 'default'"):
        election.fence("defualt")
