"""A value is written by one release of a class and read by another."""

import os
from contextlib import nullcontext
from random import Random

import pytest

from otpy import BadArgument, NotSendable
from otpy._distribution.codec import (
    DecodeError,
    decode,
    decode_exact,
    encode,
    encode_key,
    encode_released,
    encode_stored,
    open_payload,
    read,
)
from otpy._distribution.codec.format import RunsCode
from tests.distribution.classes import KINDS, order
from tests.distribution.releases import NAME, release

kinds = pytest.mark.parametrize("kind", KINDS)
forms = pytest.mark.parametrize("write", [encode, encode_stored])


@kinds
@forms
def test_fields_in_another_order_keep_their_values(kind, write):
    data = write(order("payer: str; payee: str", kind)(payer="ann", payee="bob"))
    new = order("payee: str; payer: str", kind)
    assert decode_exact(data) == new(payer="ann", payee="bob")


@kinds
@forms
@pytest.mark.parametrize("count", [1, 20])
def test_a_field_that_the_value_lacks_gets_its_default(kind, write, count):
    old = order("item: str", kind)
    data = write([old(item="tea") for _ in range(count)])
    new = order("item: str; note: str = 'none'", kind)
    assert decode_exact(data) == [new(item="tea")] * count


def test_each_value_gets_a_default_of_its_own_from_a_factory():
    old = order("item: str")
    data = encode([old("tea") for _ in range(20)])
    order("item: str; notes: list = field(default_factory=list)")
    assert len({id(one.notes) for one in decode(data)}) == 20


@kinds
def test_a_missing_field_without_a_default_is_named_with_its_class(kind):
    data = encode(order("item: str", kind)(item="tea"))
    order("item: str; cents: int", kind)
    with pytest.raises(DecodeError, match=f"{NAME}:Order lacks the field 'cents'"):
        decode(data)


@kinds
@pytest.mark.parametrize("count", [1, 20])
def test_an_exact_reader_refuses_an_unknown_field_unless_it_has_its_default(kind, count):
    new = order("item: str; note: str = ''", kind)
    plain = [new(item="tea") for _ in range(count)]
    harmless, noted = encode_stored(plain), encode_stored([*plain, new(item="tea", note="hot")])
    old = order("item: str", kind)
    assert decode_exact(harmless) == [old(item="tea")] * count
    with pytest.raises(DecodeError, match=f"{NAME}:Order has the field 'note'"):
        decode_exact(noted)


@pytest.mark.parametrize(
    ("factory", "is_dropped"),
    [
        ("lambda: [1]", True),
        ("lambda: deque(maxlen=3)", True),
        ("Address", True),
        ("lambda: date.today()", False),
        ("date.today", False),
        ("Stamp", False),
    ],
)
def test_a_default_from_a_factory_is_dropped_only_if_it_is_always_the_same(factory, is_dropped):
    more = (
        "from collections import deque\nfrom datetime import date\n"
        "@dataclass\nclass Address:\n    lines: list = field(default_factory=list)\n"
        "@dataclass\nclass Stamp:\n    day: Any = field(default_factory=date.today)"
    )
    data = encode_stored(
        order(f"item: str; new: Any = field(default_factory={factory})", more=more)("tea")
    )
    old = order("item: str", more=more)
    with nullcontext() if is_dropped else pytest.raises(DecodeError, match="'new'"):
        assert decode_exact(data) == old("tea")


def test_combined_flags_keep_their_meaning_when_their_bits_change():
    source = "Access = enum.IntFlag('Access', '{}', module=__name__)"
    old = release(source.format("READ WRITE")).Access
    data = encode([old.READ | old.WRITE, old(0), old.READ | 64])
    new = release(source.format("LIST READ WRITE")).Access
    assert decode(data) == [new.READ | new.WRITE, new(0), new.READ | 64]
    data = encode(new.LIST | new.READ)
    release(source.format("READ WRITE"))
    with pytest.raises(DecodeError, match="Access has no member 'LIST'"):
        decode(data)


def test_a_value_that_only_equals_the_default_is_not_dropped():
    data = encode_stored(order("item: str; fee: Any = 0")("tea", False))
    order("item: str")
    with pytest.raises(DecodeError, match="'fee'"):
        decode_exact(data)


