"""``ElectionSuite`` finds the stores that let two lead, and only those."""

import itertools
import math
import threading
from dataclasses import replace
from types import SimpleNamespace

import pytest

from otpy import StoreError
from otpy._simulation.scheduler import VirtualClock
from otpy.election.store import Acquired, Holder, Lost, Store, Taken
from otpy.testing.suites import _elections

REQUESTS = ["acquire", "renewal", "release", "withdrawal"]


class Election:
    """An election, and its key in the server."""

    def __init__(self, kind):
        self.kind = kind
        self.name = "job"
        self.seconds = kind.ttl
        self.numbers = itertools.count(1)
        self.holder = self.session = self.token = None
        self.until = 0.0

    def store(self, candidate, now):
        return self.kind(self, candidate, now)


class RepeatsToken(Store):
    """Gives the holder its token again, but with a new session."""

    ttl = 5.0

    def __init__(self, key, candidate, now):
        self.key, self.candidate, self.now = key, candidate, now

    def new_session(self, is_holder):
        return next(self.key.numbers)

    def acquire(self, session, timeout):
        key, holder = self.key, self.holder(timeout)
        if holder is None:
            key.holder = self.candidate
            key.token = next(key.numbers)
        elif holder.candidate != self.candidate:
            return Taken(0.1)
        key.session = self.new_session(holder is not None)
        sent = self.now()
        key.until = self.now() + self.ttl
        return Acquired(sent, key.token, key.session)

    def renew(self, session, timeout):
        if self.holder(timeout) is None or session != self.key.session:
            return Lost("key_gone")
        sent = self.now()
        self.key.until = self.now() + self.ttl
        return sent

    def release(self, session, timeout):
        if session == self.key.session:
            self.key.until = 0.0

    def holder(self, timeout):
        return Holder(self.key.holder, self.key.token) if self.now() < self.key.until else None


class WithoutTokens(RepeatsToken):
    def acquire(self, session, timeout):
        return replace(super().acquire(session, timeout), token=None)


class NotThreadSafe(RepeatsToken):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.thread = threading.current_thread()

    def __getattribute__(self, name):
        if name == "key":
            assert threading.current_thread() is self.thread
        return super().__getattribute__(name)


class BoundToConnection(RepeatsToken):
    """Loses the key with its connection, which closes when a newer one takes the key."""

    connection = None

    def new_session(self, is_holder):
        self.connection = super().new_session(is_holder)
        return self.connection

    def check(self, session):
        assert session == self.connection
        if session != self.key.session:
            raise StoreError("the connection is closed")

    def renew(self, session, timeout):
        self.check(session)
        return super().renew(session, timeout)

    def release(self, session, timeout):
        self.check(session)
        super().release(session, timeout)

    def __del__(self):
        super().release(self.connection, 0.0)


class WaitsForItsOwnKey(RepeatsToken):
    def acquire(self, session, timeout):
        return Taken(0.1) if self.holder(timeout) else super().acquire(session, timeout)


class KeepsSession(RepeatsToken):
    def new_session(self, is_holder):
        return self.key.session if is_holder else super().new_session(is_holder)


class WithoutTtl(KeepsSession):
    ttl = math.inf


class SharesRecoveredSessions(RepeatsToken):
    def new_session(self, is_holder):
        return "recovered" if is_holder else super().new_session(is_holder)


class DeletesItsOwnKey(RepeatsToken):
    def acquire(self, session, timeout):
        if self.holder(timeout) and self.key.holder == self.candidate:
            self.key.until = 0.0
            return Taken(0.1)
        return super().acquire(session, timeout)


class ShortensKeyAfterLoss(RepeatsToken):
    def renew(self, session, timeout):
        if session != self.key.session and self.key.holder == self.candidate:
            self.key.until -= self.ttl / 10
        return super().renew(session, timeout)


