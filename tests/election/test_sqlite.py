"""Elections in an SQLite file, whose one write lock the application needs too."""

import itertools
import sqlite3
import time
from contextlib import closing, suppress
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from otpy import StoreError, StoreRefused, election, supervisor
from otpy._stores.sqlite import SqliteFile
from otpy.election import _sqlite_store, in_database
from otpy.election._sqlite_store import Extensions, SqliteStore
from otpy.election.store import Acquired, Holder, Lost, Taken
from otpy.testing import eventually, suites
from tests.election.overlap_suite import OverlapSuite
from tests.helpers.paths import FORMATS

pytestmark = pytest.mark.always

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

    def seconds_left(self, name):
        with connect(self.file) as database:
            query = "SELECT token, until FROM otpy_elections WHERE name = ?"
            token, until = database.execute(query, (name,)).fetchone()
        return max(until, Extensions(self.file, name).until(token)) / 1e6 - time.time()


class SkippingServer(Server):
    """Also plays the host's clocks, and an application whose transaction ends when time passes."""

    timeout = 0.0  # a request within another one would wait for its lock in vain
    monotonic = boottime = staticmethod(time.monotonic)

    def __init__(self, file, application):
        super().__init__(file)
        self.application = application
        self.skipped = 0.0

    def unix_time(self):
        return time.time() + self.skipped

    def seconds_left(self, name):
        return super().seconds_left(name) - self.skipped

    def let_pass(self, name, seconds):
        self.application.rollback()
        self.skipped += seconds


class TestOverlaps(OverlapSuite):
    """In a locked file, each renewal goes to an extension. ``EXCLUSIVE`` also hides the row."""

    @pytest.fixture(params=["unlocked", "IMMEDIATE", "EXCLUSIVE", "IMMEDIATE,unlocked"])
    def server(self, request, file, application, monkeypatch):
        renew, locks = SqliteStore.renew, itertools.cycle(request.param.split(","))

        def renew_while_locked(*arguments):
            if (lock := next(locks)) != "unlocked":
                with suppress(sqlite3.OperationalError):  # another request may have the lock
                    application.execute(f"BEGIN {lock}")
            try:
                return renew(*arguments)
            finally:
                application.rollback()

        def connect_without_fsync(_):
            connection = sqlite3.connect(file, timeout=0.0, isolation_level=None)
            connection.execute("PRAGMA synchronous = OFF")
            return connection

        application.execute("PRAGMA busy_timeout = 0")
        monkeypatch.setattr(SqliteStore, "renew", renew_while_locked)
        monkeypatch.setattr(SqliteFile, "_connect", connect_without_fsync)
        made = SkippingServer(file, application)
        made.renews_blindly = request.param == "EXCLUSIVE"
        monkeypatch.setattr(_sqlite_store, "clocks", made)
        return made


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


def test_an_extension_that_cannot_be_removed_does_not_shorten_the_term(
    stores, application, clock, monkeypatch
):
    one, two = stores
    token = one.acquire(None, BRIEFLY).token
    application.execute("BEGIN IMMEDIATE")
    one.renew(token, BRIEFLY)
    application.execute("COMMIT")
    monkeypatch.setattr(Path, "touch", Mock(side_effect=OSError("the disk is full")))
    clock.now += TTL - 1
    assert one.renew(token, BRIEFLY) == clock.now
    clock.now += TTL - 1
    assert isinstance(two.acquire(None, BRIEFLY), Taken)


def test_a_failed_extension_leaves_the_one_before_it(stores, application, clock, monkeypatch):
    def write_nothing(path, _):
        path.write_text("")
        raise OSError("the disk is full")

    one, two = stores
    token = one.acquire(None, BRIEFLY).token
    application.execute("BEGIN IMMEDIATE")
    clock.now += TTL - 1
    one.renew(token, BRIEFLY)
    clock.now += TTL - 1
    monkeypatch.setattr(Path, "write_bytes", write_nothing)
    with pytest.raises(StoreError, match="the disk is full"):
        one.renew(token, BRIEFLY)
    assert two.holder(BRIEFLY) == Holder("one", token)


def test_an_unreadable_extension_does_not_count_as_missing(stores, clock, monkeypatch):
    stores[0].acquire(None, BRIEFLY)
    clock.now += TTL
    monkeypatch.setattr(Path, "read_bytes", Mock(side_effect=PermissionError("no access")))
    with pytest.raises(StoreError, match="no access"):
        stores[1].acquire(None, BRIEFLY)


def test_a_commit_that_a_reader_prevents_elects_nobody(stores, application):
    application.executescript("BEGIN; SELECT * FROM sqlite_master")
    with pytest.raises(StoreError, match="locked"):
        stores[0].acquire(None, BRIEFLY)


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


@pytest.mark.parametrize("successor", [0, 1], ids=["same", "other"])
def test_tokens_grow_while_the_clock_goes_back(stores, clock, successor):
    token = stores[0].acquire(None, BRIEFLY).token
    stores[0].release(token, BRIEFLY)
    clock.now -= 100
    assert stores[successor].acquire(None, BRIEFLY).token > token


def test_a_commit_waits_for_the_disk(stores):
    stores[0].acquire(None, BRIEFLY)
    with closing(stores[0].file._connect()) as connection:
        assert connection.execute("PRAGMA synchronous").fetchone() == (3,)  # EXTRA


@pytest.mark.linux
def test_a_link_to_the_file_leads_to_the_same_extensions(stores, application, clock, file):
    (link := file.with_name("link.db")).symlink_to(file)
    token = stores[0].acquire(None, BRIEFLY).token
    application.execute("BEGIN IMMEDIATE")
    clock.now += TTL - 1
    stores[0].renew(token, BRIEFLY)
    clock.now += TTL - 1
    assert in_database("job", link).store("two", time.time).holder(BRIEFLY) == Holder("one", token)


def test_another_election_leaves_an_extension_alone(stores, application, clock, file):
    other = in_database("other", file, TTL).store("one", clock.unix_time)
    token = stores[0].acquire(None, BRIEFLY).token
    assert other.acquire(None, BRIEFLY).token == token
    application.execute("BEGIN IMMEDIATE")
    clock.now += TTL - 1
    stores[0].renew(token, BRIEFLY)
    application.execute("COMMIT")
    other.release(token, BRIEFLY)
    clock.now += TTL - 1
    assert stores[1].holder(BRIEFLY) == Holder("one", token)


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


class TestStore(suites.ElectionSuite):
    @pytest.fixture
    def server(self, file):
        return Server(file)