NEW_CLASSES = (
    "@dataclass\nclass Coupon:\n    code: str\nclass State(enum.Enum):\n    NEW = 1\n    PAID = 2"
)


def test_an_unknown_field_may_hold_a_class_that_is_unknown_too():
    new = order("item: str; coupons: Any = None; state: State = State.NEW", more=NEW_CLASSES)
    shop = __import__(NAME)
    message = encode([new("tea", {"a": [shop.Coupon("x")] * 9}, shop.State.PAID), new("milk")])
    untouched, paid = encode_stored(new("tea")), encode_stored(new("tea", None, shop.State.PAID))
    kept = encode([new([shop.Coupon("x")])])
    old = order("item: str")
    assert decode(message) == [old("tea"), old("milk")]
    assert decode_exact(untouched) == old("tea")
    with pytest.raises(DecodeError, match="'state'"):
        decode_exact(paid)
    with pytest.raises(DecodeError, match=r"Coupon is not loaded.*module lacks it.*@formerly"):
        decode(kept)


def test_a_value_is_read_once_its_module_has_been_imported():
    data = encode(order("item: str")("tea"))
    release("")
    with pytest.raises(DecodeError, match="not loaded"):
        decode(data)
    new = order("item: str")
    assert decode(data) == new("tea")


@kinds
@forms
def test_both_releases_read_a_renamed_class_with_a_renamed_field(kind, write):
    def old():
        return order("receiver: str; cents: int", kind, name="Purchase")

    def new():
        return order("cents: int; payee: str", kind, "'Purchase', fields={'payee': 'receiver'}")

    data, cls = write((old()(receiver="bob", cents=5), __import__(NAME).Purchase)), new()
    assert decode_exact(data) == (cls(payee="bob", cents=5), cls)
    data, cls = write((cls(payee="bob", cents=5), cls)), old()
    assert decode_exact(data) == (cls(receiver="bob", cents=5), cls)


def test_enums_functions_and_class_methods_may_have_moved():
    source = """
        {0}
        class Colour(enum.Enum):
            RED = 1
        {1}
        def job(): ...
        {2}
        class Cart:
            @classmethod
            def start_link(cls): ...
    """
    old = release(source.format("", "", ""), "shop_before_the_move")
    values = (old.Colour.RED, old.job, old.Cart.start_link)
    written = [encode(values), encode_released(values)]
    release("", "shop_before_the_move")
    names = (f"@formerly('shop_before_the_move:{one}')" for one in ("Colour", "job", "Cart"))
    new = release(source.format(*names))
    values = (new.Colour.RED, new.job, new.Cart.start_link)
    assert [*map(decode, written)] == [values] * 2
    assert encode_released(values) == written[1]


CENTS = "convert={'cents': lambda price: round(price * 100)}"


@kinds
def test_a_function_converts_old_values_and_no_new_ones(kind):
    data = encode_stored(order("price: float", kind)(price=9.95))
    new = order("cents: int", kind, CENTS)
    assert decode_exact(data) == decode_exact(encode_stored(new(cents=995))) == new(cents=995)


def test_a_function_of_the_field_itself_gets_every_value():
    old = order("tags: Any")
    data = encode([old("a b") for _ in range(9)])
    convert = "convert={'tags': lambda tags: tags.split() if isinstance(tags, str) else tags}"
    new = order("tags: list", formerly=convert)
    assert decode(data) == [new(["a", "b"])] * 9
    assert decode(encode(new(["c"]))) == new(["c"])


def test_a_parameter_of_a_conversion_with_a_default_is_optional():
    written = [encode(order("weight: int")(2)), encode(order("weight: int; unit: int")(2, 1))]
    new = order(
        "grams: int = 0", formerly="convert={'grams': lambda weight, unit=1000: weight * unit}"
    )
    assert [*map(decode_exact, written)] == [new(2000), new(2)]


def test_a_conversion_that_lacks_a_field_makes_the_value_unreadable():
    data = encode(order("price: float")(9.95))
    order("cents: int = 0", formerly="convert={'cents': lambda prise: prise}, removed='price'")
    with pytest.raises(DecodeError, match=r"lacks the field 'prise'.*prise=None"):
        decode(data)
    order("cents: int = 0", formerly="convert={'cents': lambda prise=None: 1}, removed='price'")
    assert decode(data).cents == 0


