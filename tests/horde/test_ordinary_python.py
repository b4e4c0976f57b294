"""Keys of the types that programs have, and warnings about data that would not be saved."""

import asyncio
import enum
import threading
from collections import namedtuple
from functools import wraps

import pytest

from otpy import GenServer, Ok, Reply, aio, gen_server, horde

Room = enum.Enum("Room", {"HALL": "hall"}, type=str)
Floor = enum.IntEnum("Floor", "FIRST")
Place = namedtuple("Place", "floor room")


@pytest.fixture(autouse=True)
def keys(start_supervised, tmp_path):
    start_supervised(horde.child_spec(name="h", store=f"sqlite:///{tmp_path}/keys.db"))


class Named(GenServer):
    def init(self, key):
        self.key = key
        return Ok([])

    @gen_server.request
    def add(self, items):
        items.append(repr(self.key))
        return items


@pytest.mark.parametrize(
    ("key", "plain"),
    [(Room.HALL, "hall"), (Place(Floor.FIRST, (Room.HALL,)), (1, ("hall",))), (True, 1), (1.0, 1)],
)
def test_a_value_that_equals_a_key_is_that_key(key, plain):
    child = Named, key
    horde.cast("h", child, Named.add())
    horde.stop("h", child)
    asyncio.run(aio.horde.call("h", child, Named.add()))
    horde.stop("h", child)
    horde.call("h", child, Named.add())
    assert horde.call("h", (Named, plain), Named.add()) == [repr(plain)] * 4
    assert horde.stored_keys("h", Named, after=child) == []
    horde.delete("h", child)
    assert horde.stored_keys("h", Named) == []


class Restored(Named):
    def init(self, key):
        self.key = horde.handed_over(default=[])
        return Ok(self.key)


class Proxy(GenServer):
    def init(self, key):
        self.url = f"/users/{key}"
        self.client = None
        return Ok(None)

    @gen_server.request
    def add(self, state):
        self.client = threading.Lock()
        return Reply(Ok(self.url))


@pytest.mark.parametrize("cls", [Named, Restored, Proxy])
def test_a_correct_class_gets_no_warning(cls, caplog):
    for key in ("ann", "bob", "ann"):
        horde.call("h", (cls, key), cls.add())
        horde.stop("h", (cls, key))
    assert caplog.messages == []


def logged(method):
    return wraps(method)(lambda *args: method(*args))


class Decorated(Named, green=True):
    @gen_server.request
    @logged
    async def add(self, items):
        horde.set_alarm(3600)

    def handle_alarm(self, items):
        pass


def test_a_decorated_async_request_sets_an_alarm_that_is_saved_before_its_reply():
    horde.call("h", (Decorated, 1), Decorated.add())
    assert horde.stored_keys("h", Decorated) == [(Decorated, 1)]
