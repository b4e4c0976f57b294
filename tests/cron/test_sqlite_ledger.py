"""A ledger in an SQLite file that is the application's own, is deleted, or stays locked."""

import asyncio
import os
import sqlite3
import subprocess
import sys
import threading
from contextlib import closing

import pytest

from otpy import cron, process
from otpy.cron._sqlite import MemoryDatabase, SqliteDatabase
from otpy.cron._urls import open_database
from otpy.terms.errors import StoreError, StoreRefused
from otpy.testing import eventually
from tests.cron.running import RARELY, ended, next_slot, notify, start  # noqa: F401 - a fixture
from tests.helpers import programs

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
    with programs.running(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        holder.stdout.readline()
        with closing(open_database(ledger)) as database:
            database.request_timeout = 0.05
            with pytest.raises(StoreError, match=f"the OS process {holder.pid} does not end"):
                database.open()


@pytest.mark.parametrize(
    "how", ["kill", "timeout", "timeout of a coroutine", "stop", "kill of Cron"]
)
def test_a_killed_job_whose_thread_hangs_does_not_keep_the_lock(
    file,
    start,  # noqa: F811
    stop_supervised,
    monkeypatch,
    quiet_log,
    how,
):
    monkeypatch.setattr(SqliteDatabase, "request_timeout", 0.5)
    jobs, is_inside, has_left, blocker = [], threading.Event(), threading.Event(), threading.Lock()

    def hangs(slot):
        try:
            with slot.transaction() as connection:
                connection.execute("CREATE TABLE effect (slot TEXT)")
                is_inside.set()
                try:
                    blocker.acquire(timeout=60.0)
                finally:
                    connection.execute("CREATE TABLE late (slot TEXT)")
        finally:
            has_left.set()

    def plain(slot):
        jobs.append(process.self_pid())
        hangs(slot)

    async def coroutine(slot):
        await asyncio.get_running_loop().run_in_executor(None, hangs, slot)

    options = {"name": "hangs", "timeout": 2.0 if "timeout" in how else None}
    pid = start((RARELY, coroutine if "coroutine" in how else plain, options), shutdown=1.5)
    with blocker:
        cron.run_now("hangs")
        assert is_inside.wait(30.0)
        if how == "stop":
            stop_supervised(("cron", "otpy_cron"))
        elif "kill" in how:
            process.exit(jobs[0] if how == "kill" else pid, "kill")
        with closing(sqlite3.connect(file, timeout=20.0)) as other:
            other.execute("BEGIN IMMEDIATE")
        assert not has_left.is_set()
    assert has_left.wait(30.0)
    if how == "kill":
        ended("hangs", "failed")
    assert sql(file, "SELECT name FROM sqlite_master WHERE name IN ('effect', 'late')") == []


def test_a_changed_byte_in_a_row_is_refused(file, ledger):
    open_once(ledger)
    columns = "name, slot, state, attempt, kept"
    sql(file, f"INSERT INTO otpy_cron_slot ({columns}) VALUES ('a', 'b', 'done', 1, 0)")
    file.write_bytes(file.read_bytes().replace(b"abdone", b"acdone"))
    with closing(open_database(ledger)) as database:
        for _ in range(2):
            with pytest.raises(StoreRefused, match=r"is damaged .* OLD \.dump .*ROLLBACK.*COMMIT"):
                database.open()


def test_a_ledger_in_memory_leaves_nothing_for_a_later_one_with_its_id():
    database = MemoryDatabase()
    database.open()
    database.close()
    later = MemoryDatabase(database.path)
    del database
    assert not later.exists()
    later.close()
