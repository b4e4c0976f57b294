"""The machine of global names under every order of events a seed gives.

A network of machines with one queue for each direction of each link: messages keep
their order on a link, links come up and go down, processes end. When everything has
been delivered, all nodes of a component agree, and each name has one holder there.
"""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otpy.global_._machines import names as g
from otpy.global_._machines.names import ClaimResult, Gone, Registration, Sync, SyncedClaim
from otpy.terms.pid import Pid, Ref
from tests.global_.pure.global_mistakes import (
    ForgetsNodeDown,
    NeverRefuses,
    NeverYields,
    TellsNobodyOfDeaths,
    TellsNoWatcher,
)
from tests.global_.pure.network import NODES, Network
from tests.helpers.seeds import batches

WAITS = Ref(0, "a", 0, 1, 1)


def play(seed: int, machine: type[g.Names] = g.Names) -> None:
    network = Network(seed, machine)
    network.settle()
    for _ in range(60):
        network.step()
    network.check()


@pytest.mark.parametrize("batch", batches(8))
def test_all_nodes_agree_at_rest_whatever_happened(batch: int) -> None:
    for seed in range(batch * 100, batch * 100 + 100):
        try:
            play(seed)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error


def test_a_name_is_everywhere_when_its_registration_is_answered() -> None:
    for seed in range(200):
        network = Network(seed)
        network.settle()
        network.register("c", "x")
        while not network.answers:
            assert network.deliver_one()
        assert all("x" in machine.table for machine in network.machines.values())


def test_the_claims_go_out_before_anything_else_is_done_about_a_registration() -> None:
    """Whoever asks waits for them."""
    names = g.Names("a")
    names.node_up("b")
    names.node_up("c")
    pid = Pid(1, "a", 2, 3)
    effects = names.register(7, Registration("x", pid, g.DEFAULT))
    assert [type(effect) for effect in effects] == [g.Send, g.Send, g.Watch]


def test_two_registrations_at_once_have_one_winner() -> None:
    for seed in range(300):
        network = Network(seed)
        network.settle()
        for node in NODES:
            network.register(node, "x")
        network.settle()
        assert sorted(network.answers.values()) == [False, False, False, True]


@pytest.mark.parametrize(
    "broken", [ForgetsNodeDown, TellsNobodyOfDeaths, NeverYields, NeverRefuses]
)
@pytest.mark.full_run
def test_a_seeded_mistake_is_found(broken: type[g.Names]) -> None:
    for seed in range(300):
        try:
            play(seed, broken)
            network = Network(seed, broken)
            network.settle()
            for node in NODES:
                network.register(node, "x")
            network.settle()
            assert sorted(network.answers.values()) == [False, False, False, True]
        except AssertionError, RecursionError:
            return
    pytest.fail("300 seeds found nothing")


class KeepsDeadWatchers(g.Names):
    def pid_down(self, pid: Pid, reason: Any) -> g.Effects:
        return super().pid_down(pid, reason) if pid in self.named else []


@pytest.mark.parametrize("broken", [KeepsDeadWatchers, TellsNoWatcher])
@pytest.mark.full_run
def test_a_mistake_about_watchers_is_found(broken: type[g.Names]) -> None:
    for seed in range(200):
        try:
            play(seed, broken)
        except AssertionError:
            return
    pytest.fail("200 seeds found nothing")


PARTS = st.one_of(
    st.none(),
    st.booleans(),
    st.sampled_from(("x", "a", "default", "own", "ask", "grant", "claim", "said", "sync", "gone")),
    st.builds(Pid, st.just(0), st.sampled_from(NODES), st.just(0), st.integers(1, 3)),
)
JUNK = st.recursive(
    PARTS,
    lambda part: st.lists(part, max_size=6) | st.lists(part, max_size=6).map(tuple),
    max_leaves=12,
)
KINDS = st.sampled_from(
    ("own", "owned", "ask", "grant", "done", "claim", "said", "free", "gone", "sync", "resolved")
)
MESSAGES = JUNK | st.tuples(KINDS, st.lists(JUNK, max_size=4)).map(lambda m: (m[0], *m[1]))


