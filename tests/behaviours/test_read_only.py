"""Under pytest and in simulations, a method with ``read_only=True`` must leave its state alone."""

import asyncio
import queue
import subprocess
import sys
import threading
from collections import defaultdict
from dataclasses import dataclass, field
from functools import cached_property

import pytest

from otpy import BadArgument, CallExit, Down, GenServer, Ok, Reply, gen_server, process


class Shelf:
    __slots__ = ("count", "owner")

    def __init__(self):
        self.count = 0
        self.owner = self


@dataclass
class Stock:
    """A state that cannot be sent."""

    items: dict = field(default_factory=lambda: defaultdict(list, tea=[float("nan")]))
    shelf: Shelf = field(default_factory=Shelf)
    image: bytearray = field(default_factory=lambda: bytearray(2))
    lock: object = field(default_factory=threading.Lock)
    client: queue.Queue = field(default_factory=queue.Queue)

    @cached_property
    def size(self):
        return len(self.items)


def use(stock, how):
    match how:
        case "append":
            stock.items["tea"].append(1)
        case "default":
            return stock.items["milk"]
        case "attribute":
            stock.shelf.count += 1
        case "buffer":
            stock.image[0] = 1
        case "replace":
            return Reply(1, None)
        case "change and raise":
            stock.items.clear()
            raise KeyError(how)
        case "raise":
            raise KeyError(how)
    with stock.lock:
        stock.client.put(how)
    return Reply(stock.size, stock)


class Store(GenServer[Stock], restart="temporary"):
    def init(self, arg):
        return Ok(Stock())

    @gen_server.request(read_only=True, raises=Exception)
    def look(self, stock, how):
        return use(stock, how)


class Green(Store, green=True):
    pass


class Async(Store):
    @gen_server.request(read_only=True, raises=Exception)
    async def look(self, stock, how):
        await asyncio.sleep(0)
        return use(stock, how)


class Isolated(Store, isolated=True):
    pass


class IsolatedAsync(Async, isolated=True):
    pass


class Writing(Store):
    @gen_server.request
    def look(self, stock, how):
        return super().look(stock, how)


ISOLATED = [Isolated, IsolatedAsync]


@pytest.mark.parametrize("cls", [Store, Green, Async, *ISOLATED])
@pytest.mark.parametrize(
    "how", ["append", "default", "attribute", "buffer", "replace", "change and raise"]
)
def test_a_change_fails_with_the_name_of_the_method(start_supervised, cls, how):
    pid = start_supervised(cls)
    assert gen_server.call(pid, Store.look("only")) == 1
    with pytest.raises(KeyError):
        gen_server.call(pid, Store.look("raise"))
    with pytest.raises(CallExit, match=rf"{cls.__name__}\.look has read_only=True.*Remove"):
        gen_server.call(pid, Store.look(how))


@pytest.mark.parametrize("cls", [Store, Async])
def test_a_cast_is_checked_too(start_supervised, cls):
    pid = start_supervised(cls)
    process.monitor(pid)
    gen_server.cast(pid, Store.look("append"))
    assert "look has read_only=True" in str(process.receive(Down, timeout=30).reason)


def test_the_declaration_of_the_server_counts(start_supervised):
    assert gen_server.call(start_supervised(Writing), Store.look("append")) == 1
    with pytest.raises(CallExit, match="read_only=True"):
        gen_server.call(start_supervised(Store), Writing.look("append"))


def test_the_option_is_a_flag():
    with pytest.raises(BadArgument, match="read_only"):
        gen_server.request(read_only="yes")


def outcome_of_change():
    try:
        return gen_server.call(gen_server.start(Store, None), Store.look("append"))
    except CallExit as error:
        return str(error)


def test_the_nodes_of_a_cluster_check(cluster):
    made = cluster(1)
    assert "Store.look has read_only=True" in made.call(made.nodes[0], outcome_of_change)


def test_a_program_that_a_test_starts_does_not_check():
    code = f"from {__name__} import outcome_of_change; assert outcome_of_change() == 1"
    subprocess.run([sys.executable, "-c", code], check=True, timeout=120)
