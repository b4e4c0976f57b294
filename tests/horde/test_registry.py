"""The horde's registry on simulated nodes. The ids are those of the contract of the horde."""

from functools import partial

import pytest

from otpy import (
    AlreadyRegistered,
    AlreadyStarted,
    BadArgument,
    CallExit,
    Down,
    GenServer,
    NotRegistered,
    NotSendable,
    Ok,
    Reply,
    Via,
    agent,
    aio,
    gen_server,
    process,
    self_pid,
    supervisor,
)
from otpy.horde import registry
from otpy.terms.errors import OtpyError
from otpy.testing import ClusterSimulation

A, B, C = NODES = ("a@sim", "b@sim", "c@sim")
SOON = 0.01  # virtual seconds in which a message reaches every node
pytestmark = pytest.mark.usefixtures("quiet_log")


class Holder(GenServer[None], green=True):
    """Does in its own process what it is asked to."""

    def init(self, arg):
        process.flag(trap_exit=bool(arg))
        return Ok([])

    def handle_call(self, request, from_, state):
        if request == "messages":
            return Reply(state)
        function, args = request
        try:
            return Reply((True, function(*args)))
        except (OtpyError, ValueError) as error:
            return Reply((False, type(error)))

    def handle_info(self, message, state):
        state.append(message)


def start():
    registry.start_link(name="users", listeners=["listener"])


@pytest.fixture
def simulated():
    made = []

    def make(start=start):
        sim = ClusterSimulation(1, NODES, start=start)
        made.append(sim)
        sim.wait(sim.meshed)
        sim.let_pass(0.1)
        return sim

    yield make
    for sim in made:
        sim.close()


@pytest.fixture
def sim(simulated):
    return simulated()


def holder(sim, node, trap=False):
    return sim.call(node, gen_server.start, Holder, trap)


def ask(sim, pid, function, *args):
    return sim.call(pid.node, gen_server.call, pid, (function, args))


def register(sim, pid, key, value=None):
    return ask(sim, pid, registry.register, "users", key, value)


def lookup(sim, node, key):
    return sim.call(node, registry.lookup, "users", key)


def test_hreg_01_only_unique_keys(sim):
    with pytest.raises(BadArgument, match="only 'unique'"):
        sim.call(A, lambda: registry.start_link(name="x", keys="duplicate"))


def test_hreg_03_04_05_07_09_a_key_has_one_holder_on_all_nodes(sim):
    first, other = holder(sim, A), holder(sim, B)
    ok, server = register(sim, first, "x", 1)
    assert ok
    assert server.node == A
    assert lookup(sim, A, "x") == [(first, 1)]
    sim.let_pass(SOON)
    for node in NODES:
        assert lookup(sim, node, "x") == [(first, 1)]
        assert lookup(sim, node, "y") == []
        assert sim.call(node, registry.lookup, Via(registry, ("users", "x"))) == [(first, 1)]
    assert register(sim, other, "x", 2) == (False, AlreadyRegistered)
    assert register(sim, first, "x", 2) == (False, AlreadyRegistered)
    assert lookup(sim, C, "x") == [(first, 1)]


def test_hreg_06_a_process_may_have_many_keys(sim):
    first = holder(sim, A)
    for key in ("x", 1, 1.0, ("t", 2)):
        assert register(sim, first, key)[0]
    sim.let_pass(SOON)
    for node in NODES:
        assert set(map(repr, sim.call(node, registry.keys, "users", first))) == {
            "'x'",
            "1",
            "1.0",
            "('t', 2)",
        }
        assert sim.call(node, registry.keys, "users", holder(sim, node)) == []


@pytest.mark.parametrize("reason", ["kill", "shutdown", "normal"])
def test_hreg_08_the_keys_of_a_dead_process_are_free(sim, reason):
    first = holder(sim, A)
    register(sim, first, "x")
    sim.let_pass(SOON)
    sim.call(A, gen_server.stop, first) if reason == "normal" else sim.call(
        A, process.exit, first, reason
    )
    sim.let_pass(SOON)
    assert [lookup(sim, node, "x") for node in NODES] == [[], [], []]
    assert [sim.call(node, registry.count, "users") for node in NODES] == [0, 0, 0]
    assert register(sim, holder(sim, B), "x")[0]


