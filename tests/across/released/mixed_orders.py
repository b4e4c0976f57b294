"""A part of ``mixed_shop``: saved tasks, saved requests and request ids.

An order starts a task that charges for it, and then sends a saved request to a till. The samples in
``tests/formats`` name its classes and functions.
"""

import threading
from functools import partial
from typing import Any

import mixed_shop
from mixed_auctions import Bid, bid_of, origin_of
from mixed_shop import ANSWERED, TIMEOUT

from otpy import At, GenServer, Ok, gen_server, horde, process, supervisor
from tests.helpers.waiting import until

TILLS = 3  # to which all orders report
PAYMENT_DELAY = 1.0  # seconds; longer than a round of the client, so some tasks are always pending
STEPS = ["placed", "paid by card", "booked"]
WAREHOUSE_IS_OPEN = threading.Event()


def charge(bid: Bid) -> Bid:
    return bid


@horde.task_options(timeout=None)
def ship(bid: Bid) -> str:
    """Run until the end of the test, so that each stop of a node interrupts this task."""
    while not WAREHOUSE_IS_OPEN.is_set():
        process.sleep(0.05)
    return f"shipped {origin_of(bid)}"


class Order(GenServer, green=True):
    """Its state lists the steps that it has taken."""

    def init(self, origin):
        return Ok([])

    @gen_server.request
    def place(self, steps, bid, till):
        steps.append("placed")
        paid = partial(Order.paid, till, method="card")
        return horde.start_task(charge, bid, after=PAYMENT_DELAY, then=paid)

    @gen_server.request
    def paid(self, steps, till, bid, method="cash"):
        steps.append(f"paid by {method}")
        horde.tell("checkout", (Till, till), Till.book(bid), then=Order.note)

    @gen_server.request
    def deliver(self, steps, bid):
        horde.start_task(ship, bid, then=Order.note)

    @gen_server.request
    def note(self, steps, step):
        steps.append(step)


class Till(GenServer, green=True):
    """Its state lists the orders that it has booked."""

    def init(self, number):
        return Ok([])

    @gen_server.request
    def book(self, booked, bid):
        booked.append(origin_of(bid))
        return "booked"


def place(origin: str, till: int) -> str:
    """Place an order, or repeat that call; return the id of its task."""
    request = Order.place(bid_of(origin), till)
    return horde.call("checkout", (Order, origin), request, request_id=origin)


def states_of(name: str, cls: type) -> dict[Any, Any]:
    """Return the saved states of a horde's keys, without starting any of them."""
    return {one.key: one.state for one in horde.stored_states(name, cls)}


def open_orders(folder: str) -> None:
    """Add the horde to the shop, and an order to each round of its client."""
    store = f"sqlite:///{folder}/orders.db"
    supervisor.start_child("shop", horde.child_spec(name="checkout", store=store))
    mixed_shop.FURTHER_REQUESTS.append(place_next_order)


def place_next_order(bank: list[At], life: str, number: int) -> None:
    if number == 1:
        horde.call("checkout", (Order, life), Order.deliver(bid_of(life)), request_id=life)
    order = [f"{life}#{number}", number % TILLS]
    ANSWERED.setdefault("orders", []).append([*order, place(*order)])


def repeat_orders(orders: list[list[Any]]) -> None:
    """Check that a repeat of each order gets the first reply, whichever version has saved that."""
    for origin, till, task_id in orders:
        assert place(origin, till) == task_id, origin


def open_warehouse() -> None:
    WAREHOUSE_IS_OPEN.set()


def check_orders(orders: list[list[Any]], lives: list[str]) -> None:
    """Wait until no task is left, and check that each has had its effect exactly once."""
    until(lambda: not any(one.tasks for one in horde.stored_states("checkout", Order)), TIMEOUT)
    origins = [origin for origin, _, _ in orders]
    shipped = {life: [f"shipped {life}"] for life in lives}
    assert states_of("checkout", Order) == dict.fromkeys(origins, STEPS) | shipped
    booked = [origin for till in states_of("checkout", Till).values() for origin in till]
    assert sorted(booked) == sorted(origins)
