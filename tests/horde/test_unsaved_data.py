"""Data that a durable server puts on ``self`` or on a class is refused, or named in the log."""

import asyncio
import itertools
import threading
from collections import Counter, defaultdict, deque
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import timedelta
from decimal import Decimal
from functools import cached_property, wraps
from types import SimpleNamespace
from typing import ClassVar, NamedTuple

import attrs
import msgspec
import pydantic
import pytest

from otpy import GenServer, NoReply, Ok, OtpyError, Reply, Stop, gen_server, horde, process
from otpy.horde._key import picture, unsaved_data
from otpy.testing import eventually

# ruff: noqa: RUF012 - these classes make that mistake on purpose

PATIENT = 60.0  # seconds; for a busy machine
EVENTS = []
ROWS = {}


class Note:
    def __init__(self):
        self.lines = []


class Slotted:
    __slots__ = ("text",)


class Settings(pydantic.BaseModel):
    limit: int = 1


class Client:
    token = None

    def refresh(self):
        self.token = repr(object())


@dataclass
class DataClient:
    calls: int = 0

    def get(self):
        self.calls += 1


class Cart(GenServer):
    __slots__ = ("slot",)
    transient = ["cache", "__hits"]
    notes = []
    by_owner = {"ann": []}
    tags = set()
    count = 0
    numbers = itertools.count()
    shared: ClassVar[list] = []
    SEEN = []

    def init(self, key):
        self.key = key
        self.codes = []
        self.deep = {"a": [{"b": (set(),)}]}
        self.tally = Counter()
        self.ids = itertools.count(1)
        self.recent = deque([1], 1)
        self.groups = defaultdict(list)
        self.note = Note()
        self.slotted = Slotted()
        self.settings = Settings()
        self.holder = SimpleNamespace(lock=threading.Lock(), uses=0)
        self.client = Client()
        self.data_client = DataClient()
        self.connection = threading.Lock()
        self.cache = {}
        self.events = EVENTS
        return Ok([])

    @cached_property
    def rates(self):
        return {"eur": 1}

    def act(self, items, work):
        items.append("tea")
        return WORK[work](self, items)

    @gen_server.request(raises=ValueError)
    def run(self, items, work):
        return self.act(items, work)

    @gen_server.request(read_only=True)
    def look(self, items):
        return items, self.codes, self.notes

    def handle_call(self, work, from_, items):
        return Reply(self.act(items, work))

    def handle_cast(self, work, items):
        self.act(items, work)

    handle_info = handle_cast

    def handle_alarm(self, items):
        self.act(items, "append")

    def handle_continue(self, step, items):
        self.codes.append(step)


class Green(Cart, green=True):
    pass


class Async(Cart):
    @gen_server.request
    async def run(self, items, work):
        await asyncio.sleep(0)
        return self.act(items, work)


class HandingOff(Cart):
    def init(self, key):
        super().init(key)
        return Ok(horde.handed_over([]))

    def hand_off(self, items):
        return items


class SavingItself(Cart):
    def load_state(self, key):
        return ROWS.get(key)

    def save_state(self, key, items, version):
        ROWS[key] = [*items], version
        self.version = version
        return True


def then(*results):
    return results[-1]


def fail(self, items):
    self.codes.append(1)
    raise ValueError


