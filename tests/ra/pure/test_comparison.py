"""How a member judges its own state by the digests of all members."""

import pytest

from otpy.ra._machines.comparison import Comparison, Digest


def state(content, **fields):
    return Digest(9, content, **fields)


def compared(*digests):
    comparison = Comparison()
    for name, digest in zip("abcdef", digests, strict=False):
        comparison.add(name, digest)
    return comparison


def findings(*digests, complete=True):
    """Return what is wrong, by member. The first one leads."""
    comparison, majority = compared(*digests), len(digests) // 2 + 1
    found = {me: comparison.finding(me, "a", majority, complete) for me in comparison.digests}
    return {me: finding for me, finding in found.items() if finding}


@pytest.mark.parametrize("code", [b"", b"old"])
def test_a_majority_yields_to_a_leader_that_has_checked_its_state(code):
    other = state(2, code=code)
    assert findings(state(1), other, other) == {}
    assert findings(state(1, checked=True), other, other) == dict.fromkeys("bc", "differs")


def test_the_leader_checks_only_a_state_that_is_disputed_and_has_no_majority():
    assert compared(*map(state, [1, 1, 2, 2])).doubts("a", 3)
    assert not compared(*map(state, [1, 1])).doubts("a", 3)
    assert findings(*map(state, [1, 1, 1, 2]), complete=False) == {"d": "differs"}


def test_the_state_with_the_older_unconfirmed_commands_wins_when_all_have_answered():
    late, early = state(1, unconfirmed={b"new": 5}), state(2, unconfirmed={b"new": 1})
    assert findings(late, late, early) == dict.fromkeys("ab", "other_code")
    assert findings(early, early, state(3)) == dict.fromkeys("ab", "other_code")
    assert findings(late, late, early, complete=False) == {}


def test_suspects_count_only_against_each_other():
    suspect = state(1, suspect=True)
    assert findings(suspect, suspect, state(2)) == dict.fromkeys("ab", "differs")
    assert findings(suspect, suspect, state(2, suspect=True)) == {"c": "differs"}
    assert compared(state(1), state(2)).witness("b") == state(2)


def test_digests_of_different_fields_judge_nobody():
    digests = state(1, fields=("x", "y")), state(2, fields=("x",))
    assert (findings(*digests), compared(*digests).uncommon_fields()) == ({}, {"y"})


def test_only_the_latest_round_counts():
    comparison = compared(state(1), state(2, round=1), state(3), state(2, round=1))
    assert comparison.agree("bd")
    assert not comparison.agree("abd")
    assert not compared(state(1), state(2)).agree("ab")


@pytest.mark.parametrize(
    ("other", "members", "confirms"),
    [
        (state(1), "abc", True),
        (state(2), "abc", False),
        (state(1, whole=False), "abc", False),
        (state(1, unconfirmed={b"new": 5}), "abc", False),
        (state(1, unconfirmed={b"new": 5}), "ab", True),
    ],
)
def test_a_command_is_confirmed_by_an_equal_state_without_doubt_or_by_all(other, members, confirms):
    own = state(1, unconfirmed={b"new": 5})
    assert compared(own, other).confirmed("a", members) == (own.unconfirmed if confirms else {})
