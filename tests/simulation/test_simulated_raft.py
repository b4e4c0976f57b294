"""Raft in a simulated cluster: a ledger under every fault, while clients on all nodes send."""

from collections import Counter
from functools import partial

import pytest

from otpy import process, ra
from otpy.ra._disk import Disk
from otpy.testing import ClusterSimulation, SimulationFailed, simulate
from otpy.testing.faults import KINDS, Busy, Crash
from tests.simulation.raft_clients import NODES, TIMINGS, Clients


class Ledger(ra.Machine):
    def init(self, config):
        return []

    def apply(self, meta, command, state):
        return [*state, command], len(state)


def start(store="data", nodes=NODES):
    ra.start_link(store, timings=TIMINGS, clusters=[ra.ClusterSpec("ledger", Ledger, nodes)])


def states(sim):
    return [sim.call(name, ra.local_query, "ledger", list).value for name in sim.names]


def ledger_holds(sim):
    clients = Clients(sim)
    clients.keep_sending(sim.calm - sim.began - sim.elapsed)
    before = len(clients.answered)
    clients.keep_sending(15.0)
    assert len(clients.answered) > before, "no command is answered after the faults"
    clients.sending = False
    sim.let_pass(8.0)
    first, *others = states(sim)
    assert others == [first, first]
    assert [number for number, times in Counter(first).items() if times > 1] == []
    assert {n: first.index(n) for n in clients.answered if n in first} == clients.answered
    assert set(first).isdisjoint(clients.refused)
    return first


@pytest.mark.search
@pytest.mark.parametrize("nodes", [NODES, 3], ids=["named", "counted"])
@pytest.mark.parametrize("window", [(0.0, 0.3), (1.0, 12.0)], ids=["founding", "running"])
def test_no_answered_command_is_lost_or_doubled_under_any_fault(window, nodes):
    start_node = partial(start, nodes=nodes)
    simulate(ledger_holds, seeds=2, start=start_node, window=window, kinds=(*KINDS, Busy))


def run_of(seed, start=start):
    sim = ClusterSimulation(seed, NODES, start=start)
    try:
        sim.schedule([(2.0, Crash("a@sim", 1.0)), (4.0, Crash("b@sim", 1.0))])
        return ledger_holds(sim), sim.sched.draw.random(), sim.sched.sandbox.refused
    finally:
        sim.close()


def test_a_seed_repeats_its_run():
    first = run_of(1)
    assert first[2] == []
    assert run_of(1) == first != run_of(2)


def test_members_run_on_a_memory_store():
    stores = {name: ra.MemoryStore() for name in NODES}
    ledger, _, _ = run_of(1, lambda: start(stores[process.self_pid().node]))
    assert ledger
    assert all(store.read("ledger") for store in stores.values())


@pytest.mark.full_run
def test_a_member_that_acknowledges_before_its_write_is_found(monkeypatch, tmp_path):
    def hasty(disk, order):
        order.keep_promises()
        order.done(order.write.number)

    monkeypatch.setattr(Disk, "write", hasty)
    monkeypatch.setenv("OTPY_TIMELINES", str(tmp_path))
    crashes = [(3.0, Crash(name, 1.0)) for name in NODES]
    with pytest.raises(SimulationFailed, match=r"AssertionError|give a different state"):
        simulate(ledger_holds, seeds=1, start=start, faults=crashes)