# By the name of each piece of work: the place that it changes, and its code.
MISTAKES = {
    "new": ("self.coupon", lambda self, _: setattr(self, "coupon", "TEN")),
    "decimal": ("self.total", lambda self, _: setattr(self, "total", Decimal(1))),
    "instance": ("self.other", lambda self, _: setattr(self, "other", SimpleNamespace(a=1))),
    "cleared": ("self.key", lambda self, _: setattr(self, "key", None)),
    "deleted": ("self.key", lambda self, _: delattr(self, "key")),
    "slot": ("self.slot", lambda self, _: setattr(self, "slot", 1)),
    "append": ("self.codes", lambda self, _: self.codes.append("TEN")),
    "deep": ("self.deep", lambda self, _: self.deep["a"][0]["b"][0].add(1)),
    "counter": ("self.tally", lambda self, _: self.tally.update("a")),
    "next id": ("self.ids", lambda self, _: next(self.ids)),
    "same length": ("self.recent", lambda self, _: self.recent.append(2)),
    "plain": ("self.note", lambda self, _: self.note.lines.append(1)),
    "slotted": ("self.slotted", lambda self, _: setattr(self.slotted, "text", "a")),
    "model": ("self.settings", lambda self, _: setattr(self.settings, "limit", 2)),
    "beside a lock": ("self.holder", lambda self, _: setattr(self.holder, "uses", 1)),
    "expected error": ("self.codes", fail),
    "stop": ("self.codes", lambda self, _: then(self.codes.append(1), Stop("normal", reply=1))),
    "continue": ("self.codes", lambda self, _: then(self.codes.append(1), Reply(1, continue_=1))),
    "class list": ("Cart.notes", lambda self, _: self.notes.append("secret")),
    "class dict": ("Cart.by_owner", lambda self, _: self.by_owner["ann"].append("secret")),
    "class set": ("Cart.tags", lambda self, _: self.tags.add("secret")),
    "class number": ("Cart.count", lambda self, _: setattr(Cart, "count", 1)),
    "class id": ("Cart.numbers", lambda self, _: next(self.numbers)),
    "class new": ("Cart.last", lambda self, _: setattr(Cart, "last", "secret")),
}
HARMLESS = {
    "transient": lambda self, _: self.cache.update({len(self.cache): 1}),
    "private": lambda self, items: setattr(self, "_Cart__hits", len(items)),
    "cached_property": lambda self, items: self.rates.update(usd=len(items)),
    "ClassVar": lambda self, _: self.shared.append(1),
    "capitals": lambda self, _: self.SEEN.append(1),
    "global": lambda self, _: self.events.append(1),
    "client": lambda self, _: self.client.refresh(),
    "data client": lambda self, _: self.data_client.get(),
    "new client": lambda self, _: setattr(self, "other", Client()),
    "closed": lambda self, _: setattr(self, "connection", None),
    "equal": lambda self, _: setattr(self, "deep", {"a": [{"b": (set(),)}]}),
    "empty group": lambda self, items: self.groups[len(items)],
    "pid": lambda self, _: self.codes.append((process.self_pid(), "a name")),
    "by reference": lambda self, _: self.deep.update({process.make_ref(): "a name"}),
    "the state": lambda self, items: setattr(self, "items", items),
    "handle_continue": lambda self, _: Reply(None, continue_="step"),
}
WORK = {
    **{name: work for name, (_, work) in MISTAKES.items()},
    **HARMLESS,
    "own pid": lambda self, _: process.self_pid(),
    "nothing": lambda self, _: None,
    "alarm": lambda self, _: horde.set_alarm(timedelta(0)),
    "task": lambda self, _: horde.start_task(str, "append", then=Cart.run),
    "tell": lambda self, _: horde.tell("carts", (Cart, "bob"), Cart.run("append")),
    "effects": lambda self, _: (horde.start_task(record), self.codes.append(1)),
    "crash": lambda self, _: (self.notes.append("secret"), 1 / 0),
}


def record():
    EVENTS.append("task")


@pytest.fixture
def start(start_supervised, tmp_path):
    EVENTS.clear()
    ROWS.clear()
    url = f"sqlite:///{tmp_path}/carts.db"
    return lambda **options: start_supervised(horde.child_spec(name="carts", store=url, **options))


@pytest.fixture
def carts(start):
    start()


def call(request, cls=Cart, key="ann", **options):
    return horde.call("carts", (cls, key), request, PATIENT, **options)


def saved(cls=Cart, key="ann"):
    horde.stop("carts", (cls, key))
    return call(cls.look(), cls, key)[0]


def assert_class_is_clean():
    assert (Cart.notes, Cart.by_owner, Cart.tags, Cart.count) == ([], {"ann": []}, set(), 0)
    assert not hasattr(Cart, "last")


@pytest.mark.parametrize("work", MISTAKES)
def test_a_call_that_changes_unsaved_data_fails_and_leaves_nothing(carts, work):
    call(Cart.run("nothing"))
    advice = "ClassVar" if work.startswith("class") else "transient"
    for _ in range(2):
        with pytest.raises(OtpyError, match=f"{MISTAKES[work][0]} has changed in run.*{advice}"):
            call(Cart.run(work))
    assert call(Cart.look()) == (["tea"], [], [])
    assert_class_is_clean()
    assert saved() == ["tea"]


@pytest.mark.parametrize("options", [{}, {"save_interval": 3600}])
@pytest.mark.parametrize("cls", [Cart, Green, Async, HandingOff])
def test_each_kind_of_server_refuses_and_keeps_its_earlier_changes(start, cls, options):
    start(**options)
    call(cls.run("nothing"), cls)
    for request in (cls.run("append"), cls.run("class list"), "append"):
        with pytest.raises(OtpyError, match="is not saved"):
            call(request, cls)
    assert call(cls.look(), cls) == (["tea"], [], [])


