"""The replicated map against its model, and by hand. CRDT lines: the contract of the horde."""

import os
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otpy._crdt._machines.replicated_map import DELETED, ReplicatedMap
from otpy.terms.pid import Pid
from tests.crdt.pure.replicated_maps import History

pytestmark = pytest.mark.search

A, B, C = (Pid(1, name, 0, 1) for name in "abc")
SEEDS = int(os.environ.get("OTPY_MAP_SEEDS", "300"))


def play(seed, make=ReplicatedMap):
    try:
        return History(seed, make).play()
    except AssertionError as error:
        raise AssertionError(f"seed {seed}: {error}") from error


def test_crdt_03_and_hbet_19_no_loss_repetition_or_order_makes_replicas_differ():
    seen = sum((play(seed) for seed in range(SEEDS)), Counter())
    assert all(seen[what] for what in ("early", "applied", "whole", "dropped")), seen


# Mistakes, each of which a history must find.


class AppliesEarly(ReplicatedMap):
    """Changes are applied over a gap."""

    def _join(self, changes):
        changes.after = dict.fromkeys(changes.vector, 0)
        return super()._join(changes)


class ForgetsWithoutFloor(ReplicatedMap):
    """A member that was absent is not sent the whole map."""

    def forget(self, stable):
        super().forget(stable)
        self.floor = {}


class ForgetsTooEarly(ReplicatedMap):
    """A delete is forgotten before the members have seen it."""

    def forget(self, stable):
        super().forget(dict(self.vector))
        self.floor = {}


class DeletesAll(ReplicatedMap):
    """A delete that names versions removes the others, too."""

    def delete(self, key, only=None):
        return super().delete(key) if only is None or list(only) else False


class KeepsWhatWasReplaced(ReplicatedMap):
    """A version that the sender has replaced stays."""

    def _join(self, changes):
        changes.vector, vector = {}, changes.vector
        changed = super()._join(changes)
        changes.vector = vector
        for replica, number in vector.items():
            self.vector[replica] = max(number, self.vector.get(replica, 0))
        return changed


@pytest.mark.full_run
@pytest.mark.parametrize(
    "mistake",
    [
        AppliesEarly,
        ForgetsWithoutFloor,
        ForgetsTooEarly,
        DeletesAll,
        KeepsWhatWasReplaced,
    ],
)
def test_a_seeded_mistake_is_found(mistake):
    for seed in range(3000):
        try:
            play(seed, mistake)
        except AssertionError, KeyError:
            return
    pytest.fail("3000 seeds found nothing")


# By hand.


def values(replica, key):
    return [one.value for one in replica.versions(key)]


def tell(source, target):
    changes = source.changes_since(target.vector)
    return None if changes is None else target.receive(changes)


@given(st.lists(st.tuples(st.integers(0, 5), st.integers() | st.none())))
def test_crdt_01_one_replica_is_a_dict(writes):
    replica, expected = ReplicatedMap(A), {}
    for key, value in writes:
        if value is None:
            assert replica.delete(key) == (expected.pop(key, None) is not None)
        else:
            replica.put(key, value)
            expected[key] = value
        assert {key: values(replica, key) for key in range(6) if values(replica, key)} == {
            key: [value] for key, value in expected.items()
        }


def test_crdt_02_a_write_is_readable_at_once():
    replica = ReplicatedMap(A)
    replica.put("x", 1)
    assert values(replica, "x") == [1]
    replica.put("x", 2)
    assert values(replica, "x") == [2]
    assert replica.delete("x")
    assert values(replica, "x") == []


def test_crdt_04_a_put_wins_over_a_concurrent_delete():
    a, b = ReplicatedMap(A), ReplicatedMap(B)
    a.put("x", 1)
    tell(a, b)
    a.delete("x")
    b.put("x", 2)
    tell(a, b)
    tell(b, a)
    assert values(a, "x") == values(b, "x") == [2]


def test_crdt_06_a_put_that_had_seen_the_old_value_replaces_it():
    a, b = ReplicatedMap(A), ReplicatedMap(B)
    a.put("x", 1)
    tell(a, b)
    b.put("x", 2)
    assert tell(b, a) == ["x"]
    assert values(a, "x") == [2]


def test_crdt_07_a_delete_reaches_the_other_side_and_spares_what_was_put_there():
    a, b = ReplicatedMap(A), ReplicatedMap(B)
    a.put("x", 1)
    a.put("y", 1)
    tell(a, b)
    a.delete("x")
    b.put("z", 3)
    tell(a, b)
    tell(b, a)
    for one in (a, b):
        assert [values(one, key) for key in "xyz"] == [[], [1], [3]]


def test_crdt_08_a_value_written_on_both_sides_and_then_deleted_is_gone():
    a, b = ReplicatedMap(A), ReplicatedMap(B)
    a.put("x", 1)
    b.put("x", 1)
    tell(a, b)
    b.delete("x")
    tell(b, a)
    assert values(a, "x") == values(b, "x") == []


def test_a_replica_passes_on_what_it_heard_from_one_that_has_ended():
    a, b, c = ReplicatedMap(A), ReplicatedMap(B), ReplicatedMap(C)
    a.put("x", 1)
    tell(a, b)
    assert tell(b, c) == ["x"]
    assert tell(b, c) is None


def test_a_delete_that_its_sender_has_forgotten_is_still_passed_on():
    a, b, c, d = (ReplicatedMap(Pid(1, name, 0, 1)) for name in "abcd")
    a.put("x", 1)
    d.put("x", 5)
    for source, target in ((a, b), (a, c), (d, c)):
        tell(source, target)
    a.delete("x")
    tell(a, b)
    tell(d, a)
    a.forget(dict(a.vector))  # without waiting for c
    tell(a, b)
    tell(b, c)
    assert values(b, "x") == values(c, "x") == [5]


def test_forgotten_deletes_and_dropped_replicas_leave_nothing():
    a, b = ReplicatedMap(A), ReplicatedMap(B)
    for key in range(100):
        b.put(key, key)
        b.delete(key)
    tell(b, a)
    assert len(a.entries) == 100
    assert a.entries[0][0].value is DELETED
    a.forget(dict(a.vector))
    assert a.drop(B, [dict(a.vector)])
    assert (a.entries, a.vector, a.floor, a.deletes) == ({}, {}, {}, {})
    assert tell(b, a) == []
    assert a.vector == {}


def test_a_key_that_only_loses_a_version_counts_as_changed():
    a, b = ReplicatedMap(A), ReplicatedMap(B)
    a.put("key", "of a")
    b.put("key", "of b")
    tell(a, b)
    a.delete("key")
    tell(b, a)
    a.forget(dict(a.vector))  # while b is absent, so b never gets the delete itself
    assert tell(a, b) == ["key"]
    assert values(b, "key") == ["of b"]
