"""A step that concerns a few rows costs the same in a table of any size."""

import uuid

import pytest

from otpy import BadArgument, ets
from otpy.ets import ANY
from tests.helpers.work import fewest_steps

pytestmark = pytest.mark.usefixtures("node")


def key(number):
    return uuid.UUID(int=number)


STEPS = {
    "a list that replaces rows": (
        "set",
        lambda number: (key(number), 0),
        lambda table: ets.insert(table, [(key(1), 1), (key(2), 1)]),
    ),
    "a list in an ordered table": (
        "ordered_set",
        lambda number: (number, 0),
        lambda table: ets.insert(table, [(ets.last(table) + 1, 1), (ets.first(table) - 1, 1)]),
    ),
    "two constant keys": (
        "set",
        lambda number: (number, 0),
        lambda table: ets.select(table, [((1, ANY), [], 1), ((2, ANY), [], 2)]),
    ),
    "two beginnings of keys": (
        "ordered_set",
        lambda number: ((number, 0), 0),
        lambda table: ets.select_count(table, [(((1, ANY), 0), []), (((2, ANY), 0), [])]),
    ),
    "a row for a full key of a bag": (
        "bag",
        lambda number: ("key", number, []),
        lambda table: ets.insert(table, ("key", object(), [])),
    ),
    "a row that a bag has": (
        "bag",
        lambda number: ("key", -number),
        lambda table: ets.insert(table, ("key", -99)),
    ),
}


@pytest.mark.parametrize("name", STEPS)
def test_the_cost_does_not_grow_with_the_table(name):
    kind, row, step = STEPS[name]

    def cost(size):
        table = ets.new("t", type=kind)
        ets.insert(table, [row(number) for number in range(size)])
        return fewest_steps(step, table)  # the first steps may build an index, or enlarge a list

    assert cost(20_000) < 2 * cost(100)


@pytest.mark.parametrize("kind", ["set", "ordered_set", "bag", "duplicate_bag"])
def test_clauses_with_constant_keys_select_each_row_once(kind):
    table = ets.new("t", type=kind)
    ets.insert(table, [(number, 0) for number in (3, 1, 2, 1)])
    found = ets.select(table, [((number, ANY), [], number) for number in (3, 1, 7, 1)])
    wanted = [1, 1, 3] if kind == "duplicate_bag" else [1, 3]
    assert (found if kind == "ordered_set" else sorted(found)) == wanted


def test_a_short_list_is_sorted_into_a_large_table_or_refused_whole():
    table = ets.new("t", type="ordered_set")
    ets.insert(table, [(number,) for number in range(0, 1000, 10)])
    ets.insert(table, [(17,), (991,), (11,), (-1,)])
    with pytest.raises(BadArgument, match="no place in the order"):
        ets.insert(table, [(5,), ("five",)])
    assert ets.tab2list(table) == sorted((one,) for one in (*range(0, 1000, 10), 17, 991, 11, -1))


def test_a_full_key_of_a_bag_keeps_only_different_rows():
    table = ets.new("t", type="bag")
    rows = [("key", part) for part in (*range(30), 1.0, [1], [2], {1}, ([3],), b"x")]
    ets.insert(table, rows + rows)
    for row in (*rows, ("key", frozenset({1})), ("key", bytearray(b"x"))):
        ets.insert(table, row)
    assert ets.lookup(table, "key") == rows
    ets.delete_object(table, rows[0])
    ets.insert(table, rows)
    assert ets.lookup(table, "key") == [*rows[1:], rows[0]]
