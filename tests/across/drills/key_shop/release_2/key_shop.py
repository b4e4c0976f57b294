"""Release 2 of the shop: its classes have other names, new fields and another order of fields."""

from dataclasses import dataclass

from otpy import GenServer, Ok, Reply, formerly, horde
from tests.across.drills.key_shop.store import KEYS, children

__all__ = ["children"]


@dataclass(frozen=True)
class Add:
    count: int
    number: int
    gift: bool = False


@formerly("key_shop:Basket")
@dataclass
class Contents:
    numbers: list
    user: int
    coupon: str = ""


@formerly("key_shop:Cart")
class Trolley(GenServer[Contents], green=True, shutdown=10.0):
    def init(self, user):
        return Ok(Contents([], user))

    def handle_call(self, request, from_, contents):
        if request is None:
            return Reply(contents.numbers)
        self.handle_cast(request, contents)
        return Reply(contents.user)

    def handle_cast(self, request, contents):
        contents.numbers += [request.number] * request.count


def request(number):
    user = number % KEYS
    if number % 3:
        assert horde.call("carts", (Trolley, user), Add(1, number), 90.0) == user
    else:
        horde.cast("carts", (Trolley, user), Add(1, number))
        assert number in horde.call("carts", (Trolley, user), None, 90.0)
