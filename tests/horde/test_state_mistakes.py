"""What otpy says about a state that holds a client."""

import threading
from dataclasses import dataclass, field

import pytest

from otpy import GenServer, Ok, OtpyError, Reply, horde
from tests.horde.key_shop import A
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL


class Holder(GenServer):
    """A request is the name of a state, which the key then has."""

    def init(self, key):
        return Ok(None)

    def handle_call(self, name, from_, state):
        return Reply(None, STATES[name]())


@dataclass
class Contents:
    items: list = field(default_factory=list)


@dataclass
class Connected:
    client: object = field(default_factory=threading.Lock)


STATES = {"client": Connected}


class ConnectedAtOnce(Holder):
    def init(self, key):
        return Ok(Connected())


def names_self_first(text):
    first = text.index("self.client")
    return first < text.index("register_type") and first < text.index("hand_off")


@pytest.mark.parametrize("cls", [Holder, ConnectedAtOnce])
def test_the_caller_and_the_log_each_get_the_advice_once(shop, caplog, cls):
    s = shop(cls, hosts="a", store=URL)

    def error_of_call():
        with pytest.raises(OtpyError, match=r"state\.client") as raised:
            horde.call("carts", (cls, "ann"), "client")
        return str(raised.value)

    error = s.sim.call(A, error_of_call)
    s.sim.let_pass(1)
    for text in (error, caplog.text):
        assert names_self_first(text)
        assert text.count("Attributes of self are not saved") == text.count("register_type") == 1


def test_the_warning_and_the_loss_of_a_key_without_a_store_name_self_first(shop, caplog):
    s = shop(Holder, hosts="a")
    s.call(A, "client")
    s.stop_node(A)
    s.sim.let_pass(3)
    lines = [line for line in caplog.messages if "in a move" in line]
    assert [*map(names_self_first, lines)] == [True, True]


class Child(ConnectedAtOnce):
    def hand_off(self, state):
        return state


def test_so_does_the_loss_of_the_hand_off_of_a_child(shop, caplog):
    s = shop(hosts="a")
    s.sim.call(A, horde.dynamic_supervisor.start_child, "carts", Child)
    s.stop_node(A)
    s.sim.let_pass(3)
    assert names_self_first(caplog.text)


class Advised(GenServer):
    def init(self, key):
        self.client = threading.Lock()
        return Ok(Contents())

    def handle_call(self, item, from_, cart):
        with self.client:
            cart.items.append(item)
        return Reply(cart.items)


def test_a_class_that_follows_the_advice_keeps_its_data_apart(shop, caplog):
    s = shop(Advised, hosts="a", store=URL)
    s.call(A, "tea")
    s.sim.call(A, horde.stop, "carts", (Advised, "ann"))
    assert (s.call(A, "milk"), s.call(A, "gin", "bob")) == (["tea", "milk"], ["gin"])
    assert caplog.messages == []
