"""A shopping cart for each user, on any node of the cluster, that survives a rolling deploy.

Each node runs ``children``. A cart starts at its first request. When its node stops, the cart moves
to another node with its contents, and requests wait for it.
"""

from typing import Any

from otpy import GenServer, Ok, Reply, horde

children = [horde.child_spec(name="carts")]


class Cart(GenServer[list[str]], green=True):
    """The cart of one user."""

    def init(self, user: str) -> Ok[list[str]]:
        """Begin empty. A cart that has moved continues with its contents instead."""
        return Ok([])

    def handle_call(self, request: Any, from_: Any, items: list[str]) -> Reply[list[str]]:
        """Add an item if the request has one, and return the contents."""
        if request is not None:
            items = [*items, request]
        return Reply(items, items)


def add(user: str, item: str) -> list[str]:
    """Add an item to a user's cart; return its contents."""
    items: list[str] = horde.call("carts", (Cart, user), item)
    return items


def contents(user: str) -> list[str]:
    """Return the contents of a user's cart."""
    items: list[str] = horde.call("carts", (Cart, user), None)
    return items
