"""``foldr`` and ``slot`` go through the rows by their positions."""

import pytest

from otpy import BadArgument, ets

ROWS = [(2, "b"), (1, "a"), (3, "c"), (1, "z")]


@pytest.mark.parametrize("kind", ["set", "ordered_set", "bag", "duplicate_bag"])
def test_the_slots_hold_every_row_once(node, kind):
    table = ets.new("rows", type=kind)
    ets.insert(table, ROWS)
    assert [row for index in range(3) for row in ets.slot(table, index)] == ets.tab2list(table)
    assert ets.slot(table, 3) is None
    for index in (4, -1, "0"):
        with pytest.raises(BadArgument, match="from 0 to 3"):
            ets.slot(table, index)


@pytest.mark.parametrize(("kind", "keys"), [("ordered_set", [3, 2, 1]), ("set", [2, 1, 3])])
def test_foldr_reverses_only_an_ordered_table(node, kind, keys):
    table = ets.new("rows", type=kind)
    ets.insert(table, ROWS)
    assert ets.foldr(lambda row, seen: [*seen, row[0]], [], table) == keys
