"""Named children of a horde on simulated nodes, under every fault by the seed.

Once the cluster is whole and quiet: each child whose start was answered, and that was not
terminated, runs exactly once, and its name leads to it on every node.
"""

import os
from collections import Counter
from functools import partial
from random import Random

import pytest

from otpy import CallTimeout, ChildError, StartError, process
from otpy._crdt._machines.exchange import Exchange
from otpy._simulation.faults import Busy, Crash, OneWay, Partition, Pause
from otpy.horde import dynamic_supervisor, registry
from otpy.horde._children._machines.supervisor import Children
from otpy.horde._key.horde import find
from otpy.horde._members._machines.liveness import Liveness
from otpy.terms.errors import CallExit, NotRegistered
from tests.helpers.seeds import batches
from tests.horde.children import Worker, running, start
from tests.simulation.searches import Search, breaks_within

pytestmark = [pytest.mark.usefixtures("quiet_log"), pytest.mark.search]
SEEDS = int(os.environ.get("OTPY_HORDE_SEEDS", "10"))
BATCHES = 10


class Known:
    """What the callers of a simulation were answered."""

    def __init__(self):
        self.started = {}
        self.ended = set()
        self.perhaps = set()  # the caller got no answer


def work(known, draw, name, numbers):
    """Start and terminate children on one node, for ever."""
    while True:
        process.sleep(draw.uniform(0.5, 4.0))
        if draw.random() < 0.7 or not known.started:
            number = next(numbers)
            try:
                pid = dynamic_supervisor.start_child("jobs", (Worker, number), timeout=5.0)
            except CallTimeout, CallExit, StartError, ChildError:
                known.perhaps.add(number)
            else:
                known.started[number] = pid
                if len(dynamic_supervisor.members("jobs")) == 1:
                    known.perhaps.add(number)  # no other node knows of it, if this one ends now
        else:
            number = draw.choice(sorted(known.started))
            pid = registry.whereis_name(("names", number))
            if pid is None or number in known.perhaps | known.ended:
                continue
            known.perhaps.add(number)
            try:
                dynamic_supervisor.terminate_child("jobs", pid, timeout=5.0)
            except CallTimeout, CallExit, ChildError:
                continue
            if len(dynamic_supervisor.members("jobs")) > 1:  # else the end may be forgotten
                known.ended.add(number)


def watch(sim, known):
    """Note when no running node knows of the children: nobody can start these again."""
    informed, record = set(sim.nodes.values()), sim.sched.at_rest

    def look():
        nonlocal informed
        if record is not None:
            record()
        sizes = {node: entries(node) for node in sim.nodes.values()}
        informed &= set(sizes)
        if not informed:
            known.perhaps.update(known.started)
            informed = set(sizes)
        most = max((sizes[node] for node in informed), default=0)
        informed |= {node for node, size in sizes.items() if size >= most}

    sim.sched.at_rest = look


def entries(node):
    try:
        return len(find(node, "jobs").children.entries)
    except NotRegistered:
        return -1


def each_child_runs_once(sim):
    known, draw = Known(), Random(f"work {sim.seed}")
    watch(sim, known)
    numbers = iter(range(10_000))
    began = {}
    while sim.calm > sim.sched.clock.time:
        for name, node in sim.nodes.items():
            if began.get(name) is not node:
                began[name] = node
                sim.call(name, process.spawn, partial(work, known, draw, name, numbers))
        sim.let_pass(draw.uniform(0.5, 3.0))
    sim.heal()
    sim.let_pass(5.0)
    for name, node in sim.nodes.items():
        for proc in list(node.procs.values()):
            if getattr(proc.fn, "func", None) is work:
                sim.call(name, process.exit, proc.pid, "kill")
    sim.wait(sim.meshed)
    sim.let_pass(40.0)
    runs = Counter()
    for node in sim.nodes.values():
        for proc in list(node.procs.values()):
            if isinstance(getattr(proc.server, "module", None), Worker):
                runs[proc.server.name.key[1]] += 1
    assert sum(runs.values()) == running(sim)["Worker"]
    twice = [number for number, count in runs.items() if count != 1]
    assert not twice, f"children {twice} run twice"
    lost = [number for number in known.started if not runs[number] and number not in known.perhaps]
    assert not lost, f"children {lost} do not run"
    alive = [number for number in known.ended if runs[number]]
    assert not alive, f"terminated children {alive} run"
    views = [sim.call(name, names_of, sorted(runs)) for name in sim.names]
    for number, *found in zip(sorted(runs), *views, strict=True):
        assert len(set(found)) == 1, f"the name {number} leads to {found}"
        assert None not in found, f"the name {number} leads nowhere"


def names_of(numbers):
    return [registry.whereis_name(("names", number)) for number in numbers]


KINDS = (Partition, OneWay, Pause, Busy, Crash)
SEARCH = Search(each_child_runs_once, start, faults=4, window=(2.0, 40.0), kinds=KINDS)


def start_with_a_rule():
    registry.start_link(name="names", resolve=_latest)
    dynamic_supervisor.start_link(name="jobs")


def _latest(key, first, second):
    return max(first[0], second[0])


WITH_A_RULE = Search(
    each_child_runs_once, start_with_a_rule, faults=4, window=(2.0, 40.0), kinds=KINDS
)


# Mistakes, each of which a search must find.


def no_vectors_are_exchanged(monkeypatch):
    monkeypatch.setattr(Exchange, "_answer", lambda self, peer, now: [])


def nobody_takes_over(monkeypatch):
    monkeypatch.setattr(Liveness, "gone", lambda self, pid, now: False)


def duplicates_stay(monkeypatch):
    reconcile = Children.reconcile

    def kept(self, *args):
        effects = reconcile(self, *args)
        return [one for one in effects if getattr(one, "why", None) != "owned_elsewhere"]

    monkeypatch.setattr(Children, "reconcile", kept)


@pytest.mark.long
@pytest.mark.parametrize(
    ("mistake", "first"),  # the first seed that finds it
    [
        (duplicates_stay, 2),
        (no_vectors_are_exchanged, 0),
        (nobody_takes_over, 0),
    ],
)
def test_a_seeded_mistake_is_found(monkeypatch, mistake, first):
    mistake(monkeypatch)
    assert breaks_within(60, SEARCH, first)


@pytest.mark.parametrize("batch", batches(BATCHES))
def test_hbet_05_each_child_runs_once_after_all_faults(batch):
    size = SEEDS // BATCHES
    SEARCH.run(range(batch * size, (batch + 1) * size))


def test_hbet_05_13_each_child_runs_once_with_a_rule_of_the_user():
    WITH_A_RULE.run(range(SEEDS // BATCHES))
