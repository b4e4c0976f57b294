"""Carts that are started on first use, with clients that send during every fault of a seed.

Meanwhile the nodes stop gracefully and start again, as in a deploy that never ends.
"""

import os
from collections import Counter
from contextlib import suppress
from functools import partial
from itertools import count
from random import Random

import pytest

from otpy import CallExit, ChildError, NotRegistered, StartError, gen_server, process
from otpy._simulation.faults import Break, Busy, Crash, OneWay, Partition, Pause
from otpy.horde import dynamic_supervisor
from otpy.horde._children._machines.entry_index import EntryIndex
from otpy.horde._children._machines.supervisor import Children
from otpy.horde._members._machines.liveness import Liveness
from otpy.horde._registry import server as registry_server
from otpy.horde._registry._machines.names import Names
from otpy.node import list_ as list_nodes
from tests.helpers.simulations import in_parts
from tests.horde.shop import add, close_shop, logged, name, open_shop, running
from tests.simulation.searches import Search, breaks_within

pytestmark = pytest.mark.search
SEEDS = int(os.environ.get("OTPY_HORDE_SEEDS", "10")) // 3
USERS = range(4)
CUTS = (Partition, OneWay, Break)
FIVE = tuple(f"{letter}@sim" for letter in "abcde")


def shop_for_ever(answered, draw, numbers):
    while True:
        user, item = draw.choice(USERS), next(numbers)
        with suppress(CallExit, ChildError, NotRegistered, StartError):
            add(user, item, timeout=3.0)
            answered.append((user, item))
        process.sleep(draw.choice((0.0, 0.0, 0.002, 0.4)))


def redeploy(pause, options, alone):
    close_shop()
    process.sleep(pause)
    open_shop(**options)
    is_cut_off = not list_nodes()  # as for some milliseconds after a long pause
    process.sleep(0.05)
    if is_cut_off or len(dynamic_supervisor.members("carts")) == 1:
        alone.append(process.self_pid().node)


def play(sim, options, alone):
    """Shop through the faults; return the answered items. ``alone`` gets nodes that begin so."""
    draw, numbers, answered = Random(f"shop {sim.seed}"), count(), []
    sim.wait(sim.meshed)
    sim.let_pass(0.1)
    for user in USERS:
        sim.call(sim.names[0], add, user)
    clients, deploy = {}, None
    while sim.calm > sim.sched.clock.time:
        awake = [node for node in sim.nodes.values() if node not in sim.sched.drawn.paused]
        for node in awake:
            if node not in clients:
                clients[node] = sim.call(
                    node.name, process.spawn, shop_for_ever, answered, draw, numbers
                )
        busy = (
            deploy is not None and deploy[0] in sim.nodes.values() and deploy[1] in deploy[0].procs
        )
        if awake and not busy:
            node = draw.choice(awake)
            pause = draw.choice((0.0, 0.01, 1.0))
            deploy = node, sim.call(node.name, process.spawn, redeploy, pause, options, alone)
        sim.let_pass(draw.uniform(0.1, 4.0))
    sim.heal()
    sim.let_pass(1.0)
    for node, pid in clients.items():
        if node in sim.nodes.values():
            sim.call(node.name, process.exit, pid, "kill")
    sim.wait(sim.meshed)
    sim.let_pass(45.0)
    assert answered
    return answered


def contents(sim):
    """Check that each user has one cart that all nodes find; return all its items."""
    for user in USERS:
        sim.call(sim.names[0], add, user)
    sim.let_pass(1.0)
    carts = running(sim)
    for node in sim.names:
        assert {user: [sim.call(node, gen_server.whereis, name(user))] for user in USERS} == carts
        assert sim.call(node, dynamic_supervisor.count_children, "carts").specs == len(USERS)
    items = [(user, item) for user in USERS for item in sim.call(sim.names[0], add, user)]
    assert len(items) == len(set(items))
    return set(items)


PATIENT = {"takeover_after": 300.0}  # no fault lasts so long


def nothing_is_lost(caplog, sim):
    caplog.clear()
    alone = []
    lost = set(play(sim, PATIENT, alone)) - contents(sim)
    # A node that is cut off takes its carts along if it stops, and knows none if it starts.
    told = logged(caplog, "the hand-offs of") or (alone and logged(caplog, "has the same name"))
    assert not lost or told, f"{sorted(lost)} are lost"


