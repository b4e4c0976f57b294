"""A ledger in an SQLite file that is the application's own, is deleted, or stays locked."""

import os
import sqlite3
import subprocess
import sys
import threading
from contextlib import closing

import pytest

from otpy import cron, process
from otpy.cron.urls import open_database
from otpy.terms.errors import StoreError
from otpy.testing import eventually
from tests.cron.running import RARELY, ended, next_slot, notify, start  # noqa: F401 - a fixture

pytestmark = pytest.mark.usefixtures("node")


@pytest.fixture
def file(tmp_path):
    return tmp_path / "shop.db"


@pytest.fixture
def ledger(file):
    return f"sqlite:///{file}"


def sql(file, statement):
    with closing(sqlite3.connect(file, isolation_level=None)) as connection:
        return connection.execute(statement).fetchall()


def open_once(ledger):
    with closing(open_database(ledger)) as database:
        database.open()


def test_the_header_of_the_file_belongs_to_the_application(file, ledger):
    open_once(ledger)
    assert sql(file, "PRAGMA user_version") == sql(file, "PRAGMA application_id") == [(0,)]
    sql(file, f"PRAGMA application_id = {0x6F747079}")  # as otpy 0.2 has set it
    sql(file, "PRAGMA user_version = 2")
    open_once(ledger)
    assert sql(file, "PRAGMA user_version") == [(2,)]


def test_a_commit_is_synchronized_with_the_folder(ledger):
    with closing(open_database(ledger)) as database, database.transaction() as made:
        assert made.rows("PRAGMA synchronous") == [(3,)]


@pytest.mark.parametrize("harm", [os.remove, lambda file: os.truncate(file, 0)])
def test_a_file_that_is_deleted_or_emptied_is_made_again(file, start, caplog, harm):  # noqa: F811
    start((RARELY, notify(process.self_pid()), {"name": "job"}), poll=0.05)
    with closing(sqlite3.connect(file, timeout=30.0)) as between_two_turns:
        between_two_turns.execute("BEGIN EXCLUSIVE")
        harm(file)
    eventually(lambda: "has lost rows" in caplog.text)
    assert cron.run_now("job") == next_slot().id
    assert sql(file, "SELECT name FROM otpy_cron_slot") == [("job",)]


def test_a_file_that_was_emptied_between_two_runs_is_warned_of(file, ledger, caplog):
    file.touch()
    os.utime(file, (0, 0))
    open_once(ledger)
    assert f"{file} was empty" in caplog.text


@pytest.mark.skipif(not os.path.exists("/proc/locks"), reason="only Linux tells")
def test_the_program_that_keeps_the_file_locked_is_named(file, ledger):
    holds = "import sqlite3, sys; c = sqlite3.connect(sys.argv[1]); c.execute('BEGIN IMMEDIATE')"
    command = [sys.executable, "-c", f"{holds}; print(flush=True); sys.stdin.read()", file]
    open_once(ledger)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        holder.stdout.readline()
        with closing(open_database(ledger)) as database:
            database.request_timeout = 0.05
            with pytest.raises(StoreError, match=f"the OS process {holder.pid} does not end"):
                database.open()


def test_a_killed_job_whose_thread_hangs_does_not_keep_the_lock(file, start, quiet_log):  # noqa: F811
    inside, may_go_on = [], threading.Event()

    def hangs(slot):
        with slot.transaction() as connection:
            connection.execute("CREATE TABLE effect (slot TEXT)")
            inside.append(process.self_pid())
            may_go_on.wait(60.0)
            connection.execute("CREATE TABLE late (slot TEXT)")

    other = (RARELY, notify(process.self_pid()), {"name": "other"})
    start((RARELY, hangs, {"name": "hangs"}), other, claim_time=60.0)
    cron.run_now("hangs")
    process.exit(eventually(lambda: inside)[0], "kill")
    eventually(lambda: cron.entries() and not file.with_name("shop.db-journal").exists(), 20.0)
    assert cron.run_now("other") == next_slot().id
    may_go_on.set()
    ended("hangs", "failed")
    assert sql(file, "SELECT name FROM sqlite_master WHERE name IN ('effect', 'late')") == []


def test_a_changed_byte_in_a_row_is_warned_of(file, ledger, caplog):
    open_once(ledger)
    columns = "name, slot, state, attempt, kept"
    sql(file, f"INSERT INTO otpy_cron_slot ({columns}) VALUES ('a', 'b', 'done', 1, 0)")
    file.write_bytes(file.read_bytes().replace(b"abdone", b"acdone"))
    open_once(ledger)
    assert f"{file} is damaged" in caplog.text
