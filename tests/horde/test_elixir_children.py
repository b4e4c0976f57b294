"""The children and names of a horde, written as in Elixir."""

from contextlib import closing

import pytest

import otpy
from otpy import GenServer, OtpyError, Via, gen_server, horde, supervisor
from otpy.testing import ClusterSimulation, Simulation

REGISTRY = {"name": "rooms", "keys": "unique", "members": "auto"}
SUPERVISOR = {
    "name": "hosts",
    "strategy": "one_for_one",
    "members": "auto",
    "process_redistribution": "active",
    "max_restarts": 100_000,
    "max_seconds": 1,
}


class Room(GenServer, name=lambda topic: Via(horde.Registry, ("rooms", topic))):
    pass


def test_a_child_is_found_and_ended_by_its_name_from_any_node():
    children = [(horde.Registry, REGISTRY), (horde.DynamicSupervisor, SUPERVISOR)]
    name = Via(horde.Registry, ("rooms", "tea"))
    with closing(ClusterSimulation(1, start=lambda: supervisor.start_link(children))) as sim:
        a, b, c = sim.nodes
        sim.let_pass(5.0)
        pid = sim.call(a, horde.dynamic_supervisor.start_child, "hosts", (Room, "tea"))
        sim.let_pass(1.0)
        assert sim.call(b, gen_server.whereis, name) == pid
        sim.call(c, horde.dynamic_supervisor.terminate_child, "hosts", name)
        sim.let_pass(1.0)
        assert sim.call(b, gen_server.whereis, name) is None


@pytest.mark.parametrize("module", [otpy.registry, horde.registry])
def test_the_class_of_a_registry_stands_for_its_module_in_a_name(module):
    assert Via(module.Registry, ("rooms", 1)) == Via(module, ("rooms", 1))


@pytest.mark.parametrize(
    ("child", "option", "advice"),
    [
        (horde.Registry, {"members": [("rooms", "a@host")]}, "expected 'auto'"),
        (horde.Registry, {"delta_crdt_options": {"sync_interval": 3}}, "leave it out"),
        (horde.DynamicSupervisor, {"members": []}, "set_members"),
        (horde.DynamicSupervisor, {"strategy": "one_for_all"}, "one_for_one"),
        (horde.DynamicSupervisor, {"distribution_strategy": "quorum"}, "quorum="),
        (horde.DynamicSupervisor, {"extra_arguments": [1]}, "argument of each child"),
        (horde.DynamicSupervisor, {"shutdown": 1000}, "supervisor.child_spec"),
        (horde.DynamicSupervisor, {"max_children": "infinity"}, "or None"),
    ],
)
def test_a_refused_option_says_what_to_write(child, option, advice):
    def start():
        function, args = child.child_spec({"name": "n", **option}).start
        function(*args)

    def main():
        with pytest.raises(OtpyError, match=advice):
            start()

    Simulation(1).run(main)
