"""A node that stops gracefully fails none of the calls that wait through its hand-over."""

from contextlib import closing

import pytest

from otpy import (
    GenServer,
    Global,
    MaybeHandled,
    Ok,
    Reply,
    gen_server,
    process,
    self_pid,
    supervisor,
)
from otpy._runtime._current import current
from otpy.testing import ClusterSimulation

NODES = ("a@sim", "b@sim", "c@sim")
CALLERS = 5


class Orders(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg[1], name=arg[0])

    def init(self, handled):
        return Ok(handled)

    def handle_call(self, request, from_, handled):
        handled.append(request)
        return Reply(self_pid().node)


def hand_over(seed, name, end):
    """End the node of the holder while another node calls; return the outcomes and the requests."""
    handled, outcomes, done = [], {}, []

    def serve():
        process.flag(trap_exit=True)
        supervisor.start_link([(Orders, (name, handled))], strategy="one_for_one")

    def keep_calling(caller):
        for number in range(10**6):
            if done:
                break
            try:
                outcomes[caller, number] = gen_server.call(name, (caller, number), 30.0, wait=True)
            except MaybeHandled:
                outcomes[caller, number] = None
            if outcomes[caller, number] == self_pid().node:
                break  # such calls take no time, so the simulation would never go on

    with closing(ClusterSimulation(seed, NODES, start=serve)) as sim:
        sim.wait(lambda: len({sim.whereis(node, "orders") for node in NODES} - {None}) == 1)
        sim.let_pass(2.0)
        holder = sim.whereis(NODES[0], "orders").node
        other = next(node for node in NODES if node != holder)
        for caller in range(CALLERS):
            sim.call(other, process.spawn, keep_calling, caller)
        sim.wait(lambda: len(handled) > 10)
        end(sim, holder)
        sim.wait(lambda: {*outcomes.values()} - {holder, None})
        done.append(True)
        sim.let_pass(1.0)
    for caller in range(CALLERS):
        own = [number for one, number in handled if one == caller]
        assert own == sorted({*own}), "doubled, or out of order"
    assert {request for request, by in outcomes.items() if by} <= {*handled}
    return outcomes


NAMES = pytest.mark.parametrize("name", [Global("orders"), Global("orders", quorum=NODES)], ids=str)


@NAMES
@pytest.mark.parametrize("seed", range(8))
def test_a_graceful_stop_fails_no_call(seed, name):
    def stop(sim, node):
        sim.call(node, lambda: current().node.halt("normal"))

    assert None not in hand_over(seed, name, stop).values()


@NAMES
def test_a_kill_fails_only_the_calls_that_were_under_way(name):
    outcomes = hand_over(1, name, ClusterSimulation.kill)
    assert 1 <= [*outcomes.values()].count(None) <= CALLERS