def test_the_key_of_a_process_that_had_ended_before_is_free(sim):
    for node in (A, B):
        pid = holder(sim, A)
        sim.call(A, process.exit, pid, "kill")
        sim.call(node, registry.register_name, ("users", "x"), pid)
        sim.let_pass(SOON)
        found = [sim.call(node, lambda: len(_table("users").names.records)) for node in NODES]
        assert found == [0, 0, 0]


def test_hreg_11_and_hbet_16_none_is_a_value(sim):
    first = holder(sim, A)
    register(sim, first, "x", None)
    sim.call(A, registry.put_meta, "users", "m", None)
    sim.let_pass(SOON)
    assert lookup(sim, B, "x") == [(first, None)]
    assert sim.call(B, registry.meta, "users", "m") is None


def test_hreg_12_and_hbet_15_only_the_holder_frees_its_key(sim):
    first, other = holder(sim, A), holder(sim, B)
    register(sim, first, "x")
    sim.let_pass(SOON)
    assert ask(sim, other, registry.unregister, "users", "x") == (True, None)
    sim.let_pass(SOON)
    assert lookup(sim, A, "x") == lookup(sim, B, "x") == [(first, None)]
    assert ask(sim, first, registry.unregister, "users", "x") == (True, None)
    assert lookup(sim, A, "x") == []
    sim.let_pass(SOON)
    assert lookup(sim, B, "x") == []
    assert ask(sim, first, registry.unregister, "users", "unknown") == (True, None)


def test_hreg_14_15_16_via_names(sim):
    name = Via(registry, ("users", "x", {"zone": 1}))

    def start_named():
        return gen_server.start(Holder, None, name=name)

    pid = sim.call(A, start_named)
    sim.let_pass(SOON)
    for node in NODES:
        with pytest.raises(AlreadyStarted) as error:
            sim.call(node, start_named)
        assert error.value.pid == pid
        assert sim.call(node, gen_server.call, name, "messages") == []
        assert sim.call(node, registry.whereis_name, ("users", "x")) == pid
        assert sim.call(node, registry.whereis_name, ("users", "y")) is None
        assert lookup(sim, node, "x") == [(pid, {"zone": 1})]
        with pytest.raises(NotRegistered):
            sim.call(node, registry.send, ("users", "y"), "message")
        with pytest.raises(CallExit, match="noproc"):
            sim.call(node, gen_server.call, Via(registry, ("users", "y")), "messages")


def test_hreg_17_a_process_of_another_node_can_be_registered(sim):
    pid = holder(sim, B)
    assert sim.call(A, registry.register_name, ("users", "x"), pid)
    assert not sim.call(A, registry.register_name, ("users", "x"), pid)
    sim.let_pass(SOON)
    assert [lookup(sim, node, "x") for node in NODES] == [[(pid, None)]] * 3
    sim.call(B, process.exit, pid, "kill")
    sim.let_pass(SOON)
    assert [lookup(sim, node, "x") for node in NODES] == [[], [], []]


def test_hreg_18_19_20_22_23_24_queries_and_values(sim):
    first = holder(sim, A)
    register(sim, first, "x", 5)
    register(sim, first, "y", ("a", 7))
    sim.let_pass(SOON)
    assert sim.call(B, registry.match, "users", "x", int, [lambda value: value > 4]) == [(first, 5)]
    assert sim.call(B, registry.count_match, "users", "x", 6) == 0
    assert sim.call(B, registry.count, "users") == 2
    pattern = (registry.Var("key"), registry.ANY, ("a", registry.Var("n")))
    body = (registry.Var("key"), registry.Var("n"))
    assert sim.call(B, registry.select, "users", [(pattern, [], body)]) == [("y", 7)]
    with pytest.raises(BadArgument):
        sim.call(B, registry.select, "users", [(("x",), [], 1)])
    seen = []
    sim.call(B, registry.dispatch, "users", "x", seen.append)
    sim.call(B, registry.dispatch, "users", "unknown", seen.append)
    assert seen == [[(first, 5)]]
    changed = ask(sim, first, registry.update_value, "users", "x", _increased)
    assert changed == (True, (6, 5))
    sim.let_pass(SOON)
    assert lookup(sim, C, "x") == [(first, 6)]
    other = holder(sim, B)
    assert ask(sim, other, registry.update_value, "users", "x", _increased)[0] is False
    ask(sim, first, registry.unregister_match, "users", "x", 1)
    assert lookup(sim, A, "x") == [(first, 6)]
    ask(sim, first, registry.unregister_match, "users", "x", 6)
    assert lookup(sim, A, "x") == []