def without_a_kill(caplog):
    start = partial(open_shop, **PATIENT)
    return Search(partial(nothing_is_lost, caplog), start, 3, (2.0, 15.0), (*CUTS, Pause, Busy))


@in_parts(SEEDS, 3)
def test_no_answered_request_is_lost_unless_a_node_is_killed(caplog, seeds):
    without_a_kill(caplog).run(seeds)


def one_cart_remains(sim):
    play(sim, {}, [])
    contents(sim)
    for user in USERS:
        sim.call(sim.names[0], dynamic_supervisor.terminate_child, "carts", name(user))
    sim.let_pass(10.0)
    assert not running(sim)


ALL_FAULTS = Search(one_cart_remains, open_shop, 4, (2.0, 20.0), (*CUTS, Pause, Busy, Crash))


@in_parts(SEEDS, 3)
def test_each_user_has_one_cart_after_all_faults(quiet_log, seeds):
    ALL_FAULTS.run(seeds)


def never_twice(sim):
    """Splits of any shape follow each other, each for about as long as a takeover takes."""
    draw, twice = Random(f"splits {sim.seed}"), []
    sim.wait(sim.meshed)
    sim.let_pass(0.1)
    for user in range(6):
        sim.call(sim.names[0], add, user)

    def check():
        for user, pids in running(sim).items():
            if len(pids) > 1:
                twice.append((round(sim.elapsed, 3), user, pids))

    sim.sched.at_rest = check
    for _ in range(5):
        sim.heal()
        for _ in range(draw.randint(1, len(sim.names))):
            one, *others = draw.sample(sim.names, draw.randint(2, len(sim.names)))
            if draw.random() < 0.7:
                sim.partition([one], others)
            else:
                sim.inject(OneWay(one, others[0], draw.uniform(1.0, 15.0)))
        sim.let_pass(draw.choice((0.5, 3.0, 9.0, 10.0, 11.0, 14.0)) + draw.random())
    sim.heal()
    sim.let_pass(30.0)
    assert not twice, f"{twice[0]}"
    assert Counter(map(len, running(sim).values())) == {1: 6}


def with_a_quorum(nodes, overlapping):
    start = partial(open_shop, quorum=nodes, takeover_after=1.0, net_ticktime=2.0)
    options = {"net_ticktime": 2.0, "prevent_overlapping_partitions": not overlapping}
    return Search(never_twice, start, 0, options=options, nodes=nodes)


@in_parts(SEEDS, 3)
@pytest.mark.parametrize(
    ("nodes", "overlapping"), [(FIVE[:3], True), (FIVE[:3], False), (FIVE, True)]
)
def test_with_a_quorum_no_child_runs_twice_however_the_split_moves(
    quiet_log, nodes, overlapping, seeds
):
    with_a_quorum(nodes, overlapping).run(seeds)


# Mistakes, each of which a search must find.


def a_name_is_freed_by_anybody(monkeypatch):
    """The end of a loser frees the winner's name."""

    def pid_down(self, pid):
        for key in self.keys_of(pid):
            self.map.delete(key)
            self._set(key, None)

    monkeypatch.setattr(Names, "pid_down", pid_down)
    monkeypatch.setattr(
        Names, "_record_changed", lambda self, key: self._set(key, self._winner(key))
    )


def a_lost_name_is_no_reason_to_end(monkeypatch):
    monkeypatch.setattr(registry_server, "_end", lambda pid, reason: None)


@pytest.mark.long
@pytest.mark.parametrize("mistake", [a_name_is_freed_by_anybody, a_lost_name_is_no_reason_to_end])
def test_a_search_finds_a_mistake_of_the_registry(monkeypatch, quiet_log, mistake):
    mistake(monkeypatch)
    assert breaks_within(40, ALL_FAULTS)


@pytest.mark.long
def test_a_search_finds_it_if_no_name_is_kept(monkeypatch, caplog):
    monkeypatch.setattr(EntryIndex, "is_reserved", lambda self, name, key: False)
    assert breaks_within(20, without_a_kill(caplog))


@pytest.mark.long
def test_a_search_finds_it_if_the_time_of_one_node_decides_a_takeover(monkeypatch, quiet_log):
    monkeypatch.setattr(Liveness, "gone", Liveness._is_lost)
    monkeypatch.setattr(Children, "_is_confirmed", lambda *args: True)
    assert breaks_within(20, with_a_quorum(FIVE[:3], True))
