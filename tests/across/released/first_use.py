"""Carts that are started on first use, on whichever version of otpy Python finds."""

import threading
from contextlib import suppress
from itertools import count

from otpy import (
    AlreadyStarted,
    CallExit,
    GenServer,
    Ok,
    Reply,
    Via,
    gen_server,
    process,
    supervisor,
)
from otpy.horde import dynamic_supervisor, registry
from otpy.testing import eventually

USERS = range(12)
TIMEOUT = 60.0  # seconds
ANSWERED: list[int] = []
CLOSED = threading.Event()


def name(user):
    return Via(registry, ("users", user))


class Cart(GenServer):
    @classmethod
    def start_link(cls, user):
        return gen_server.start_link(cls, user, name=name(user))

    def init(self, user):
        return Ok(dynamic_supervisor.handed_over([]))

    def handle_call(self, item, from_, items):
        return Reply(items) if item is None else Reply(None, [*items, item])

    def hand_off(self, items):
        return items


def open_shop():
    children = [registry.child_spec(name="users"), dynamic_supervisor.child_spec(name="carts")]
    supervisor.start_link(children, strategy="one_for_one", name="shop")


def close_shop():
    supervisor.stop("shop")


def await_members(names):
    eventually(lambda: dynamic_supervisor.members("carts") == sorted(names), TIMEOUT)


def fill(node):
    for user in USERS:
        dynamic_supervisor.start_child("carts", (Cart, user), node=node)


def shop(numbers):
    while not CLOSED.is_set():
        number = next(numbers)
        user = number % len(USERS)
        with suppress(CallExit):
            if gen_server.whereis(name(user)) is None:
                with suppress(AlreadyStarted):
                    dynamic_supervisor.start_child("carts", (Cart, user))
            gen_server.call(name(user), number)
            ANSWERED.append(number)
        process.sleep(0.002)


def start_shoppers():
    numbers = count()
    for _ in range(4):
        process.spawn(shop, numbers)


def await_carts():
    """Wait until all carts run, and have answered some more requests."""
    before = len(ANSWERED)
    eventually(lambda: all(gen_server.whereis(name(user)) for user in USERS), TIMEOUT)
    eventually(lambda: len(ANSWERED) > before + 2 * len(USERS), TIMEOUT)


def lost():
    """Stop shopping; return the answered items that are in no cart."""
    CLOSED.set()
    answered = set(ANSWERED)
    eventually(lambda: dynamic_supervisor.count_children("carts").specs == len(USERS), TIMEOUT)
    return sorted(answered.difference(*(gen_server.call(name(user), None) for user in USERS)))
