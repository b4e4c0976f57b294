"""Each store, asked by its port: the same questions to all of them, on real servers."""

import importlib
import threading
import time

import pytest

from otpy.election.store import Acquired, Lost, Taken
from otpy.runtime.ports import SystemClock
from otpy.terms.errors import StoreError

now = SystemClock.boottime
STORES = ["memory", "etcd", "consul", "postgres", "kubernetes"]


@pytest.fixture(scope="module", params=STORES)
def server(request, tmp_path_factory):
    module = importlib.import_module(f"tests.election.servers.{request.param}")
    if module.MISSING is not None:
        pytest.skip(module.MISSING)
    running = module.Server(tmp_path_factory.mktemp(request.param))
    yield running
    running.close()


@pytest.fixture
def election(server, request):
    return server.election(f"job-{request.node.name[:20]}-{time.monotonic_ns()}", server.least_ttl)


def wait_until_held(store, seconds, session=None):
    """Ask as the elector does, until the store gives the key; return the answer."""
    until = now() + seconds
    while True:
        try:
            answer = store.acquire(session, 1.0)
        except StoreError:
            answer = Taken(0.1, session)
        if isinstance(answer, Acquired):
            return answer
        assert now() < until, f"nobody was elected within {seconds} s"
        session = answer.session
        time.sleep(min(0.05, answer.again))


def test_elec_02_the_store_shows_who_holds_the_key(election):
    one, two = (election.store(candidate, now) for candidate in ("one", "two"))
    before = now()
    held = one.acquire(None, 5.0)
    assert isinstance(held, Acquired)
    assert before <= held.sent <= now()
    assert type(held.token) is int
    taken = two.acquire(None, 5.0)
    assert isinstance(taken, Taken)
    assert taken.again > 0
    for asking in (one, two):
        holder = asking.holder(5.0)
        assert (holder.candidate, holder.token) == ("one", held.token)
    before = now()
    assert before <= one.renew(held.session, 5.0) <= now()


def test_a_released_key_goes_to_the_next_with_a_greater_token(election, server):
    one, two = (election.store(candidate, now) for candidate in ("one", "two"))
    held = wait_until_held(one, 10)
    waits = two.acquire(None, 5.0)
    one.release(held.session, 5.0)
    one.release(held.session, 5.0)  # its answer may be lost, so it is repeated
    next_one = wait_until_held(two, election.seconds * server.silent + 10, waits.session)
    assert next_one.token > held.token
    one.release(held.session, 5.0)
    assert isinstance(two.renew(next_one.session, 5.0), float)
    two.release(next_one.session, 5.0)
    assert two.holder(5.0) is None


def test_a_silent_holder_is_replaced_after_its_ttl(election, server):
    one, two = (election.store(candidate, now) for candidate in ("one", "two"))
    held = wait_until_held(one, 10)
    next_one = wait_until_held(two, election.seconds * server.silent + 10)
    assert next_one.sent > held.sent + election.seconds * 0.98, "two holders at once"
    assert next_one.token > held.token
    assert isinstance(one.renew(held.session, 5.0), Lost)
    one.release(held.session, 5.0)
    assert isinstance(two.renew(next_one.session, 5.0), float), "a late release took the key away"


def test_a_renewed_key_is_kept(election, server):
    one, two = (election.store(candidate, now) for candidate in ("one", "two"))
    held = wait_until_held(one, 10)
    until, session = now() + 2.5 * election.seconds, None
    while now() < until:
        assert isinstance(one.renew(held.session, 5.0), float)
        answer = two.acquire(session, 5.0)
        assert isinstance(answer, Taken)
        session = answer.session
        time.sleep(election.seconds / 5)
    assert one.holder(5.0).token == held.token


def test_a_key_deleted_by_hand_is_lost_at_the_next_renewal(election, server):
    one, two = (election.store(candidate, now) for candidate in ("one", "two"))
    held = wait_until_held(one, 10)
    server.delete_key(election.name)
    assert isinstance(one.renew(held.session, 5.0), Lost)
    assert wait_until_held(two, election.seconds * server.silent + 10).token > held.token


def test_a_repeated_request_does_no_harm(election, server):
    one = election.store("one", now)
    first = wait_until_held(one, 10)
    # The answer was lost, so the candidate does not know its session.
    again = wait_until_held(election.store("one", now), election.seconds * server.silent + 10)
    assert again.token >= first.token
    assert isinstance(one.renew(again.session, 5.0), float)


def test_one_winner_in_every_race(election, server):
    winners = []

    def race(candidate, start):
        store = election.store(candidate, now)
        start.wait()
        answer = store.acquire(None, 5.0)
        if isinstance(answer, Acquired):
            winners.append(answer)
            return
        if answer.session is not None:
            store.release(answer.session, 5.0)

    tokens = []
    for _ in range(10):
        start = threading.Barrier(4)
        racing = [threading.Thread(target=race, args=(f"c{n}", start)) for n in range(4)]
        for thread in racing:
            thread.start()
        for thread in racing:
            thread.join()
        (won,) = winners
        winners.clear()
        tokens.append(won.token)
        election.store("any", now).release(won.session, 5.0)
    assert tokens == sorted(set(tokens))


def test_a_watch_sees_a_release_and_nothing_else(election, server):
    watch = election.watch("two", now)
    if watch is None:
        pytest.skip("this store cannot notify anybody")
    one = election.store("one", now)
    held = wait_until_held(one, 10)
    seen, waiting = [], threading.Event()

    def wait():
        waiting.set()
        seen.append(watch.wait(10.0))
        seen.append(now())

    thread = threading.Thread(target=wait)
    thread.start()
    waiting.wait()
    time.sleep(0.3)  # the watch has no event for "I wait now"; an earlier release is seen as well
    one.release(held.session, 5.0)
    released = now()
    thread.join(15)
    assert seen[0] is True
    assert seen[1] - released < 1.0


def test_tokens_grow_over_a_crash_of_the_server(election, server):
    one, two = (election.store(candidate, now) for candidate in ("one", "two"))
    held = wait_until_held(one, 10)
    server.kill()
    with pytest.raises(StoreError):
        one.renew(held.session, 1.0)
    server.start()
    next_one = wait_until_held(two, 3 * election.seconds * server.silent + 20)
    assert next_one.token > held.token


def test_a_server_that_never_answers_costs_one_deadline(election, server):
    one = election.store("one", now)
    held = wait_until_held(one, 10)
    server.pause()
    try:
        before = now()
        with pytest.raises(StoreError):
            one.renew(held.session, 0.5)
        assert now() - before < 2.0
    finally:
        server.resume()
