"""Release 1 of a shop with a cart for each key."""

from dataclasses import dataclass

from otpy import GenServer, MaybeHandled, Ok, Reply, horde
from tests.across.drills.key_shop.store import KEYS, Saved, casts, children, has_callbacks

__all__ = ["children"]


@dataclass(frozen=True)
class Add:
    number: int
    count: int


@dataclass
class Basket:
    user: int
    numbers: list


class Cart(GenServer[Basket], green=True):
    def init(self, user):
        return Ok(Basket(user, []))

    def handle_call(self, request, from_, basket):
        if request is None:
            return Reply(basket.numbers)
        self.handle_cast(request, basket)
        return Reply(basket.user)

    def handle_cast(self, request, basket):
        basket.numbers += [request.number] * request.count


class SavedCart(Saved, Cart):
    basket = Basket


def request(number):
    """Add a number to a cart. Every third one goes by a cast, which the next call must see."""
    user = number % KEYS
    cart = (SavedCart if has_callbacks() else Cart, user)
    if number % 3 or not casts():
        try:
            assert horde.call("carts", cart, Add(number, 1), 90.0) == user
        except MaybeHandled as error:  # the test has not loaded the class of the request
            raise RuntimeError(f"MaybeHandled: {error}") from None
    else:
        horde.cast("carts", cart, Add(number, 1))
        assert number in horde.call("carts", cart, None, 90.0)


def numbers():
    cls = SavedCart if has_callbacks() else Cart
    return [number for user in range(KEYS) for number in horde.call("carts", (cls, user), None)]
