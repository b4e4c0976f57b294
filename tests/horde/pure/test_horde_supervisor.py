"""The horde's supervisors under random kills, splits and heals, and mistakes that must be found."""

import os
from collections import Counter

import pytest

from otpy.horde._children._machines import entry_index
from otpy.horde._children._machines.entries import place, read
from otpy.horde._children._machines.supervisor import Children
from otpy.terms.pid import Pid
from tests.helpers.simulations import small_and_full
from tests.horde.pure.hordes import Horde

SEEDS = int(os.environ.get("OTPY_HORDE_SEEDS", "30"))


def play(seed, make=Children, gentle=False):
    try:
        return Horde(seed, make, gentle).play()
    except AssertionError as error:
        raise AssertionError(f"seed {seed}: {error}") from error


@small_and_full("count", 8, SEEDS)
@pytest.mark.search
def test_hbet_05_no_schedule_loses_or_doubles_a_child_while_a_node_that_knew_of_it_lives(count):
    seen = sum((play(seed) for seed in range(count)), Counter())
    assert seen["kills"] > count
    assert seen["children"] > 10 * count


class KeepsTheLoser(Children):
    """A child that another node owns is not stopped here."""

    def reconcile(self, keys, members, gone):
        effects = super().reconcile(keys, members, gone)
        return [one for one in effects if getattr(one, "why", None) != "owned_elsewhere"]


class TakesAll(Children):
    """Every node takes over the children of a lost one, and its own copy wins at home."""

    def _read(self, key):
        super()._read(key)
        mine = [one for one in self.map.versions(key) if one.replica == self.me]
        if mine and (entry := read(mine[0].value)):
            self.entries[key] = (mine[0], entry)


class NeverTakesOver(Children):
    """Children of a lost node are not started again."""

    def reconcile(self, keys, members, gone):
        return super().reconcile(keys, members, lambda _: False)


class TakesOverAtOnce(Children):
    """A lost connection counts as the end of the node."""

    def reconcile(self, keys, members, gone):
        return super().reconcile(keys, members, lambda owner: owner not in members)


@pytest.mark.full_run
@pytest.mark.parametrize(
    ("mistake", "first"),  # the seed that shows it at present, soon
    [(KeepsTheLoser, 2), (NeverTakesOver, 1), (TakesAll, 16), (TakesOverAtOnce, 1)],
)
def test_a_seeded_mistake_is_found(mistake, first):
    for seed in range(first, first + 300):
        try:
            play(seed, mistake)
        except AssertionError, KeyError:
            return
    pytest.fail("300 seeds found nothing")


def _only_the_epoch(entry):
    return (entry.epoch,)


def _without_ends(entry):
    owner = b"" if entry.owner is None else entry.owner.node.encode()
    return entry.epoch, owner, entry.state


# ``first`` is the seed that shows it at present, soon.
@pytest.mark.full_run
@pytest.mark.parametrize(("rank", "first"), [(_only_the_epoch, 100), (_without_ends, 75)])
def test_a_wrong_order_of_entries_is_found(monkeypatch, rank, first):
    monkeypatch.setattr(entry_index, "_rank", rank)
    for seed in range(first, first + 600):
        try:
            play(seed)
        except AssertionError, KeyError:
            return
    pytest.fail("600 seeds found nothing")


def test_children_spread_evenly_and_only_those_of_a_lost_node_move():
    members = [Pid(1, name, 0, 1) for name in "abcd"]
    specs = [b"%d" % n for n in range(4000)]
    before = {spec: place(spec, members) for spec in specs}
    assert all(900 < count < 1100 for count in Counter(before.values()).values())
    after = {spec: place(spec, members[:3]) for spec in specs}
    assert all(before[spec] in (after[spec], members[3]) for spec in specs)
    assert place(b"x", []) is None


def test_an_invalid_entry_is_no_entry():
    good = (b"spec", 0, None, "free", None, None)
    assert read(good) is not None
    for bad in (None, (), (*good, 1), ("text", *good[1:]), (b"", 0, None, "odd", None, None)):
        assert read(bad) is None
