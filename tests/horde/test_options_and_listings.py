"""Which arguments a horde accepts, and what it says about its children and names."""

import pytest

from otpy import BadArgument, ChildError, NotRegistered, gen_server, horde, process, self_pid
from otpy.horde import dynamic_supervisor, registry
from otpy.testing import Simulation
from tests.horde.shop import A, B, name


@pytest.mark.parametrize(
    ("option", "bad", "good"),
    [
        ("max_children", -1, 0),
        ("takeover_after", -1, 0),
        ("net_ticktime", "soon", 0.5),
        ("process_redistribution", "eager", "active"),
        ("distribution", "random", "least_loaded"),
        ("quorum", 2, [A]),
        ("idle_timeout", 0, 0.5),
        ("idle_timeout", "soon", None),
        ("save_interval", -1, 0),
        ("hand_off_timeout", 0, 0.5),
    ],
)
def test_a_bad_option_is_refused_by_name_and_a_similar_good_one_is_accepted(option, bad, good):
    def start():
        with pytest.raises(BadArgument, match=option):
            dynamic_supervisor.start_link(name="carts", **{option: bad})
        dynamic_supervisor.start_link(name="carts", **{option: good})

    Simulation(1).run(start)


def test_the_listings_tell_running_children_from_those_that_were_given_up(shop):
    sim = shop(nodes=(A, B), backoff=False, max_restarts=0)
    sim.cart("ann", A, type="supervisor")
    sim.cart("bob", B)
    sim.call(B, process.exit, sim.cart("eve", B), "kill")
    sim.let_pass(0.1)
    assert sim.ask(A, "count_children") == (3, 2, 1, 2)
    expected = {"horde": {"children": 2, "here": 1, "given_up": 1}, "registry": {"names": 2}}
    for kind, numbers in expected.items():
        listing = sim.nodes[A].listings[kind]
        (row,) = sim.call(A, list, listing(False))
        assert {"members": [A, B], "leads": False, **numbers}.items() <= row.items()
        assert sim.call(A, list, listing(True)) == []


@pytest.mark.parametrize("function", ["restart_child", "terminate_child"])
def test_a_child_that_has_finished_is_not_found(shop, function):
    sim = shop(nodes=(A,))
    pid = sim.cart("ann", restart="transient")
    sim.call(A, gen_server.stop, pid)
    sim.let_pass(0.1)
    for child in (pid, name("ann")):
        with pytest.raises(ChildError) as raised:
            sim.ask(A, function, child)
        assert raised.value.reason == "not_found"


def test_an_update_does_not_bring_back_a_name_that_was_lost_meanwhile():
    def update():
        registry.start_link(name="users")
        key = ("users", "ann")
        assert registry.register_name(key, self_pid())
        assert (registry.send(key, "hello"), process.receive(timeout=0)) == (self_pid(), "hello")
        with pytest.raises(NotRegistered, match="has lost"):
            registry.update_value(*key, lambda _: registry.unregister_name(key))
        assert registry.lookup(*key) == []

    Simulation(1).run(update)


@pytest.mark.parametrize("start", [horde.child_spec, dynamic_supervisor.start_link])
def test_a_missing_setting_does_not_switch_saving_off(start):
    with pytest.raises(BadArgument, match=r"store=None.*leave store= out"):
        start(name="carts", store={}.get("DATABASE_URL"))
