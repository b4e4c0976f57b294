"""A new durable server gets a copy of its first state, and of any constant in a later one."""

import asyncio
import enum
import sys
import threading
from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import cache, lru_cache, partial
from types import MappingProxyType, ModuleType, SimpleNamespace
from typing import Any, NamedTuple

import anyio
import attrs
import msgspec
import pydantic
import pytest

from otpy import (
    GenServer,
    MaybeHandled,
    NoReply,
    Ok,
    Reply,
    StartError,
    gen_server,
    horde,
    process,
    task,
    timer,
)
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


class HandingOff(Cart):
    def hand_off(self, cart):
        return cart


class SavingItself(Cart):
    def load_state(self, key):
        return None

    def save_state(self, key, state, version):
        return True


@pytest.mark.parametrize("cls", [HandingOff, SavingItself])
@pytest.mark.parametrize("source", ["shallow copy", "default of handed_over"])
def test_a_class_that_chooses_what_is_saved_shares_no_constant(carts, monkeypatch, cls, source):
    monkeypatch.setattr(Cart, "first", SOURCES[source])
    assert [add("ann", "tea", cls), add("bob", "gin", cls)] == [["tea"], ["gin"]]


class Caching(Cart):
    def first(self):
        return {"goods": horde.handed_over(EMPTY["goods"]), "cache": LIVE}

    def hand_off(self, cart):
        return cart["goods"]


def test_a_part_that_hand_off_leaves_out_stays_shared(carts):
    assert_apart(Caching)
    assert holds(lambda _, cart: cart["cache"] is LIVE, Caching)


def test_a_server_without_a_store_keeps_its_state(start_supervised):
    start_supervised(horde.child_spec(name="carts"))
    assert holds(lambda _, cart: cart is EMPTY)


class WithoutInit(GenServer):
    @gen_server.request
    def get(self, state):
        return state


def test_without_init_the_key_is_the_state(carts):
    assert horde.call("carts", (WithoutInit, ("a", 1)), WithoutInit.get(), PATIENT) == ("a", 1)


def test_an_attribute_of_the_class_is_copied_like_any_constant(carts, monkeypatch):
    monkeypatch.setattr(Cart, "DEFAULTS", EMPTY)
    assert_apart()


# Constants in later states.


@pytest.mark.parametrize("bases", [(), (property,)])
def test_another_librarys_cached_property_does_no_harm(carts, monkeypatch, bases):
    monkeypatch.setattr(Cart, "rates", type("cached_property", bases, {})(), raising=False)
    assert_apart()


RESETS = {
    "whole": lambda cart: Reply(None, EMPTY),
    "shallow copy": lambda cart: Reply(None, dict(EMPTY)),
    "field": lambda cart: Reply(None, Plain(EMPTY["goods"])),
    "frozen field": lambda cart: Reply(None, Frozen(EMPTY["goods"])),
    "named tuple": lambda cart: Reply(None, Named(EMPTY["goods"])),
    "model": lambda cart: Reply(None, Model(goods=EMPTY["goods"])),
    "struct": lambda cart: Reply(None, Struct(EMPTY["goods"])),
    "attribute of the class": lambda cart: Reply(None, Cart.DEFAULTS),
    "in place": lambda cart: cart.update(EMPTY),
    "before handle_continue": lambda cart: Reply(None, EMPTY, continue_=None),
}


class Resetting(Cart):
    @gen_server.request
    def reset(self, cart, how):
        return RESETS[how](cart)

    @gen_server.request
    def refill(self, cart, goods=[]):  # noqa: B006
        cart["goods"] = goods

    def handle_continue(self, step, cart):
        cart["gift"] = True


@pytest.mark.parametrize("send", [horde.call, horde.cast])
@pytest.mark.parametrize("how", RESETS)
def test_a_constant_that_enters_a_later_state_is_copied(carts, send, how):
    for key in ("ann", "bob"):
        send("carts", (Resetting, key), Resetting.reset(how))
    assert_apart(Resetting)
    assert ({"goods": []}, Frozen([])) == (EMPTY, Cart.DEFAULTS)


class Settings:
    def __init__(self):
        self.cart = {"goods": []}

    def reload(self):
        self.__init__()


def closure_of(cart):
    return lambda: cart


