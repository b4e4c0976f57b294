"""An order takes an item from the stock and charges a card, even if the program is killed.

Each method saves its next step together with its change, so no order stops halfway.
"""

import logging
from dataclasses import dataclass
from typing import Literal

from tenacity import retry_if_not_exception_type

from examples.checkout import payments
from examples.checkout.tables import STORE, orders
from otpy import GenServer, Ok, gen_server, horde

LOG = logging.getLogger(__name__)
children = [horde.child_spec(name="shop", store=STORE, idle_timeout=60)]
Status = Literal[
    "unknown",  # nobody has placed this order
    "placed",
    "sold out",
    "failed",  # the stock could not handle the request, so nothing was taken or charged
    "declined",
    "payment unknown",  # the card may have been charged, so somebody must ask the provider
    "paid",
    "refunding",
    "refunded",
]


@dataclass
class Shelf:
    count: int = 0


@dataclass
class Purchase:
    status: Status = "unknown"
    item: str = ""
    card: str = ""
    payment: str = ""
    idempotency_key: str = ""  # the provider can find the charge by this key


class SoldOut(Exception):
    pass


# A declined card is final. After any other error, the charge is repeated for about ten minutes.
@horde.task_options(timeout=30, retry=retry_if_not_exception_type(payments.CardDeclined))
async def charge(card: str) -> str:
    return await payments.charge(card, idempotency_key=horde.task_id())


async def pay_back(payment: str) -> None:
    await payments.refund(payment, idempotency_key=horde.task_id())


class Stock(GenServer[Shelf], green=True):
    def init(self, item: str) -> Ok[Shelf]:
        return Ok(Shelf())

    @gen_server.request(raises=SoldOut)
    def add(self, shelf: Shelf, count: int) -> int:
        if shelf.count + count < 0:
            raise SoldOut
        shelf.count += count
        return shelf.count


def columns(order: Purchase) -> dict[str, str] | None:
    """Return the order's row in the table. An order that nobody has placed gets none."""
    return None if order.status == "unknown" else {"item": order.item, "status": order.status}


class Order(GenServer[Purchase], green=True):
    row = horde.Row(orders, columns)

    def init(self, order: str) -> Ok[Purchase]:
        return Ok(Purchase())

    @gen_server.request
    def place(self, order: Purchase, item: str, card: str) -> None:
        if order.status == "unknown":
            order.status = "placed"
            order.item = item
            order.card = card
            take = Stock.add(-1)
            horde.tell("shop", (Stock, item), take, then=Order.pay, on_error=Order.not_taken)

    @gen_server.request
    def not_taken(self, order: Purchase, error: Exception) -> None:
        order.status = "sold out" if isinstance(error, SoldOut) else "failed"

    @gen_server.request
    def pay(self, order: Purchase) -> None:
        order.idempotency_key = horde.start_task(
            charge, order.card, then=Order.paid, on_error=Order.charge_failed
        )

    @gen_server.request
    def paid(self, order: Purchase, payment: str) -> None:
        order.status = "paid"
        order.payment = payment

    @gen_server.request
    def charge_failed(self, order: Purchase, error: Exception) -> None:
        if isinstance(error, payments.CardDeclined):
            order.status = "declined"
            horde.tell("shop", (Stock, order.item), Stock.add(1))
        else:
            # After a timeout or a crash the customer may have paid, so the item stays reserved.
            order.status = "payment unknown"
            LOG.error("ask the provider about the charge %s: %r", order.idempotency_key, error)

    @gen_server.request
    def refund(self, order: Purchase) -> bool:
        if order.status != "paid":
            return False
        order.status = "refunding"
        horde.start_task(pay_back, order.payment, then=Order.refunded)
        return True

    @gen_server.request
    def refunded(self, order: Purchase) -> None:
        order.status = "refunded"
        horde.tell("shop", (Stock, order.item), Stock.add(1))

    @gen_server.request(read_only=True)
    def status(self, order: Purchase) -> Status:
        return order.status
