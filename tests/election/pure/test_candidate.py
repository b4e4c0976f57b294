"""What a candidate asks its store, and when. ``test_election.py`` plays whole elections."""

import pytest

from otpy.election._machine import PAUSES, RELEASE_TIME, RESIGNED_PAUSE, Ask, Candidate
from otpy.election._messages import Ended

TTL, START = 10.0, 100.0


@pytest.fixture
def follower():
    return Candidate(TTL, START)


@pytest.fixture
def leader(follower):
    follower.acquired(START, 7, "session", START + 0.5)
    return follower


def test_a_term_counts_from_the_request_and_ends_before_the_ttl(leader):
    assert 0.9 * TTL < leader.lasts < TTL
    for sent in (START, START + 3):
        assert leader.term.until == sent + leader.lasts
        assert sent + 0.5 < leader.wake < sent + TTL / 2
        leader.renewed(sent + 3, sent + 3.5)


def test_a_key_that_is_granted_too_late_is_given_back(follower):
    late = START + follower.lasts
    assert follower.acquired(START, 7, "session", late) == []
    assert follower.next(late) == Ask("release", "session", follower.timeout)


@pytest.mark.parametrize("event", ["tick", "renewed"])
def test_a_term_is_over_at_its_last_instant_and_no_renewal_revives_it(leader, event):
    term, end = leader.term, leader.term.until
    assert leader.next(end - 0.25) == Ask("renew", "session", 0.25)
    effects = leader.tick(end) if event == "tick" else leader.renewed(end - 0.25, end)
    assert effects == [Ended(term, "expired")]
    assert term.until < START
    assert leader.renewed(end, end) + leader.stall(end) + leader.resign(end) == []


def test_a_failed_renewal_is_repeated_at_once_and_then_after_a_short_pause(leader):
    for now in (START + 2, START + 5):
        leader.failed(now, 0.5)
        assert leader.wake == now
        for draw in (0.0, 1.0):
            leader.failed(now, draw)
            assert now < leader.wake < now + TTL / 10
        leader.renewed(now + 1, now + 1)


def test_the_pause_of_a_follower_doubles_until_the_store_answers(follower):
    for _ in range(2):
        for failures in range(1, 8):
            follower.failed(START, 0.5)
            pause = min(PAUSES.first * 2**failures, PAUSES.longest)
            assert follower.wake == pytest.approx(START + pause)
        follower.refused(1.0, None, START)


@pytest.mark.parametrize(("again", "pause"), [(-1.0, 0.0), (3.0, 3.0), (99.0, TTL)])
def test_a_follower_asks_again_when_the_key_may_be_free(follower, again, pause):
    follower.refused(again, None, START)
    assert follower.wake == START + pause
    follower.changed(START)
    assert follower.next(START).what == "acquire"


@pytest.mark.parametrize(("end", "pause"), [("resign", RESIGNED_PAUSE), ("stall", 0.0)])
def test_the_key_is_kept_until_the_surrender_and_only_resigning_lets_others_go_first(
    leader, end, pause
):
    now = START + 1
    getattr(leader, end)(now)
    leader.changed(now)
    assert leader.next(now + TTL) is None
    leader.surrendered(now)
    assert leader.next(now).what == "release"
    leader.released(now)
    leader.changed(now)
    assert leader.wake == now + pause


def test_a_release_that_fails_leaves_the_key_to_its_ttl(leader):
    leader.resign(START)
    leader.surrendered(START)
    leader.failed(START, 0.5)
    assert leader.next(leader.wake) == Ask("acquire", None, leader.timeout)


def test_the_key_of_an_ended_process_is_given_back_for_a_limited_time(leader):
    term = leader.term
    leader.stop(START)
    assert term.until < START
    leader.failed(START + RELEASE_TIME / 2, 0.5)
    assert not leader.over
    leader.failed(START + RELEASE_TIME, 0.5)
    assert leader.over


def test_a_change_during_a_request_is_not_lost_to_its_answer():
    candidate = Candidate(120.0, 0.0)
    assert candidate.next(0.0).what == "acquire"
    candidate.changed(0.1)
    candidate.refused(40.0, None, 0.2)
    assert candidate.next(0.2) is not None
    candidate.refused(40.0, None, 0.3)
    assert candidate.next(0.3) is None