def test_a_value_that_is_older_than_the_converted_field_gets_the_default():
    data = encode_stored(order("item: str")("tea"))
    assert order("item: str; cents: int = 0", formerly=CENTS)("tea") == decode_exact(data)


def test_a_conversion_that_raises_makes_the_value_unreadable():
    data = encode(order("price: Any")(None))
    order("cents: int = 0", formerly=CENTS)
    with pytest.raises(DecodeError, match=f"converting 'cents' of {NAME}:Order raised TypeError"):
        decode(data)


@pytest.mark.parametrize(
    ("fields", "formerly"), [("cents: int", CENTS), ("at: Any = field(default_factory=object)", "")]
)
def test_a_shared_thread_runs_no_conversion_and_no_factory(fields, formerly):
    data = encode(order("price: float")(1.0))
    order(fields, formerly=formerly)
    with pytest.raises(RunsCode):
        open_payload(read(data), shared=True)


def test_a_conversion_in_a_cycle_sees_complete_values():
    old = order("lines: list; parent: Any = None")
    lines = []
    first = old(lines)
    lines += [old(lines, first), old(lines, first)]
    data = encode_stored(first)
    order(
        "lines: list; parent: Any; count: int",
        formerly="convert={'count': lambda lines: len(lines)}",
    )
    back = decode_exact(data)
    assert [one.count for one in (back, *back.lines)] == [2, 2, 2]
    assert back.lines[1].parent is back


def test_a_field_that_is_declared_as_removed_is_dropped_silently(caplog):
    data = encode_stored(order("item: str; fax: str")("tea", "123"))
    new = order("item: str", formerly="removed=['fax']")
    assert decode_exact(data) == decode(data) == new("tea")
    assert caplog.messages == []


def test_a_subclass_inherits_the_changes_of_its_fields():
    data = encode(order("receiver: str; size: int")("bob", 1))
    shop = release("""
        @formerly(fields={"payee": "receiver"})
        @dataclass
        class Base:
            payee: str
        @dataclass
        class Order(Base):
            size: int
    """)
    assert decode_exact(data) == shop.Order("bob", 1)


# Values by position: those of earlier releases, and keys.


def test_the_last_fields_of_an_old_value_get_their_defaults():
    data = encode_released(order("item: str")("tea"))
    new = order("item: str; note: str = 'none'; tags: list = field(default_factory=list)")
    assert decode_exact(data) == new("tea")
    order("item: str; cents: int")
    with pytest.raises(DecodeError, match="lacks the field 'cents'"):
        decode(data)


def test_an_old_value_with_more_fields_than_the_class_is_refused():
    data = encode_released(order("fax: str; item: str")("123", "tea"))
    order("item: str")
    with pytest.raises(DecodeError, match=r"1 fields here and 2 there.*order="):
        decode(data)
    new = order("item: str", formerly="removed='fax', order=['fax', 'item']")
    assert decode_exact(data) == new("tea")
    with pytest.raises(NotSendable, match=r"\.fax"):
        encode_released(new("tea"))


@pytest.mark.parametrize("write", [encode_key, encode_released])
def test_a_declared_order_keeps_the_bytes_of_a_changed_class(write):
    data = write(order("payer: str; receiver: str", "frozen", name="Purchase")("ann", "bob"))
    changes = "'Purchase', fields={'payee': 'receiver'}, order=['payer', 'receiver']"
    new = order("payee: str; payer: str; note: str = ''", "frozen", changes)
    assert write(new("bob", "ann")) == data
    assert decode(data) == new("bob", "ann")
    assert decode(write(new("bob", "ann", "hot"))) == new("bob", "ann", "hot")


@pytest.mark.parametrize(
    ("formerly", "why"),
    [
        ("fields={'receiver': 'payee'}", "'receiver' is not a field"),
        ("fields={'payee': 'payer'}", "'payer' would stand for two fields"),
        ("fields={'payee': 'x', 'payer': 'x'}", "'x' would stand for two fields"),
        ("removed=['payee']", "'payee' would stand for two fields"),
        ("convert={'payee': str}", "expected a function whose parameters"),
        ("convert=lambda old: old", "expected a dict"),
        ("order=['payer', 'fax']", "order has 'fax'"),
        ("'shop.Purchase'", "expected 'package.module:Class'"),
        ("int", "with arguments"),
    ],
)
def test_a_mistaken_declaration_is_refused_when_the_class_is_defined(formerly, why):
    with pytest.raises(BadArgument, match=why):
        order("payer: str; payee: str", formerly=formerly)


