"""A callback that cannot work refuses its class, and ``save_state`` needs a horde."""

from functools import wraps

import pytest

import otpy
from otpy import (
    BadArgument,
    CallExit,
    GenServer,
    GenStage,
    GenStatem,
    Ok,
    Reply,
    StartError,
    gen_server,
    horde,
)
from otpy.gen_server import request


def swapped(self, state, message):
    pass


async def swapped_async(self, state, message, /):
    pass


@pytest.mark.parametrize("name", ["handle_info", "handle_cast", "handle_continue", "terminate"])
@pytest.mark.parametrize("callback", [swapped, swapped_async, wraps(swapped)(lambda *_: None)])
def test_a_callback_that_takes_the_state_first_is_refused(name, callback):
    with pytest.raises(BadArgument, match=rf"Shop.{name}.*write {name}\(self, \w+, state\)"):
        type("Shop", (GenServer,), {name: callback})


@pytest.mark.parametrize(
    ("base", "name", "callback"),
    [
        (GenServer, "handle_call", lambda self, state, request, from_: None),
        (GenServer, "handle_call", lambda self, request, state, from_: None),
        (GenServer, "handle_call", lambda self, from_, request, cart: None),
        (GenStage, "handle_demand", lambda self, state, demand: None),
        (GenStatem, "handle_event", lambda self, kind, content, data, state: None),
    ],
)
def test_so_are_other_swaps_also_in_a_mixin(base, name, callback):
    with pytest.raises(BadArgument, match="has swapped its parameters"):
        type("Shop", (type("Mixin", (), {name: callback}), base), {})


@pytest.mark.parametrize(
    ("name", "callback"),
    [
        ("handle_info", lambda self, cart, message: None),
        ("handle_cast", lambda self, cart, msg: None),
        ("handle_call", lambda self, request, cart, from_: None),
        ("terminate", lambda self, cart, reason: None),
    ],
)
def test_so_is_a_swap_with_the_name_that_the_requests_give_the_state(name, callback):
    with pytest.raises(BadArgument, match="has swapped its parameters"):
        type("Shop", (GenServer,), {name: callback, "get": request(lambda self, cart: cart)})


@pytest.mark.parametrize(
    ("get", "callback"),
    [
        (lambda self, message: message, lambda self, new, message: None),
        (lambda self, text: text, lambda self, new, message: None),
        (lambda self, price: price, lambda self, price, previous: None),
    ],
)
def test_a_state_may_be_named_like_a_message(get, callback):
    type("Board", (GenServer,), {"handle_cast": callback, "get": request(get)})


@pytest.mark.parametrize(
    ("name", "callback"),
    [
        ("handle_cast", lambda self, message, state: None),
        ("handle_cast", lambda self, state, old_state: None),
        ("handle_cast", lambda *args: None),
        ("handle_cast", staticmethod(lambda message, state, more=None: None)),
        ("handle_cast", None),
        ("ship", request(lambda self, order, city, state: None)),
        ("move", request(lambda self, order, state: None)),
    ],
)
def test_other_callbacks_are_accepted(name, callback):
    type("Shop", (GenServer,), {name: callback})


def listing(self, items):
    yield from items


async def streaming(self, items):
    yield items


def clearing(self, items):
    return otpy.Ok([]) if items else None


@pytest.mark.parametrize(
    ("method", "text"),
    [(listing, "a generator"), (streaming, "a generator"), (clearing, "only for init")],
)
def test_a_request_that_yields_or_returns_ok_refuses_its_class(method, text):
    with pytest.raises(BadArgument, match=rf"Cart.go .*{text}"):
        type("Cart", (GenServer,), {"go": request(method)})


def test_so_does_such_a_callback():
    with pytest.raises(BadArgument, match=r"Return NoReply\(new_state\)"):
        type("Cart", (GenServer,), {"handle_cast": lambda self, message, items: Ok([])})


def adding(self, total, more):
    Reply("added", total + more)


async def closing(self, total, more):
    if more:
        return Reply(total)
    otpy.Stop("normal")


@pytest.mark.parametrize(("method", "result"), [(adding, "Reply"), (closing, "Stop")])
def test_a_result_without_return_refuses_its_class(method, result):
    with pytest.raises(BadArgument, match=rf"Cart.go builds {result}.* line \d+.*Put return"):
        type("Cart", (GenServer,), {"go": request(method)})


@pytest.mark.parametrize(("name", "method"), [("Ok", clearing), ("Stop", closing)])
def test_a_result_is_known_before_its_first_use_has_imported_it(name, method, monkeypatch):
    monkeypatch.delitem(vars(otpy), name, raising=False)
    with pytest.raises(BadArgument, match=rf"Cart.go .* {name}"):
        type("Cart", (GenServer,), {"go": request(method)})


class Cart(GenServer):
    @request
    def run(self, items, function):
        return function(self, items)

    @request
    async def run_later(self, items, function):
        return function(self, items)

    @request
    def wrap(self, items):
        return Reply(Ok(items))


@pytest.mark.parametrize("method", [Cart.run, Cart.run_later])
@pytest.mark.parametrize("helper", [listing, streaming, clearing])
def test_such_a_result_of_a_helper_crashes_the_server(start_supervised, method, helper):
    pid = start_supervised((Cart, [1]))
    assert gen_server.call(pid, Cart.wrap()) == Ok([1])
    with pytest.raises(CallExit, match=r"returns (a generator|Ok)"):
        gen_server.call(pid, method(helper))


class Saved(Cart):
    def load_state(self, key):
        return None

    def save_state(self, key, items, version):
        return True


def test_save_state_needs_the_server_of_a_key(start_supervised):
    with pytest.raises(BadArgument, match=r"horde.call\(horde, \(Saved, key\)"):
        gen_server.start(Saved, 1)
    start_supervised(horde.child_spec(name="shop"))
    with pytest.raises(StartError, match="has save_state"):
        horde.dynamic_supervisor.start_child("shop", (Saved, 1))
    assert horde.call("shop", (Saved, 1), Cart.wrap(), 60) == Ok(1)


def test_a_test_can_turn_save_state_off(start_supervised, monkeypatch):
    monkeypatch.setattr(Saved, "save_state", None)
    start_supervised((Saved, 1))


def test_a_class_may_call_its_save_state_itself(start_supervised):
    class Journal(Saved):
        def handle_cast(self, message, items):
            self.save_state(1, items, 1)

    start_supervised((Journal, []))
