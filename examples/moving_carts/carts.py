"""A shopping cart for each user, on any node of the cluster, that survives a rolling deploy.

Each node runs ``children``. A cart starts at its first request. When its node stops, the cart moves
to another node with its contents, and requests wait for it.
"""

from dataclasses import dataclass

from otpy import GenServer, Ok, gen_server, horde

children = [horde.child_spec(name="carts")]


@dataclass
class Contents:
    items: list[str]


class Cart(GenServer[Contents], green=True):
    """The cart of one user."""

    def init(self, user: str) -> Ok[Contents]:
        """Begin empty. A cart that has moved continues with its contents instead."""
        return Ok(Contents([]))

    @gen_server.request
    def add(self, cart: Contents, item: str) -> list[str]:
        cart.items.append(item)
        return list(cart.items)

    @gen_server.request
    def contents(self, cart: Contents) -> list[str]:
        return list(cart.items)


def add(user: str, item: str) -> list[str]:
    """Add an item to a user's cart; return its contents."""
    return horde.call("carts", (Cart, user), Cart.add(item))


def contents(user: str) -> list[str]:
    """Return the contents of a user's cart."""
    return horde.call("carts", (Cart, user), Cart.contents())
