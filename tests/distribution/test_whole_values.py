"""Instances arrive with all that they hold, and so do exceptions and other everyday values."""

import copy
import ipaddress
import json
import subprocess
import threading
import typing
from dataclasses import dataclass, field
from fractions import Fraction
from pathlib import Path, PureWindowsPath
from random import Random
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeVar
from weakref import WeakKeyDictionary

import msgspec
import pytest

from otpy import BadArgument, NotSendable, register_type
from otpy._distribution.codec import (
    DecodeError,
    common_fingerprint,
    decode,
    decode_exact,
    encode,
    encode_key,
    encode_stored,
    encode_whole,
)
from otpy._distribution.codec.format import ROWS
from tests.distribution.releases import release
from tests.helpers.paths import FORMATS
from tests.helpers.seeds import seed

pydantic = pytest.importorskip("pydantic")
pytest.importorskip("attrs")
T = TypeVar("T")


def in_a_cycle(value):
    cycle = [value, value]
    cycle.append(cycle)
    return decode_exact(encode_stored(cycle))[0]


WAYS = {
    "message": lambda value: decode(encode(value)),
    "rows": lambda value: decode(encode([value] * 9))[-1],
    "stored": lambda value: decode_exact(encode_stored(value)),
    "cycle": in_a_cycle,
}


@pytest.fixture(params=WAYS)
def again(request):
    return WAYS[request.param]


def content(value):
    """Everything that a value holds, in a form that can be compared."""
    if isinstance(value, list):
        return [*map(content, value)]
    if not type(value).__name__.startswith("Made"):
        return type(value), value
    slots = (name for base in type(value).__mro__ for name in vars(base).get("__slots__", ()))
    names = {*slots, *getattr(value, "__dict__", ())} - {"__dict__", "__weakref__"}
    return type(value), {name: content(getattr(value, name, "unset")) for name in names}


def drawn_class(random, name):
    options = f"frozen={random.random() < 0.3}, slots={random.random() < 0.3}"
    decorator, base, hook = random.choice(
        [
            (f"@dataclass({options})", "", "__post_init__"),
            (f"@pydantic.dataclasses.dataclass({options})", "", "__post_init__"),
            (
                f"@attrs.define({options}, getstate_setstate=False)".replace("frozen=True, ", ""),
                "",
                "__attrs_post_init__",
            ),
            ("", "pydantic.BaseModel", "model_post_init"),
            ("", "pydantic.BaseModel, extra='allow', frozen=True", "model_post_init"),
        ]
    )
    lines = [decorator, f"class {name}({base}):", "    paid: ClassVar = False", "    runs: int = 0"]
    lines += ["    held: Any = None", "    _private: int = 3" if base else ""]
    lines += [f"    def {hook}(self, *_): object.__setattr__(self, 'runs', self.runs + 1)"]
    # deepcopy itself loses what a subclass adds to a frozen class with slots, or to a model.
    if not base and "frozen=True" not in options and random.random() < 0.6:
        lines += [
            f"class {name}({name}):",
            random.choice(["    pass", "    __slots__ = ('note',)"]),
        ]
    return "\n".join(lines)


def test_a_generated_instance_arrives_as_deepcopy_copies_it(again):
    random, names = Random(seed("OTPY_VALUES_SEED")), [f"Made{number}" for number in range(20)]
    head = "import attrs, pydantic.dataclasses\nfrom typing import Any, ClassVar\n"
    module = release(head + "\n".join(drawn_class(random, name) for name in names))
    values = [None, True, 2**70, "é", {1: (2.5,)}, Path("a"), Fraction(1, 3)]
    for _ in range(60):
        made = getattr(module, random.choice(names))(held=random.choice(values))
        for name in random.sample(["paid", "note", "_other"], random.randrange(3)):
            if hasattr(made, "__dict__") or name in made.__slots__:
                object.__setattr__(made, name, random.choice([*values, values[:3]]))
        assert content(again(made)) == content(copy.deepcopy(made))
        values = [*values[:7], *values[7:][-3:], made]


