"""Long lists and dicts are packed in slices, and arrive as they would item by item."""

import copy
import dataclasses
import enum
import socket
from collections import Counter, OrderedDict, deque
from random import Random
from unittest.mock import call, patch

import pytest

from otpy import NotSendable, Pid
from otpy._distribution.codec import decode, encode, encode_key, encode_stored, packing
from tests.distribution.reading import read
from tests.distribution.values import Colour, Item, Late, Order, Point
from tests.helpers.simulations import small_and_full
from tests.helpers.work import counted


class Word(enum.StrEnum):
    ID = "id"


@dataclasses.dataclass
class Tree:
    left: object
    right: object


PLAIN = [None, True, 0, -5, 2**63, 1.5, float("inf"), "", "id", "é" * 5000, b"x"]
ODD = [(), (1,), {1}, 2**70, -(2**70), Word.ID, Colour.RED, bytearray(b"x"), Pid(1, "a@h", 2, 3)]
KEYS = ["id", "name", 1, None, 1.5, b"k", Word.ID, (1, 2), Point(1, 2), 2**70]


def maker(random, depth, odd):
    """Return a function that makes values of one form, with an odd one among them at times."""
    if not depth:
        leaves = random.sample(PLAIN, 2)
        return lambda: random.choice(ODD if random.random() < odd else leaves)
    first, second = maker(random, depth - 1, odd), maker(random, random.randrange(depth), odd)
    count = random.choice([0, 2, 9] if depth > 1 else [1, 8, 20])
    usual = random.choice(
        [
            lambda: [first() for _ in range(count)],
            lambda: {number: first() for number in range(count)},
            lambda: {
                random.choice(KEYS) if random.random() < odd else "id": first(),
                "x": second(),
            },
            lambda: (first(), second()),
            lambda: Tree(first(), second()),
            lambda: Point(first(), second()),
            lambda: Item(first(), second()),
            lambda: deque(first() for _ in range(count)),
            lambda: OrderedDict(b=first(), a=second()),
            lambda: Counter(b=2),
        ][: random.choice([3, 10])]
    )
    return lambda: second() if random.random() < odd else usual()


@pytest.mark.parametrize("first", range(0, 200, 50))
@small_and_full("seeds", 20, 50)
def test_slices_give_what_packing_item_by_item_gives(first, seeds):
    for seed in range(first, first + seeds):
        random = Random(seed)
        depth = random.randrange(4)
        make = maker(random, depth, random.choice([0, 0.002, 0.1]))
        count = random.choice([8, 30] if depth > 1 else [8, 512, 513, 1100])
        value = [make() for _ in range(count)]
        value = random.choice([value, dict(enumerate(value))])
        data, exact = encode(value), encode_key(value)  # a key has every type, and no slices
        for back in (decode(data), read(data)[0], decode(encode_stored(value))):
            assert encode_key(back) == exact, f"seed {seed}"


def test_the_names_of_fields_are_written_once():
    value = [
        Order(1, []),
        {"a": Order(2, [])},
        [Order(n, []) for n in range(2000)],
        (Order(3, []),),
    ]
    data = encode(value)
    assert data.count(b"lines") == 1
    assert decode(data) == read(data)[0] == value


@pytest.mark.parametrize(
    "row", [lambda n: {"id": n, "tags": ["a"]}, lambda n: (n, "a"), lambda n: Item("a", n)]
)
def test_plain_rows_take_a_few_lines_of_python_at_most(row):
    decode(encode(row(0)))
    few, many = ([row(n) for n in range(count)] for count in (10, 500))
    steps = []
    for rows in (few, many):
        with counted() as done:
            decode(encode(rows))
        steps.append(done.steps)
    assert steps[1] <= steps[0] + 3 * len(many)


@pytest.mark.parametrize("write", [encode, encode_stored])
@pytest.mark.parametrize("record", [lambda text: {"text": text}, lambda text: Item(text, 1)])
def test_records_with_long_texts_take_no_more_python_than_with_short_ones(record, write):
    def steps(length):
        rows = [record("a" * length) for _ in range(500)]
        with counted() as done:
            decode(write(rows))
        return done.steps

    steps(1)
    assert steps(1000) <= steps(1) + 100


def test_a_slice_with_many_values_is_divided_so_that_other_threads_get_a_turn():
    rows = [[*range(100)] for _ in range(500)]
    with patch.object(packing, "write", wraps=packing.write) as write:
        assert decode(encode(rows)) == rows
    assert call(rows) not in write.call_args_list


@pytest.mark.parametrize(
    ("bad", "path"),
    [
        (Order(1, [1, socket.socket]), None),
        (Order(1, [1, object()]), r"\.lines\[1\]: a builtins.object cannot be sent"),
        (Order(1, ["\udcff"]), "not valid Unicode"),
        (Late(1), r"\.later: the field has no value"),
    ],
)
@pytest.mark.parametrize("write", [encode, encode_stored])
def test_an_error_in_a_slice_has_the_path_to_the_value(bad, path, write):
    rows = [Order(n, []) for n in range(700)] + [bad]
    if path is None:
        assert decode(write(rows)) == rows
        return
    place = "" if "Unicode" in path else r"\[700\]"
    for value in (rows, dict(enumerate(rows))):
        with pytest.raises(NotSendable, match=place + path):
            write(value)
    with pytest.raises(NotSendable, match=path):
        write([copy.deepcopy(bad) for _ in range(8)])


def test_a_wide_circle_is_refused():
    ring = []
    ring += [ring] * 20
    with pytest.raises(NotSendable, match="circle"):
        encode(ring)


def test_a_wide_value_may_be_as_deep_as_any():
    value = {}
    for _ in range(190):
        value = {**dict.fromkeys(range(8)), "next": value}
    assert decode(encode(value)) == value
