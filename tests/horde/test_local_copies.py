"""A key shares no mutable object of its state with a caller on its own node."""

import enum
import threading
import traceback
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from datetime import date
from pathlib import Path
from typing import Any, NamedTuple

import attrs
import msgspec
import pydantic
import pytest

from otpy import CallTimeout, GenServer, NoReply, Ok, aio, gen_server, horde, process, task
from tests.horde.key_shop import A
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL


class Box(GenServer, green=True):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def put(self, values, value, beside=None):
        values.append(value)

    @gen_server.request
    def get(self, values):
        return values[0]

    @gen_server.request
    def search(self, values):
        return NOT_FOUND

    @gen_server.request
    def echo(self, values, value):
        return value

    @gen_server.request
    def pid(self, values, after=0):
        process.sleep(after)
        return process.self_pid()

    @gen_server.request(raises=LookupError)
    def refuse(self, values):
        raise LookupError(values[0]) from KeyError("cause")

    def handle_call(self, request, from_, values):
        gen_server.reply(from_, values[0])
        return NoReply()


@dataclass
class Plain:
    part: Any = None


@dataclass(frozen=True)
class Frozen:
    part: Any


@dataclass(eq=False)
class Unique:
    part: Any = field(default_factory=list)


class Named(NamedTuple):
    part: Any


class Model(pydantic.BaseModel):
    part: Any


class Struct(msgspec.Struct):
    part: Any


@attrs.define
class Attrs:
    part: Any


class Color(enum.Enum):
    RED = 1


NOTHING = Unique()
NOT_FOUND = Plain(404)
ANN = Box, "ann"


@pytest.fixture
def s(shop):
    return shop(Box, store=URL, hosts="a")


def part_of(value):
    return value["part"] if isinstance(value, dict) else value.part


@pytest.mark.parametrize(
    "kind", [Plain, Frozen, Unique, Named, Model, Struct, Attrs, dict, OrderedDict, defaultdict]
)
def test_a_caller_may_edit_what_it_has_sent_and_received(s, kind):
    sent = kind(part=[1])
    s.call(A, Box.put(sent))
    part_of(sent).append("sent")
    part_of(s.call(A, Box.get())).append("received")
    received = s.call(A, Box.get())
    assert (type(received), part_of(received)) == (kind, [1])


@pytest.mark.parametrize("value", [{1}, deque([1], 3), Counter("aab"), bytearray(b"a"), ([],)])
def test_a_copy_equals_its_original(s, value):
    received = s.call(A, Box.echo(value))
    assert received is not value
    assert repr(received) == repr(value)


def test_shared_objects_and_cycles_keep_their_shape(s):
    value = Plain()
    value.part = value.extra = [value, 1]
    received = s.call(A, Box.echo(value))
    assert received.part is received.extra
    assert received.part[0] is received is not value


@pytest.mark.parametrize(
    "constant", [object(), Color.RED, Frozen((1, date.max)), NOTHING, Path("a"), len, Plain]
)
def test_a_constant_keeps_its_identity_also_inside_a_copy(s, constant):
    assert s.call(A, Box.echo(constant)) is constant
    sent = [constant]
    received = s.call(A, Box.echo(sent))
    assert received is not sent
    assert received[0] is constant


def test_a_mutable_instance_of_a_module_is_a_constant_as_a_reply_but_not_as_an_argument(s):
    assert s.call(A, Box.search()) is NOT_FOUND
    assert s.call(A, Box.echo(NOT_FOUND)) is not NOT_FOUND


def test_a_value_that_cannot_be_copied_whole_passes_as_it_is(s, caplog):
    locked = Plain([])
    locked.lock = threading.Lock()
    for value in (locked, [threading.Event()]):
        assert s.call(A, Box.echo(value)) is value
    sent = [1]
    s.call(A, Box.put(sent, beside=locked))
    sent.clear()
    assert s.call(A, Box.get()) == [1]
    assert "copied without" not in caplog.text


def by_pid(request):
    gen_server.call(horde.call("carts", ANN, Box.pid()), request)


def from_coroutine(request):
    task.await_(task.async_(aio.horde.call, "carts", ANN, request))


def with_timeout(request):
    process.spawn(horde.call, "carts", ANN, Box.pid(after=1))
    process.sleep(0.1)
    with pytest.raises(CallTimeout):
        horde.call("carts", ANN, request, 0.1)


@pytest.mark.parametrize("send", [by_pid, from_coroutine, with_timeout])
def test_each_kind_of_call_is_copied(s, send):
    sent = [1]
    s.sim.call(A, send, Box.put(sent))
    sent.clear()
    assert s.call(A, Box.get()) == [1]


class AsyncBox(Box, green=False):
    async def init(self, key):
        return Ok([])

    @gen_server.request
    async def get(self, values):
        return values[0]


class SelfSavedBox(Box):
    def load_state(self, key):
        return None

    def save_state(self, key, values, version):
        return True


@pytest.mark.parametrize(
    ("cls", "store", "save_interval"),
    [
        *((Box, URL, None), (Box, URL, 5), (Box, None, None), (AsyncBox, None, None)),
        *((SelfSavedBox, None, None), (SelfSavedBox, None, 5)),
    ],
)
def test_each_kind_of_reply_is_copied(shop, cls, store, save_interval):
    s = shop(cls, store=store, hosts="a", save_interval=save_interval)
    s.call(A, Box.put([1]))
    s.call(A, Box.get()).clear()
    s.call(A, "with gen_server.reply").clear()
    with pytest.raises(LookupError) as caught:
        s.call(A, Box.refuse())
    caught.value.args[0].clear()
    assert "KeyError: 'cause'" in "".join(traceback.format_exception(caught.value))
    assert s.call(A, Box.get()) == [1]


class Price(msgspec.Struct):
    amount: int

    def __post_init__(self):
        self.amount *= 100


def test_a_copy_does_not_run_post_init_again(s):
    sent = Price(2)
    s.call(A, Box.put(sent))
    sent.amount = 0
    assert s.call(A, Box.get()).amount == 200


@dataclass
class NotFound:
    pass


def test_an_instance_without_fields_keeps_its_identity(s):
    marker = NotFound()
    assert s.call(A, Box.echo(marker)) is marker