def _increased(value):
    return value + 1


def test_hreg_25_metadata(sim):
    sim.call(A, registry.put_meta, "users", "m", 1)
    sim.let_pass(SOON)
    assert sim.call(C, registry.meta, "users", "m") == 1
    sim.call(C, registry.delete_meta, "users", "m")
    sim.let_pass(SOON)
    for node in NODES:
        with pytest.raises(NotRegistered):
            sim.call(node, registry.meta, "users", "m")


def test_crdt_05_the_later_of_two_concurrent_puts_wins(sim):
    sim.partition([A], [B, C])
    for value in range(5):  # more writes do not make them later
        sim.call(B, registry.put_meta, "users", "m", value)
    sim.let_pass(1.0)
    sim.call(A, registry.put_meta, "users", "m", "later")
    sim.heal()
    sim.wait(sim.meshed)
    sim.let_pass(5.0)
    assert [sim.call(node, registry.meta, "users", "m") for node in NODES] == ["later"] * 3


def test_hreg_25_metadata_from_the_start_replaces_none_that_was_put(simulated):
    sim = simulated(partial(registry.start_link, name="users", meta={"m": "first"}))
    assert sim.call(B, registry.meta, "users", "m") == "first"
    sim.call(A, registry.put_meta, "users", "m", "second")
    sim.kill(C)
    sim.restart(C)
    sim.wait(sim.meshed)
    sim.let_pass(5.0)
    assert [sim.call(node, registry.meta, "users", "m") for node in NODES] == ["second"] * 3


def test_hreg_27_28_and_hbet_14_one_of_two_concurrent_holders_remains(sim):
    sim.partition([A], [B, C])
    sim.let_pass(30.0)
    first, second = holder(sim, A, True), holder(sim, B, True)
    assert register(sim, first, "x", 1)[0]
    assert register(sim, second, "x", 2)[0]
    sim.heal()
    sim.wait(sim.meshed)
    sim.let_pass(5.0)
    found = {node: lookup(sim, node, "x") for node in NODES}
    assert found[A] == found[B] == found[C] != []
    winner = found[A][0][0]
    loser, value = (first, 1) if winner == second else (second, 2)
    notified = sim.call(loser.node, gen_server.call, loser, "messages")
    assert [one.reason for one in notified] == [("name_conflict", ("x", value), "users", winner)]
    assert sim.call(winner.node, gen_server.call, winner, "messages") == []


def conflicts(sim, keys):
    """Register each key on two sides of a split, and heal it; return the pids of both sides."""
    sim.partition([A], [B, C])
    sim.let_pass(30.0)
    pids = []
    for node, value in ((A, 1), (B, 2)):
        pid = holder(sim, node, True)
        pids.append(pid)
        for key in keys:
            assert register(sim, pid, key, value)[0]
    sim.heal()
    sim.wait(sim.meshed)
    return pids


def holders(sim, keys):
    """Return who has each key, which must be the same on all nodes."""
    found = [[lookup(sim, node, key) for key in keys] for node in NODES]
    assert found[0] == found[1] == found[2]
    return [entry[0] for (entry,) in found[0]]


def test_hbet_13_the_winner_depends_on_the_key_and_not_on_who_was_first(sim):
    first, second = conflicts(sim, range(40))
    sim.let_pass(5.0)
    found = holders(sim, range(40))
    assert 10 < found.count(first) < 30
    assert 10 < found.count(second) < 30


def _greater(key, first, second):
    return max(first, second, key=lambda entry: entry[1])[0]


