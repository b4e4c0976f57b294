"""A new durable server gets a copy of its first state, unless a copy could break its class."""

import asyncio
import enum
import sys
import threading
from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import cache, partial
from types import SimpleNamespace
from typing import Any, NamedTuple

import anyio
import attrs
import msgspec
import pydantic
import pytest

from otpy import GenServer, MaybeHandled, NoReply, Ok, gen_server, horde, process, task, timer
from tests.horde.key_shop import A
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL

PATIENT = 60.0  # seconds; for a busy machine


@dataclass
class Plain:
    goods: Any = field(default_factory=list)


class Subclass(Plain):
    pass


@dataclass(frozen=True)
class Frozen:
    goods: Any


@dataclass(eq=False)
class Unique:
    goods: Any


@dataclass
class Fieldless:
    pass


class Named(NamedTuple):
    goods: Any


class Model(pydantic.BaseModel):
    goods: Any


class Struct(msgspec.Struct):
    goods: Any


@attrs.define
class Attrs:
    goods: Any


class Color(enum.Enum):
    RED = 1


EMPTY = None  # each test sets its own
NOBODY = Unique("nobody")


def goods_of(cart):
    return cart["goods"] if isinstance(cart, dict) else cart.goods


class Cart(GenServer):
    NEW = Unique("new")
    DEFAULTS = Frozen([])

    def init(self, key):
        return Ok(self.first())

    def first(self):
        return EMPTY

    @gen_server.request
    def add(self, cart, item):
        goods_of(cart).append(item)
        assert item != "sofa"
        return goods_of(cart)

    @gen_server.request
    def check(self, cart, condition):
        return condition(self, cart)


class Green(Cart, green=True):
    pass


class Async(Cart):
    async def init(self, key):
        return Ok(self.first())


class OwnStart(Cart):
    @classmethod
    def start_link(cls, key):
        return gen_server.start_link(cls, key)


@pytest.fixture(autouse=True)
def set_empty(monkeypatch):
    assign = partial(monkeypatch.setattr, sys.modules[__name__], "EMPTY")
    assign({"goods": []})
    return assign


@pytest.fixture
def carts(start_supervised, tmp_path):
    start_supervised(horde.child_spec(name="carts", store=f"sqlite:///{tmp_path}/carts.db"))


def add(key, item, cls=Cart, **options):
    return horde.call("carts", (cls, key), cls.add(item), PATIENT, **options)


def holds(condition, cls=Cart):
    return horde.call("carts", (cls, "ann"), cls.check(condition), PATIENT)


def assert_apart(cls=Cart):
    assert [add("ann", "tea", cls), add("bob", "gin", cls)] == [["tea"], ["gin"]]
    horde.stop("carts", (cls, "ann"))
    assert add("ann", "jam", cls) == ["tea", "jam"]


# Servers do not share their first state.


@pytest.mark.parametrize(
    "kind", [Plain, Subclass, Frozen, Unique, Named, Model, Struct, Attrs, dict, defaultdict]
)
def test_a_constant_of_the_module_is_not_shared(carts, set_empty, kind):
    set_empty(kind(goods=[]))
    assert_apart()
    assert goods_of(EMPTY) == []


@pytest.mark.parametrize("cls", [Green, Async, OwnStart])
def test_no_kind_of_server_shares(carts, cls):
    assert_apart(cls)


@cache
def cached():
    return Plain()


def from_kept_defaults(self):
    self.defaults = EMPTY
    self.lock = threading.Lock()
    self.callback = self.first
    return dict(self.defaults)


SOURCES = {
    "shallow copy": lambda self: dict(EMPTY),
    "class attribute": lambda self: Plain(self.DEFAULTS.goods),
    "default argument": lambda self, goods=[]: Plain(goods),
    "cache": lambda self: cached(),
    "default of handed_over": lambda self: horde.handed_over(EMPTY),
    "after handed_over": lambda self: horde.handed_over() or EMPTY,
    "defaults in self": from_kept_defaults,
}


@pytest.mark.parametrize("source", SOURCES)
def test_no_source_of_a_state_is_shared(carts, monkeypatch, caplog, source):
    monkeypatch.setattr(Cart, "first", SOURCES[source])
    assert_apart()
    assert "Cart.init" not in caplog.text


def test_defaults_that_a_migration_adds_are_not_shared(carts, monkeypatch):
    for key in ("ann", "bob"):
        horde.call("carts", (Cart, key), Cart.check(lambda _, cart: cart.clear()), PATIENT)
        horde.stop("carts", (Cart, key))
    monkeypatch.setattr(Cart, "first", lambda self: EMPTY | horde.handed_over())
    assert_apart()


def test_nothing_is_shared_with_the_server_before_a_crash_or_a_deletion(carts):
    with pytest.raises(MaybeHandled):
        add("ann", "sofa")
    assert add("ann", "tea", request_id=1) == ["tea"]
    horde.delete("carts", (Cart, "ann"))
    assert add("ann", "gin") == ["gin"]


