"""Auctions in simulated time. The store is a table in memory there, whatever its URL."""

from typing import Any

import pytest

from examples.auction.auction import Auction, children
from otpy import horde, hours, minutes, process, supervisor
from otpy.testing import ClusterSimulation, Simulation


def ask(request: Any) -> Any:
    return horde.call("auctions", (Auction, "vase"), request)


def test_the_highest_bid_wins_after_an_hour(capsys: pytest.CaptureFixture[str]) -> None:
    sim = Simulation(seed=1)

    def body() -> None:
        supervisor.start_link(children)
        assert not ask(Auction.bid("ann", 10))
        assert ask(Auction.open(hours(1)))
        assert ask(Auction.bid("ann", 10))
        process.sleep(minutes(2))  # the idle auction stops
        sim.jump_clock(minutes(53))
        assert ask(Auction.bid("bob", 20))
        assert not ask(Auction.bid("ann", 20))
        assert not ask(Auction.open(hours(1)))
        process.sleep(minutes(5) + 1)
        assert capsys.readouterr().out == "vase goes to bob for 20\n"
        assert ask(Auction.show()).status == "closed"

    sim.run(body, limit=hours(2))


def test_a_late_bid_is_refused_even_if_the_alarm_is_late_too() -> None:
    sim = ClusterSimulation(seed=1, start=lambda: supervisor.start_link(children))
    sim.wait(sim.meshed)
    assert sim.run(ask, Auction.open(hours(30 * 24)))
    sim.jump_clock(hours(30 * 24))
    assert not sim.run(ask, Auction.bid("ann", 10))
    sim.let_pass(30)
    assert sim.run(ask, Auction.show()).status == "closed"
