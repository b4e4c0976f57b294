"""A job is fenced by its claim, in the database that has the ledger."""

import queue
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest
from sqlalchemy import text

from otpy import Cron, OtpyError, ProcessExit, cron, process, self_pid, supervisor, task
from otpy._runtime._current import current
from otpy.cron._claims import Claim
from otpy.cron._fence import mark_of, sweep
from otpy.cron._postgres import PostgresDatabase
from otpy.testing import eventually
from tests.election.fence.shop import INSERT, Shop, write
from tests.helpers.servers.postgres import Server
from tests.helpers.waiting import until

TAKE_OVER = "UPDATE otpy_cron_slot SET attempt = attempt + 1, holder = 'another node'"


@pytest.fixture(scope="module")
def postgres():
    with closing(Server()) as server:
        yield server


@pytest.fixture
def shop(postgres, node):
    with closing(Shop(postgres)) as made:
        yield made
    postgres.sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    postgres.sql("GRANT USAGE ON SCHEMA public TO PUBLIC")


def outcome(function, *args):
    try:
        function(*args)
    except OtpyError as error:
        return type(error).__name__
    return "written"


def run(shop, job, ledger=None, **options):
    """Run a job once, and return its result. Cron renews its claim too seldom to notice a loss."""
    me = self_pid()
    entry = ("0 0 1 1 *", lambda slot: process.send(me, [job(slot)]), {"name": "job", **options})
    settings = {"crontab": [entry], "ledger": ledger or shop.server.url(), "claim_time": 600}
    tree = supervisor.start_link([(Cron, settings)])
    shop.cleanup.callback(supervisor.stop, tree)
    cron.run_now("job")
    return process.receive(list, timeout=60)[0]


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2", "pg8000"])
@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ", "AUTOCOMMIT"])
def test_a_job_and_its_helpers_write_until_the_claim_is_taken_over(shop, level, driver):
    engine = shop.engine(driver, isolation_level=level)

    def attempts():
        with ThreadPoolExecutor() as threads:
            in_executor = threads.submit(outcome, write, engine).result()
        in_task = task.await_(task.async_(outcome, write, engine), 60)
        return {outcome(write, engine), in_executor, in_task}

    def job(slot):
        before = attempts()
        shop.server.sql(TAKE_OVER)
        return before, attempts()

    assert run(shop, job) == ({"written"}, {"LeaseLost"})
    assert shop.invoices() == 3


@pytest.mark.parametrize(
    ("level", "expected"), [("READ COMMITTED", "written"), ("REPEATABLE READ", "StoreRefused")]
)
def test_a_claim_that_has_only_lapsed_counts_unless_a_snapshot_could_hide_more(
    shop, level, expected
):
    engine = shop.engine(isolation_level=level)

    def job(slot):
        shop.server.sql("UPDATE otpy_cron_slot SET until = 0")
        return outcome(write, engine)

    assert run(shop, job) == expected


def test_a_job_that_its_node_has_killed_meanwhile_gets_the_same_error(shop):
    engine, outcomes = shop.engine(), queue.Queue()

    def job():
        me = current()
        with engine.begin() as connection:
            connection.execute(text(INSERT))
            shop.server.sql(TAKE_OVER)
            shop.end_transactions()
            with suppress(ProcessExit):
                process.receive(timeout=60)
            assert not me.alive
            outcomes.put(outcome(connection.execute, text(INSERT)))

    options = {"crontab": [("@reboot", job, {"name": "job"})], "ledger": shop.server.url()}
    tree = supervisor.start_link([(Cron, options | {"claim_time": 1})])
    assert outcomes.get(timeout=20) == "LeaseLost"
    supervisor.stop(tree)


def test_a_role_that_cannot_read_the_ledger_is_fenced_and_told_the_grant(shop, caplog):
    shop.server.sql("CREATE ROLE web LOGIN")
    engine = shop.engine(url=shop.server.url("web"))

    def job(slot):
        before = outcome(write, engine)
        shop.server.sql(TAKE_OVER)
        return before, outcome(write, engine)

    assert run(shop, job) == ("written", "LeaseLost")
    assert 'GRANT SELECT ON "public".otpy_cron_slot TO "web"' in caplog.text


def test_a_ledger_in_another_database_fences_nothing_even_if_the_program_insists(shop):
    shop.server.sql("CREATE DATABASE ledger")
    engine = shop.engine(insists=True)

    def job(slot):
        shop.server.sql(TAKE_OVER, database="ledger")
        return outcome(write, engine)

    assert run(shop, job, shop.server.url(database="ledger")) == "written"


@pytest.mark.parametrize(("fails", "expected"), [(False, "written"), (True, "LeaseLost")])
def test_what_a_job_leaves_running_is_free_only_if_it_has_succeeded(shop, fails, expected):
    engine, has_ended, late = shop.engine(), threading.Event(), []

    def job():
        late.append(threads.submit(lambda: has_ended.wait(60) and outcome(write, engine)))
        assert not fails

    with ThreadPoolExecutor() as threads:
        options = {"crontab": [("0 0 1 1 *", job, {"name": "job"})], "ledger": shop.server.url()}
        tree = supervisor.start_link([(Cron, options)])
        cron.run_now("job")
        eventually(lambda: cron.last_run("job").state in ("done", "failed"), 60)
        supervisor.stop(tree)
        shop.server.sql("DELETE FROM otpy_cron_slot")
        has_ended.set()
    assert late[0].result() == expected


def test_a_write_beside_the_slots_transaction_is_refused_but_not_one_after_it(shop):
    engine = shop.engine()

    def job(slot):
        with slot.transaction() as connection:
            connection.execute(INSERT)
            with engine.connect() as reader:
                reader.execute(text("SELECT * FROM invoice"))
            inside = outcome(write, engine)
        return inside, outcome(write, engine)

    assert run(shop, job) == ("BadArgument", "written")
    assert shop.invoices() == 2


def test_a_statement_with_autocommit_does_not_outlast_its_attempt(shop):
    engine, blocker, late = shop.engine(isolation_level="AUTOCOMMIT"), shop.connection(), []
    blocker.execute("LOCK invoice")

    def job():
        late.append(threads.submit(outcome, write, engine))
        until(lambda: shop.server.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
        raise TimeoutError

    with ThreadPoolExecutor() as threads:
        options = {"crontab": [("@reboot", job, {"name": "job"})], "ledger": shop.server.url()}
        tree = supervisor.start_link([(Cron, options)])
        eventually(lambda: [run for run in cron.runs("job") if run.state == "failed"], 60)
        supervisor.stop(tree)
        blocker.rollback()
    assert (late[0].result(), shop.invoices()) == ("LeaseLost", 0)


def test_a_takeover_waits_for_a_transaction_that_it_may_not_end_and_names_the_grant(shop, caplog):
    sql, claim = shop.server.sql, Claim("job", "slot", None, 1)
    sql(
        "CREATE ROLE keeper LOGIN; CREATE ROLE clerk LOGIN; GRANT CREATE ON SCHEMA public TO keeper"
    )
    ledger = shop.closing(PostgresDatabase(shop.server.url("keeper")))
    ledger.open()
    frozen = shop.connection(shop.server.url("clerk"))
    frozen.execute(mark_of(claim, ledger.place).blind_statement)

    def may_take_over():
        with ledger.turn() as made:
            return sweep(made, claim, ledger.place)

    assert not may_take_over()
    frozen.execute("SELECT 1")
    sql(caplog.text.partition("must run: ")[2].partition("\n")[0])
    until(may_take_over)