def test_save_state_may_keep_notes_on_self_but_a_call_may_not(carts):
    for _ in range(2):
        call(Cart.run("nothing"), SavingItself)
    with pytest.raises(OtpyError, match=r"self\.codes"):
        call(Cart.run("append"), SavingItself)
    assert saved(SavingItself) == ["tea", "tea"]


def test_a_call_is_not_refused_if_that_would_lose_confirmed_changes(start, caplog):
    start(save_interval=3600)
    call(Cart.run("nothing"), SavingItself)
    call(Cart.run("append"), SavingItself)
    assert saved(SavingItself) == ["tea", "tea"]
    assert "self.codes has changed in run" in caplog.text


def test_a_refused_call_starts_no_task_and_leaves_no_receipt(carts):
    for _ in range(2):
        with pytest.raises(OtpyError, match=r"self\.codes"):
            call(Cart.run("effects"), request_id=1)
    assert saved() == []
    assert EVENTS == []


def test_a_crash_leaves_nothing_on_the_class(carts):
    with pytest.raises(OtpyError, match="ZeroDivisionError"):
        call(Cart.run("crash"))
    assert_class_is_clean()


@pytest.mark.parametrize("work", HARMLESS)
def test_what_is_no_data_or_is_exempt_may_change(carts, caplog, work):
    for _ in range(3):
        call(Cart.run(work))
    assert saved() == ["tea"] * 3
    assert caplog.messages == []


def send(message):
    process.send(call(Cart.run("own pid")), message)


OTHERS = {
    "cast": (lambda: horde.cast("carts", (Cart, "ann"), Cart.run("append")), "run", "ann", 1),
    "plain cast": (lambda: horde.cast("carts", (Cart, "ann"), "append"), "handle_cast", "ann", 1),
    "info": (lambda: send("append"), "handle_info", "ann", 2),
    "alarm": (lambda: call(Cart.run("alarm")), "handle_alarm", "ann", 2),
    "task": (lambda: call(Cart.run("task")), "run", "ann", 2),
    "tell": (lambda: call(Cart.run("tell")), "run", "bob", 1),
}


@pytest.mark.parametrize("message", OTHERS)
def test_after_another_message_the_state_is_saved_and_an_error_is_logged(carts, caplog, message):
    cause, callback, key, count = OTHERS[message]
    cause()
    eventually(lambda: call(Cart.look(), key=key)[1] == ["TEN"], timeout=PATIENT)
    assert saved(key=key) == ["tea"] * count
    (entry,) = caplog.records
    assert entry.levelname == "ERROR"
    assert f"self.codes has changed in {callback}" in entry.message


def test_a_cast_leaves_nothing_on_the_class_and_is_logged_once(carts, caplog):
    for _ in range(2):
        horde.cast("carts", (Cart, "ann"), Cart.run("class list"))
    eventually(lambda: call(Cart.look()) == (["tea", "tea"], [], []), timeout=PATIENT)
    assert ["Cart.notes" in line for line in caplog.messages] == [True]


# Callbacks that run at the same time.


class Gate:
    def __init__(self):
        self.reached = threading.Event()
        self.opened = threading.Event()

    def wait(self):
        self.reached.set()
        assert self.opened.wait(PATIENT)


@pytest.fixture
def held(monkeypatch):
    """Begin Ann's call, which does some work and then waits. The result lets it go on."""
    gate = Gate()

    def held(work, cls=Cart):
        monkeypatch.setitem(WORK, "held", lambda *both: (WORK[work](*both), gate.wait()))
        future = pool.submit(call, Cart.run("held"), cls)
        assert gate.reached.wait(PATIENT)
        return lambda: then(gate.opened.set(), future.result(PATIENT))

    with ThreadPoolExecutor(1) as pool:
        yield held
        gate.opened.set()


def test_a_change_of_the_class_reaches_no_call_that_runs_beside_it(carts, held):
    finish = held("class list")
    with pytest.raises(OtpyError, match=r"Cart\.notes"):
        call(Cart.look(), key="bob")
    assert call(Cart.look(), key="bob") == ([], [], [])
    with pytest.raises(OtpyError, match=r"Cart\.notes"):
        finish()


GATES = []


def audited(method):
    @wraps(method)
    def wrapper(self, items):
        self.prices["audit"] = 0
        return method(self, items)

    return wrapper


def discount(prices):
    prices["tea"] = 0


