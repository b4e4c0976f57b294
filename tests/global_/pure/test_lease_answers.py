"""What a candidate for a lease makes of late, foreign and contradicting answers."""

import pytest

from otpy.global_._machines.lease import ASKING, HOLDING, WAITING, Candidate, Won
from otpy.global_._machines.lease_messages import BEHIND, HELD, STALE, Granted, Quorum, Refused
from otpy.terms.pid import Pid

FOUR = Quorum.of(tuple("abcd"))
ME, RIVAL = Pid(0, "a", 0, 1), Pid(1, "b", 0, 1)
NOW, LEASE = 100.0, 10.0
GRANTED = Granted("x", ME, 1, FOUR.version, NOW, True, None)


def granted_by(nodes):
    candidate = Candidate("a", "x", ME, FOUR, LEASE, tuple("bcde"))
    candidate.tick(NOW, 0.0)
    for node in nodes:
        candidate.message(node, GRANTED, NOW, 0.0)
    return candidate


def refuse(candidate, node, why, wait=0.0):
    candidate.message(node, Refused("x", ME, 1, why, 7, wait, FOUR, LEASE, 4), NOW, 0.0)


@pytest.mark.parametrize(("why", "token"), [(BEHIND, 8), (HELD, 1)])
def test_a_holder_raises_its_token_only_if_a_granter_finds_it_too_small(why, token):
    holder = granted_by("abc")
    refuse(holder, "d", why)
    assert (holder.state, holder.token) == (HOLDING, token)


def test_a_refusal_does_not_take_back_the_promise_of_the_same_granter():
    candidate = granted_by("ab")
    for node in "ab":
        refuse(candidate, node, BEHIND)
    assert candidate.message("c", GRANTED, NOW, 0.0) == [Won(1)]


@pytest.mark.parametrize(("waits", "pause"), [((5.0, 3.0), 3.0), ((99.0, 99.0), 2 * LEASE)])
def test_a_candidate_that_half_refuse_waits_until_a_majority_may_be_free(waits, pause):
    candidate = granted_by("a")
    for node, wait in zip("bc", waits, strict=True):
        assert candidate.state == ASKING
        refuse(candidate, node, HELD, wait)
    assert (candidate.state, candidate.wake) == (WAITING, NOW + pause)


@pytest.mark.parametrize(
    ("node", "fields"),
    [
        ("b", {}),
        ("e", {}),
        ("c", {"pid": RIVAL}),
        ("c", {"token": 0}),
        ("c", {"token": 2}),
        ("c", {"version": FOUR.version + 1}),
        ("c", {"sent": NOW + 1}),
    ],
)
def test_only_the_promise_of_a_further_member_for_this_attempt_makes_a_majority(node, fields):
    assert granted_by("ab").message(node, GRANTED._replace(**fields), NOW, 0.0) == []


def test_a_lease_grows_when_more_than_half_have_renewed_it():
    holder, later = granted_by("abcd"), NOW + 4
    for node in "abc":
        assert holder.until == NOW + LEASE
        holder.message(node, GRANTED._replace(sent=later), later, 0.0)
        holder.message(node, GRANTED, later, 0.0)  # a late copy of the first answer
    assert holder.until == later + LEASE


def test_a_holder_adopts_new_members_once_however_many_granters_tell_it_of_them():
    holder, newer = granted_by("abc"), FOUR._replace(version=FOUR.version + 1)
    stale = Refused("x", ME, 1, STALE, 1, 0.0, newer, LEASE, 4)
    holder.message("b", stale, NOW, 0.0)
    assert holder.quorum == newer
    assert holder.message("c", stale, NOW, 0.0) == []