def _raising(key, first, second):
    raise RuntimeError("broken")


def _hanging(key, first, second):
    process.sleep(float("inf"))


def _start_with(resolve):
    registry.start_link(name="users", resolve=resolve)


def test_hbet_13_the_user_may_give_another_rule(simulated):
    sim = simulated(partial(_start_with, _greater))
    first, second = conflicts(sim, range(10))
    sim.let_pass(5.0)
    assert holders(sim, range(10)) == [second] * 10
    lost = sim.call(A, gen_server.call, first, "messages")
    assert sorted(one.reason[1:] for one in lost) == [
        ((key, 1), "users", second) for key in range(10)
    ]
    assert sim.call(B, gen_server.call, second, "messages") == []


@pytest.mark.parametrize("resolve", [_raising, _hanging, lambda key, first, second: "nobody"])
def test_hbet_13_without_a_decision_the_usual_rule_holds(simulated, resolve):
    expected = simulated()
    conflicts(expected, range(10))
    sim = simulated(partial(_start_with, resolve))
    conflicts(sim, range(10))
    for one in (expected, sim):
        one.let_pass(10.0)
    assert [pid.node for pid in holders(sim, range(10))] == [
        pid.node for pid in holders(expected, range(10))
    ]


def test_hreg_32_33_listeners_hear_of_all_nodes(sim):
    def listen():
        return gen_server.start(Holder, None, name="listener")

    listener = sim.call(B, listen)
    first = holder(sim, A)
    register(sim, first, "x", 1)
    ask(sim, first, registry.update_value, "users", "x", _increased)
    sim.let_pass(SOON)
    ask(sim, first, registry.unregister, "users", "x")
    sim.let_pass(SOON)
    heard = sim.call(B, gen_server.call, listener, "messages")
    assert heard[-2:] == [
        ("register", "users", "x", first, 2),
        ("unregister", "users", "x", first),
    ]


def test_crdt_12_a_value_that_is_already_there_is_reported_to_nobody(sim):
    listener = sim.call(B, lambda: gen_server.start(Holder, None, name="listener"))
    first = holder(sim, A)
    register(sim, first, "x", 1)
    for change in (int, bool, bool, str, str):
        ask(sim, first, registry.update_value, "users", "x", change)
        sim.let_pass(SOON)
    heard = sim.call(B, gen_server.call, listener, "messages")
    assert [repr(event[-1]) for event in heard] == ["1", "True", "'True'"]


def test_crdt_13_only_registries_of_the_same_name_exchange_names(sim):
    def start_other():
        process.spawn(_start_and_stay)

    for node in (A, B):
        sim.call(node, start_other)
    first = holder(sim, A)
    register(sim, first, "x")
    sim.let_pass(SOON)
    assert [sim.call(node, registry.count, "users") for node in NODES] == [1, 1, 1]
    assert [sim.call(node, registry.count, "others") for node in (A, B)] == [0, 0]


def _start_and_stay():
    registry.start_link(name="others")
    process.sleep(float("inf"))


def test_hbet_10_names_resolve_again_when_a_node_returns(sim):
    first = holder(sim, A)
    register(sim, first, "x", 1)
    sim.let_pass(SOON)
    sim.partition([A], [B, C])
    sim.wait(lambda: lookup(sim, B, "x") == [])
    assert sim.call(B, registry.count, "users") == 0
    assert lookup(sim, A, "x") == [(first, 1)]
    sim.heal()
    sim.wait(lambda: lookup(sim, B, "x") == [(first, 1)])


def test_names_of_a_killed_node_are_removed_when_it_is_back(sim):
    for key in range(20):
        register(sim, holder(sim, C), key)
    sim.let_pass(SOON)
    sim.kill(C)
    sim.let_pass(20.0)
    assert sim.call(A, registry.count, "users") == 0
    sim.restart(C)
    sim.wait(sim.meshed)
    sim.let_pass(5.0)
    assert [sim.call(node, registry.count, "users") for node in NODES] == [0, 0, 0]
    found = sim.call(A, lambda: dict(_table("users").names.records))
    assert found == {}


