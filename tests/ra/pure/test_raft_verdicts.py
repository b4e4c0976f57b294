"""What a member knows of the results of commands, and of the states of the others."""

import pytest

from otpy.ra._machines.commands import Command, write_command
from otpy.ra._machines.comparison import Comparison, Digest
from otpy.ra._machines.messages import COMMAND, NOTHING, pack
from otpy.ra._machines.verdicts import Verdicts


def command(term, kind="", body=None, settled=0):
    return term, COMMAND, write_command(Command(1.0, pack(body), kind=kind, settled=settled))


def test_a_settled_index_counts_only_when_the_verdicts_before_it_have_arrived():
    verdicts = Verdicts()
    verdicts.receive(1, [(1, NOTHING, b"code"), command(1, settled=1)])
    verdicts.hear(2, 3, {})
    assert verdicts.settled == 1
    verdicts.receive(3, [command(1, "failed", (2, "error"), settled=1)])
    assert (verdicts.settled, verdicts.failed) == (2, {2: "error"})


def test_every_leader_since_a_command_must_be_known_not_to_have_applied_it():
    verdicts = Verdicts()
    leaders = [(2, NOTHING, b"old"), (3, NOTHING, b"new"), (4, NOTHING, b"new"), (5, NOTHING, b"")]
    verdicts.receive(1, [(1, NOTHING, b"new"), command(1), *leaders])
    assert verdicts.doubts(2, 1, 5, b"old") == [1, 3, 4]
    assert verdicts.doubts(2, 1, 5, None) == [1, 2, 3, 4]
    verdicts.hear(0, 0, {1: 1, 3: 2})
    verdicts.receive(7, [command(4, "undecided", (2, None))])
    assert verdicts.doubts(2, 1, 5, b"old") == [3]
    restored = Verdicts()
    restored.restore(verdicts.kept())
    assert restored.doubts(2, 1, 5, b"new") == [2]


@pytest.mark.parametrize(
    ("contents", "codes", "classes", "findings"),
    [
        ("xxx", "111", "111", [None, None, None]),
        ("xxy", "111", "111", [None, None, "differs"]),
        ("xyy", "111", "111", [None, "differs", "differs"]),
        ("xyz", "111", "111", [None, "differs", "differs"]),
        ("xyy", "211", "111", [None, "differs", "differs"]),
        ("xyy", "211", "211", [None, None, None]),
        ("xy", "11", "11", [None, "differs"]),
    ],
)
def test_rbet_23_the_leader_a_and_its_followers_compare_states(contents, codes, classes, findings):
    comparison = Comparison()
    for name, content, code, fields in zip("abc", contents, codes, classes, strict=False):
        comparison.add(name, Digest(7, content.encode(), (fields,), code.encode(), checked=True))
    comparison.add("c", Digest(6, b"late"))
    assert [comparison.finding(name, "a", 2, True) for name in "abc"[: len(codes)]] == findings


@pytest.mark.parametrize(
    ("contents", "suspects", "findings"),
    [
        ("xyz", "ac", ["differs", None, "differs"]),
        ("xyy", "bc", [None, "differs", "differs"]),
        ("xxy", "ab", ["differs", "differs", None]),
        ("xxx", "ab", [None, None, None]),
        ("xyy", "c", [None, "differs", "differs"]),
        ("xyz", "abc", [None, "differs", "differs"]),
    ],
)
def test_members_that_have_differed_count_against_no_other(contents, suspects, findings):
    comparison = Comparison()
    for name, content in zip("abc", contents, strict=True):
        comparison.add(name, Digest(7, content.encode(), suspect=name in suspects, checked=True))
    assert [comparison.finding(name, "a", 2, True) for name in "abc"] == findings


@pytest.mark.parametrize("leader", "abc")
@pytest.mark.parametrize("earlier", [{}, {b"old": 3}])
def test_the_state_that_gave_the_answers_wins_against_any_majority(leader, earlier):
    comparison = Comparison()
    for name in "bc":
        comparison.add(name, Digest(7, b"y", unconfirmed={b"new": 5}))
    assert comparison.confirmed("b", "abc") == {}
    comparison.add("a", Digest(7, b"x", unconfirmed=earlier))
    findings = [comparison.finding(name, leader, 2, True) for name in "abc"]
    assert findings == [None, "other_code", "other_code"]


def test_a_round_without_a_field_confirms_only_the_commands_of_code_that_lacks_it():
    comparison = Comparison()
    comparison.add("a", Digest(7, b"x", unconfirmed={b"old": 7}, whole=False))
    comparison.add("b", Digest(7, b"x", unconfirmed={b"new": 5}))
    assert [comparison.confirmed(name, "ab") for name in "ab"] == [{b"old": 7}, {}]
