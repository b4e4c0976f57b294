"""A list is read with a gap for each item that cannot be read, whatever the cause."""

import pytest

from otpy._distribution.codec import encode, encode_released, open_payload
from otpy._distribution.codec.format import read
from otpy.terms.gaps import filled, gap_in
from tests.distribution.releases import release

WRITER = """
class Color(enum.Enum):
    RED = 1
    BLUE = 2

@dataclass(frozen=True)
class Item:
    of: Any

@dataclass(frozen=True)
class Coupon:
    code: int

@dataclass(frozen=True)
class Order:
    number: int

class Price(msgspec.Struct):
    cents: int

def rebate(): ...
"""
READER = """
class Color(enum.Enum):
    RED = 1

@dataclass(frozen=True)
class Item:
    of: Any

@dataclass(frozen=True)
class Order:
    number: int
    customer: str

class Price(msgspec.Struct):
    cents: int

    def __post_init__(self):
        if self.cents < 0:
            raise ValueError("negative")
"""


@pytest.mark.parametrize("write", [encode, encode_released])
@pytest.mark.parametrize("times", [1, 20])
@pytest.mark.parametrize(
    ("bad", "good", "cause"),
    [
        ("Coupon(1)", "Item(1)", "Coupon is not loaded"),
        ("Item(Coupon(1))", "Item(1)", "Coupon is not loaded"),
        ("Item({'key': [Coupon(1)]})", "Item({'key': [1]})", "Coupon is not loaded"),
        ("(1, Coupon(1))", "(1, 2)", "Coupon is not loaded"),
        ("{Coupon(1)}", "{1}", "Coupon is not loaded"),
        ("{Coupon(1): 2}", "{1: 2}", "Coupon is not loaded"),
        ("Color.BLUE", "Color.RED", "no member 'BLUE'"),
        ("rebate", "Item", "rebate is not loaded"),
        ("Order(1)", "'order'", "'customer'"),
        ("Price(-1)", "Price(1)", "negative"),
    ],
)
def test_only_the_unreadable_items_are_gaps_and_they_are_filled_later(
    write, times, bad, good, cause
):
    text = f"[one for _ in range({times}) for one in ({good}, {bad})]"
    data = write(eval(text, vars(release(WRITER))))
    reader = vars(release(READER))
    items = open_payload(read(data)).salvage()
    assert items[::2] == [eval(good, reader)] * times
    assert [cause in gap_in(filled(item)).why for item in items[1::2]] == [True] * times
    writer = vars(release(WRITER))
    assert filled(items[1::2]) == [eval(bad, writer)] * times
