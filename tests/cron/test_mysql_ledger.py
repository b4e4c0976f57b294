"""What is special about a ledger in MySQL: silent clients, and the transaction of a slot."""

import threading
from contextlib import closing

import pytest

from otpy import StoreError, cron, process
from otpy.cron._claims import Due
from otpy.cron._database import instant
from otpy.cron._ledger import Ledger
from otpy.cron._urls import open_database
from otpy.testing import Proxy, assert_receive, eventually
from tests.cron.running import RARELY, database, ended, start  # noqa: F401 - fixtures
from tests.cron.stored_suite import (  # noqa: F401 - tests of every ledger
    test_a_poll_and_a_question_do_not_wait_for_the_lock,
    test_a_program_without_cron_adds_entries_and_reads_their_runs,
    test_a_slot_keeps_its_definition_through_a_restart,
    test_a_stored_entry_is_paused_replaced_and_removed,
    test_a_stored_entry_outlives_a_restart,
    test_an_entry_whose_job_no_node_has_is_reported_and_waits,
    test_entries_that_are_over_are_deleted_with_their_runs,
    test_stored_entries_are_found_by_name,
)
from tests.helpers.paths import FORMATS
from tests.helpers.servers import ORACLE
from tests.helpers.waiting import until

pytestmark = pytest.mark.usefixtures("node")
FORMAT = FORMATS / "otpy-cron-mysql-1.sql"


@pytest.fixture(scope="module", params=["mariadb", ORACLE])
def server(request, servers):
    return servers(request.param)


@pytest.fixture
def ledger(server):
    return server.new_ledger()


@pytest.fixture
def sql(server, ledger):
    return lambda statement: server.sql(statement, database=ledger.rpartition("/")[2])


@pytest.fixture
def behind_proxy(server, ledger):
    with Proxy(("127.0.0.1", server.port)) as proxy:
        url = ledger.replace(f":{server.port}", f":{proxy.port}")
        with closing(open_database(url)) as made:
            yield proxy, made


def test_the_server_ends_the_turn_of_a_silent_node(database, behind_proxy):  # noqa: F811
    proxy, silent = behind_proxy

    def falls_silent():
        with Ledger(silent).turn() as turn:
            turn.add([Due("job", "never", instant(1))])
            assert turn.slots()
            proxy.silence()
            with Ledger(database).turn() as other:
                assert other.slots() == []
            proxy.heal()

    with pytest.raises(StoreError):
        falls_silent()
    assert Ledger(silent).rows() == []


def test_the_transaction_of_a_slot_lasts_while_its_program_runs_and_no_longer(behind_proxy, sql):
    import pymysql

    proxy, of_job = behind_proxy
    sql("CREATE TABLE effect (number INT)")
    of_job.idle_limit = 4.0
    unlocked = "SELECT 1 FROM effect FOR UPDATE"

    def job(pause):
        with of_job.transaction(exclusive=False) as made:
            made.connection.cursor().execute("INSERT INTO effect VALUES (1)")
            pause()

    job(lambda: threading.Event().wait(5.0))
    with pytest.raises(pymysql.Error):
        job(lambda: (proxy.silence(), sql(unlocked), proxy.heal()))
    assert of_job.is_lost
    assert sql("SELECT number FROM effect") == [(1,)]


def test_the_transaction_of_a_slot_reaches_a_distant_server(behind_proxy):
    proxy, of_job = behind_proxy
    proxy.slow(0.02)
    with of_job.transaction(exclusive=False) as made:
        assert made.connection.cursor().execute("SELECT 1") == 1


def test_a_transaction_that_loses_its_connection_is_interrupted_and_runs_again(
    start,  # noqa: F811
    sql,
    quiet_log,
):
    sql("CREATE TABLE effect (attempt INT)")

    def job(slot):
        with slot.transaction() as connection:
            connection.cursor().execute("INSERT INTO effect VALUES (%s)", [slot.attempt])
            if slot.attempt == 1:
                sql(f"KILL {connection.thread_id()}")

    start((RARELY, job, {"name": "job", "promise": "at_least_once"}))
    cron.run_now("job")
    assert ended("job").attempt == 2
    assert sql("SELECT attempt FROM effect") == [(2,)]


def test_the_transaction_of_a_slot_commits_after_renewals(start, sql):  # noqa: F811
    me = process.self_pid()

    def job(slot):
        with slot.transaction() as connection:
            connection.cursor().execute("SELECT * FROM otpy_cron_slot")  # takes the snapshot
            process.send(me, process.self_pid())
            process.receive(str)

    start((RARELY, job, {"name": "job"}), claim_time=0.3)
    cron.run_now("job")
    waiting, alive = assert_receive(type(me), timeout=30.0), "SELECT * FROM otpy_cron_node"
    for _ in range(2):
        until(lambda before=sql(alive): sql(alive) != before)  # noqa: B008
    process.send(waiting, "go on")
    assert ended("job").attempt == 1


def test_tables_that_were_dropped_are_made_again(start, sql, caplog):  # noqa: F811
    start((RARELY, lambda: None, {"name": "job"}), poll=0.05)
    sql("DROP TABLE otpy_cron_entry, otpy_cron_slot, otpy_cron_node, otpy_cron_number")
    eventually(lambda: "the ledger of cron has lost rows" in caplog.text)
    assert cron.run_now("job") == ended("job").id


def test_a_ledger_of_format_1(ledger, sql, server):
    is_mariadb = "MariaDB" in sql("SELECT VERSION()")[0][0]
    for statement in FORMAT.read_text().split(";")[:-1]:
        sql(statement if is_mariadb else statement.replace("nopad", "0900"))
    with closing(open_database(ledger)) as opened:
        opened.open()
        assert [(row.id, row.state) for row in Ledger(opened).rows()] == [("job@1", "skipped")]


def test_a_transaction_returns_no_rows_of_a_replica(database, server):  # noqa: F811
    try:
        with pytest.raises(StoreError, match="read-only"), database.reading() as made:  # noqa: PT012
            server.sql("SET GLOBAL read_only = ON")
            made.rows("SELECT 1")
    finally:
        server.sql("SET GLOBAL read_only = OFF")