class Cents:
    def __init__(self, name):
        self.name = name

    def __get__(self, instance, owner):
        return 0 if instance is None else vars(instance)[self.name]

    def __set__(self, instance, euros):
        vars(instance)[self.name] = euros * 100


class Outside(WeakKeyDictionary):
    def __get__(self, instance, owner):
        return 0 if instance is None else self.get(instance, 0)

    def __set__(self, instance, value):
        self[instance] = value


@dataclass(eq=False)
class Price:
    net: int = Cents("_net")
    tax: int = Cents("tax")
    rank: int = Outside()


def test_a_setter_runs_again_only_if_it_stores_outside_the_instance(again):
    price = Price(2, 1, 7)
    price = again(price)
    assert (price.net, price.tax, price.rank) == (200, 100, 7)


class Pair(NamedTuple("Fields", [("left", int)])):
    pass


class Amount(msgspec.Struct, dict=True):
    cents: int

    def __post_init__(self):
        self.cents *= 100


class Tags(pydantic.RootModel[list[str]]):
    _note: str = ""


@pytest.mark.parametrize("make", [lambda: Pair(1), lambda: Amount(2), lambda: Tags(["a"])])
def test_other_kinds_of_instances_keep_their_attributes(again, make):
    value = make()
    value._note = "kept"
    assert (again(value), again(value)._note) == (value, "kept")


class Page(pydantic.BaseModel, Generic[T]):
    items: list[T] = pydantic.Field(default_factory=list)


@dataclass(frozen=True)
class Box(Generic[T]):
    number: int
    held: Any = field(default=None, compare=False)


def test_a_generic_model_keeps_its_arguments(again):
    hints = [
        Tags,
        list[Tags | None],
        Literal["a", 1],
        tuple[int, ...],
        Page[Any],
        Annotated[int, 1],
    ]
    for hint in hints:
        assert type(again(Page[hint]())) is Page[hint]
        assert common_fingerprint(Page[hint]()) == common_fingerprint(Page())


SHOP = "@dataclass\nclass Order:\n    lines: list\n"


stored_ways = pytest.mark.parametrize("again", ["stored", "cycle"], indirect=True)


@pytest.mark.parametrize("write", [encode, encode_whole])
@pytest.mark.parametrize("count", [1, 2, 9])
@pytest.mark.parametrize("value", [threading.Lock(), "\ud800", [Box(1, threading.Lock())]])
def test_a_message_or_a_save_refuses_an_attribute_that_cannot_travel(write, count, value):
    order = release(SHOP).Order([])
    order.address = value
    with pytest.raises(NotSendable, match=r"\.address.*cached_property"):
        write([order] * count)


@stored_ways
def test_a_hand_off_leaves_such_an_attribute_behind_with_one_error(again, caplog):
    order = release(SHOP).Order([])
    shared = [Box(1), threading.Lock()]
    order.locks, order.text, order.paid = {"a": shared, "b": shared}, "\ud800", Box(2)
    for _ in range(2):
        assert vars(again(order)) == {"lines": [], "paid": Box(2)}
    assert [one.levelname for one in caplog.records] == ["ERROR"] * 2
    assert "Order is copied without its attribute locks" in caplog.text


@pytest.mark.parametrize("write", [encode, encode_whole])
def test_an_exception_travels_without_such_an_attribute(write):
    error = release("class Refusal(Exception): pass").Refusal("no")
    error.response, error.status = threading.Lock(), 503
    assert vars(decode(write(error))) == {"status": 503}


def test_a_reference_to_the_parent_is_stored_and_refused_in_a_message():
    parent = Box(0, set(map(Box, range(50))))
    for child in parent.held:
        vars(child).update(parent=parent, paid=True)
    with pytest.raises(NotSendable, match="leads back"):
        encode(parent)
    stored = decode_exact(encode_whole(parent))
    assert all(one.parent is stored for one in stored.held)