def _table(name):
    from otpy.horde._registry.server import find

    return find(name)


def test_a_registry_that_restarts_gets_the_names_from_the_others(sim):
    first = holder(sim, A)
    register(sim, first, "x", 1)
    sim.let_pass(SOON)

    def again():
        registry.stop("users")
        registry.start_link(name="users")
        process.sleep(0.5)
        found = registry.lookup("users", "x")
        registry.stop("users")
        return found

    assert sim.call(A, again) == [(first, 1)]


def test_bad_keys_values_and_registries_are_refused(sim):
    def refused(error, function, *args):
        with pytest.raises(error):
            sim.call(A, function, *args)

    refused(BadArgument, registry.register, "users", [], 1)
    refused(NotSendable, registry.register, "users", "x", lambda: 1)
    refused(NotRegistered, registry.register, "unknown", "x", 1)
    refused(BadArgument, registry.keys, "users", "x")
    refused(BadArgument, registry.whereis_name, "x")
    refused(BadArgument, _start_with, "greatest")
    refused(NotSendable, registry.put_meta, "users", "\ud800", 1)


@pytest.mark.parametrize(
    ("key", "value", "good"),
    [("\ud800", None, False), ("x", "\ud800", False), (2**70, -(2**64), True), ("x", "é", True)],
)
def test_an_odd_key_or_value_is_refused_or_arrives(sim, key, value, good):
    servers = [sim.call(node, _server) for node in NODES]
    pid = holder(sim, A)
    assert register(sim, pid, key, value)[0] == good
    sim.let_pass(SOON)
    assert [sim.call(node, _server) for node in NODES] == servers
    assert lookup(sim, B, key if good else "x") == ([(pid, value)] if good else [])


def _server():
    return gen_server.whereis("users")


def test_a_via_name_works_wherever_a_name_does(sim):
    def named(key):
        return Via(registry, ("users", key))

    def begin():
        agent.start(lambda: 5, name=named("agent"))
        supervisor.start_link([], strategy="one_for_one", name=named("supervisor"))
        process.sleep(5.0)

    sim.call(A, process.spawn, begin)
    sim.let_pass(0.1)
    assert sim.call(B, agent.get, named("agent"), _same) == 5
    assert sim.call(B, supervisor.which_children, named("supervisor")) == []

    async def ask():
        return await aio.gen_server.call(named("holder"), "messages")

    sim.call(C, lambda: gen_server.start(Holder, None, name=named("holder")))
    sim.let_pass(0.1)
    assert sim.call(A, ask) == []


def _same(value):
    return value


def test_hbet_11_17_a_lookup_finds_what_was_just_registered_and_no_dead_process(sim):
    def many():
        for key in range(1000):
            registry.register("users", key, None)
            assert registry.lookup("users", key) == [(self_pid(), None)]

    sim.call(A, many)
    first = holder(sim, A)
    register(sim, first, "x")
    sim.let_pass(SOON)

    def after_its_end():
        ref = process.monitor(first)
        process.exit(first, "kill")
        process.receive(Down, where=lambda down: down.ref == ref)
        return [registry.lookup("users", "x"), registry.match("users", "x", registry.ANY)]

    assert sim.call(B, after_its_end) == [[], []]


def test_hreg_34_a_conflict_is_reported_as_a_loss_and_a_registration(sim):
    listener = sim.call(A, lambda: gen_server.start(Holder, None, name="listener"))
    sim.partition([A], [B, C])
    sim.let_pass(30.0)
    pids = [holder(sim, A, True), holder(sim, B, True)]
    for pid in pids:
        register(sim, pid, "x")
    sim.heal()
    sim.wait(lambda: sim.meshed() and lookup(sim, A, "x") == lookup(sim, B, "x") != [])
    sim.let_pass(1.0)
    ((winner, _),) = lookup(sim, A, "x")
    heard = [event[:1] + event[3:4] for event in sim.call(A, gen_server.call, listener, "messages")]
    expected = [("register", pids[0])]
    if winner != pids[0]:
        expected += [("unregister", pids[0]), ("register", winner)]
    assert heard == expected