class CountsFromTheReply(RepeatsToken):
    def acquire(self, session, timeout):
        answer = super().acquire(session, timeout)
        return replace(answer, sent=self.now()) if isinstance(answer, Acquired) else answer

    def renew(self, session, timeout):
        super().renew(session, timeout)
        return self.now()


class CountsFromALaterLine(RepeatsToken):
    """Reads another clock than its own, so that only the delays of its lines show the mistake."""

    def work(self):
        for _ in range(200):
            pass
        return _elections.now()

    def acquire(self, session, timeout):
        answer = super().acquire(session, timeout)
        return replace(answer, sent=self.work()) if isinstance(answer, Acquired) else answer

    def renew(self, session, timeout):
        super().renew(session, timeout)
        return self.work()


class PollsItsClock(RepeatsToken):
    def holder(self, timeout):
        began = _elections.now()
        for _ in range(1000):
            self.now()
        if _elections.now() > began + timeout:
            raise StoreError("no answer in time")
        return super().holder(timeout)


@pytest.fixture(autouse=True)
def virtual_time(monkeypatch):
    clock = VirtualClock()

    def sleep(seconds):
        clock.time += seconds

    monkeypatch.setattr(_elections, "now", clock.now)
    monkeypatch.setattr(_elections, "time", SimpleNamespace(sleep=sleep))


def run_test(kind, what):
    election = Election(kind)
    stores = [election.store(candidate, _elections.now) for candidate in ("one", "two")]
    expiry = [] if what == "acquire" else [election.seconds]
    test = getattr(_elections.ElectionSuite(), f"test_a_late_{what}_does_not_free_the_key")
    test(election, *stores, *expiry)


@pytest.mark.parametrize("what", REQUESTS)
@pytest.mark.parametrize(
    "kind", [RepeatsToken, WithoutTokens, NotThreadSafe, BoundToConnection, WaitsForItsOwnKey]
)
def test_a_safe_store_passes(kind, what):
    run_test(kind, what)


@pytest.mark.parametrize("what", REQUESTS)
def test_a_store_without_a_ttl_is_skipped(what):
    with pytest.raises(pytest.skip.Exception):
        run_test(WithoutTtl, what)


@pytest.mark.parametrize(
    ("kind", "what"),
    [
        (DeletesItsOwnKey, "acquire"),
        (ShortensKeyAfterLoss, "renewal"),
        (KeepsSession, "release"),
        (SharesRecoveredSessions, "withdrawal"),
    ],
)
def test_an_unsafe_store_fails(kind, what):
    with pytest.raises(AssertionError, match="has freed the key of a valid lease"):
        run_test(kind, what)


class PlainServer(_elections.StoreServer):
    election = None


@pytest.fixture(params=["plain", "with seconds_left", "own class"])
def run_slowly(request):
    def run(kind, what):
        election = Election(kind)
        server = SimpleNamespace(silent=1.0) if request.param == "own class" else PlainServer()
        if request.param == "with seconds_left":
            server.seconds_left = lambda _: election.until - _elections.now()
        test = _elections.ElectionSuite().test_a_lease_ends_before_its_key_however_slow_each_step_is
        test(election, server, election.store("two", _elections.now), what)

    return run


@pytest.mark.parametrize("what", ["acquire", "renew"])
@pytest.mark.parametrize(
    "kind", [RepeatsToken, NotThreadSafe, BoundToConnection, WaitsForItsOwnKey, PollsItsClock]
)
def test_a_safe_store_may_be_slow(run_slowly, kind, what):
    run_slowly(kind, what)


@pytest.mark.parametrize("what", ["acquire", "renew"])
@pytest.mark.parametrize("kind", [CountsFromTheReply, CountsFromALaterLine])
def test_a_lease_that_counts_from_a_later_step_fails(run_slowly, kind, what):
    with pytest.raises(AssertionError, match="the lease outlasts its key"):
        run_slowly(kind, what)