@stored_ways
def test_a_cycle_that_cannot_be_stored_is_left_behind_or_refused(again):
    pair = Pair(1)
    pair.itself, pair.paid = (pair,), True
    assert vars(again(pair)) == {"paid": True}
    with pytest.raises(NotSendable):
        encode_whole(pair)
    child = Box(1)
    vars(child).update(parent=Box(0, frozenset([child])), paid=True)
    assert all(one.paid for one in again(child.parent).held)
    pair.other = Pair(2)
    pair.other.other = pair
    assert again(pair) == pair


def test_attributes_with_countless_paths_between_them_are_refused_in_a_message():
    boxes = [Box(0), Box(1)]
    for number in range(2, 60):
        boxes.append(Box(number))
        vars(boxes[-1]).update(left=boxes[-2], right=boxes[-3])
    with pytest.raises(NotSendable, match="too many other attributes"):
        encode(boxes[-1])
    assert decode(encode_whole(boxes[-1])).left.right == Box(56)


HELPER = SHOP + "class Helper(Order): pass"


@pytest.mark.parametrize("write", [encode, encode_whole])
def test_an_attribute_that_the_reader_cannot_make_is_hidden_and_travels_on(write, caplog):
    shop = release(HELPER)
    order = shop.Order([1])
    order.helper = shop.Helper([2])
    data = write(order)
    release(SHOP)
    order = decode(data, write is encode_whole)
    assert vars(order) == {"lines": [1]}
    assert "Helper is not loaded" in caplog.text
    data = write(order)
    shop = release(HELPER)
    assert decode(data).helper == shop.Helper([2])


def test_a_stored_cycle_through_an_attribute_that_the_reader_cannot_make_is_refused():
    shop = release(HELPER)
    order = shop.Order([1])
    order.helper = shop.Helper([])
    order.helper.other = order.helper
    data = encode_whole(order)
    release(SHOP)
    with pytest.raises(DecodeError, match="Helper is not loaded"):
        decode_exact(data)


def test_attributes_change_neither_a_key_nor_a_digest():
    box = Box(1)
    vars(box)["note"] = "new"
    assert encode_key(box) == encode_key(Box(1))
    assert common_fingerprint(box) == common_fingerprint(Box(1))


def test_an_attribute_can_become_a_field():
    order = release(SHOP).Order([])
    order.paid = True
    data = encode_stored(order)
    release(SHOP + "    paid: bool = False")
    assert decode_exact(data).paid


@pytest.mark.parametrize(
    "head", ["@pydantic.dataclasses.dataclass\nclass Order:", "class Order(pydantic.BaseModel):"]
)
def test_a_new_field_gets_the_default_that_pydantic_gives_it(head):
    data = encode_stored(release(SHOP).Order([1]))
    head = f"import pydantic.dataclasses\n{head}\n    lines: list\n"
    shop = release(
        head
        + """
    admin: bool = pydantic.Field(default=False)
    tags: list = pydantic.Field(default_factory=list)
    parent: "Order | None" = None
    size: int = pydantic.Field(default="3", validate_default=True)
    @pydantic.field_validator("size")
    def add(cls, size, info): return size + len(info.data["lines"])
"""
    )
    assert vars(decode_exact(data)) == vars(shop.Order(lines=[1]))
    release(head + "    size: int = pydantic.Field(gt=0)")
    with pytest.raises(DecodeError, match="lacks the field 'size'"):
        decode_exact(data)


def test_a_new_field_gets_the_default_that_attrs_gives_it():
    data = encode_stored(release(SHOP).Order([1]))
    release("""
        import attrs
        @attrs.define
        class Order:
            lines: list
            size: str = attrs.field(converter=str)
            @size.default
            def _size(self): return self.count()
            def count(self): return len(self.lines)
    """)
    assert decode_exact(data).size == "1"


class TooLow(ValueError):
    __slots__ = ("best",)

    def __init__(self, *, best):
        super().__init__(f"the best bid is {best}")
        self.best = best
        self.add_note("try again")


