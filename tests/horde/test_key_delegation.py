"""A stored key changes its state, and lets another process answer the call."""

import pytest

from otpy import Down, MaybeHandled, NoReply, gen_server, horde, process, task
from otpy.gen_server import request
from tests.horde.carts import Store
from tests.horde.key_shop import A
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL, AsyncBasket, Basket, stored
from tests.horde.stored_shop import batches as batches

pytestmark = pytest.mark.usefixtures("batches")


def confirm(caller, delay):
    process.flag(trap_exit=True)
    process.sleep(delay)
    gen_server.reply(caller, ["done"])


class Delegating(Basket):
    @request
    def order(self, items, item, delay=0.0):
        items.append(item)
        task.start_link(confirm, gen_server.caller(), delay)
        return NoReply()

    @request
    def forward(self, items, item):
        items.append(item)
        horde.cast("carts", (type(self), "bob"), Delegating.answer(gen_server.caller()))
        return NoReply()

    @request
    def answer(self, items, caller):
        gen_server.reply(caller, ["done"])


class OnThread(Delegating, green=False):
    pass


class Async(Delegating, AsyncBasket):
    pass


class SlowToEnd(Delegating):
    def terminate(self, reason, items):
        process.sleep(2)


every_kind = pytest.mark.parametrize("cls", [Delegating, OnThread, Async])
each_delegate = pytest.mark.parametrize("ask", [Delegating.order, Delegating.forward])


def opened(shop, cls, **options):
    s = shop(cls, store=URL, hosts="a", **options)
    s.call(A, "pid", "bob")
    return s, s.call(A, "pid")


def stop_soon(s):
    s.sim.let_pass(0.1)
    s.sim.call(A, process.spawn, lambda: horde.stop("carts", (s.cls, "ann")))


@every_kind
@each_delegate
def test_the_reply_waits_for_the_save_and_the_key_then_becomes_idle(shop, cls, ask):
    s, pid = opened(shop, cls, idle_timeout=5)
    assert (s.call(A, ask("tea")), stored(s)) == (["done"], {"ann": ["tea"]})
    s.sim.let_pass(11)
    assert not s.sim.call(A, process.alive, pid)


@every_kind
@each_delegate
def test_a_change_that_is_lost_in_an_outage_is_not_confirmed(shop, cls, ask):
    s, pid = opened(shop, cls)
    Store.is_away = True
    call = s.begin(A, ask("tea"))
    s.sim.let_pass(1)
    s.sim.call(A, process.exit, pid, "kill")
    assert isinstance(s.outcome(call), MaybeHandled)


def test_a_task_that_outlives_a_killed_key_confirms_nothing(shop):
    s, pid = opened(shop, Delegating)
    Store.is_away = True
    call = s.begin(A, Delegating.order("tea", 1.0))
    s.sim.let_pass(0.5)
    s.sim.call(A, process.exit, pid, "kill")
    assert isinstance(s.outcome(call), MaybeHandled)


@pytest.mark.parametrize("delay", [0.5, 2.0], ids=["in the last save", "in terminate"])
def test_a_stopping_key_passes_the_reply_on_after_its_last_save(shop, delay):
    s, _ = opened(shop, SlowToEnd)
    Store.is_away = True
    call = s.begin(A, Delegating.order("tea", delay))
    stop_soon(s)
    s.sim.let_pass(0.8)
    Store.is_away = False
    assert (s.outcome(call), stored(s)) == (["done"], {"ann": ["tea"]})


@pytest.mark.parametrize("delay", [0.5, 4.0], ids=["in the last save", "in terminate"])
def test_a_stopping_key_drops_the_reply_if_its_last_save_fails(shop, delay):
    s, _ = opened(shop, SlowToEnd)
    Store.is_away = True
    call = s.begin(A, Delegating.order("tea", delay))
    stop_soon(s)
    assert isinstance(s.outcome(call), MaybeHandled)


def test_with_a_save_interval_the_reply_does_not_wait(shop):
    s, _ = opened(shop, Delegating, save_interval=60)
    assert (s.call(A, Delegating.forward("tea")), stored(s)) == (["done"], {})


# A task tells its key the result, and then answers the caller.

