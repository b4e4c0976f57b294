"""The directory of keys under random faults, and mistakes in its rules that must be found."""

import os
from collections import Counter

import pytest
from msgspec.structs import replace

from otpy._crdt._machines.replicated_map import ReplicatedMap
from otpy.horde._routing._machines.directory import REPEAT_TIME, Directory, Grant, Release
from otpy.terms.pid import Pid
from tests.helpers import seeds
from tests.helpers.simulations import small_and_full
from tests.horde.pure.directories import Cluster

QUICK_SEEDS = range(50)


def search(numbers, make=Directory):
    seen = Counter()
    for seed in numbers:
        try:
            seen += Cluster(seed, make).play()
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error
    return seen


def test_the_promises_hold_for_a_few_seeds():
    assert search(QUICK_SEEDS[:4])["checked starts"]


@small_and_full("count", 12, len(QUICK_SEEDS))
def test_a_shard_has_one_owner_and_a_key_one_process(count):
    seen = search(range(count))
    assert seen["checked starts"] > 50 * count
    for event in ("moves", "contests", "leaves", "kills", "freezes"):
        assert seen[event] > count / 2, event


@pytest.mark.long
@pytest.mark.search
@pytest.mark.parametrize("batch", range(10))
def test_the_promises_hold_for_many_seeds(batch):
    first = seeds.seed("OTPY_DIRECTORY_SEED")
    count = int(os.environ.get("OTPY_HORDE_SEEDS", "3000"))
    search(range(first + batch, first + count, 10))


class NeedsOneGrant(Directory):
    """Rule 1: a shard is ready as soon as anybody has granted it."""

    def advance(self, now):
        super().advance(now)
        for other in self.others.values():
            self.ready |= other.granted


class TakesAnOldGrant(Directory):
    """Rule 1: the answer to an earlier claim counts for the open one."""

    def _apply(self, other, message):
        if isinstance(message, Grant):
            message = replace(message, number=other.number)
        super()._apply(other, message)


class KeepsGrantsAtANewMeeting(Directory):
    """Rule 1: a grant lasts too long."""

    def _meet(self, pid, meeting):
        if pid in self.others:
            self.others[pid].meeting = meeting
        super()._meet(pid, meeting)


class DropsGrantsInACut(Directory):
    """Rule 1: a grant ends too early."""

    def _meet(self, pid, meeting):
        super()._meet(pid, meeting)
        if meeting is None:
            self.others[pid].start_over()


class GrantsWhatItWants(Directory):
    """Rule 2: a supervisor grants its own shards."""

    def _wants_any(self, shards):
        return False


class KeepsUnwantedGrants(Directory):
    """Rule 2: a shard that comes back is ready without a claim."""

    def _assign_shards(self, servers):
        before = {pid: other.granted for pid, other in self.others.items()}
        super()._assign_shards(servers)
        for pid, granted in before.items():
            self.others[pid].granted = granted


class GrantsToAnyView(Directory):
    """Rule 3: a claim need not name anybody."""

    def _overlooks_somebody(self, claim):
        return False


class ListsNoKeys(Directory):
    """Rule 4: a grant is empty."""

    def _grant(self, other):
        grant = super()._grant(other)
        return grant and replace(grant, identities=[])


class NeverReleases(Directory):
    """Rule 4: the owner does not learn that a key has left."""

    def messages(self, now):
        self.left.clear()
        return super().messages(now)


class AppliesGrantsEarly(Directory):
    """Rule 4: a grant does not wait for the map."""

    def _has_caught_up(self, message):
        return isinstance(message, Grant) or super()._has_caught_up(message)


class AppliesReleasesEarly(Directory):
    """Rule 4: a release does not wait for the map."""

    def _has_caught_up(self, message):
        return isinstance(message, Release) or super()._has_caught_up(message)


