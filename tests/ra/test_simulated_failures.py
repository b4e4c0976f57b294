"""Commands that fail, on all members or on one, while the simulated cluster has every fault."""

from contextlib import suppress

import pytest

from otpy import process, ra
from otpy.testing import simulate
from otpy.testing.faults import KINDS, Busy
from tests.simulation.raft_clients import NODES, PAUSE, TIMINGS, Clients

SHORT_OF_MEMORY = set()  # nodes, each with the commands that fail there for now


class Ledger(ra.Machine):
    def init(self, config):
        return []

    def apply(self, meta, number, state):
        state.append(number)
        if number % 3 == 0:
            raise ValueError("refused")
        if (process.self_pid().node, number % 5) in SHORT_OF_MEMORY:
            raise MemoryError
        return state, len(state) - 1


class Failing(Clients):
    def send(self):
        while self.sending:
            number = self.sent = self.sent + 1
            with suppress(ra.MaybeDone):
                try:
                    self.answered[number] = ra.process_command("ledger", number).reply
                except ra.NotDone, ra.CommandFailed:
                    self.refused.append(number)
            process.sleep(PAUSE)


def start():
    ra.start_link("data", timings=TIMINGS, clusters=[ra.ClusterSpec("ledger", Ledger, NODES)])


def results_hold(sim):
    clients = Failing(sim)
    SHORT_OF_MEMORY.update(zip(NODES[:2], (1, 2), strict=True))
    try:
        clients.keep_sending(sim.calm - sim.began - sim.elapsed)
    finally:
        SHORT_OF_MEMORY.clear()
    before = len(clients.answered)
    clients.keep_sending(15.0)
    assert len(clients.answered) > before, "no command is answered after the faults"
    clients.sending = False
    sim.let_pass(8.0)
    first, *others = [sim.call(name, ra.local_query, "ledger", list).value for name in sim.names]
    assert others == [first, first]
    assert len(first) == len(set(first))
    assert {n: first.index(n) for n in clients.answered if n in first} == clients.answered
    assert set(first).isdisjoint(clients.refused)


@pytest.mark.search
def test_rbet_01_a_command_has_one_result_under_any_fault():
    simulate(results_hold, seeds=3, start=start, window=(1.0, 12.0), kinds=(*KINDS, Busy))
