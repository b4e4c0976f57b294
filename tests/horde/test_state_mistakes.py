"""What otpy says about a state that shares a class attribute, or that holds a client."""

import threading
from collections import defaultdict
from dataclasses import dataclass, field
from typing import ClassVar, NamedTuple

import attrs
import msgspec
import pydantic
import pytest

from otpy import GenServer, Ok, OtpyError, Reply, horde
from otpy.distribution.codec import encode
from tests.horde.key_shop import A
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL

# ruff: noqa: RUF012 - these classes make that mistake on purpose


class Holder(GenServer):
    """A request is the name of a state, which the key then has."""

    def init(self, key):
        return Ok(None)

    def handle_call(self, name, from_, state):
        return Reply(None, STATES[name]())


class SavedHolder(Holder):
    def load_state(self, key):
        return None

    def save_state(self, key, state, version):
        return True


@dataclass
class Contents:
    items = []


@dataclass(slots=True)
class Several:
    count: int = 0
    prices = defaultdict(int)
    _seen = set()


class Tagged:
    tags = {}


@dataclass
class Inheriting(Tagged):
    count: int = 0


@dataclass
class ContentsOfAnother:
    """Its name begins with that of a class with the mistake."""

    items: list = field(default_factory=list)
    known: ClassVar[dict] = {}
    LIMITS = [1, 2]
    __bookkeeping__ = {}
    sizes = (1, 2)


@dataclass
class Overriding(ContentsOfAnother):
    items = []
    known = {"tea": 1}


@pydantic.dataclasses.dataclass
class Validated:
    items: list[str] = field(default_factory=list)


@pydantic.dataclasses.dataclass
class ValidatedContents:
    items = []


class Model(pydantic.BaseModel):
    model_config = {"frozen": True}


class Struct(msgspec.Struct):
    items = []


@attrs.define
class Defined:
    items = []


class Pair(NamedTuple):
    first: int = 1


@dataclass
class Connected:
    client: object = field(default_factory=threading.Lock)


@dataclass
class ConnectedContents(Connected, Contents):
    pass


STATES = {
    "plain": Contents,
    "several": Several,
    "inherited": Inheriting,
    "nested": lambda: {"carts": [Pair(Contents())]},
    "many": lambda: [Several(count) for count in range(100)],
    "shared": lambda: [Contents()] * 2,
    "libraries": lambda: [ValidatedContents(), Struct(), Defined()],
    "correct": lambda: [ContentsOfAnother(), Overriding(), Validated(), Model(), Pair(), Contents],
    "client": Connected,
    "client and list": ConnectedContents,
}
NAMED = {
    "plain": ["Contents.items"],
    "several": ["Several._seen", "Several.prices"],
    "inherited": ["Inheriting.tags"],
    "nested": ["Contents.items"],
    "many": ["Several._seen", "Several.prices"],
    "shared": ["Contents.items"],
    "libraries": ["Defined.items", "Struct.items", "ValidatedContents.items"],
    "correct": [],
}


def named(caplog):
    lines = [line for line in caplog.messages if "has no annotation" in line]
    return sorted(line.split()[0].removeprefix(f"{__name__}.").rstrip(",") for line in lines)


@pytest.mark.parametrize("cls", [Holder, SavedHolder])
@pytest.mark.parametrize("state", NAMED)
def test_each_attribute_without_an_annotation_gets_one_warning(shop, caplog, cls, state):
    s = shop(cls, hosts="a", store=URL)
    encode(Contents())  # a class that is only sent gets no warning
    for key in ("ann", "bob"):
        s.call(A, "correct", key)
        s.call(A, state, key)
    assert named(caplog) == NAMED[state]
    assert s.problems() == []


def test_the_class_of_a_state_that_only_save_state_can_save_is_checked_too(shop, caplog):
    shop(SavedHolder, hosts="a").call(A, "client and list")
    assert named(caplog) == ["ConnectedContents.items"]


def test_a_state_that_is_not_stored_gets_no_such_warning(shop, caplog):
    shop(Holder, hosts="a").call(A, "plain")
    assert named(caplog) == []


# A client in the state.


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
        return Ok(ContentsOfAnother())

    def handle_call(self, item, from_, cart):
        with self.client:
            cart.items.append(item)
        return Reply(cart.items)


def test_a_class_that_follows_both_pieces_of_advice_keeps_its_data_apart(shop, caplog):
    s = shop(Advised, hosts="a", store=URL)
    s.call(A, "tea")
    s.sim.call(A, horde.stop, "carts", (Advised, "ann"))
    assert (s.call(A, "milk"), s.call(A, "gin", "bob")) == (["tea", "milk"], ["gin"])
    assert caplog.messages == []
