"""Elections in an SQLite file, whose one write lock the application needs too."""

import sqlite3
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from otpy import StoreError, StoreRefused, election, supervisor
from otpy.election import _sqlite_store, in_database
from otpy.election._sqlite_store import Extensions
from otpy.election.store import Acquired, Holder, Lost, Taken
from otpy.testing import eventually, suites
from tests.helpers.paths import FORMATS

TTL = 5.0
BRIEFLY = 0.01  # seconds for which a request waits for a lock


def connect(file):
    return closing(sqlite3.connect(file, isolation_level=None, timeout=30.0))


@pytest.fixture
def file(tmp_path):
    return tmp_path / "shop.db"


class Server(suites.StoreServer):
    def __init__(self, file):
        self.file = file

    def election(self, name, ttl):
        return in_database(name, self.file, ttl)

    def delete_key(self, name):
        with connect(self.file) as database:
            database.execute("DELETE FROM otpy_elections WHERE name = ?", (name,))


class TestStore(suites.ElectionSuite):
    @pytest.fixture
    def server(self, file):
        return Server(file)


@pytest.fixture
def clock(monkeypatch):
    """The wall clock of the stores, which only the test advances."""
    made = SimpleNamespace(now=1000.0, unix_time=lambda: made.now, monotonic=time.monotonic)
    monkeypatch.setattr(_sqlite_store, "clocks", made)
    return made


@pytest.fixture
def stores(file, clock):
    return [in_database("job", file, TTL).store(name, clock.unix_time) for name in ("one", "two")]


@pytest.fixture
def application(file):
    with connect(file) as connection:
        yield connection


def extensions(file):
    return list(file.parent.glob("*-otpy-*"))


@pytest.mark.parametrize("journal", ["DELETE", "WAL"])
@pytest.mark.parametrize("lock", ["DEFERRED", "IMMEDIATE", "EXCLUSIVE"])
def test_a_term_outlasts_a_long_transaction(stores, application, clock, file, journal, lock):
    one, two = stores
    application.execute(f"PRAGMA journal_mode = {journal}")
    token = one.acquire(None, BRIEFLY).token
    application.executescript(f"BEGIN {lock}; SELECT * FROM sqlite_master")
    for _ in range(3):
        clock.now += TTL - 1
        assert one.renew(token, BRIEFLY) == clock.now
    application.execute("COMMIT")
    assert isinstance(two.acquire(None, BRIEFLY), Taken)
    assert one.renew(token, BRIEFLY) == clock.now
    assert not extensions(file)


@pytest.mark.parametrize("end", ["silence", "release"])
def test_an_extended_term_ends_and_leaves_no_file(stores, application, clock, file, end):
    one, two = stores
    token = one.acquire(None, BRIEFLY).token
    application.execute("BEGIN IMMEDIATE")
    one.renew(token, BRIEFLY)
    application.execute("COMMIT")
    assert extensions(file)
    if end == "release":
        one.release(token, BRIEFLY)
    else:
        clock.now += TTL
    assert isinstance(two.acquire(None, BRIEFLY), Acquired)
    assert not extensions(file)


def test_a_renewal_removes_an_extension_from_before_the_clock_was_set_back(
    stores, application, clock, file
):
    one, two = stores
    token = one.acquire(None, BRIEFLY).token
    application.execute("BEGIN IMMEDIATE")
    one.renew(token, BRIEFLY)
    application.execute("COMMIT")
    clock.now -= 100
    one.renew(token, BRIEFLY)
    assert not extensions(file)
    clock.now += TTL
    assert isinstance(two.acquire(None, BRIEFLY), Acquired)


def test_a_failed_extension_does_not_prevent_the_next(stores, application, clock, monkeypatch):
    one, _ = stores
    token = one.acquire(None, BRIEFLY).token
    application.execute("BEGIN IMMEDIATE")
    with monkeypatch.context() as patch:
        patch.setattr(Path, "write_bytes", Mock(side_effect=OSError("the disk is full")))
        with pytest.raises(StoreError, match="the disk is full"):
            one.renew(token, BRIEFLY)
    assert one.renew(token, BRIEFLY) == clock.now


def test_a_former_leader_cannot_extend_the_term_of_its_successor(stores, application, clock):
    one, two = stores
    token = one.acquire(None, BRIEFLY).token
    clock.now += TTL
    two.acquire(None, BRIEFLY)
    application.execute("BEGIN IMMEDIATE")
    assert one.renew(token, BRIEFLY) == Lost("other_holder")
    application.execute("COMMIT")
    application.execute("BEGIN EXCLUSIVE")
    clock.now += TTL
    one.renew(token, BRIEFLY)  # it cannot read the row, but its elector ignores the late answer
    application.execute("COMMIT")
    assert two.holder(BRIEFLY) is None


def test_only_a_takeover_needs_the_write_lock(stores, application, clock):
    one, two = stores
    token = one.acquire(None, BRIEFLY).token
    application.execute("BEGIN IMMEDIATE")
    assert two.holder(BRIEFLY) == Holder("one", token)
    assert isinstance(two.acquire(None, BRIEFLY), Taken)
    clock.now += TTL
    with pytest.raises(StoreError, match="does not end its transaction"):
        two.acquire(None, BRIEFLY)


def test_a_missing_folder_is_named(tmp_path):
    store = in_database("job", tmp_path / "data" / "shop.db").store("one", time.monotonic)
    with pytest.raises(StoreRefused, match="create the folder"):
        store.acquire(None, BRIEFLY)


def test_a_migration_that_locks_the_file_for_longer_than_the_ttl_runs_once(node, file):
    kept_its_term = []

    def migrate():
        if kept_its_term:
            return
        lease = election.lease()
        with connect(file) as database:
            database.execute("BEGIN EXCLUSIVE")
            end = lease.until + 2.0  # a renewal gets that far only after the row has expired
            kept_its_term.append(False)
            eventually(lambda: lease.until > end or not lease.valid(), 30.0)
            kept_its_term[0] = lease.valid()

    supervisor.start_link([election.once(in_database("migration", file, 2.0), migrate)])
    assert kept_its_term == [True]


def test_an_extension_of_the_first_format_is_found_and_read():
    database = FORMATS / "otpy-extension-1.db"
    assert Extensions(str(database), "billing").until(7) == 1798761600000000
