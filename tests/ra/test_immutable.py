"""The states that need no rebuild after a failed command."""

from collections import namedtuple
from dataclasses import dataclass
from decimal import Decimal
from functools import reduce

import msgspec
import pytest

from otpy.ra._immutable import is_immutable


@dataclass(frozen=True, slots=True)
class Frozen:
    value: object


class FrozenStruct(msgspec.Struct, frozen=True):
    value: object


@dataclass(eq=False)
class Open:
    value: object


class OpenStruct(msgspec.Struct):
    value: object


class WithAttributes(tuple):
    pass


HOLDERS = [Frozen, FrozenStruct, namedtuple("Named", "value"), lambda one: frozenset({(1, one)})]


@pytest.mark.parametrize("holder", HOLDERS)
def test_a_frozen_value_is_as_immutable_as_its_contents(holder):
    assert is_immutable(holder(("a", None, Decimal(1))))
    assert not is_immutable(holder(("a", Open(1))))


@pytest.mark.parametrize("value", [[], {}, set(), bytearray(), OpenStruct(1), WithAttributes()])
def test_everything_else_may_have_changed(value):
    assert not is_immutable(value)


def test_a_deep_and_heavily_shared_value_is_visited_once():
    assert is_immutable(reduce(lambda inner, _: (inner, inner), range(5000), ()))
