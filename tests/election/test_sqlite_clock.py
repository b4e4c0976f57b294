"""An election in SQLite whose last term ends far in the future."""

import os
import sqlite3
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from otpy import Leader, gen_server
from otpy.election import _sqlite_store, in_database
from otpy.election._answers import Acquired, Taken, Unrenewed
from otpy.testing import eventually
from tests.across.docs.output import shows
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.terminal import Terminal

PROGRAM = Path(__file__).with_name("shifted_clock.py")
TTL = 5.0
HOUR, DAY = 3600, 86_400
BRIEFLY = 0.01  # seconds for which a request waits for a lock


@pytest.fixture
def file(tmp_path):
    return tmp_path / "shop.db"


@pytest.mark.parametrize("kind", ["in_database", "django"])
def test_a_boot_with_an_earlier_time_is_reported_until_the_clock_is_corrected(tmp_path, file, kind):
    if kind == "django":
        pytest.importorskip("django")

    def boot(shift):
        return Terminal([PYTHON, PROGRAM, kind, file, 1, shift], env=own_home(tmp_path))

    with boot(0) as killed:
        killed.prints("elected")
    with boot(-DAY) as node:
        node.prints("nobody renews")
        shows("clock-set-back", node.text)
        assert "elected" not in node.text
        node.press("0\n").prints("problems: ['election_store']", "no longer waits", "elected")
        node.press("0\n").prints("problems: []")


class Host:
    """The clocks of the stores, which only the test advances."""

    def __init__(self, file):
        self.file = file
        self.wall, self.uptime = 100.0 * DAY, 10.0 * DAY

    def store(self, candidate, ttl):
        return in_database("job", self.file, ttl).store(candidate, lambda: self.uptime)

    def write_file(self):
        os.utime(self.file, (self.wall, self.wall))

    def answer_after(self, seconds, store):
        self.wall += seconds
        self.uptime += seconds
        return type(store.acquire(None, BRIEFLY))


@pytest.fixture
def host(file, monkeypatch):
    made = Host(file)
    clocks = SimpleNamespace(
        unix_time=lambda: made.wall, monotonic=lambda: made.uptime, boottime=lambda: made.uptime
    )
    monkeypatch.setattr(_sqlite_store, "clocks", clocks)
    return made


@pytest.mark.parametrize(
    ("sign", "delay"),
    [
        ("began in the future", TTL),
        ("written in the future", TTL),
        ("began before the boot", TTL),
        ("none", (HOUR + TTL) / 2),
    ],
)
def test_a_term_is_reported_but_not_taken(host, sign, delay):
    leader, follower = host.store("one", TTL), host.store("two", TTL)
    token = leader.acquire(None, BRIEFLY).token
    if sign != "began in the future":
        host.wall += DAY
        with closing(sqlite3.connect(host.file)) as database, database:
            database.execute("UPDATE otpy_elections SET until = until + ?", [DAY * 10**6])
    host.write_file()
    host.wall -= HOUR
    if sign != "written in the future":
        host.write_file()
    if sign == "began before the boot":
        host.uptime = 60.0
    assert host.answer_after(0, follower) is Taken
    assert host.answer_after(delay - 1, follower) is Taken
    assert host.answer_after(2, follower) is Unrenewed
    assert follower.holder(BRIEFLY).token == token
    assert host.answer_after(HOUR, follower) is Acquired


def test_a_renewal_ends_the_report(host):
    leader, follower = host.store("one", HOUR), host.store("two", TTL)
    token = leader.acquire(None, BRIEFLY).token
    host.wall -= DAY
    assert host.answer_after(0, follower) is Taken
    assert host.answer_after(2 * TTL, follower) is Unrenewed
    leader.renew(token, BRIEFLY)
    assert host.answer_after(0, follower) is Taken
    assert host.answer_after(HOUR / 5, follower) is Taken


@pytest.mark.parametrize("circumstance", ["plain", "locked file", "token from a fast clock"])
def test_a_live_leader_with_a_much_longer_ttl_is_not_reported(host, circumstance):
    leader, follower = host.store("one", HOUR), host.store("two", TTL)
    if circumstance == "token from a fast clock":
        host.wall += DAY
        leader.release(leader.acquire(None, BRIEFLY).token, BRIEFLY)
        host.wall -= DAY
    token = leader.acquire(None, BRIEFLY).token
    host.write_file()
    with closing(sqlite3.connect(host.file, isolation_level=None)) as application:
        if circumstance == "locked file":
            application.execute("BEGIN IMMEDIATE")
        for _ in range(4):
            assert host.answer_after(0, follower) is Taken
            assert host.answer_after(HOUR * 2 / 5, follower) is Taken
            leader.renew(token, BRIEFLY)


def test_another_candidate_of_the_node_does_not_clear_the_report(node, file, caplog):
    def start(ttl):
        class Job(Leader, election=in_database("job", file, ttl)):
            def elected(self, arg, lease):
                pass

        gen_server.start_link(Job, None)

    in_database("job", file, HOUR).store("dead", time.monotonic).acquire(None, 30)
    os.utime(file, (time.time() + HOUR,) * 2)
    caplog.set_level("INFO", "otpy")
    start(1)
    eventually(node.problems.current)
    start(HOUR)
    eventually(lambda: caplog.text.count("follows in") == 2)
    assert "(after" not in caplog.text
    assert [one["kind"] for one in node.problems.current()] == ["election_store"]
