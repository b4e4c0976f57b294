from dataclasses import dataclass

from otpy import GenServer, Ok, gen_server, horde
from otpy.django import DatabaseStore
from shop.models import ShopOrder


@dataclass
class Purchase:
    status: str = "new"
    cents: int = 0


class Order(GenServer):
    row = horde.Row(ShopOrder, lambda order: {"status": order.status, "cents": order.cents})

    def init(self, number):
        return Ok(Purchase())

    @gen_server.request
    def place(self, order, cents):
        order.status, order.cents = "placed", cents

    @gen_server.request
    def cancel(self, order):
        order.status = "cancelled"


shop = horde.child_spec(name="shop", store=DatabaseStore())
