"""``global_`` searched through its users: named servers under supervisors, and faults by the seed.

Every sentence of ``global_cluster.py`` is looked at whenever the cluster is quiet. Mistakes are
put into the machine of names, and the search must find each of them.
"""

from typing import Any

import pytest

from otpy import Pid
from otpy import global_ as driver
from otpy._simulation.faults import OneWay
from otpy.global_._machines import names as g
from otpy.global_._machines.names import Registration
from otpy.testing import simulate
from tests.global_.pure.global_mistakes import (
    ForgetsNodeDown,
    NeverRefuses,
    NeverYields,
    TellsNobodyOfDeaths,
    TellsNoWatcher,
)
from tests.simulation import global_elsewhere
from tests.simulation.global_cluster import BUSY, SEARCH, holds, start
from tests.simulation.searches import NAMES, Search, breaks_within

pytestmark = pytest.mark.usefixtures("quiet_log")


def test_a_standby_that_is_refused_again_and_again_pauses(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Nodes that do not all see each other: free here, taken there, for as long as that lasts."""
    tries: list[Any] = []
    real = driver._GlobalNames.register_or_monitor

    def counted(self: driver._GlobalNames, name: Any, pid: Pid, ref: Any) -> bool:
        tries.append(pid)
        return real(self, name, pid, ref)

    monkeypatch.setattr(driver._GlobalNames, "register_or_monitor", counted)
    cut = [(1.0, OneWay(NAMES[0], NAMES[1], 60.0))]
    simulate(holds, seeds=3, faults=cut, start=start, prevent_overlapping_partitions=False)
    assert 100 < len(tries) < 1000, "once a second in the end, not once a millisecond"


# Mistakes.


class BothYield(g.Names):
    """The comparison that says whose claim goes is missing."""

    def _conflict(self, name: Any, pid: Pid) -> g.Effects:
        effects: g.Effects = []
        for own in [*self.table.get(name, {})]:
            if own.node == self.node and own != pid:
                effects += self._withdraw(name, own, "name_conflict")
                effects.append(g.ExitPid(own, ("name_conflict", name, pid)))
        return effects


class LosersLiveOn(g.Names):
    """A loser gets no exit signal, nor the check of its name that follows ``Unwatch``."""

    def _conflict(self, name: Any, pid: Pid) -> g.Effects:
        effects = super()._conflict(name, pid)
        return [effect for effect in effects if not isinstance(effect, (g.ExitPid, g.Unwatch))]


class TellsNewNodesNothing(g.Names):
    def node_up(self, peer: str) -> g.Effects:
        self.peers[peer] = None
        return []


class AsksNobodyWhoComesUp(g.Names):
    """A node that comes up is told of claims that may still be refused, as if they were not."""

    def node_up(self, peer: str) -> g.Effects:
        pending, self.pending = self.pending, {}
        effects = super().node_up(peer)
        self.pending = pending
        return effects


class WaitsForTheDead(g.Names):
    """A registration goes on waiting for the yes of a node that went down."""

    def node_down(self, peer: str) -> g.Effects:
        kept = {request: wanted for request, wanted in self.requests.items() if wanted.missing}
        for request in kept:
            del self.requests[request]
        effects = super().node_down(peer)
        self.requests.update(kept)
        return effects


class KeepsGrants(g.Names):
    """The boss never hears that a registration is through, and lets nobody else have the name."""

    def _next(self, name: Any) -> g.Effects:
        return []


class WatchesNobody(g.Names):
    """The owner does not look whether its process still lives."""

    def _granted(self, request: Any, ok: bool, others: g.Pids) -> g.Effects:
        effects = super()._granted(request, ok, others)
        return [effect for effect in effects if not isinstance(effect, g.Watch)]


class AnswersOthersHere(g.Names):
    """What another node has asked is answered here, when a third one goes down."""

    def node_down(self, peer: str) -> g.Effects:
        origins, self.origins = self.origins, {}
        effects = super().node_down(peer)
        self.origins = origins
        return effects


class ForgetsWhatItReplaced(g.Names):
    """A claim that another was put before is gone, though its owner may never hear of that one."""

    def _take(self, wanted: Registration) -> g.Effects:
        effects = super()._take(wanted)
        self.superseded.clear()
        return effects


MISTAKES = [
    ForgetsNodeDown,
    NeverRefuses,
    TellsNobodyOfDeaths,
    NeverYields,
    BothYield,
    LosersLiveOn,
    TellsNoWatcher,
    TellsNewNodesNothing,
    AsksNobodyWhoComesUp,
    WaitsForTheDead,
    KeepsGrants,
]
# Mistakes that earlier seeds do not find, each with the first one that does.
FOUND_BY: dict[type[g.Names], int] = {TellsNobodyOfDeaths: 28, WaitsForTheDead: 30}


@pytest.mark.long
@pytest.mark.parametrize("broken", MISTAKES)
def test_a_mistake_in_the_machine_is_found_through_its_users(
    broken: type[g.Names], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(driver, "Names", broken)
    assert breaks_within(100, SEARCH, FOUND_BY.get(broken, 0))


@pytest.mark.long
def test_the_machine_itself_is_not_taken_for_a_mistake() -> None:
    assert not breaks_within(20, SEARCH)


@pytest.mark.long
@pytest.mark.parametrize(
    ("broken", "search"),
    [
        (AnswersOthersHere, global_elsewhere.SEARCH),
        (WatchesNobody, global_elsewhere.SEARCH),  # a supervised successor would take the name
        (ForgetsWhatItReplaced, global_elsewhere.ONE_WAY),
    ],
)
def test_a_mistake_about_processes_of_other_nodes_is_found(
    broken: type[g.Names], search: Search, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(driver, "Names", broken)
    assert breaks_within(50, search)


@pytest.mark.long
def test_the_machine_itself_is_not_taken_for_one_of_those() -> None:
    assert not breaks_within(10, global_elsewhere.ONE_WAY)


def test_a_cluster_is_not_at_rest_right_after_a_long_fault():
    """Seed 1812 looks half a millisecond after a busy node has resumed, while a message travels."""
    assert BUSY.run([1812]) == 1