@given(st.lists(MESSAGES, max_size=6))
def test_glob_22_no_message_makes_the_machine_raise(messages: list[Any]) -> None:
    machine = g.Names("a")
    machine.node_up("b")
    machine.register(1, Registration("x", Pid(0, "a", 0, 1), g.DEFAULT))
    for junk in messages:
        message = g.read(junk)
        if message is not None and not isinstance(message, g.Again):
            machine.message("b", message)


PID = Pid(0, "a", 0, 1)
WANTED = Registration("x", PID, "default", True, (PID,))
PARTS_OF_WANTED = ("x", PID, "default", True, (PID,))
TRAVELS: list[tuple[g.Message | g.Again, tuple[Any, ...]]] = [
    (g.RegisterHere(1, WANTED), ("own", 1, PARTS_OF_WANTED)),
    (g.RegisterResult(1, False, (PID,)), ("owned", 1, False, (PID,))),
    (g.Ask(1, WANTED), ("ask", 1, PARTS_OF_WANTED)),
    (g.Grant(1, True, ()), ("grant", 1, True, ())),
    (g.Claim(1, WANTED), ("claim", 1, PARTS_OF_WANTED)),
    (ClaimResult(1, True, ()), ("said", 1, True, ())),
    (g.Done("x", 1), ("done", "x", 1)),
    (g.Free("x", PID), ("free", "x", PID)),
    (Gone("x", PID, "killed"), ("gone", "x", PID, "killed")),
    (Sync((SyncedClaim("x", PID, "default"),)), ("sync", (("x", PID, "default"),))),
    (g.Resolved("x", PID), ("resolved", "x", PID)),
    (g.Again(), ("again",)),
]


def test_a_message_travels_as_the_tuple_that_released_nodes_know() -> None:
    for message, travelled in TRAVELS:
        assert message.to_tuple() == travelled
        assert repr(message.to_tuple()) == repr(travelled), "a class of its own would travel, too"
        assert g.read(travelled) == message
    assert {message.to_tuple()[0] for message, _ in TRAVELS} == g.KINDS.keys()


def test_values_of_users_pass_through_a_message_unchanged() -> None:
    name, reason = ("x", (1, 2)), ["a", {"b": [PID]}]
    read = g.read(Gone(name, PID, reason).to_tuple())
    assert isinstance(read, Gone)
    assert read.name is name
    assert read.reason is reason


MALFORMED: list[Any] = [
    ("said", 1, 1, ()),
    ("said", 1, True, [PID]),
    ("said", 1, True, ((5, 0, "a", 0, 1),)),
    ("said", 1, True),
    ("said", 1, True, (), 1),
    ("said", [], True, ()),
    ("claim", 1, PARTS_OF_WANTED[:3]),
    ("claim", 1, ([], *PARTS_OF_WANTED[1:])),
    ("done", "x", []),
    ("free", "x", (5, 0, "a", 0, 1)),
    ("gone", {}, PID, "killed"),
    ("unknown", 1),
    ([],),
    (),
    "said",
    None,
]


@pytest.mark.parametrize("malformed", MALFORMED)
def test_glob_22_a_malformed_message_is_refused(malformed: Any) -> None:
    assert g.read(malformed) is None


def test_a_claim_whose_name_has_no_hash_is_left_out_of_a_sync() -> None:
    claims: Any = (([], PID, "default"), ("x", PID, "default"))
    assert g.read(("sync", claims)) == Sync((SyncedClaim("x", PID, "default"),))


def test_a_resolver_that_decides_too_late_changes_nothing() -> None:
    """One of the two ended meanwhile: the other keeps the name."""
    first, second = Pid(0, "a", 0, 1), Pid(1, "b", 0, 1)
    machine = g.Names("a")
    machine.node_up("b")
    machine.register(1, Registration("x", first, "m:f"))
    machine.message("b", ClaimResult(1, True, ()))
    (resolve,) = machine.message("b", Sync((SyncedClaim("x", second, "default"),)))
    assert resolve == g.Resolve("x", first, second, "m:f")
    machine.message("b", Gone("x", second, "killed"))
    assert machine.resolved("x", first, second, second) == []
    assert min(machine.table["x"]) == first


