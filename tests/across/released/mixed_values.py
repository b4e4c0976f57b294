"""Values that both versions can encode, and what a ``mixed_node`` does with them."""

import datetime as dt
import decimal
import enum
import uuid
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from otpy import (
    At,
    Crash,
    Global,
    Pid,
    RemoteError,
    Via,
    erpc,
    gen_server,
    registry,
)
from otpy._distribution import codec


class Colour(enum.Flag):
    RED = 1
    BLUE = 2


@dataclass(frozen=True)
class Transfer:
    payer: str
    payee: str


class Point(NamedTuple):
    x: int
    y: int


class Item(msgspec.Struct):
    name: str


VALUES = [
    *(None, True, -(2**70), 1.5, "text", "é" * 5000, b"bytes", b"x" * 70_000, bytearray(b"x")),
    *(dt.datetime(2026, 1, 2, tzinfo=dt.UTC), dt.timedelta(1), decimal.Decimal("1.10")),
    *(uuid.UUID(int=7), Colour.RED, Colour.RED | Colour.BLUE, Transfer, gen_server.call),
    *(Pid(1, "a@h", 2, 3), At("x", "a@h"), Global(("x", 1)), Crash("ValueError", "no", "")),
    *(Transfer("ann", "bob"), Point(1, 2), Item("tea"), ("get", ("key", 1))),
    frozenset((*"abcdefghij", 1, Point(1, 2), Transfer("ann", "bob"), frozenset("xyz"))),
    [Transfer(str(number), "bob") for number in range(600)],
    {number: {"id": number, "tags": ["a"]} for number in range(5000)},
]


def encoded(function):
    """The bytes of each value by a function of the codec, in hexadecimal digits."""
    return [getattr(codec, function)(value).hex() for value in VALUES]


def same(value):
    return value


def echoed(other):
    """Whether each value comes back from another node as it was."""
    return [erpc.call(other, same, value, timeout=30) == value for value in VALUES]


def call_nobody():
    registry.start_link(name="users", keys="unique")
    gen_server.call(Via(registry, ("users", "nobody")), "hello")


def reason_of_a_call_at(other):
    """The reason of a call by a ``Via`` name that fails on another node."""
    try:
        erpc.call(other, call_nobody, timeout=30)
    except RemoteError as error:
        return repr(error.reason)
