"""Orders in simulated time. The store is a table in memory there, whatever its URL."""

import asyncio
from typing import Any

import pytest

from examples.checkout import payments
from examples.checkout.checkout import Order, Stock, children
from otpy import horde, minutes, supervisor
from otpy.testing import ClusterSimulation

NODE = "shop@sim"


def ask(order: str, request: Any) -> Any:
    return horde.call("shop", (Order, order), request)


def add_tea(count: int) -> int:
    return horde.call("shop", (Stock, "tea"), Stock.add(count))


def skip_minutes(sim: ClusterSimulation, count: int) -> None:
    """Jump over most of each minute, which is quicker than simulating it."""
    for _ in range(count):
        sim.let_pass(10)
        sim.jump_clock(50)


@pytest.fixture
def sim() -> ClusterSimulation:
    """A shop with one packet of tea."""
    sim = ClusterSimulation(1, (NODE,), start=lambda: supervisor.start_link(children))
    sim.run(add_tea, 1)
    return sim


def test_a_declined_card_leaves_the_last_item_to_the_next_order(sim: ClusterSimulation) -> None:
    for order, card, status in [
        ("ann", "expired", "declined"),
        ("bob", "visa", "paid"),
        ("eve", "visa", "sold out"),
    ]:
        sim.run(ask, order, Order.place("tea", card))
        sim.let_pass(5)
        assert sim.run(ask, order, Order.status()) == status


def test_a_payment_and_its_refund_survive_kills(sim: ClusterSimulation) -> None:
    for request, status, left in [
        (Order.place("tea", "visa"), "paid", 0),
        (Order.refund(), "refunded", 1),
    ]:
        sim.run(ask, "ann", request)
        sim.let_pass(payments.SECONDS / 2)
        sim.kill(NODE)
        sim.restart(NODE)
        sim.let_pass(30)
        assert sim.run(add_tea, 0) == left
        assert sim.run(ask, "ann", Order.status()) == status


def test_a_payment_keeps_its_key_through_an_outage_of_the_provider(
    sim: ClusterSimulation, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys: list[str] = []

    async def unreliable(card: str, idempotency_key: str) -> str:
        keys.append(idempotency_key)
        if len(keys) < 4:
            raise ConnectionError
        return "payment"

    monkeypatch.setattr(payments, "charge", unreliable)
    sim.run(ask, "ann", Order.place("tea", "visa"))
    sim.let_pass(minutes(1))
    assert sim.run(ask, "ann", Order.status()) == "paid"
    assert keys == 4 * keys[:1]


@pytest.mark.parametrize("error", [ConnectionError, TimeoutError, TypeError])
def test_any_other_error_leaves_the_payment_unknown_and_the_item_reserved(
    sim: ClusterSimulation,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    error: type[Exception],
) -> None:
    keys: list[str] = []

    async def broken(card: str, idempotency_key: str) -> str:
        keys.append(idempotency_key)
        raise error

    monkeypatch.setattr(payments, "charge", broken)
    sim.run(ask, "ann", Order.place("tea", "visa"))
    skip_minutes(sim, 15)
    assert sim.run(ask, "ann", Order.status()) == "payment unknown"
    assert sim.run(add_tea, 0) == 0
    assert f"ask the provider about the charge {keys[0]}" in caplog.text


def test_a_charge_that_is_killed_in_every_attempt_is_not_declined(
    sim: ClusterSimulation, monkeypatch: pytest.MonkeyPatch
) -> None:
    attempts: list[str] = []

    async def hanging(card: str, idempotency_key: str) -> None:
        attempts.append(idempotency_key)
        await asyncio.Event().wait()

    monkeypatch.setattr(payments, "charge", hanging)
    sim.run(ask, "ann", Order.place("tea", "visa"))
    while sim.run(ask, "ann", Order.status()) == "placed":
        if attempts:
            attempts.clear()
            sim.kill(NODE)
            sim.restart(NODE)
        skip_minutes(sim, 1)
    assert sim.run(ask, "ann", Order.status()) == "payment unknown"
    assert sim.run(add_tea, 0) == 0


def test_a_stock_that_crashes_is_not_reported_as_sold_out(
    sim: ClusterSimulation, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("examples.checkout.checkout.SoldOut", RuntimeError)
    sim.run(ask, "ann", Order.place("milk", "visa"))
    skip_minutes(sim, 15)
    assert sim.run(ask, "ann", Order.status()) == "failed"