class ContestsOnlyOwnKeys(Directory):
    """Rule 5: the owner ignores a key that two other nodes have."""

    def _contest(self, listed, keys):
        super()._contest(listed, self.here())


class ContestsOnlyKeysOfOthers(Directory):
    """Rule 5: the owner ignores a second copy of its own key."""

    def _contest(self, listed, keys):
        super()._contest(listed, filter(self.hosts, keys))


class KeepsGrantsAfterAFreeze(Directory):
    """Rule 6: a supervisor that wakes does not claim its shards anew."""

    def advance(self, now):
        self.valid_until = float("inf")
        super().advance(now)


class IsReadyOnWaking(Directory):
    """Rule 6: the shards count as ready until the first step after a freeze."""

    def is_ready(self, identity, now):
        return super().is_ready(identity, 0.0)


MISTAKES = [
    NeedsOneGrant,
    TakesAnOldGrant,
    KeepsGrantsAtANewMeeting,
    DropsGrantsInACut,
    GrantsWhatItWants,
    KeepsUnwantedGrants,
    GrantsToAnyView,
    ListsNoKeys,
    NeverReleases,
    AppliesGrantsEarly,
    AppliesReleasesEarly,
    ContestsOnlyOwnKeys,
    ContestsOnlyKeysOfOthers,
    KeepsGrantsAfterAFreeze,
    IsReadyOnWaking,
]


@pytest.mark.full_run
@pytest.mark.parametrize("mistake", MISTAKES)
def test_the_quick_search_finds_a_planted_mistake(mistake):
    with pytest.raises(AssertionError, match=r"^seed \d+"):
        search(QUICK_SEEDS, mistake)


# Orders of events that the search seldom draws.


def directories(nodes):
    pids = [Pid(1, node, 0, 1) for node in nodes]
    return [Directory(pid, ReplicatedMap(pid), list, 10 * REPEAT_TIME) for pid in pids]


def show(one, *others):
    """Give a directory a view in which it has met these others."""
    servers = {each.me: each.me.node for each in (one, *others)}
    one.follow(servers, {other.me: "met" for other in others})


def talk(*group, now=0.0):
    """Deliver the claims and grants within a group; all other messages are lost."""
    by_pid = {one.me: one for one in group}
    for one in group * 3:
        one.advance(now)
        for pid, message in one.messages(now):
            if pid in by_pid:
                by_pid[pid].receive(one.me, message, now)


def test_a_new_node_overlooks_nobody_when_the_member_that_kept_it_waiting_goes():
    old, contact, first, second = everyone = directories("abcd")
    show(old, contact)
    show(contact, old, first, second)
    show(first, contact, second)
    show(second, contact, first)
    talk(*everyone)
    assert not second.ready

    show(old, first)
    show(first, old, second)
    show(second, first)
    talk(old, first, second)
    assert not second.ready

    show(old, first, second)
    show(second, old, first)
    talk(old, first, second)
    assert second.ready == second.wanted != 0


def test_shards_stay_ready_when_a_member_goes_that_has_granted_them():
    a, b, c = directories("abc")
    show(a, b, c)
    show(b, a, c)
    show(c, a, b)
    talk(a, b, c)
    before = a.ready
    show(a, b)
    talk(a)
    assert a.ready == before != 0


def test_a_lost_claim_is_repeated():
    a, b = directories("ab")
    show(a, b)
    show(b, a)
    talk(a)
    talk(a, b, now=REPEAT_TIME)
    assert not a.ready
    talk(a, b, now=REPEAT_TIME + 1)
    assert a.ready == a.wanted != 0


def test_a_grant_for_which_the_map_never_catches_up_is_replaced():
    a, b, ended = directories("abc")
    show(a, b)
    show(b, a)
    b.map.vector[ended.me] = 1
    talk(a, b)
    assert not a.ready
    assert b.map.drop(ended.me, [])
    talk(a, b, now=REPEAT_TIME + 1)
    assert a.ready == a.wanted != 0
