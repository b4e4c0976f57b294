"""The timeout of a call names the cycle if servers wait for each other, and only then."""

import pytest

from otpy import (
    CallTimeout,
    GenServer,
    GenStatem,
    NoReply,
    Reply,
    aio,
    gen_server,
    gen_statem,
    horde,
    process,
    supervisor,
    task,
)
from otpy._behaviours import _call_cycles
from otpy.testing import Simulation
from tests.behaviours.relays import Relay, chain_in, outcome, start_relays


class GreenRelay(Relay, green=True):
    pass


class TaskRelay(Relay):
    def ask(self, name, route, timeout):
        return task.await_(task.async_(outcome, gen_server.call, name, route, timeout), None)


class BlockingRelay(GreenRelay):
    def ask(self, name, route, timeout):
        return process.blocking(gen_server.call, name, route, timeout)


class AsyncRelay(Relay):
    async def handle_call(self, route, from_, errors):
        if route:
            (name, timeout), *rest = route
            try:
                await aio.call(name, rest, timeout)
            except CallTimeout as error:
                errors.append(str(error))
        return Reply(None)


class Machine(GenStatem, callback_mode="handle_event_function"):
    def init(self, errors):
        return gen_statem.Ok("idle", errors)

    def handle_event(self, event, route, state, errors):
        if route:
            (name, timeout), *rest = route
            if (text := outcome(gen_server.call, name, rest, timeout)) is not None:
                errors.append(text)
        gen_server.reply(event.from_, None)
        return gen_statem.KeepState(errors)


def simulated(cls, route, timeout=None):
    """Return the error of a call along a route, and those of the relays."""

    def body():
        errors = start_relays(cls, dict(route))
        own = outcome(gen_server.call, route[0][0], route[1:], timeout)
        process.sleep(100)
        return own, errors

    return Simulation(seed=1).run(body)


@pytest.mark.parametrize("cls", [Relay, GreenRelay, AsyncRelay, TaskRelay, Machine])
@pytest.mark.parametrize("names", ["aba", "abca"])
def test_with_equal_timeouts_every_error_names_the_cycle(cls, names):
    own, errors = simulated(cls, [(name, 5) for name in names], timeout=5)
    assert chain_in(own) == names
    assert errors
    assert all(set(chain_in(text)) == set(names) for text in errors)


@pytest.mark.parametrize("cls", [Relay, AsyncRelay, Machine])
@pytest.mark.parametrize(("timeouts", "chain"), [((1, 9, 9), "bcab"), ((9, 9, 1), "abca")])
def test_whichever_call_times_out_first_names_it(cls, timeouts, chain):
    _, errors = simulated(cls, list(zip("abca", (None, *timeouts), strict=True)))
    assert chain_in(errors[0]) == chain


def test_a_call_that_waits_behind_a_cycle_names_the_way_to_it():
    own, _ = simulated(Relay, [(name, 60) for name in "fgaba"], timeout=1)
    assert chain_in(own) == "fgaba"


def test_a_long_cycle_is_abridged():
    names = [f"n{number}" for number in range(30)]
    own, _ = simulated(GreenRelay, [(name, 60) for name in [*names, "n0"]], timeout=1)
    assert chain_in(own) == "n0n1n2n3n4n5n6n0"
    assert "a chain of 23 processes" in own


class Account(GenServer):
    @gen_server.request
    def ask(self, state, keys):
        return horde.call("bank", (Account, keys[0]), Account.ask(keys[1:]), timeout=60)


def test_the_servers_of_keys_are_named_by_their_keys():
    def body():
        supervisor.start_link([horde.child_spec(name="bank")])
        return outcome(horde.call, "bank", (Account, "ann"), Account.ask(["bob", "ann"]))

    assert chain_in(Simulation(seed=1).run(body)) == "annbobann"


@pytest.mark.parametrize("cls", [Relay, GreenRelay, AsyncRelay, BlockingRelay])
def test_real_servers_that_time_out_together_name_the_cycle(node, cls):
    errors = start_relays(cls, "ab")
    gen_server.call("a", [("b", 1), ("a", 1)], timeout=60)
    gen_server.call("b", [], timeout=60)
    assert any(set(chain_in(text)) == {"a", "b"} for text in errors if "deadlock" in text)


class IsolatedRelay(GenServer, isolated=True):
    def handle_call(self, route, from_, state):
        timeout = 60 if len(route) > 1 else 0.5
        return Reply(route and outcome(gen_server.call, route[0], route[1:], timeout))


def test_isolated_servers_are_found_too(node):
    for name in "ab":
        gen_server.start_link(IsolatedRelay, None, name=name)
    assert chain_in(gen_server.call("a", ["b", "a"], 60)) == "aba"


# Timeouts that have another cause.


class Slow(GenServer):
    def handle_call(self, request, from_, state):
        process.sleep(50)
        return Reply(None)


def test_a_chain_that_ends_in_a_slow_server_is_no_cycle():
    def body():
        start_relays(Relay, "abc")
        gen_server.start_link(Slow, None, name="slow")
        for first in "ab":  # two ways to the same server
            process.spawn(outcome, gen_server.call, first, [("slow", 20)], None)
        process.sleep(1)
        return outcome(gen_server.call, "c", [("b", 60)])

    assert "larger timeout" in Simulation(seed=1).run(body)


def test_a_cycle_elsewhere_or_earlier_is_not_blamed():
    def body():
        start_relays(Relay, "abc")
        gen_server.start_link(Slow, None, name="slow")
        process.spawn(outcome, gen_server.call, "a", [("b", 2), ("a", 60)], 2)
        elsewhere = outcome(gen_server.call, "c", [("slow", 60)], 2)
        process.sleep(0.01)
        return elsewhere, outcome(gen_server.call, "a", [("slow", 60)], 0.1)

    assert all("larger timeout" in text for text in Simulation(seed=1).run(body))


def test_a_server_that_waits_in_a_task_of_its_own_is_free_to_answer():
    class Careful(GenServer):
        def handle_call(self, route, from_, state):
            task.start_link(lambda: gen_server.reply(from_, gen_server.call("slow", None, None)))
            return NoReply()

    def body():
        start_relays(Relay, "a")
        gen_server.start_link(Slow, None, name="slow")
        gen_server.start_link(Careful, None, name="b")
        return outcome(gen_server.call, "a", [("b", 60)])

    assert "larger timeout" in Simulation(seed=1).run(body)


def test_calls_that_time_out_together_share_one_search(monkeypatch):
    searches, search = [], _call_cycles._waits
    monkeypatch.setattr(_call_cycles, "_waits", lambda node: searches.append(1) or search(node))

    def body():
        start_relays(GreenRelay, "ab")
        route = [("b", 60), ("a", 60)]
        calls = [task.async_(outcome, gen_server.call, "a", route, green=True) for _ in range(200)]
        return task.await_many(calls, None)

    assert {chain_in(text) for text in Simulation(seed=1).run(body)} == {"aba"}
    assert len(searches) == 1