def test_a_claim_that_loses_before_its_registration_is_answered_is_refused() -> None:
    """It had no name yet, so nothing is done to the process: it may have to stand by."""
    first, second = Pid(0, "b", 0, 1), Pid(1, "a", 0, 1)
    machine = g.Names("a")
    machine.node_up("c")
    machine.register(1, Registration("x", second, g.DEFAULT), (second, WAITS))
    machine.node_up("b")
    lost = machine.message("b", Sync((SyncedClaim("x", first, g.DEFAULT),)))
    assert [effect for effect in lost if isinstance(effect, g.ExitPid | g.Notify)] == []
    assert min(machine.table["x"]) == first
    assert machine.message("c", ClaimResult(1, True, ())) == [], "b was asked as well"
    answered = machine.message("b", ClaimResult(1, False, ()))
    assert g.Answer(1, False, (first,), "x") in answered
    assert machine.pending == {}
    assert machine.message("b", Gone("x", first, "normal"))[-1:] == [g.Unwatch(second)]


def test_a_claim_that_may_be_refused_is_put_before_a_new_node_and_does_not_win() -> None:
    first, second = Pid(0, "a", 0, 1), Pid(1, "b", 0, 1)
    a, b = g.Names("a"), g.Names("b")
    a.node_up("c")
    a.register(1, Registration("x", first, g.DEFAULT))
    b.register(1, Registration("x", second, g.DEFAULT))
    sync, claim = [e.message for e in a.node_up("b") if isinstance(e, g.Send)]
    assert sync == Sync(())
    b.message("a", sync)
    assert b.message("a", claim) == [g.Send("a", ClaimResult(1, False, (second,)))]
    assert min(b.table["x"]) == second
    a.message("b", ClaimResult(1, False, (second,)))
    answered = a.message("c", ClaimResult(1, True, ()))
    assert g.Answer(1, False, (second,), "x") in answered
    assert "x" not in a.table


def test_a_new_nodes_holder_wins_over_a_claim_that_may_be_refused() -> None:
    """Also where that claim sorts first: nobody has heard a yes to it."""
    first, second = Pid(0, "a", 0, 1), Pid(1, "b", 0, 1)
    machine = g.Names("a")
    machine.node_up("c")
    machine.register(1, Registration("x", first, "m:f"))
    machine.node_up("b")
    decided = machine.message("b", Sync((SyncedClaim("x", second, g.DEFAULT),)))
    assert [e for e in decided if isinstance(e, g.Resolve | g.ExitPid | g.Notify)] == []
    assert min(machine.table["x"]) == second
    machine.message("c", ClaimResult(1, True, ()))
    assert g.Answer(1, False, (second,), "x") in machine.message("b", ClaimResult(1, True, ()))


FIRST, SECOND = Pid(0, "b", 0, 1), Pid(1, "a", 0, 1)  # of the node b, and of a


@pytest.mark.parametrize(
    ("how", "fate"),
    [
        (g.DEFAULT, g.ExitPid(SECOND, ("name_conflict", "x", FIRST))),
        (g.RANDOM_EXIT, g.ExitPid(SECOND, "kill")),
        (g.RANDOM_NOTIFY, g.Notify(SECOND, ("global_name_conflict", "x"))),
        (g.NOTIFY_ALL, g.Notify(SECOND, ("global_name_conflict", "x", FIRST))),
    ],
)
def test_how_a_name_was_registered_says_what_becomes_of_who_sorts_last(how: str, fate: Any) -> None:
    machine = g.Names("a")
    machine.register(1, Registration("x", SECOND, how))
    machine.node_up("b")
    lost = machine.message("b", Sync((SyncedClaim("x", FIRST, how),)))
    assert g.Send("b", Gone("x", SECOND, "name_conflict")) in lost
    assert [one for one in lost if isinstance(one, g.ExitPid | g.Notify)] == [fate]
    assert min(machine.table["x"]) == FIRST


@pytest.mark.parametrize(
    ("how", "fates"),
    [
        (g.DEFAULT, []),
        (g.RANDOM_EXIT, []),
        (g.RANDOM_NOTIFY, []),
        (g.NOTIFY_ALL, [g.Notify(FIRST, ("global_name_conflict", "x", SECOND))]),
    ],
)
def test_how_a_name_was_registered_says_what_becomes_of_who_sorts_first(
    how: str, fates: list[Any]
) -> None:
    machine = g.Names("b")
    machine.register(1, Registration("x", FIRST, how))
    machine.node_up("a")
    decided = machine.message("a", Sync((SyncedClaim("x", SECOND, how),)))
    assert [one for one in decided if isinstance(one, g.ExitPid | g.Notify)] == fates
