"""No two leases overlap, whatever happens before any line of a store's request.

``ElectionSuite`` has to wait for a user's server. These tests skip the time instead, so they can
repeat a request once for each of its lines. They count a lease as a whole ttl, because the margin
of a real lease is meant for the drift of clocks.

Real time passes too, so each check holds only while a lease is valid. A stall cannot fail a test.
"""

import itertools
import math
import secrets
from contextlib import suppress

import pytest

from otpy import StoreError
from otpy._system import clocks
from otpy.election._shared.stores import SharedStore, TableStore
from otpy.election.store import Acquired, Holder, Lost
from otpy.testing.suites._elections import before_each_line
from tests.election.fixtures import without_pool

TTL = 20.5  # above every default, and not whole
SHORT_TTL = 2.5  # Kubernetes has other rules below 5 seconds
TIMEOUT = 10_000.0  # seconds, which include the skipped time
TOLERANCE = 0.02  # seconds by which a key may expire early, because some clocks are coarse


class Contest:
    """An election with three candidates, whose clock can skip time along with the server."""

    def __init__(self, server, ttl):
        self.server = server
        self.name = f"job-{secrets.token_hex(8)}"
        self.ttl = math.ceil(ttl) if hasattr(server, "needs_whole_seconds") else ttl
        self.timeout = getattr(server, "timeout", TIMEOUT)
        self.renews_blindly = getattr(server, "renews_blindly", False)
        self.skipped = 3600.0  # as after a suspend, so that no other clock shows the same time
        self.token = 0
        self.candidates = [Candidate(self, name) for name in ("one", "two", "rival")]
        self.one, self.two, self.rival = self.candidates

    def now(self):
        return clocks.boottime() + self.skipped

    def let_pass(self, ttls):
        self.skipped += ttls * self.ttl
        self.server.let_pass(self.name, ttls * self.ttl)

    def leaders(self):
        now = self.now()
        return [candidate for candidate in self.candidates if now < candidate.until]

    def check_key_is_kept(self):
        """Check that the store names the leader, and refuses a rival until the lease ends."""
        for leader in self.leaders():
            holder = self.rival.store.holder(self.timeout)
            assert holder == Holder(leader.name, leader.token) or not self.leaders()
            self.rival.acquire()  # in some stores, the ttl counts from the rival's first request
            self.let_pass(max(0.0, leader.until - TOLERANCE - self.now()) / self.ttl)
            self.rival.acquire()
            if isinstance(self.rival.store, TableStore):  # only a first request writes at once
                self.rival.store.reads_first = False
                self.rival.acquire()

    def at_each_line(self, prepare, request, event):
        """Repeat a request of ``one``, each time with the event before another of its lines."""

        def step():
            if next(lines) == line:
                event()

        for line in itertools.count():
            prepare()
            lines = itertools.count()
            with before_each_line(self.one.store, step):
                request()
            self.check_key_is_kept()
            for candidate in self.candidates:
                candidate.release()
            if next(lines) <= line:
                break
        assert line > 2


class Candidate:
    """Keeps a lease as an elector does, and fails if another lease is valid when its own begins."""

    def __init__(self, contest, name):
        self.contest, self.name = contest, name
        self.store = self.new_store()
        self.session = self.token = None
        self.until = -math.inf

    def new_store(self, ttl=None):
        contest = self.contest
        election = contest.server.election(contest.name, ttl or contest.ttl)
        store = election.store(self.name, contest.now)
        if isinstance(store, SharedStore):
            without_pool(store)  # so that the lines which a worker would run are traced too
        return store

    def acquire(self):
        """Ask once, and return whether the store has granted the key."""
        contest = self.contest
        try:
            answer = self.store.acquire(self.session, contest.timeout)
        except StoreError:
            return False
        self.session = answer.session
        if not isinstance(answer, Acquired):
            return False
        assert answer.sent <= contest.now()
        self.token, self.until = answer.token, answer.sent + contest.ttl
        leaders = contest.leaders()
        if self in leaders:
            assert [leader.name for leader in leaders] == [self.name], "two leases are valid"
            assert answer.token > contest.token, "the token does not rise"
            contest.token = answer.token
        return True

    def take_over(self):
        """Get the key, if need be after it has expired. Only a lock may prevent that."""
        if self.acquire():
            return True
        self.contest.let_pass(1.5)
        return self.acquire()

    def lead(self):
        before = self.contest.now()
        assert any(self.take_over() for _ in range(3))
        assert self.until >= before + self.contest.ttl, "the lease counts by another clock"

    def renew(self):
        contest = self.contest
        if self not in contest.leaders():
            return
        with suppress(StoreError):
            sent = self.store.renew(self.session, contest.timeout)
            if isinstance(sent, Lost):
                assert self not in contest.leaders(), "a valid lease has lost its key"
            elif self in contest.leaders():
                self.until = max(self.until, sent + contest.ttl)

    def release(self):
        session, self.session = self.session, None
        self.until = -math.inf
        if session is not None:
            with suppress(StoreError):
                self.store.release(session, self.contest.timeout)


