"""A thread's message to a green key may still be on its way to the scheduler when the key stops."""

import threading

import pytest

from otpy import GenServer, MaybeHandled, NoReply, Ok, Stop, gen_server, horde, process

PATIENCE = 60.0  # seconds


def charge(server, caller, may_begin, has_replied, tells_key):
    gen_server.cast(server, Order.close())
    assert may_begin.wait(PATIENCE)
    if tells_key:
        gen_server.cast(server, Order.charged())
    gen_server.reply(caller, "paid")
    has_replied.set()


class Order(GenServer, green=True):
    def init(self, key):
        self.events = threading.Event(), threading.Event()
        return Ok([])

    @gen_server.request
    def pay(self, payments, tells_key):
        process.spawn(charge, process.self_pid(), gen_server.caller(), *self.events, tells_key)
        return NoReply()

    @gen_server.request
    def close(self, payments):
        may_begin, has_replied = self.events
        may_begin.set()
        assert has_replied.wait(PATIENCE)  # this keeps the scheduler from taking the messages
        return Stop("normal")

    @gen_server.request
    def charged(self, payments):
        payments.append("paid")


@pytest.fixture(autouse=True)
def shop(start_supervised, tmp_path):
    start_supervised(horde.child_spec(name="shop", store=tmp_path / "shop.db"))


def test_a_reply_does_not_confirm_a_message_that_the_key_never_got():
    with pytest.raises(MaybeHandled, match="normal"):
        horde.call("shop", (Order, 1), Order.pay(True), PATIENCE)


def test_a_reply_without_such_a_message_is_sent():
    assert horde.call("shop", (Order, 1), Order.pay(False), PATIENCE) == "paid"