@pytest.mark.parametrize("options", [{}, {"save_interval": 1}])
def test_simulated_servers_do_not_share(shop, options):
    s = shop(Green, store=URL, **options)
    assert [s.call(A, Green.add(key), key) for key in "abc"] == [["a"], ["b"], ["c"]]


# What a copy must not break.


@pytest.mark.parametrize("constant", [NOBODY, Cart.NEW, Frozen(1), Fieldless(), Color.RED, Plain])
def test_a_constant_inside_the_state_keeps_its_identity(carts, constant):
    EMPTY["owner"] = constant
    assert holds(lambda _, cart: cart["owner"] is constant, Green)


@pytest.mark.parametrize("constant", [Frozen((1, NOBODY)), Fieldless(), Color.RED, None])
def test_an_immutable_state_keeps_its_identity(carts, set_empty, constant):
    set_empty(constant)
    assert holds(lambda _, state: state is constant)


def test_containers_keep_their_types_and_settings(carts, set_empty):
    set_empty([defaultdict(list), deque([1], 2), Counter("aab"), OrderedDict(b=1), Subclass()])
    assert holds(lambda _, state: repr(state) == repr(EMPTY))


def test_aliases_and_cycles_keep_their_shape(carts, set_empty):
    set_empty(Unique(["tea"]))
    EMPTY.goods.append(EMPTY)
    EMPTY.alias = EMPTY.goods
    assert holds(lambda _, cart: cart.alias is cart.goods and cart.goods[1] is cart)


def test_a_state_that_cannot_be_copied_is_left_alone(carts, set_empty):
    set_empty(Plain())
    EMPTY.lock = threading.Lock()  # it is no field, so the state can still be saved
    assert holds(lambda _, cart: cart is EMPTY)


class HandingOff(Cart):
    def hand_off(self, cart):
        return cart


class SavingItself(Cart):
    def load_state(self, key):
        return None

    def save_state(self, key, state, version):
        return True


@pytest.mark.parametrize("cls", [HandingOff, SavingItself])
def test_a_class_that_chooses_what_is_saved_keeps_its_state(carts, cls):
    assert holds(lambda _, cart: cart is EMPTY, cls)


def test_a_server_without_a_store_keeps_its_state(start_supervised):
    start_supervised(horde.child_spec(name="carts"))
    assert holds(lambda _, cart: cart is EMPTY)


class WithoutInit(GenServer):
    @gen_server.request
    def get(self, state):
        return state


def test_without_init_the_key_is_the_state(carts):
    assert horde.call("carts", (WithoutInit, ("a", 1)), WithoutInit.get(), PATIENT) == ("a", 1)


def test_a_class_attribute_is_left_alone_with_a_warning(carts, monkeypatch, caplog):
    monkeypatch.setattr(Cart, "DEFAULTS", EMPTY)
    add("bob", "gin")  # only the first server logs the warning
    assert holds(lambda self, cart: cart is self.DEFAULTS)
    assert "all new servers on this node share" in caplog.text


# How ``self.kept`` is made from the state, and how it leads back to the goods.
REFERENCES = {
    "state": (lambda cart: cart, goods_of),
    "part": (goods_of, lambda kept: kept),
    "helper": (lambda cart: SimpleNamespace(carts=[cart]), lambda kept: kept.carts[0].goods),
    "method": (lambda cart: cart.goods.append, lambda kept: kept.__self__),
    "closure": (lambda cart: lambda: cart.goods, lambda kept: kept()),
}


@pytest.mark.parametrize("reads_state", [False, True])
@pytest.mark.parametrize("reference", REFERENCES)
def test_self_still_leads_to_the_state(carts, monkeypatch, caplog, reference, reads_state):
    keep, follow = REFERENCES[reference]

    def first(self):
        cart = horde.handed_over(Plain()) if reads_state else Plain()
        self.kept = keep(cart)
        return cart

    monkeypatch.setattr(Cart, "first", first)
    assert holds(lambda self, cart: follow(self.kept) is cart.goods)
    assert len([one for one in caplog.messages if "self.kept" in one]) == (not reads_state)


def test_a_constant_that_self_keeps_from_handed_over_gets_a_warning(carts, monkeypatch, caplog):
    def first(self):
        self.kept = horde.handed_over(EMPTY)
        return self.kept

    monkeypatch.setattr(Cart, "first", first)
    assert holds(lambda self, cart: self.kept is cart)
    assert "self.kept" in caplog.text


class Continuing(Cart):
    def init(self, key):
        cart = horde.handed_over(Plain())
        return Ok(cart, continue_=("fill", cart.goods))

    def handle_continue(self, step, cart):
        step[1].append("gift")
        return NoReply()


class WithTask(Cart):
    async def init(self, key):
        async def fill(goods):
            goods.append("gift")

        cart = horde.handed_over(Plain())
        self.task = asyncio.create_task(fill(cart.goods))
        return Ok(cart, continue_="wait")

    async def handle_continue(self, step, cart):
        await self.task
        return NoReply()