@pytest.mark.always
class OverlapSuite:
    """Needs the fixture ``server``, with the methods that ``tests/helpers/servers`` describes.

    A server may also set the ``timeout`` of requests, ``needs_whole_seconds`` for a ttl, and
    ``renews_blindly`` if a renewal cannot read the key.
    """

    @pytest.fixture
    def contest(self, server):
        return Contest(server, TTL)

    @pytest.mark.parametrize("seconds", [SHORT_TTL, TTL])
    def test_a_key_lasts_a_whole_ttl(self, server, seconds):
        contest = Contest(server, seconds)
        one = contest.one
        for renewals in (0, 2):
            one.lead()
            for _ in range(renewals):
                contest.let_pass(0.4)
                one.renew()
            left = server.seconds_left(contest.name)
            assert one.until - TOLERANCE <= contest.now() + left, "the lease outlasts its key"
            contest.check_key_is_kept()
            contest.rival.release()
            one.release()

    def test_a_rival_with_a_shorter_ttl_waits_for_that_of_the_leader(self, contest):
        contest.one.lead()
        contest.rival.store = contest.rival.new_store(ttl=2)
        contest.check_key_is_kept()

    @pytest.mark.parametrize("successor", ["one", "two"])
    def test_a_former_term_cannot_touch_a_later_one(self, contest, successor):
        one, successor = contest.one, getattr(contest, successor)
        one.lead()
        former_store, session = one.store, one.session
        one.store, one.session, one.until = one.new_store(), None, -math.inf
        successor.lead()
        contest.let_pass(0.4)
        successor.renew()
        answer = former_store.renew(session, contest.timeout)
        assert isinstance(answer, Lost) or contest.renews_blindly
        former_store.release(session, contest.timeout)
        contest.check_key_is_kept()

    @pytest.mark.parametrize("end", ["release", "expiry"])
    def test_no_renewal_revives_a_key(self, contest, end):
        one = contest.one
        one.lead()
        session = one.session
        if end == "release":
            one.release()
        else:
            contest.let_pass(1.5)
        holder = one.store.holder(contest.timeout)  # in some stores, only a rival ends a term
        one.store.renew(session, contest.timeout)
        assert one.store.holder(contest.timeout) == holder or contest.renews_blindly

    @pytest.mark.parametrize("what", ["acquire", "take_over", "renew"])
    def test_a_rival_may_ask_at_any_line(self, contest, what):
        one, two, rival = contest.candidates

        def prepare():
            if what == "take_over":
                rival.lead()
                one.acquire()
                two.acquire()
                contest.let_pass(1.5)
                rival.session = None
            elif what == "renew":
                one.lead()
                contest.let_pass(0.55)
                one.renew()
                contest.let_pass(0.55)  # so that only this renewal keeps the key

        def ask_and_wait():
            contest.let_pass(0.1)  # which also ends a transaction that would hold the rival up
            two.acquire()
            contest.let_pass(0.1)

        contest.at_each_line(prepare, one.renew if what == "renew" else one.acquire, ask_and_wait)

    @pytest.mark.parametrize("what", ["acquire", "renew", "release"])
    def test_a_successor_may_begin_at_any_line(self, contest, what):
        one, two, _ = contest.candidates

        def prepare():
            if what != "acquire":
                one.lead()

        def succeed():
            if two.take_over():
                contest.let_pass(0.4)
                two.renew()

        contest.at_each_line(prepare, getattr(one, what), succeed)

    def test_the_leader_may_renew_at_any_line_of_a_follower(self, contest):
        follower, leader, _ = contest.candidates

        def prepare():
            leader.lead()
            follower.acquire()

        def renew_and_wait():
            contest.let_pass(0.6)
            leader.renew()
            contest.let_pass(0.6)

        def ask_twice():
            if not follower.acquire():
                follower.acquire()

        contest.at_each_line(prepare, ask_twice, renew_and_wait)

    def test_the_leader_may_renew_at_all_lines_of_a_follower(self, contest):
        follower, leader, _ = contest.candidates

        def renew_for_over_a_ttl():
            for _ in range(2):
                contest.let_pass(0.55)
                leader.renew()

        leader.lead()
        with before_each_line(follower.store, renew_for_over_a_ttl):
            follower.acquire()
            follower.acquire()
        contest.check_key_is_kept()