class Priced(GenServer):
    prices = {"tea": 1}
    shelves = [{"tea": 1}]
    rate = 1

    def init(self, key):
        self.alias = self.prices if key == "alias" else None
        return Ok([])

    @gen_server.request
    def add(self, items):
        GATES.pop().wait()
        items.append(sum(self.price_of(one) for one in sorted(self.prices)) * self.rate)
        return items

    def price_of(self, item):
        return self.prices.get(item) or Priced.prices[item]

    @gen_server.request
    def assign(self, items):
        type(self).rate += 1

    @gen_server.request
    def store(self, items):
        prices = self.prices
        prices["tea"] = 0

    @gen_server.request
    def use_method(self, items):
        Priced.prices.update(tea=0)

    @gen_server.request
    def use_helper(self, items):
        discount(self.prices)

    @gen_server.request
    def use_getter(self, items):
        self.table().clear()

    def table(self):
        return self.prices

    @gen_server.request
    def use_loop(self, items):
        for table in (self.prices,):
            table.clear()

    @gen_server.request
    def go_deep(self, items):
        for shelf in self.shelves:
            shelf["tea"] = 0

    @gen_server.request
    def use_alias(self, items):
        self.alias["tea"] = 0

    @gen_server.request
    @audited
    def use_decorator(self, items):
        pass


def test_what_other_code_changes_on_the_class_during_a_call_stays(carts, monkeypatch):
    monkeypatch.setattr(Priced, "prices", {"tea": 1})
    monkeypatch.setattr(Priced, "shelves", [{"tea": 1}])
    GATES.append(gate := Gate())
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(call, Priced.add(), Priced)
        assert gate.reached.wait(PATIENT)
        Priced.prices["tea"] = Priced.shelves[0]["tea"] = 2
        monkeypatch.setattr(Priced, "rate", 3)
        gate.opened.set()
        assert future.result(PATIENT) == [6]
    assert (Priced.prices, Priced.shelves, Priced.rate) == ({"tea": 2}, [{"tea": 2}], 3)


@pytest.mark.parametrize("method", sorted(Priced._otpy_methods.keys() - {"add"}))
def test_a_call_that_changes_the_class_is_not_taken_for_a_reader(carts, method):
    with pytest.raises(OtpyError, match=rf"Priced\.\w+ has changed in {method}"):
        call(getattr(Priced, method)(), Priced, "alias" if method == "use_alias" else "ann")
    assert (Priced.prices, Priced.shelves, Priced.rate) == ({"tea": 1}, [{"tea": 1}], 1)


class Registering(Cart):
    started = 0
    live = {}

    def init(self, key):
        Registering.started += 1
        super().init(key)
        return Ok([], continue_=key)

    def handle_continue(self, key, items):
        self.live[key] = self.items = items

    def terminate(self, reason, items):
        Registering.started -= 1


def test_the_start_and_end_of_one_server_fail_no_call_of_another(carts, held, caplog):
    finish = held("nothing", Registering)
    call(Cart.run("nothing"), Registering, "bob")
    gen_server.stop(call(Cart.run("own pid"), Registering, "eve"))
    finish()
    assert Registering.started == 2
    assert Registering.live == {"ann": ["tea"], "bob": ["tea"], "eve": ["tea"]}
    assert caplog.messages == []


def test_what_other_code_changes_between_messages_fails_no_call(carts, monkeypatch):
    monkeypatch.setitem(WORK, "leak", lambda self, _: EVENTS.append(self))
    call(Cart.run("leak"))
    EVENTS[0].codes.append("refreshed")
    monkeypatch.setattr(Cart, "notes", ["news"])
    assert call(Cart.look()) == (["tea"], ["refreshed"], ["news"])


class Waiting(Cart):
    def handle_call(self, name, from_, items):
        self.groups[name].append((from_, 5))
        process.send(process.self_pid(), name)
        return NoReply()

    def handle_info(self, name, items):
        for from_, number in self.groups.pop(name):
            gen_server.reply(from_, number)


def test_callers_may_wait_on_self(carts, caplog):
    assert [call("a", Waiting), call("b", Waiting)] == [5, 5]
    assert caplog.messages == []


# Attributes that are saved after all.


class Aliasing(Cart):
    def init(self, key):
        super().init(key)
        self.codes = horde.handed_over([])
        return Ok(self.codes)


def test_an_attribute_may_lead_into_the_state_until_that_is_replaced(carts, monkeypatch):
    monkeypatch.setitem(WORK, "reset", lambda self, items: Reply(None, [*items]))
    call(Cart.run("append"), Aliasing)
    assert saved(Aliasing) == ["tea", "TEN"]
    call(Cart.run("reset"), Aliasing)
    with pytest.raises(OtpyError, match=r"self\.codes"):
        call(Cart.run("append"), Aliasing)


