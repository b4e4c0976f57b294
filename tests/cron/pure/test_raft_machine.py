"""The machine of a ledger in Raft: its lock, and the changes that bring a copy up to date."""

from types import SimpleNamespace

import pytest

from otpy.cron._machines.raft_ledger import KEPT_TRANSACTIONS, LOCK_TIME, RaftLedger, whole

ONE, TWO = ("table", "one"), ("table", "two")


class Member:
    def __init__(self, *transactions):
        self.state = RaftLedger().init(None)
        for version, changes in enumerate(transactions):
            self.apply("begin", "writer", version)
            assert self.apply("commit", "writer", changes) == "committed"

    def apply(self, *command, time=0.0):
        meta = SimpleNamespace(time=time, term=1)
        self.state, reply = RaftLedger().apply(meta, command, self.state)
        return reply


def test_the_lock_keeps_only_others_out_and_only_until_the_commit():
    member = Member()
    assert [member.apply("begin", who, 0) for who in "aba"] == [(0.0, []), "locked", (0.0, [])]
    member.apply("commit", "a", {})
    assert member.apply("begin", "b", 0) == (0.0, [])


def test_a_holder_that_has_lost_the_lock_stores_nothing():
    member = Member()
    member.apply("begin", "a", 0)
    assert member.apply("begin", "b", 0, time=LOCK_TIME) == (LOCK_TIME, [])
    assert member.apply("commit", "a", {ONE: (1,)}) == "lost"
    assert member.apply("commit", "b", {TWO: (2,)}) == "committed"
    assert whole(member.state) == (1, {TWO: (2,)})


def test_a_deleted_row_is_gone():
    assert whole(Member({ONE: (1,), TWO: (2,)}, {ONE: None}).state) == (2, {TWO: (2,)})


@pytest.mark.parametrize("missed", [-1, 0, 1, KEPT_TRANSACTIONS, KEPT_TRANSACTIONS + 1])
def test_a_copy_gets_all_that_it_has_missed_or_hears_that_it_is_behind(missed):
    history = [{ONE: (number,)} for number in range(2 * KEPT_TRANSACTIONS)]
    version = len(history) - missed
    expected = (0.0, history[version:]) if 0 <= missed <= KEPT_TRANSACTIONS else "behind"
    assert Member(*history).apply("begin", "a", version) == expected
