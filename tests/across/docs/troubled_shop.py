"""A shop with the mistakes that the pages on operations describe. Tests run it as ``shop.py``."""

import threading
from dataclasses import dataclass, field

from tenacity import stop_after_attempt

from otpy import GenServer, Global, Ok, gen_server, horde, process

CACHE = []


@dataclass
class Contents:
    items: list = field(default_factory=list)


class Client:
    """An object that cannot be saved."""


@horde.task_options(stop=stop_after_attempt(1))
def send_mail(to, token):
    raise ConnectionError("the provider does not answer")


class Cart(GenServer):
    def init(self, customer):
        if customer == "nobody":
            raise LookupError("no such customer")
        return Ok(Contents())

    @gen_server.request
    def add(self, cart, item):
        if item == "sofa":
            raise KeyError(item)
        cart.items.append(item)
        return len(cart.items)

    @gen_server.request
    def connect(self, cart):
        cart.items.append(Client())

    @gen_server.request
    def check_out(self, cart):
        process.sleep(40)

    @gen_server.request
    def mail(self, cart, after=0):
        return horde.start_task(send_mail, "ann@example.com", "hunter2", after=after)

    @gen_server.request
    def remind(self, cart):
        horde.set_alarm(0)

    def handle_alarm(self, cart):
        raise KeyError("address")


class Stock(GenServer, name="stock"):
    def init(self, counts):
        return Ok(dict(counts))

    @gen_server.request
    def buy(self, counts, item):
        counts[item] -= 1

    @gen_server.request
    def recount(self, counts):
        threading.Event().wait()


class Report(GenServer, name=Global("report"), every=60):
    def handle_tick(self, work):
        if work is not None:
            work()


def download():
    process.sleep(3600)


def hang():
    print("the report hangs", flush=True)
    threading.Event().wait()


def leak():
    CACHE.append(bytes(10_000_000))


def call(key, request):
    return horde.call("carts", (Cart, key), request, 30)


carts = horde.child_spec(name="carts", store="sqlite:///shop.db")
children = [carts, (Stock, {"lamp": 3}), Report]
hanging = [(Report, hang)]
