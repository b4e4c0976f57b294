"""A rolling deploy while users shop: no request fails, and no cart loses anything."""

from collections.abc import Callable
from typing import Any

from examples.moving_carts import carts
from otpy.testing import Drill

USERS = [f"user {number}" for number in range(100)]


def children() -> list[Any]:
    return carts.children


def buy(number: int) -> None:
    carts.add(USERS[number % len(USERS)], str(number))


def bought() -> list[int]:
    return [int(item) for user in USERS for item in carts.contents(user)]


def test_users_shop_during_a_rolling_deploy(drill: Callable[..., Drill]) -> None:
    shop = drill(children, min_nodes=3)
    users = shop.clients(buy, 10, timeout=60.0)
    users.wait(len(USERS))
    shop.deploy(2)
    shop.settle()
    users.count(bought).check()
