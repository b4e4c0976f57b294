"""Raft clusters under faults: what must hold after every event, for any seed.

``OTPY_RAFT_SEEDS=100000 pytest tests/ra/pure/test_raft_search.py`` searches further. A failure
names its seed; ``World(seed).run()`` or ``Deploy(seed).run()`` plays it again.
"""

import os

import pytest

from tests.helpers.seeds import batches
from tests.ra.pure import raft_mistakes as mistakes
from tests.ra.pure.deploys import Deploy
from tests.ra.pure.rafts import World

pytestmark = pytest.mark.search

SEEDS = int(os.environ.get("OTPY_RAFT_SEEDS", "400"))
BATCHES = 20

# Mistakes with the first seed that finds each, and what its world is made of. A change of the core
# changes all worlds, so more seeds are tried: the rarest mistake shows in one world of 3,000.
MORE = 10_000
CALM = {"changes": 0, "hang": 0.03, "noise": 0, "snapshots": 0}
FOUR = {"size": 4, "changes": 0.1, "grudge": 0.5, "mercy": 0.01, "pace": 0.25, "tail": 0.06}
REPLACING = {"changes": 0, "replaces": True}
FOUND = [
    (mistakes.VotesBeforeTheDiskHasIt, 0, {}),
    (mistakes.AcknowledgesBeforeTheDiskHasIt, 0, {}),
    (mistakes.LeaderCountsItselfEarly, 4, {}),
    (mistakes.TruncatesOnEveryAppend, 0, {}),
    (mistakes.ReadsBeforeItsFirstEntry, 62, {"checkpoints": False}),
    (mistakes.ChangesTwiceAtOnce, 100, {"changes": 0.15, "checkpoints": False}),
    (mistakes.SnapshotsWithALaterIndex, 9, {"snapshots": 5}),
    (mistakes.WaitsForACandidateThatWaits, 0, {"changes": 0}),
    (mistakes.CommitsOlderTermsByCounting, 356, {}),
    (mistakes.TakesTheCommitIndexAsItIs, 13, {}),
    (mistakes.ComparesLengthsOnly, 96, {}),
    (mistakes.ReadsWithoutAskingAMajority, 6, {}),
    (mistakes.KeepsOverwrittenMemberships, 80, {**CALM, **FOUR}),
    (mistakes.SnapshotsWithoutMembers, 33, {}),
    (mistakes.CountsAnswersToEarlierRounds, 735, {**CALM, "tail": 0.8, "pace": 0.7, "grudge": 0}),
    (mistakes.ChangesMembersBeforeItsFirstEntry, 350, {**CALM, **FOUR}),
    (mistakes.TakesTheIdentityOfItsPredecessor, 0, REPLACING),
    (mistakes.ReportsARemovalBeforeItIsCommitted, 0, REPLACING),
]


@pytest.mark.parametrize("batch", batches(BATCHES))
@pytest.mark.parametrize("world", [World, Deploy])
def test_every_promise_holds_in_every_world(world, batch):
    size = SEEDS // BATCHES
    for seed in range(batch * size, (batch + 1) * size):
        assert world(seed).run() is None, f"seed {seed}"


@pytest.mark.long
@pytest.mark.parametrize(("mistake", "first", "given"), FOUND)
def test_a_mistake_is_found(mistake, first, given):
    seeds = range(first, first + MORE)
    seed = next(seed for seed in seeds if World(seed, kind=mistake, **given).run())
    assert World(seed, **given).run() is None


@pytest.mark.full_run
@pytest.mark.parametrize(
    ("mistake", "first"),
    [
        (mistakes.TakesTwoReleasesForOne, 512),
        (mistakes.DecidesBeforeItHasSeenEarlierTerms, 8),
        (mistakes.SettlesBeforeTheVerdictsHaveArrived, 6),
        (mistakes.BlamesTheCommandForALackOfMemory, 740),
    ],
)
def test_a_mistake_in_the_results_of_commands_is_found(mistake, first):
    seed = next(seed for seed in range(first, first + MORE) if Deploy(seed, mistake).run())
    assert Deploy(seed).run() is None


@pytest.mark.full_run
def test_the_worlds_have_emptied_replaced_and_moved_members():
    worlds = [World(seed) for seed in range(30)]
    assert [world.run() for world in worlds] == [None] * 30
    assert all(any(w.results[what] for w in worlds) for what in ("emptied", "replaced", "moved"))


def test_a_seed_plays_the_same_world_again():
    first, second = World(3), World(3)
    assert first.run() is None
    assert second.run() is None
    assert (first.history, first.truth) == (second.history, second.truth)


@pytest.mark.full_run
def test_rbet_09_a_repeated_command_that_counts_twice_is_found():
    given = {"tail": 0.8, "changes": 0, "noise": 0, "snapshots": 0}
    worlds = (
        World(seed, replicated=mistakes.AppliesRepeatedCommands, **given)
        for seed in range(30, 30 + MORE)
    )
    assert any(world.run() for world in worlds)


@pytest.mark.full_run
def test_rbet_17_members_that_come_back_without_their_data_are_found():
    assert any(World(seed, forgets=True).run() for seed in range(10))
