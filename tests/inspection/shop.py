"""A small shop, which the tests look at, and what they make it do."""

import threading
import time
from dataclasses import dataclass
from typing import Any

from otpy import (
    DynamicSupervisor,
    GenServer,
    Global,
    Ok,
    Reply,
    dynamic_supervisor,
    gen_server,
    process,
)
from otpy._runtime._current import current

OPENED = threading.Event()
CACHE = {"x1": 4, "x2": 1}


@dataclass(frozen=True)
class Buy:
    sku: str


class Orders(GenServer):
    """Has the local name "orders". Some wares take long, crash it, or cannot be shown."""

    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name="orders")

    def init(self, arg, /):
        return Ok({"left": 4})

    def handle_call(self, request, from_, state):
        return Reply("sold", self.sell(request, state))

    def handle_cast(self, request, state):
        self.sell(request, state)

    def sell(self, request, state):
        if request.sku == "long":
            OPENED.wait(60)
        if request.sku == "bad":
            raise KeyError(request.sku)
        if request.sku == "odd":
            return {"left": Odd()}
        if request.sku == "huge":
            return {"left": ["x" * 1_000] * 100_000}
        return state


class Odd:
    def __repr__(self):
        raise RuntimeError("no text")


class Session(GenServer, green=True, restart="temporary"):
    def init(self, arg, /):
        return Ok(arg)


class Slow(GenServer):
    def init(self, arg, /):
        OPENED.wait(60)
        return Ok(arg)


class Warmer(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=Global("CacheWarmer"))

    def init(self, arg, /):
        return Ok(arg)

    def handle_info(self, message, state):
        pass


CHILDREN: list[Any] = [
    (Orders, None),
    (Warmer, None),
    (DynamicSupervisor, {"name": "sessions", "green": True}),
]


def open_sessions(count):
    for number in range(count):
        dynamic_supervisor.start_child("sessions", (Session, number))


def order(sku, times=1):
    for _ in range(times):
        gen_server.cast("orders", Buy(sku))


def buy(sku):
    return gen_server.call("orders", Buy(sku))


def add_slow_child():
    """Have the supervisor of "orders" start a child whose ``init`` does not return yet."""
    from otpy import supervisor

    top = process.info(process.whereis("orders"), "ancestors")["ancestors"][0]
    process.spawn(supervisor.start_child, top, (Slow, None))


def toil():
    """Work without a pause until ``let_go``, and send messages to "orders" and the warmer."""
    while not OPENED.is_set():
        sum(range(50_000))
        order("x")
        process.send(Global("CacheWarmer"), "more")


def let_go():
    OPENED.set()


def is_traced():
    """Return whether a debug function is left in "orders"."""
    return current().node.procs[process.whereis("orders")].server.debug is not None


def churn(seconds):
    """Start and end processes as fast as possible."""
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        for pid in [process.spawn(process.sleep, 0.001, green=True) for _ in range(200)]:
            process.exit(pid, "kill")
