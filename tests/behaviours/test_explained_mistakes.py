"""The wrong kind of name, and ``handle_tick`` without an interval, are refused with advice."""

import asyncio
from contextlib import closing

import pytest

from otpy import (
    CallExit,
    GenServer,
    Global,
    Leader,
    NotRegistered,
    Pg,
    Reply,
    StartError,
    agent,
    aio,
    gen_server,
    gen_statem,
    horde,
    pool,
    process,
    supervisor,
    sys,
)
from otpy.testing import ClusterSimulation

USE_GLOBAL = "use Global('stock')"


class Stock(GenServer, name=Global("stock")):
    pass


class Cart(GenServer, name="cart"):
    pass


def failure(function, *args, **options):
    with pytest.raises((CallExit, NotRegistered)) as raised:
        function(*args, **options)
    return raised.value


@pytest.mark.parametrize(
    "use",
    [
        lambda name: gen_server.call(name, "get"),
        lambda name: gen_statem.call(name, "get"),
        lambda name: agent.get(name, len),
        lambda name: asyncio.run(aio.call(name, "get")),
        lambda name: asyncio.run(aio.sys.get_state(name)),
        gen_server.stop,
        gen_statem.stop,
        sys.get_state,
        supervisor.which_children,
    ],
)
def test_the_other_kind_of_name_is_suggested_and_the_reason_stays(start_supervised, use):
    start_supervised(Stock)
    start_supervised(Cart)
    for name, advice in [
        ("stock", USE_GLOBAL),
        (Global("cart"), "leave out Global"),
        (Stock, "starts under the name Global"),
    ]:
        error = failure(use, name)
        assert advice in str(error)
        assert error.reason == "noproc"
    assert "): " not in str(failure(use, "nobody"))


@pytest.mark.parametrize("quorum", [None, 3])
def test_a_holder_on_another_node_is_suggested_to_every_kind_of_sender(quorum):
    with closing(ClusterSimulation(1)) as sim:
        a, b, _ = sim.nodes
        sim.let_pass(30.0)
        sim.call(a, lambda: gen_server.start(GenServer, None, name=Global("stock", quorum)))
        sim.let_pass(1.0)

        def send():
            assert USE_GLOBAL in str(failure(gen_server.call, "stock", "get"))
            assert USE_GLOBAL in str(failure(gen_server.call, "stock", "get", 0.1, wait=True))
            assert USE_GLOBAL in str(failure(process.send, "stock", "hello"))
            for cast in (gen_server.cast, gen_statem.cast):
                assert USE_GLOBAL in str(failure(cast, "stock", "add"))
            gen_server.cast("nobody", "add")
            gen_server.abcast("stock", "add")

        sim.call(b, send)


def test_a_cast_to_the_wrong_kind_of_name_raises(start_supervised):
    start_supervised(Stock)
    start_supervised(Cart)
    for name in ("stock", Global("cart"), Stock):
        assert "cannot arrive" in str(failure(gen_server.cast, name, "add"))
    gen_server.cast(Global("nobody"), "add")


@pytest.mark.parametrize(("own", "other"), [("tea", Global("tea")), (Global("tea"), "tea")])
def test_a_server_may_cast_to_its_namesake_of_the_other_kind(start_supervised, own, other):
    class Relay(GenServer, name=own):
        @gen_server.request
        def relay(self, state):
            gen_server.cast(other, "add")
            return "sent"

    assert gen_server.call(start_supervised(Relay), Relay.relay()) == "sent"


def test_a_global_name_that_this_node_claims_may_be_free_beside_a_local_one(start_supervised):
    start_supervised(Cart)
    gen_server.stop(gen_server.start(Stock, None, name=Global("cart")))
    gen_server.cast(Global("cart"), "add")


def test_the_name_of_an_election_points_to_election_call(start_supervised):
    class Feed(Leader, election=Pg("feed")):
        pass

    start_supervised(Feed)
    for name in ("feed", Global("feed")):
        assert "election.call" in str(failure(gen_server.call, name, "get"))


class Report(GenServer):
    def handle_tick(self, state):
        pass

    def handle_call(self, request, from_, state):
        return Reply("ok")


class ElectedReport(Report, Leader, election=Global("report")):
    pass


class IsolatedReport(Report, isolated=True):
    pass


def start_keys(start):
    start(horde.child_spec(name="reports"))
    horde.call("reports", (Report, 1), "get", timeout=60)


@pytest.mark.parametrize(
    "run",
    [
        pytest.param(lambda start: start(Report), id="server"),
        pytest.param(lambda start: start(ElectedReport), id="leader"),
        pytest.param(lambda _: pool.start_link(Report, size=1), id="pool"),
        pytest.param(start_keys, id="keys"),
        pytest.param(lambda start: start(IsolatedReport), id="isolated"),
    ],
)
def test_a_tick_without_an_interval_fails_the_start(start_supervised, run):
    with pytest.raises(StartError, match=r"Report is never called.*every=60"):
        run(start_supervised)


def test_a_subclass_may_give_the_interval_or_turn_the_ticks_off(start_supervised):
    class Hourly(Report, every=3600):
        pass

    class Never(Report, every=None):
        pass

    class AlsoNever(Never):
        pass

    for child in (Hourly, Never, AlsoNever):
        assert gen_server.call(start_supervised(child), "get") == "ok"
