"""The suite for stores of elections. ``election/store.py`` has the rules that it checks."""

import math
import secrets
import sys
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any

import pytest

from otpy._runtime.ports import SystemClock
from otpy.election._machine import MAX_DRIFT
from otpy.election.store import Acquired, Holder, Lost, Store, StoreElection, Taken
from otpy.terms.errors import StoreError

now = SystemClock.boottime
TIMEOUT = 5.0  # seconds of one request
SPARE_TIME = 20.0  # seconds that a busy machine may add to a wait
RACERS, RACES = 4, 10
STEP = 0.05  # seconds between two checks of a wait
LASTING_TTL = 5.0  # seconds of a term that must not end by itself, even on a busy machine
LINE_DELAY = 0.001  # seconds before each line of a slow request
CLOCK_DELAY_SHARE = 2 * MAX_DRIFT  # the share of the ttl before a slow request reads its clock
LONGEST_DELAY = 3.0  # seconds of all delays of one request
lasting = pytest.mark.parametrize("ttl", [LASTING_TTL])


class StoreServer(ABC):
    """The server of a store under test. A test is skipped if it needs a method that is missing."""

    least_ttl = 1.0  # the shortest ttl that the store accepts, in seconds
    silent = 1.0  # the longest time after which it replaces a silent holder, in ttls

    @abstractmethod
    def election(self, name: str, ttl: float) -> StoreElection:
        """Return an election on this server, as a user would write it."""

    def seconds_left(self, name: str) -> float | None:
        """Return the seconds until the key of an election expires, by the server's own record.

        This method is optional. Without it, a rival asks for the key until the lease is over, which
        takes a ``ttl`` and is less exact.
        """
        return None

    def delete_key(self, name: str) -> None:
        """Free the key of an election as an operator would, without the holder's help."""
        pytest.skip("the server has no delete_key")

    def kill(self) -> None:
        """End the server as ``kill -9`` does."""
        pytest.skip("the server has no kill")

    def start(self) -> None:
        """Start the server again, with its data and its address; return when it answers."""
        pytest.skip("the server has no start")

    def pause(self) -> None:
        """Make the server silent, as SIGSTOP does."""
        pytest.skip("the server has no pause")

    def resume(self) -> None:
        """Undo ``pause``."""
        pytest.skip("the server has no resume")


def wait_until_held(
    store: Store[Any], seconds: float, session: Any = None, timeout: float = 1.0
) -> Acquired[Any]:
    """Ask as the elector does, until the store gives the key; return the answer."""
    until = now() + seconds + SPARE_TIME
    while True:
        answer: Acquired[Any] | Taken[Any]
        try:
            answer = store.acquire(session, timeout)
        except StoreError:
            if now() > until:
                raise
            answer = Taken(0.1, session)
        if isinstance(answer, Acquired):
            return answer
        assert now() < until + 1.0, f"nobody was elected within {seconds + SPARE_TIME} s"
        session = answer.session
        time.sleep(min(STEP, answer.again))


def happens_within(seconds: float, has_happened: Callable[[], bool]) -> bool:
    """Wait for a condition. The time is counted in steps, so that a stall costs only one."""
    for _ in range(round(seconds / STEP)):
        if has_happened():
            return True
        time.sleep(STEP)
    return has_happened()


def token_of(held: Acquired[Any] | Holder | None) -> int:
    assert held is not None
    assert type(held.token) is int
    return held.token


def skip_without_ttl(election: StoreElection) -> None:
    """Skip a test of late requests if the election's requests have no deadline."""
    if election.seconds == math.inf:
        pytest.skip("without a ttl, no request is given up")


def check_lease_outlasts(
    late_request: Callable[[], object], election: StoreElection, rival: Store[Any], sent: float
) -> None:
    """Make a request, and check that the rival waits for the lease that counts from ``sent``."""
    with suppress(StoreError):  # nobody waits for the answer to a late request
        late_request()
    until = sent + election.seconds * (1 - MAX_DRIFT)
    check_rival_waits(rival, until, "a late request has freed the key of a valid lease")


def check_rival_waits(rival: Store[Any], until: float, mistake: str) -> None:
    """Check that the store refuses a rival until a lease ends."""
    session = None
    while now() < until:
        with suppress(StoreError):
            answer = rival.acquire(session, TIMEOUT)
            is_safe = isinstance(answer, Taken) or now() >= until
            assert is_safe, f"{mistake}, so two would lead"
            session = answer.session
        time.sleep(STEP)


@contextmanager
def before_each_line(store: Store[Any], step: Callable[[], object]) -> Generator[None]:
    """Call ``step`` before this thread runs a line of the modules that define a store."""
    modules = {base.__module__ for base in store.__class__.__mro__}

    def trace(frame: FrameType, event: str, _: object) -> Any:
        if event == "line":
            step()
        return trace if frame.f_globals.get("__name__") in modules else None

    earlier_trace = sys.gettrace()
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(earlier_trace)