@pytest.mark.parametrize(
    ("make", "read"),
    [
        (Settings, lambda settings: settings.cart),
        (lambda: MappingProxyType({"goods": []}), dict),
        (lambda: closure_of({"goods": []}), lambda get: get()),
        (lambda: cache(lambda: {"goods": []}), lambda get: get()),
        (lambda: lru_cache(lambda: Settings()), lambda get: get().cart),
    ],
    ids=["object", "read-only mapping", "closure", "cached function", "cached object"],
)
def test_so_is_a_constant_inside_another_object(carts, set_empty, monkeypatch, make, read):
    set_empty(make())
    monkeypatch.setattr(Cart, "first", lambda self: {"goods": []})
    monkeypatch.setitem(RESETS, "inside", lambda cart: Reply(None, read(EMPTY)))
    for key in ("ann", "bob"):
        horde.call("carts", (Resetting, key), Resetting.reset("inside"), PATIENT)
    assert_apart(Resetting)
    assert read(EMPTY) == {"goods": []}


def test_so_is_the_default_argument_of_a_request(carts):
    for key in ("ann", "bob"):
        horde.call("carts", (Resetting, key), Resetting.refill(), PATIENT)
    assert_apart(Resetting)


def test_so_is_a_constant_that_an_imported_function_returns(carts, monkeypatch):
    models = ModuleType("cart_models")
    exec("NOTHING = {'goods': []}\ndef nothing(): return NOTHING", vars(models))
    monkeypatch.setitem(sys.modules, "cart_models", models)
    monkeypatch.setitem(globals(), "nothing", models.nothing)
    monkeypatch.setitem(RESETS, "imported", lambda cart: Reply(None, models.nothing()))
    for key in ("ann", "bob"):
        horde.call("carts", (Resetting, key), Resetting.reset("imported"), PATIENT)
    assert_apart(Resetting)


def test_only_the_constant_is_replaced(carts):
    def put(_, cart):
        LIVE["goods"] = cart["goods"]
        cart["deep"] = [(EMPTY, NOBODY)]
        cart["same"] = EMPTY

    holds(put)
    assert holds(lambda _, cart: cart["goods"] is LIVE.pop("goods"))
    assert holds(lambda _, cart: cart["deep"][0][0] is cart["same"] is not EMPTY)
    assert holds(lambda _, cart: cart["deep"][0][1] is NOBODY)


# How ``self.kept`` is made from the state, and how it leads back to the goods.
REFERENCES = {
    "state": (lambda cart: cart, goods_of),
    "part": (goods_of, lambda kept: kept),
    "helper": (lambda cart: SimpleNamespace(carts=[cart]), lambda kept: kept.carts[0].goods),
    "method": (lambda cart: cart.goods.append, lambda kept: kept.__self__),
    "closure": (lambda cart: lambda: cart.goods, lambda kept: kept()),
}


def keeping(keep, make):
    def first(self):
        cart = make()
        self.kept = keep(cart)
        return cart

    return first


@pytest.mark.parametrize("constants", [[], [Cart.DEFAULTS]])
@pytest.mark.parametrize("reference", REFERENCES)
def test_self_may_lead_to_the_state_from_handed_over(carts, monkeypatch, reference, constants):
    keep, follow = REFERENCES[reference]
    first = keeping(keep, lambda: horde.handed_over(Plain([*constants])))
    monkeypatch.setattr(Cart, "first", first)
    assert holds(lambda self, cart: follow(self.kept) is cart.goods)
    assert holds(lambda _, cart: all(one is not Cart.DEFAULTS for one in cart.goods))


@pytest.mark.parametrize("reference", REFERENCES)
def test_a_new_server_whose_reference_would_go_stale_fails(carts, monkeypatch, reference):
    monkeypatch.setattr(Cart, "first", keeping(REFERENCES[reference][0], Plain))
    with pytest.raises(StartError, match=r"in self\.kept.*only the state parameter"):
        add("ann", "tea")
    assert horde.stored_keys("carts", Cart) == []


@pytest.mark.parametrize("make", [lambda: EMPTY, lambda: horde.handed_over(EMPTY)])
def test_so_does_one_that_keeps_a_constant_as_its_state(carts, monkeypatch, make):
    monkeypatch.setattr(Cart, "first", keeping(lambda cart: cart, make))
    with pytest.raises(StartError, match=r"self\.kept"):
        add("ann", "tea")


@pytest.mark.parametrize("cls", [Cart, HandingOff, SavingItself])
def test_so_does_one_whose_state_is_self(carts, monkeypatch, cls):
    monkeypatch.setattr(Cart, "first", lambda self: self)
    with pytest.raises(StartError, match=r"a part of it, in self\. "):
        add("ann", "tea", cls)


def test_a_saved_server_still_starts_with_such_a_class(carts, monkeypatch):
    add("ann", "tea")
    horde.stop("carts", (Cart, "ann"))
    monkeypatch.setattr(Cart, "first", keeping(goods_of, Plain))
    assert add("ann", "gin") == ["tea", "gin"]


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
