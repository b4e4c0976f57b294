"""Classes and strategies for the values that nodes send."""

import dataclasses
import enum
from typing import Any, NamedTuple

import msgspec
from hypothesis import strategies as st

from otpy.terms.pid import Pid


class Colour(enum.Enum):
    RED = 1


@dataclasses.dataclass(frozen=True)
class Order:
    number: int
    lines: list[str]


class Point(NamedTuple):
    x: int
    y: int


class Item(msgspec.Struct):
    name: str
    price: float


@dataclasses.dataclass
class Late:
    now: int
    later: int = dataclasses.field(init=False)


PID = Pid(1, "a@h", 2, 3)
scalars = (
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text() | st.binary()
)
hashables = scalars | st.tuples(scalars, scalars)
values = st.recursive(
    scalars,
    lambda inner: (
        st.lists(inner, max_size=4)
        | st.lists(inner, max_size=4).map(tuple)
        | st.dictionaries(hashables, inner, max_size=4)
        | st.frozensets(hashables, max_size=4)
        | st.sets(hashables, max_size=4)
    ),
    max_leaves=20,
)


def same(left: Any, right: Any) -> bool:
    return type(left) is type(right) and left == right


class UrgentOrder(Order):
    """Its urgency is no field."""

    def __init__(self, number: int, urgency: int) -> None:
        super().__init__(number, [])
        object.__setattr__(self, "urgency", urgency)
