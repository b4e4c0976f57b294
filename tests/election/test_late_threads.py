"""A request was given up, but its thread runs on beside the candidate's next requests."""

import itertools
import re
import sqlite3
import sys
import time
from contextlib import closing, contextmanager, nullcontext, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from otpy import StoreError
from otpy.election import Memory, _sqlite_store, in_database
from otpy.election._memory import MemoryStore
from otpy.election.store import Taken
from tests.election.requester import PATIENCE, Obstacle, Requester
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.terminal import Terminal

pytestmark = pytest.mark.always

TTL = 5.0
FULL_RUN = pytest.mark.full_run


@pytest.mark.parametrize(
    ("what", "slow_step"),
    [
        ("acquire", "__init__"),
        ("withdraw", "holder"),
        ("withdraw", "acquire"),
        ("withdraw", "release"),
    ],
)
def test_a_request_begins_no_further_step(node, monkeypatch, what, slow_step):
    election, obstacle, steps = Memory("job", ttl=600), Obstacle(0), []
    late = Requester(election)
    election.server.take("job", late.candidate, 600)

    def recorded(method):
        def call(*arguments):
            steps.append(method.__name__)
            if method.__name__ == slow_step:
                obstacle.step()
            return method(*arguments)

        return call

    for name in ("__init__", "holder", "acquire", "release"):
        monkeypatch.setattr(MemoryStore, name, recorded(getattr(MemoryStore, name)))
    late.send(what)
    assert late.is_held_up()
    late.give_up()
    election.server.take("job", late.candidate, 600)
    obstacle.is_removed.set()
    assert late.has_stopped.wait(PATIENCE)
    assert election.server.holding("job") is not None
    assert steps[-1] == slow_step


class StallingRequester(Requester):
    """Takes each line of the store for SQLite as a step towards an obstacle."""

    def __init__(self, election, obstacle):
        self.obstacle = obstacle
        self.line = None
        super().__init__(election)

    def run(self, *arguments):
        before = sys.gettrace()
        sys.settrace(self.trace)
        try:
            super().run(*arguments)
        finally:
            sys.settrace(before)

    def trace(self, frame, event, _):
        if frame.f_globals is not vars(_sqlite_store):
            return None
        if event == "line" and self.obstacle.step():
            self.line = frame.f_lineno
        return self.trace


class Candidate:
    """Makes requests that do not wait for locks, and records when its lease ends."""

    def __init__(self, store):
        self.store = store
        self.session = None
        self.until = 0.0

    def acquire(self, timeout=0.0):
        with suppress(StoreError):
            held = self.store.acquire(None, timeout)
            self.session = held.session
            self.until = held.sent + TTL

    def renew(self):
        if self.session is None:
            return
        with suppress(StoreError):
            sent = self.store.renew(self.session, 0.0)
            if isinstance(sent, float):
                self.until = sent + TTL


@contextmanager
def locked(file):
    """Hold the lock of the database, unless the late request has it."""
    with closing(sqlite3.connect(file, isolation_level=None, timeout=0.0)) as application:
        with suppress(sqlite3.OperationalError):
            application.execute("BEGIN EXCLUSIVE")
        yield


@pytest.fixture
def clock(monkeypatch):
    """The wall clock of the stores, which only the test advances."""
    made = SimpleNamespace(now=1000.0, unix_time=lambda: made.now, monotonic=time.monotonic)
    monkeypatch.setattr(_sqlite_store, "clocks", made)
    return made


@pytest.mark.parametrize("journal", ["DELETE", pytest.param("WAL", marks=FULL_RUN)])
@pytest.mark.parametrize(
    "what", ["acquire", "renew", "extend", "release", pytest.param("withdraw", marks=FULL_RUN)]
)
def test_a_request_to_sqlite_may_stall_at_any_line(node, tmp_path, clock, what, journal):
    file = tmp_path / "shop.db"
    with closing(sqlite3.connect(file)) as database:
        database.execute(f"PRAGMA journal_mode = {journal}")
    is_renewal = what in ("renew", "extend")

    def extend(candidate):
        clock.now += 1
        with locked(file):
            candidate.renew()

    for lines in itertools.count():
        election, obstacle = in_database(f"job {lines}", file, TTL), Obstacle(lines)
        late = StallingRequester(election, obstacle)
        candidate = Candidate(election.store(late.candidate, clock.unix_time))
        candidate.acquire(PATIENCE)
        extend(candidate)
        with locked(file) if what == "extend" else nullcontext():
            if is_renewal:
                late.send("renew", candidate.session, 0.0)
            else:
                late.send(what, candidate.session if what == "release" else None)
            is_held_up = late.is_held_up()
        late.give_up()
        if not is_held_up:
            break

        if not is_renewal:
            candidate = Candidate(candidate.store)
            candidate.acquire()
        extend(candidate)
        obstacle.is_removed.set()
        assert late.has_stopped.wait(PATIENCE)
        if not is_renewal:
            extend(candidate)  # if it cannot read the row, it does not notice another token

        if candidate.session is not None:
            clock.now = candidate.until - 0.1
            answer = election.store("rival", clock.unix_time).acquire(None, PATIENCE)
            assert isinstance(answer, Taken), f"after a stall before line {late.line}"
        # The connection of a killed process closes only after its code has stopped.
        with closing(sqlite3.connect(file, timeout=PATIENCE)) as database:
            database.execute("BEGIN EXCLUSIVE")
    assert lines > 20


def test_a_slow_disk_does_not_let_another_program_take_a_valid_lease(tmp_path):
    file = tmp_path / "shop.db"
    with closing(sqlite3.connect(file)) as database:
        database.execute("PRAGMA journal_mode = WAL")
    command = [PYTHON, Path(__file__).with_name("slow_disk.py"), file]
    with Terminal(command, env=own_home(tmp_path), preload=("otpy.election",)) as leader:
        found = leader.satisfies(lambda text: re.search(r"valid until (\S+)\n", text))
        answer = in_database("job", file).store("rival", time.time).acquire(None, PATIENCE)
        assert isinstance(answer, Taken) or time.time() > float(found[1])
