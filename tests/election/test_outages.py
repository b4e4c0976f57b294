"""A leader and its callers when the store or a callback fails, in virtual time."""

from unittest.mock import Mock

import pytest

from otpy import NotHandled, Ok, Reply, election, gen_server
from otpy.election import Leader, Memory, MemoryServer
from otpy.election._requests import look_up
from otpy.terms.errors import StoreError
from tests.helpers.simulations import simulated as simulated

A, TTL = "a@sim", 10.0


class Server(MemoryServer):
    is_away = False

    def holding(self, name):
        if self.is_away:
            raise StoreError("connection refused")
        return super().holding(name)


class Job(Leader):
    def init(self, ends):
        return Ok(ends)

    def handle_call(self, request, from_, ends):
        return Reply(request)

    def terminate(self, reason, ends):
        ends.append(reason)


@pytest.fixture
def sim(simulated):
    return simulated(1)


@pytest.fixture
def server(sim):
    return Server(lambda: sim.sched.clock.time)


def lead(sim, store, **methods):
    """Start a leader; return its class, and the list that gets the reason of its end."""
    kind, ends = type("Job", (Job,), methods, election=store), []
    sim.call(A, gen_server.start, kind, ends)
    assert sim.call(A, election.call, kind, "hello") == "hello"
    return kind, ends


def test_each_failed_renewal_says_how_long_the_term_still_lasts(sim, server):
    lead(sim, Memory("job", server, TTL))
    ends, began = [], sim.elapsed
    sim.nodes[A].events.attach(
        "test", "renewal_failed", lambda _, data: ends.append((sim.elapsed, data["seconds_left"]))
    )
    server.is_away = True
    sim.let_pass(TTL / 2)
    assert len(ends) > 1
    assert all(0.9 * TTL < now + left - began < TTL for now, left in ends)


def test_a_call_does_not_go_to_the_last_known_leader_if_the_store_must_name_it(sim, server):
    class Forgetful(Memory):
        remembers_leader = False

    kind, _ = lead(sim, Forgetful("job", server, TTL))
    server.is_away = True
    with pytest.raises(NotHandled) as raised:
        sim.call(A, election.call, kind, "hello", 1.0)
    assert "gave no answer: connection refused" in raised.value.__notes__[-1]


def test_calls_reach_the_last_known_leader_while_the_store_is_away(sim, server):
    kind, _ = lead(sim, Memory("job", server, TTL))
    server.is_away = True
    assert sim.call(A, election.call, kind, "hello", 1.0) == "hello"


@pytest.mark.parametrize(
    ("surrendered", "text"),
    [(lambda *_: 1 / 0, "ZeroDivisionError"), (lambda *_: 5, "returned <hidden int>")],
    ids=["raises", "bad result"],
)
def test_terminate_runs_when_surrendered_fails(sim, server, surrendered, text):
    _, ends = lead(sim, Memory("job", server, TTL), surrendered=surrendered)
    server.is_away = True
    sim.let_pass(TTL)
    assert text in repr(ends)


def test_a_store_with_one_server_is_asked_once_who_leads(sim, server):
    server.holding = Mock(side_effect=StoreError("connection refused"))
    with pytest.raises(StoreError, match="connection refused"):
        sim.call(A, look_up, Memory("job", server, TTL), 1.0)
    assert server.holding.call_count == 1


def test_a_node_lists_each_of_its_leaders_once(sim, server):
    for name in ("first", "second"):
        lead(sim, Memory(name, server, TTL))
    node = sim.nodes[A]
    sim.let_pass(2.0)
    listed = [(one["token"], round(one["seconds"])) for one in node.listings["election"](True)]
    assert listed == [(1, 2), (2, 2)]
    assert len(node.names_of) == len(set(node.names_of))
