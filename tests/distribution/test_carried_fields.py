"""A field that a release does not know survives a trip through that release."""

import weakref

import pytest

from otpy._distribution.codec import decode, decode_exact, encode, encode_whole
from otpy._distribution.codec.layouts import layout_of
from tests.distribution.classes import KINDS, order
from tests.distribution.releases import release

OLD, NEW = "item: str", "item: str; note: str = ''"


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("count", [1, 200])
@pytest.mark.parametrize("write", [encode, encode_whole])
def test_an_unknown_field_comes_back(kind, count, write, caplog):
    new = order(NEW, kind)
    data = encode([new(item="tea", note=f"cup {n}") for n in range(count)])
    old = order(OLD, kind)
    for _ in range(2):  # through two old nodes
        orders = decode(data)
        assert orders == [old(item="tea")] * count
        data = write(orders)
    new = order(NEW, kind)
    assert decode_exact(data) == [new(item="tea", note=f"cup {n}") for n in range(count)]
    assert caplog.messages == []


@pytest.mark.parametrize("kind", KINDS)
def test_a_rollback_keeps_a_default_that_changes_later(kind):
    data = encode_whole(order("item: str; vat: int = 19", kind)(item="tea"))
    order(OLD, kind)
    data = encode_whole(decode_exact(data))
    order("item: str; vat: int = 21", kind)
    assert decode_exact(data).vat == 19


ORDER = "@dataclass(slots={})\nclass Order:\n    item: str\n"
COUPONS = """    extra: object = None
import enum
class Kind(enum.Enum): GIFT = 1
@dataclass
class Coupon:
    kind: Kind
    of: object = None
def redeem(): pass
"""


def extras(shop):
    coupon = shop.Coupon(shop.Kind.GIFT)
    inner = shop.Order("inner", coupon)
    return [coupon, shop.Kind.GIFT, shop.redeem, {"a": [coupon] * 20}, shop.Coupon(None, inner)]


@pytest.mark.parametrize("slots", [False, True])
@pytest.mark.parametrize("write", [encode, encode_whole])
def test_an_unknown_field_of_an_unknown_class_comes_back(slots, write):
    shop = release(ORDER.format(slots) + COUPONS)
    data = encode([shop.Order("tea", extra) for extra in extras(shop)])
    release(ORDER.format(slots))
    orders = decode(data)
    for one in orders:
        assert not hasattr(one, "extra")
        one.item = "milk"
    data = write([*orders, orders[0]])
    shop = release(ORDER.format(slots) + COUPONS)
    expected = [shop.Order("milk", extra) for extra in extras(shop)]
    assert decode_exact(data) == [*expected, expected[0]]


def test_what_an_instance_with_slots_carries_is_freed():
    note = "@dataclass\nclass Note: pass\n" + ORDER.format(True)
    shop = release(note + "    note: object = None")
    data = encode(shop.Order("tea", shop.Note()))
    release(note)
    kept = decode(data)
    freed = weakref.ref(_carried(decode(data)))
    for _ in range(200):
        decode(data)
    assert freed() is None
    assert type(_carried(kept)).__name__ == "Note"


def _carried(instance):
    return layout_of(type(instance)).attributes.of(instance)["note"]