WAYS = {
    "cast": lambda key, pid: gen_server.cast(pid, "paid"),
    "send": lambda key, pid: process.send(pid, "paid"),
    "horde.cast": lambda key, pid: horde.cast("carts", key, "paid"),
    "subtask": lambda key, pid: task.await_(task.async_(gen_server.cast, pid, "paid")),
}


def charge(way, key, pid, caller):
    process.sleep(1.0)
    if way is not None:
        WAYS[way](key, pid)
    gen_server.reply(caller, "paid")


class Paying(Basket):
    tasks = ()

    @request
    def pay(self, items, way):
        key = type(self), self.key
        self.tasks += (task.start_link(charge, way, key, process.self_pid(), gen_server.caller()),)
        return NoReply()

    def handle_info(self, message, items):
        items.append(message)

    def terminate(self, reason, items):
        process.send_after(process.self_pid(), "no message of a task", 0.01)
        for ref in map(process.monitor, self.tasks):
            process.receive(Down, where=lambda down, ref=ref: down.ref == ref)


class PayingOnThread(Paying, green=False):
    pass


class Discarding(Paying):
    def terminate(self, reason, items):
        process.receive(str, timeout=3.0)
        super().terminate(reason, items)


@pytest.mark.parametrize("way", WAYS)
def test_the_reply_of_a_task_waits_for_the_save_of_its_earlier_message(shop, way):
    s, _ = opened(shop, Paying)
    call = s.begin(A, Paying.pay(way))
    s.sim.let_pass(0.5)
    s.begin(A, ("slow", 1.0, 1))  # both arrive while the key is busy
    s.sim.let_pass(1.01)
    Store.is_away = True  # after the save of that request has begun
    s.sim.let_pass(1.0)
    assert call == []
    Store.is_away = False
    assert (s.outcome(call), stored(s)) == ("paid", {"ann": [1, "paid"]})


@pytest.mark.parametrize("way", WAYS)
def test_the_reply_does_not_overtake_the_message_to_an_idle_key(shop, way):
    s, _ = opened(shop, Paying)
    assert (s.call(A, Paying.pay(way)), stored(s)) == ("paid", {"ann": ["paid"]})


@pytest.mark.parametrize(
    ("cls", "way"), [*((Paying, x) for x in WAYS), (PayingOnThread, "cast"), (Discarding, "send")]
)
@pytest.mark.parametrize("end", ["stop", "deploy", "deploy while busy"])
def test_in_a_stop_only_a_task_that_has_sent_nothing_gets_its_reply_out(shop, cls, way, end):
    s = shop(cls, store=URL)
    home, other, _ = s.places()
    telling = s.begin(other, Paying.pay(way))
    s.sim.let_pass(0.1)
    silent = s.begin(other, Paying.pay(None))
    s.sim.let_pass(0.1)
    if end == "deploy while busy":
        s.begin(other, ("slow", 2.0, 1))
        s.sim.let_pass(0.1)
    stop_soon(s) if end == "stop" else s.stop_node(home)
    assert (type(s.outcome(telling)), s.outcome(silent)) == (MaybeHandled, "paid")


def test_a_message_from_before_a_stop_holds_the_reply_back(shop):
    s, _ = opened(shop, Discarding)
    call = s.begin(A, Paying.pay("send"))
    s.sim.let_pass(0.1)
    s.begin(A, ("slow", 2.0, 1))
    stop_soon(s)
    assert isinstance(s.outcome(call), MaybeHandled)


class Closing(Basket):
    @request
    def wait(self, items, more):
        self.last = gen_server.caller(), more
        return NoReply()

    def terminate(self, reason, items):
        caller, more = self.last
        items += more
        gen_server.reply(caller, items)


class AsyncClosing(Closing, AsyncBasket):
    async def hand_off(self, items):
        return items

    async def terminate(self, reason, items):
        super().terminate(reason, items)


@pytest.mark.parametrize("cls", [Closing, AsyncClosing])
@pytest.mark.parametrize(("more", "kind"), [([], list), (["unsaved"], MaybeHandled)])
def test_terminate_answers_only_while_the_state_is_as_saved(shop, cls, more, kind):
    s = shop(cls, store=URL)
    call = s.begin(A, Closing.wait(more))
    stop_soon(s)
    assert type(s.outcome(call)) is kind
