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


def test_more_than_half_outvote_the_leader_but_exactly_half_yield_to_it():
    assert findings(*map(state, [1, 2, 2, 2])) == {"a": "outvoted"}
    assert findings(*map(state, [1, 3, 2, 2])) == dict.fromkeys("bcd", "differs")
    assert findings(*map(state, [1, 1, 2, 2]), complete=False) == {}


def test_a_majority_with_other_code_yields_to_the_leader():
    old = state(2, code=b"old")
    assert findings(state(1), old, old) == dict.fromkeys("bc", "other_code")
    assert findings(state(2), old, old) == {}


def test_the_state_with_the_older_unconfirmed_commands_wins_when_all_have_answered():
    late, early = state(1, unconfirmed={b"new": 5}), state(2, unconfirmed={b"new": 1})
    assert findings(late, late, early) == dict.fromkeys("ab", "other_code")
    assert findings(early, early, state(3)) == dict.fromkeys("ab", "other_code")
    assert findings(late, late, early, complete=False) == {}


def test_suspects_count_only_against_each_other():
    suspect = state(1, suspect=True)
    assert findings(suspect, suspect, state(2)) == dict.fromkeys("ab", "differs")
    assert findings(suspect, suspect, state(2, suspect=True)) == {"c": "outvoted"}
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