EVERYDAY = [
    *(Path("a/b"), PureWindowsPath("c:/a"), Fraction(-1, 3), range(1, 2**70, 3)),
    *(ipaddress.ip_address("fe80::1%eth0"), ipaddress.ip_network("10.0.0.0/8")),
    *(ipaddress.ip_interface("10.0.0.1/8"), KeyError("a"), TooLow(best=3), OSError("plain")),
    *(OSError(2, "gone"), OSError(2, "gone", "a", None, "b"), StopIteration(1), SystemExit(2)),
    *(UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad"), ImportError("no", name="a")),
    *(ExceptionGroup("all", [TooLow(best=1)]), SyntaxError("bad", ("a.py", 1, 2, "x y"))),
    *(json.JSONDecodeError("bad", "{", 1), subprocess.CalledProcessError(1, ["ls"], b"out")),
]


def facts(value):
    names = ("errno", "filename", "best", "__notes__", "exceptions", "value", "name", "output")
    return type(value), str(value), repr([value, *(getattr(value, one, 0) for one in names)])


def test_everyday_values_arrive_as_they_were(again):
    url = pydantic.TypeAdapter(pydantic.HttpUrl).validate_python("https://example.org/a?b")
    dsn = pydantic.TypeAdapter(pydantic.PostgresDsn).validate_python("postgres://a:1,b:2/db")
    with pytest.raises(pydantic.ValidationError) as invalid:
        Page[pydantic.PositiveInt](items=["a", -1])
    for value in (*EVERYDAY, url, dsn, invalid.value):
        assert facts(again(value)) == facts(value)
        assert common_fingerprint(again(value)) == common_fingerprint(value)


def test_the_first_stored_sample_opens():
    sample = FORMATS / "otpy-values-2-attributes"
    price, page, values = decode_exact(sample.read_bytes())
    assert (price.net, price.itself, type(page)) == (200, price, Page[int | None])
    assert [*map(facts, values)] == [*map(facts, EVERYDAY)]


def test_a_registered_type_travels_between_nodes_that_have_registered_it(again):
    source = "class Money:\n    def __init__(self, cents): self.cents = cents"
    money = release(source).Money
    with pytest.raises(NotSendable, match="register_type"):
        again(money(1))
    register_type(money, lambda one: [int(one.cents)], lambda parts: money(*parts))
    assert again(money(1)).cents == 1
    with pytest.raises(NotSendable, match="converting a Money raised ValueError"):
        again(money("a"))
    data = encode(money(1))
    release(source)
    with pytest.raises(DecodeError, match="register_type"):
        decode(data)


@pytest.mark.parametrize(
    "arguments", [(int, str, int), (dict, str, str), (1, str, str), (Box, 1, 2)]
)
def test_a_registration_that_cannot_work_is_refused(arguments):
    with pytest.raises(BadArgument):
        register_type(*arguments)


def test_the_aliases_of_typing_stay_apart_from_the_classes_that_they_stand_for(again):
    for name in ("List", "Sequence", "Type", "Optional"):
        hint = getattr(typing, name)[Tags]
        assert type(again(Page[hint]())) is Page[hint]


def test_a_validation_error_of_django_keeps_its_messages(again):
    invalid = pytest.importorskip("django.core.exceptions").ValidationError
    assert again(invalid("too low")).messages == ["too low"]
    assert again(invalid({"bid": ["too low"]})).message_dict == {"bid": ["too low"]}


class Guarded(Cents):
    def __set__(self, instance, euros):
        super().__set__(instance, euros)
        instance.lock = threading.Lock()


@dataclass
class Balance:
    cents: int = Guarded("_cents")


def test_a_setter_makes_again_only_what_was_left_behind(again):
    balance = again(Balance(2))
    assert (balance.cents, balance.lock.locked()) == (200, False)


def test_many_instances_with_plain_attributes_travel_as_rows(again):
    boxes = [Box(number) for number in range(600)]
    for box in boxes[::2]:
        vars(box).update(paid=True, notes=[box.number])
    assert msgspec.msgpack.decode(encode(boxes[:9]))[0] == ROWS
    assert [*map(vars, again(boxes))] == [*map(vars, boxes)]
    vars(boxes[1])["notes"] = boxes[0].notes
    first, second, *_ = decode_exact(encode_stored(boxes))
    assert first.notes is second.notes