class ElectionSuite:
    """The tests of a ``StoreElection``. They need the fixture ``server``, a ``StoreServer``."""

    @pytest.fixture
    def ttl(self) -> float:
        """The seconds of a term, unless the server needs more."""
        return 1.0

    @pytest.fixture
    def election(self, server: StoreServer, ttl: float) -> StoreElection:
        """An election that no other test uses."""
        return server.election(f"job-{secrets.token_hex(8)}", max(ttl, server.least_ttl))

    @pytest.fixture
    def one(self, election: StoreElection) -> Store[Any]:
        """The requests of a candidate."""
        return election.store("one", now)

    @pytest.fixture
    def two(self, election: StoreElection) -> Store[Any]:
        """The requests of another candidate."""
        return election.store("two", now)

    @pytest.fixture
    def expiry(self, election: StoreElection, server: StoreServer) -> float:
        """The seconds within which a silent holder is replaced."""
        return election.seconds * server.silent

    @pytest.mark.parametrize("ttl", [2.0])
    def test_elec_02_the_store_shows_who_holds_the_key(
        self, one: Store[Any], two: Store[Any]
    ) -> None:
        before = now()
        held = wait_until_held(one, 0.0)
        assert before <= held.sent <= now()
        taken = two.acquire(None, TIMEOUT)
        assert isinstance(taken, Taken)
        assert taken.again > 0
        assert taken.token in (None, held.token)
        for asking in (one, two):
            assert asking.holder(TIMEOUT) == Holder("one", token_of(held))
        before = now()
        sent = one.renew(held.session, TIMEOUT)
        assert isinstance(sent, float)
        assert before <= sent <= now()

    @lasting
    def test_a_released_key_goes_to_the_next_with_a_greater_token(
        self, one: Store[Any], two: Store[Any], expiry: float
    ) -> None:
        held = wait_until_held(one, 0.0)
        waits = two.acquire(None, TIMEOUT)
        one.release(held.session, TIMEOUT)
        one.release(held.session, TIMEOUT)  # its answer may be lost, so it is repeated
        successor = wait_until_held(two, expiry, waits.session)
        assert token_of(successor) > token_of(held)
        one.release(held.session, TIMEOUT)
        assert isinstance(two.renew(successor.session, TIMEOUT), float)
        two.release(successor.session, TIMEOUT)
        assert two.holder(TIMEOUT) is None

    @lasting
    def test_a_silent_holder_is_replaced_after_its_ttl(
        self, election: StoreElection, one: Store[Any], two: Store[Any], expiry: float
    ) -> None:
        held = wait_until_held(one, 0.0)
        successor = wait_until_held(two, expiry)
        assert now() > held.sent + election.seconds * (1 - MAX_DRIFT), "two holders at once"
        assert token_of(successor) > token_of(held)
        assert isinstance(one.renew(held.session, TIMEOUT), Lost)
        one.release(held.session, TIMEOUT)
        assert isinstance(two.renew(successor.session, TIMEOUT), float), "a late release took it"

    @lasting
    def test_a_renewed_key_is_kept(
        self, election: StoreElection, one: Store[Any], two: Store[Any], expiry: float
    ) -> None:
        held = wait_until_held(one, 0.0)
        until, session = now() + expiry + election.seconds / 2, None
        while now() < until:
            assert isinstance(one.renew(held.session, TIMEOUT), float)
            answer = two.acquire(session, TIMEOUT)
            assert isinstance(answer, Taken)
            session = answer.session
            time.sleep(election.seconds / 10)
        assert token_of(one.holder(TIMEOUT)) == held.token

    def test_a_key_deleted_by_hand_is_lost_at_the_next_renewal(
        self,
        election: StoreElection,
        server: StoreServer,
        one: Store[Any],
        two: Store[Any],
        expiry: float,
    ) -> None:
        held = wait_until_held(one, 0.0)
        server.delete_key(election.name)
        assert isinstance(one.renew(held.session, TIMEOUT), Lost)
        assert token_of(wait_until_held(two, expiry)) > token_of(held)

    @lasting
    def test_a_repeated_request_does_no_harm(
        self, election: StoreElection, one: Store[Any], expiry: float
    ) -> None:
        first = wait_until_held(one, 0.0)
        # The answer was lost, so the candidate does not know its session.
        again = wait_until_held(election.store("one", now), expiry)
        assert token_of(again) >= token_of(first)
        assert isinstance(one.renew(again.session, TIMEOUT), float)

    @lasting
    @pytest.mark.parametrize("slow_request", ["acquire", "renew"])
    def test_a_lease_ends_before_its_key_however_slow_each_step_is(
        self, election: StoreElection, server: StoreServer, two: Store[Any], slow_request: str
    ) -> None:
        skip_without_ttl(election)
        slow_until = -math.inf

        def delay(seconds: float) -> None:
            time.sleep(max(0.0, min(seconds, slow_until - now())))

        def slow_clock() -> float:
            delay(election.seconds * CLOCK_DELAY_SHARE)
            return now()

        one = election.store("one", slow_clock)
        held = wait_until_held(one, election.seconds)
        sent: float | Lost = held.sent
        if slow_request == "acquire":
            one.release(held.session, TIMEOUT)
        slow_until = now() + LONGEST_DELAY
        with before_each_line(one, lambda: delay(LINE_DELAY)):
            if slow_request == "acquire":
                sent = wait_until_held(one, election.seconds * server.silent, None, TIMEOUT).sent
            else:
                with suppress(StoreError):  # the lease of the grant then goes on
                    sent = one.renew(held.session, TIMEOUT)
        if isinstance(sent, Lost):
            pytest.skip("the key has expired during the slow request")
        until = sent + election.seconds * (1 - MAX_DRIFT)
        # A server need not inherit from ``StoreServer``.
        left = server.seconds_left(election.name) if hasattr(server, "seconds_left") else None
        if left is None:
            check_rival_waits(two, until, "the lease outlasts its key")
        else:
            assert until <= now() + left, "the lease outlasts its key, so two would lead"

    # In the next tests, a request of ``one`` was given up, so the candidate has gone on with a new
    # ``Store``. The request arrives only after that.

    def test_a_late_acquire_does_not_free_the_key(
        self, election: StoreElection, one: Store[Any], two: Store[Any]
    ) -> None:
        skip_without_ttl(election)
        new_store = election.store("one", now)
        held = wait_until_held(new_store, 0.0)
        check_lease_outlasts(lambda: one.acquire(None, TIMEOUT), election, two, held.sent)

    def test_a_late_renewal_does_not_free_the_key(
        self, election: StoreElection, one: Store[Any], two: Store[Any], expiry: float
    ) -> None:
        skip_without_ttl(election)
        old = wait_until_held(one, 0.0)
        new_store = election.store("one", now)
        held = wait_until_held(new_store, expiry)
        check_lease_outlasts(lambda: one.renew(old.session, TIMEOUT), election, two, held.sent)

    def test_a_late_release_does_not_free_the_key(
        self, election: StoreElection, one: Store[Any], two: Store[Any], expiry: float
    ) -> None:
        skip_without_ttl(election)
        old = wait_until_held(one, 0.0)
        new_store = election.store("one", now)
        held = wait_until_held(new_store, expiry)
        check_lease_outlasts(lambda: one.release(old.session, TIMEOUT), election, two, held.sent)

    def test_a_late_withdrawal_does_not_free_the_key(
        self, election: StoreElection, one: Store[Any], two: Store[Any], expiry: float
    ) -> None:
        skip_without_ttl(election)
        # To give back a key whose session it has never learned, a candidate takes the key again.
        first_store = election.store("one", now)
        wait_until_held(first_store, 0.0)
        old = wait_until_held(one, expiry)
        new_store = election.store("one", now)
        held = wait_until_held(new_store, expiry)
        check_lease_outlasts(lambda: one.release(old.session, TIMEOUT), election, two, held.sent)

    @lasting
    def test_one_winner_in_every_race(self, election: StoreElection, one: Store[Any]) -> None:
        start = threading.Barrier(RACERS)

        def race(number: int) -> Acquired[Any] | None:
            store = election.store(f"c{number}", now)
            start.wait()
            answer = store.acquire(None, TIMEOUT)
            if isinstance(answer, Acquired):
                return answer
            if answer.session is not None:
                store.release(answer.session, TIMEOUT)
            return None

        won, tokens = wait_until_held(one, 0.0), list[int]()
        for _ in range(RACES):
            one.release(won.session, TIMEOUT)
            with ThreadPoolExecutor(RACERS) as threads:
                (won,) = filter(None, threads.map(race, range(RACERS)))
            tokens.append(token_of(won))
        assert tokens == sorted(set(tokens))

    @lasting
    def test_a_watch_sees_a_release(self, election: StoreElection, one: Store[Any]) -> None:
        watch = election.watch("two", now)
        if watch is None:
            pytest.skip("this store cannot notify anybody")
        held = wait_until_held(one, 0.0)
        with ThreadPoolExecutor(1) as thread:
            seen = thread.submit(watch.wait, SPARE_TIME)
            happens_within(0.5, seen.done)  # no event says that it waits
            one.release(held.session, TIMEOUT)
            assert happens_within(1.0, seen.done)
        assert seen.result() is True

    def test_tokens_grow_over_a_crash_of_the_server(
        self, server: StoreServer, one: Store[Any], two: Store[Any], expiry: float
    ) -> None:
        held = wait_until_held(one, 0.0)
        server.kill()
        try:
            with pytest.raises(StoreError):
                one.renew(held.session, 1.0)
        finally:
            server.start()
        assert token_of(wait_until_held(two, 3 * expiry)) > token_of(held)

    def test_a_server_that_never_answers_costs_one_deadline(
        self, server: StoreServer, one: Store[Any]
    ) -> None:
        held, failed = wait_until_held(one, 0.0), threading.Event()
        server.pause()
        try:
            with ThreadPoolExecutor(1) as thread:
                in_time = thread.submit(happens_within, 2.0, failed.is_set)
                with pytest.raises(StoreError):
                    one.renew(held.session, 0.5)
                failed.set()
            assert in_time.result()
        finally:
            server.resume()
