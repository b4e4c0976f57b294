"""``Leader`` with ``election=Horde(...)`` on simulated nodes."""

import logging

import pytest

from otpy import Ok, process, self_pid, supervisor
from otpy.election import Leader, leader
from otpy.horde import Horde, registry
from otpy.testing import ClusterSimulation, capture_log, eventually

A, B, C = NODES = ("a@sim", "b@sim", "c@sim")


class Warmer(Leader, election=Horde("warmer")):
    """Keeps whether it leads."""

    def init(self, arg):
        return Ok([])

    def elected(self, state, lease):
        state.append(self_pid())

    def surrendered(self, state):
        state.clear()


def start():
    supervisor.start_link(
        [(registry.Registry, {"name": "horde"}), (Warmer, None)], strategy="one_for_one"
    )


def leaders(sim):
    """Return the processes that believe that they lead."""
    return [
        proc.pid
        for node in sim.nodes.values()
        for proc in list(node.procs.values())
        if isinstance(getattr(proc.server, "module", None), Warmer) and proc.server.state
    ]


@pytest.mark.usefixtures("quiet_log")
def test_one_process_leads_and_another_one_follows_it():
    sim = ClusterSimulation(1, NODES, start=start)
    try:
        sim.wait(sim.meshed)
        sim.let_pass(10.0)
        (first,) = leaders(sim)
        assert {sim.call(node, leader, Warmer) for node in NODES} == {first}
        sim.kill(first.node)
        sim.wait(lambda: len(leaders(sim)) == 1 and leaders(sim) != [first])
        sim.restart(first.node)
        sim.wait(sim.meshed)
        left = next(name for name in NODES if name != first.node)
        sim.partition([left], [name for name in NODES if name != left])
        sim.wait(lambda: len(leaders(sim)) == 2)
        sim.heal()
        sim.wait(lambda: sim.meshed() and len(leaders(sim)) == 1)
        assert {sim.call(node, leader, Warmer) for node in NODES} == set(leaders(sim))
    finally:
        sim.close()


def test_a_leader_that_ends_after_its_registry_has_no_key_to_give_back(
    start_supervised, stop_supervised
):
    start_supervised((registry.Registry, {"name": "horde"}))
    pid = start_supervised((Warmer, None))
    eventually(lambda: leader(Warmer) == pid, 30.0)
    assert electors()
    with capture_log(logging.ERROR, "otpy.election") as log:
        stop_supervised("horde")
        stop_supervised(Warmer)
        eventually(lambda: not electors(), 30.0)
    assert "raised" not in log.text


def electors():
    """Return the processes of this node that take part in an election for another one."""
    return [pid for pid in process.list_() if "Elector" in str(process.info(pid, "initial_call"))]


def test_a_leader_that_was_paused_hears_of_its_successor_at_any_time():
    """Its watcher may just begin to wait anew when the node continues."""
    for seconds in range(10, 80, 10):
        sim = ClusterSimulation(1, NODES, start=start)
        try:
            sim.wait(sim.meshed)
            sim.let_pass(10.0)
            (first,) = leaders(sim)
            sim.kill(first.node)  # the change lets the watchers of the others pause
            sim.let_pass(3.0)
            sim.restart(first.node)
            sim.let_pass(seconds)
            (second,) = leaders(sim)
            sim.pause(second.node)
            sim.let_pass(20.0)
            sim.resume(second.node)
            sim.let_pass(20.0)
            assert len(leaders(sim)) == 1, seconds
        finally:
            sim.close()