def test_a_declaration_below_the_dataclass_decorator_is_refused():
    with pytest.raises(BadArgument, match="above @dataclass"):
        release("@dataclass\n@formerly(removed='fax')\nclass Order:\n    item: str")


# A class that changes at random. A field has one meaning, a letter, under several names.


class Release:
    """A random release of a class. ``fields`` gives the meaning of each field."""

    def __init__(self, random, before=None):
        self.kind = random.choice(KINDS)
        self.name = (
            before.name if before and random.random() < 0.8 else f"C{random.randrange(10**9)}"
        )
        self.fields, self.renamed, self.converted, self.removed = {}, {}, {}, []
        self.former = before.name if before and before.name != self.name else None
        if random.random() < 0.2:
            self.former = None
        earlier = {meaning: name for name, meaning in before.fields.items()} if before else {}
        for meaning in random.sample("abcdefg", 7):
            self._change(random, meaning, earlier.get(meaning))
        self.fields = self.fields or {"z": "z"}
        self.defaults = {name for name in self.fields if random.random() < 0.7}

    def _change(self, random, meaning, old):
        what = random.choices(["keep", "rename", "convert", "remove", "forget"], [12, 2, 2, 1, 1])[
            0
        ]
        new = f"{meaning}{random.randrange(10**9)}"
        if old is None:
            if random.random() < 0.5:
                self.fields[new] = meaning
        elif what == "remove":
            self.removed.append(old)
        elif what != "forget":
            self.fields[old if what == "keep" else new] = meaning
            if what != "keep":
                (self.renamed if what == "rename" else self.converted)[new] = old

    def load(self):
        names = sorted(self.fields, key=self.defaults.__contains__)
        fields = [f"{n}: Any" + (f" = 'default {n}'" if n in self.defaults else "") for n in names]
        convert = ", ".join(
            f"{new!r}: lambda {old}: [{old}]" for new, old in self.converted.items()
        )
        changes = f"{self.former or ()!r}, fields={self.renamed}, removed={self.removed}"
        return order("; ".join(fields), self.kind, f"{changes}, convert={{{convert}}}", self.name)


def expected(writer, reader, values, exact):
    """Return the fields that a reader must get, or None if it must refuse the value."""
    if writer.name != reader.name and writer.name != reader.former and reader.name != writer.former:
        return None
    found, used = {}, set(reader.removed)
    sources = {old: new for new, old in writer.renamed.items()} | reader.renamed
    for name in reader.fields:
        source = name if name in values else sources.get(name) or reader.converted.get(name)
        if source in values:
            used.add(source)
            found[name] = (
                [values[source]] if reader.converted.get(name) == source else values[source]
            )
        elif name in reader.defaults:
            found[name] = f"default {name}"
        else:
            return None
    lost = [name for name in values if name not in used and values[name] != f"default {name}"]
    return None if exact and lost else found


@pytest.mark.search
def test_a_value_of_a_randomly_changed_class_is_right_or_refused():
    outcomes = []
    for seed in range(250 + 50 * int(os.environ.get("OTPY_SEEDS_TIMES", "1"))):
        random = Random(seed)
        old = Release(random)
        writer, reader = random.sample([old, Release(random, old)], 2)
        exact, count = random.random() < 0.5, random.choice([1, 12])
        values = {
            name: f"default {name}"
            if name in writer.defaults and random.random() < 0.5
            else (meaning, random.random())
            for name, meaning in writer.fields.items()
        }
        kind = writer.load()
        data = (encode_stored if exact else encode)([kind(**values) for _ in range(count)])
        kind, wanted = reader.load(), expected(writer, reader, values, exact)
        try:
            back = decode(data, exact)
        except DecodeError:
            back = None
        found = back and [(type(one), {n: getattr(one, n) for n in reader.fields}) for one in back]
        assert found == (wanted and [(kind, wanted)] * count), f"seed {seed}"
        outcomes.append(back is None)
    assert 0.2 < sum(outcomes) / len(outcomes) < 0.8
