"""A stored key changes its state, and lets another process answer the call."""

import pytest

from otpy import MaybeHandled, NoReply, gen_server, horde, process, task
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