class SavingCodes(Cart):
    def init(self, key):
        super().init(key)
        self.codes = horde.handed_over([])
        return Ok([])

    def hand_off(self, items):
        return self.sorted_codes()

    def sorted_codes(self):
        return sorted(self.codes)


class SavingAll(SavingCodes):
    def hand_off(self, items):
        return vars(self)["codes"]


@pytest.mark.parametrize("cls", [SavingCodes, SavingAll])
def test_an_attribute_that_hand_off_reads_is_saved(carts, cls):
    call(Cart.run("append"), cls)
    horde.stop("carts", (cls, "ann"))
    assert call(Cart.look(), cls)[1] == ["TEN"]


def test_an_attribute_that_hand_off_leaves_out_is_refused(carts):
    with pytest.raises(OtpyError, match=r"self\.coupon"):
        call(Cart.run("new"), SavingCodes)


# Large data.


class Large(Cart):
    def init(self, key):
        self.prices = dict.fromkeys(range(key), 1)
        return super().init(key)

    @gen_server.request
    def set_price(self, items, number):
        self.prices[number] = 2


@pytest.mark.parametrize(("size", "number"), [(5_000, 7), (100_000, -1)])
def test_a_change_of_large_data_is_refused_each_time(carts, size, number):
    for _ in range(2):
        with pytest.raises(OtpyError, match=r"self\.prices"):
            call(Large.set_price(number), Large, size)


def test_large_data_is_compared_only_in_the_first_requests(carts, monkeypatch):
    sizes = []
    is_current = picture.Picture.is_current
    monkeypatch.setattr(
        picture.Picture, "is_current", lambda self: sizes.append(self.size) or is_current(self)
    )
    for _ in range(12):
        call(Cart.look(), Large, 5_000)
    assert max(sizes) > 5_000
    sizes.clear()
    call(Cart.look(), Large, 5_000)
    assert max(sizes) < 2 * unsaved_data.QUICK_ITEMS


# The classes in a state.


@dataclass
class Basket:
    owner: str = ""
    items = []
    labels = {"new": "New"}


class Tagged:
    items = []


@dataclass(slots=True)
class Inheriting(Tagged):
    count: int = 0


class Struct(msgspec.Struct):
    items = []


@attrs.define
class Defined:
    items = []


class Row(NamedTuple):
    count: int = 0
    items = []


@dataclass
class Declared:
    items: ClassVar[list] = []
    own: list = field(default_factory=list)


class Baskets(GenServer):
    def init(self, key):
        return Ok({})

    @gen_server.request
    def add(self, baskets, cls, item, is_kept=True):
        basket = baskets.setdefault("first", [cls()])[0] if is_kept else cls()
        basket.items.append(item)
        return [*basket.items]

    @gen_server.request
    def label(self, baskets):
        return baskets.setdefault("read", Basket()).labels["new"]


@pytest.mark.parametrize("cls", [Basket, Inheriting, Struct, Defined, Row])
def test_a_list_on_a_class_in_the_state_is_refused_even_in_the_first_call(carts, cls):
    with pytest.raises(OtpyError, match=r"\.items has changed in add.*default_factory"):
        call(Baskets.add(cls, "ring"), Baskets)
    assert cls.items == []


class SavingPlain(SavingItself):
    def init(self, key):
        return Ok(Tagged())

    def save_state(self, key, tagged, version):
        return True

    @gen_server.request
    def add(self, tagged, item):
        tagged.items.append(item)


def test_a_list_on_the_plain_class_of_a_state_is_refused(carts):
    with pytest.raises(OtpyError, match=r"Tagged\.items"):
        call(SavingPlain.add("ring"), SavingPlain)
    assert Tagged.items == []


def test_a_class_attribute_may_be_read_declared_or_outside_the_state(carts, monkeypatch):
    monkeypatch.setattr(Declared, "items", [])
    monkeypatch.setattr(Defined, "items", [])
    assert call(Baskets.label(), Baskets) == "New"
    assert call(Baskets.add(Declared, "ring"), Baskets) == ["ring"]
    assert call(Baskets.add(Defined, "ring", is_kept=False), Baskets) == ["ring"]
    assert Defined.items == ["ring"]


def test_a_server_without_a_store_is_not_checked(start_supervised):
    start_supervised(horde.child_spec(name="carts"))
    call(Cart.run("append"))
    assert call(Cart.look())[1] == ["TEN"]