class WithGroup(Cart):
    async def init(self, key):
        self.group = await asyncio.TaskGroup().__aenter__()
        return Ok(self.first())


class WithExitStack(Cart):
    async def init(self, key):
        self.stack = AsyncExitStack()
        await self.stack.enter_async_context(anyio.create_task_group())
        return Ok(self.first())


@pytest.mark.parametrize("cls", [WithGroup, WithExitStack])
def test_a_task_group_on_self_is_no_reference_to_the_state(carts, caplog, cls):
    assert [add(key, "tea", cls) for key in ("ann", "bob")] == [["tea"], ["tea"]]
    assert "keeps its state" not in caplog.text


@pytest.mark.parametrize("cls", [Continuing, WithTask])
def test_work_that_init_begins_still_changes_the_state(carts, cls):
    assert add("ann", "tea", cls) == ["gift", "tea"]


# An ``init`` that calls ``handed_over`` may give its state away.

LIVE = {}
THREADS = []
RELEASED = threading.Event()


def keep(goods):
    process.receive()


def start_thread(goods):
    THREADS.append(threading.Thread(target=lambda _: RELEASED.wait(), args=(goods,)))
    THREADS[-1].start()


async def keep_async(goods):
    await asyncio.Event().wait()


def start_asyncio_task(goods):
    started = asyncio.create_task(keep_async(goods))
    asyncio.current_task().add_done_callback(lambda _: started.cancel())


PLACES = {
    "message": (Cart, lambda goods: process.send(process.self_pid(), ("fill", goods))),
    "green message": (Green, lambda goods: process.send(process.self_pid(), ("fill", goods))),
    "timer": (Green, lambda goods: process.send_after(process.self_pid(), goods, 3600)),
    "interval": (Green, lambda goods: timer.send_interval(3600, goods)),
    "process dictionary": (Green, lambda goods: process.put("goods", goods)),
    "process": (Cart, lambda goods: process.spawn_link(keep, goods)),
    "library": (Cart, lambda goods: LIVE.setdefault("callbacks", []).append(goods.append)),
    "task": (Cart, lambda goods: task.start_link(keep, goods)),
    "thread": (Cart, start_thread),
    "asyncio task": (Async, start_asyncio_task),
    "global dict": (Green, lambda goods: LIVE.update(ann=goods)),
}


@pytest.fixture(params=PLACES)
def place(request, monkeypatch):
    monkeypatch.setattr(Cart, "handle_info", lambda self, message, cart: NoReply())
    RELEASED.clear()
    yield PLACES[request.param]
    LIVE.clear()
    RELEASED.set()
    while THREADS:
        THREADS.pop().join()


def test_a_state_that_init_has_given_away_is_left_alone(carts, monkeypatch, caplog, place):
    cls, give = place
    made = []

    def first(self):
        cart = horde.handed_over() or Plain()
        made.append(cart)
        give(cart.goods)
        return cart

    monkeypatch.setattr(Cart, "first", first)
    assert add("ann", "tea", cls) == made[0].goods == ["tea"]
    assert add("bob", "gin", cls) == made[1].goods == ["gin"]
    assert "keeps its state" not in caplog.text


def test_a_state_is_copied_if_init_gives_away_something_else(carts, monkeypatch, place):
    cls, give = place

    def first(self):
        cart = horde.handed_over(EMPTY)
        give([self, process.self_pid()])
        return cart

    monkeypatch.setattr(Cart, "first", first)
    assert_apart(cls)


CURRENCIES = ["EUR"]


class Listening(Cart):
    def init(self, key):
        cart = horde.handed_over(Plain([CURRENCIES]))
        LIVE["from init"] = cart
        return Ok(cart, continue_=key)

    def handle_continue(self, key, cart):
        LIVE["from handle_continue"] = cart


def test_a_state_with_a_constant_is_copied_whole_and_handle_continue_gets_the_copy(carts):
    try:
        assert add("ann", "tea", Listening) == [["EUR"], "tea"]
        assert LIVE["from handle_continue"].goods == [["EUR"], "tea"]
        assert LIVE["from init"].goods == [["EUR"]]
    finally:
        LIVE.clear()


def test_a_template_is_copied_even_if_it_has_an_entry_for_the_key(carts, monkeypatch):
    monkeypatch.setattr(Cart, "first", lambda self: horde.handed_over(dict(EMPTY)))
    assert [add("goods", "tea"), add("bob", "gin")] == [["tea"], ["gin"]]


@pytest.mark.parametrize("cls", [Cart, Async])
def test_a_simulated_init_may_give_its_state_away(shop, monkeypatch, cls):
    made = []

    def first(self):
        cart = horde.handed_over(Plain())
        made.append(cart)
        give = start_asyncio_task if cls is Async else partial(process.spawn_link, keep)
        give(cart.goods)
        return cart

    monkeypatch.setattr(Cart, "first", first)
    assert shop(cls, store=URL).call(A, cls.add("tea")) == made[0].goods == ["tea"]
