"""ETS-01 to 24 and EXB-01 to 03: tables, their owners, rows, counters, searches."""

import itertools
import linecache
import sys
import threading
from functools import partial
from itertools import pairwise
from random import Random
from typing import NamedTuple

import pytest

from otpy import (
    BadArgument,
    Down,
    NameTaken,
    Node,
    NoTable,
    Pid,
    ProcessExit,
    StartError,
    aio,
    ets,
    process,
    self_pid,
    supervisor,
)
from otpy.ets import ANY, Table, Var
from otpy.ets._server import Owners
from otpy.testing import eventually
from tests.helpers.free_threads import needs_prompt_destructors
from tests.helpers.racing import side_by_side

pytestmark = pytest.mark.usefixtures("node")
KINDS = pytest.mark.parametrize("green", [False, True], ids=["thread", "green"])
TYPES = pytest.mark.parametrize("kind", ["set", "ordered_set", "bag", "duplicate_bag"])


def elsewhere(work, green=False):
    """Return or raise what comes of ``work()`` in another process."""

    def body():
        try:
            result = ("ok", work())
        except Exception as error:  # noqa: BLE001 - raised again by the caller
            result = ("error", error)
        process.send(me, (self_pid(), result))

    me = self_pid()
    pid = process.spawn(body, green=green)
    _, (how, value) = process.receive(tuple, where=lambda m: m[0] == pid, timeout=30)
    if how == "error":
        raise value
    return value


def owner_of(*make, green=False):
    """Start a process that creates a table and waits; return its pid and the table."""

    def body():
        process.send(me, ("table", ets.new(*make, named_table=True, access="public")))
        process.receive()

    me = self_pid()
    pid = process.spawn(body, green=green)
    return pid, process.receive(tuple, timeout=30)[1]


# Tables and their owners.


def test_ets_01_a_table_is_by_default_a_protected_set_of_the_caller_with_the_first_as_key():
    table = ets.new("t")
    ets.insert(table, ("a", 1))
    assert ets.info(table) == {
        "name": "t",
        "owner": self_pid(),
        "size": 1,
        "type": "set",
        "protection": "protected",
        "keypos": 1,
        "named_table": False,
    }
    assert ets.lookup(table, "a") == [("a", 1)]


def test_ets_02_a_named_table_is_found_by_name_and_its_name_is_taken():
    table = ets.new("t", named_table=True)
    ets.insert("t", ("a", 1))
    assert elsewhere(lambda: ets.lookup("t", "a")) == [("a", 1)]
    assert ets.whereis("t") is table
    with pytest.raises(NameTaken, match="'t'"):
        elsewhere(lambda: ets.new("t", named_table=True))
    ets.insert("t", ("b", 1))


def test_ets_02_without_named_table_the_name_is_a_label():
    one, two = ets.new("t"), ets.new("t")
    ets.insert(one, ("a", 1))
    assert ets.lookup(two, "a") == []
    with pytest.raises(NoTable, match="'t'"):
        ets.lookup("t", "a")


def test_ets_02_a_class_can_be_the_name():
    ets.new(Node, named_table=True)
    ets.insert(Node, ("a", 1))
    assert ets.member(Node, "a")


@KINDS
def test_ets_03_the_access_of_a_table_is_kept(green):
    does = partial(elsewhere, green=green)
    tables = {access: ets.new(access, access=access) for access in ("public", "protected")}
    hidden = ets.new("hidden", access="private")
    for table in (*tables.values(), hidden):
        ets.insert(table, ("a", 1))
        assert ets.lookup(table, "a") == [("a", 1)]
    for table in tables.values():
        assert does(lambda table=table: ets.lookup(table, "a")) == [("a", 1)]
    does(lambda: ets.insert(tables["public"], ("a", 2)))
    assert ets.lookup(tables["public"], "a") == [("a", 2)]
    changes = (
        lambda table: ets.insert(table, ("a", 2)),
        lambda table: ets.update_counter(table, "a", 1),
        lambda table: ets.update(table, "a", lambda row: row),
        lambda table: ets.delete(table, "a"),
        lambda table: ets.delete(table),
    )
    for change in changes:
        with pytest.raises(BadArgument, match="'protected' is protected"):
            does(lambda change=change: change(tables["protected"]))
    for use in (*changes, lambda table: ets.lookup(table, "a"), ets.tab2list):
        with pytest.raises(BadArgument, match="'hidden' is private"):
            does(lambda use=use: use(hidden))
    assert ets.lookup(hidden, "a") == ets.lookup(tables["protected"], "a") == [("a", 1)]


@KINDS
def test_ets_04_a_table_is_gone_when_the_owners_down_arrives(green):
    for _ in range(50):
        pid, table = owner_of("t", green=green)
        ets.insert("t", ("a", 1))
        process.monitor(pid)
        process.exit(pid, "kill")
        process.receive(Down, timeout=30)
        assert ets.whereis("t") is None
        with pytest.raises(NoTable, match=r"'t' has ended with its owner"):
            ets.lookup(table, "a")
        ets.delete(ets.new("t", named_table=True))


@KINDS
@needs_prompt_destructors
def test_ets_04_the_rows_of_a_dead_owner_are_freed(node, green):
    freed = threading.Event()

    class Value:
        def __del__(self):
            freed.set()

    pid, table = owner_of("t", green=green)
    ets.insert(table, ("a", Value()))
    process.exit(pid, "kill")
    assert freed.wait(30)
    assert node.own(Owners).named == {}


def test_ets_04_readers_see_the_whole_table_or_none():
    rows = [(number, 0) for number in range(50)]
    reads = (
        lambda table: ets.tab2list(table)[:50],
        lambda table: ets.match_object(table, (int, ANY)),
        lambda table: [(number, 0) for number in range(50) if ets.lookup(table, number)],
        lambda table: rows if ets.first(table) is not None else [],
        lambda table: rows if ets.next(table, 5) == 6 else [],
        lambda table: rows if ets.info(table, "size") in (50, 51, None) else [],
        lambda table: rows if ets.update_counter(table, "x", [(2, 0)], ("x", 7)) == [7] else [],
        lambda table: rows if ets.take(table, "y") == [] and ets.member(table, 7) else [],
    )

    def read(read_all, table, started):
        try:
            while ets.info(table) is not None:
                assert read_all(table) == rows
                started.set()
        except NoTable:
            pass

    for number in range(20):
        pid, table = owner_of(f"t{number}")
        ets.insert(table, rows)
        started = [threading.Event() for _ in reads]
        readers = [partial(read, one, table, up) for one, up in zip(reads, started, strict=True)]

        def end(pid=pid, started=started):
            for event in started:
                event.wait(30)
            process.exit(pid, "kill")

        side_by_side(*readers, end)


def test_ets_05_a_missing_table_raises_and_whereis_and_info_are_none():
    assert ets.whereis("t") is ets.info("t") is ets.info("t", "size") is None
    uses = (
        lambda: ets.lookup("t", 1),
        lambda: ets.insert("t", (1,)),
        lambda: ets.update_counter("t", 1, 1),
        lambda: ets.tab2list("t"),
        lambda: ets.first("t"),
        lambda: ets.delete("t"),
    )
    for use in uses:
        with pytest.raises(NoTable, match="'t'"):
            use()
    table = ets.new("t")
    ets.delete(table)
    with pytest.raises(NoTable, match="'t' has been deleted"):
        ets.lookup(table, 1)
    assert ets.info(table) is None


def test_a_renamed_table_has_only_the_new_name():
    table = ets.new("t", named_table=True)
    ets.new("taken", named_table=True)
    ets.rename("t", "u")
    assert ets.whereis("t") is None
    assert ets.whereis("u") is table
    with pytest.raises(NameTaken):
        ets.rename("u", "taken")
    ets.rename("u", "u")
    assert ets.info("u", "name") == "u"


# Rows.


@TYPES
def test_ets_07_insert_replaces_the_row_with_the_same_key(kind):
    table = ets.new("t", type=kind)
    ets.insert(table, ("a", 1))
    ets.insert(table, ("a", 2))
    bag = [("a", 1), ("a", 2)]
    assert ets.lookup(table, "a") == (bag if "bag" in kind else [("a", 2)])


@TYPES
def test_ets_07_and_08_anything_but_a_row_raises_and_nothing_is_inserted(kind):
    table = ets.new("prices", type=kind)
    for row in (5, "ab", None, (), ["a", 1], [(1, 2), (1,), ()], ([], 1)):
        with pytest.raises(BadArgument, match="'prices'"):
            ets.insert(table, row)
    assert ets.tab2list(table) == []


def test_the_key_can_be_another_element():
    table = ets.new("t", keypos=2)
    ets.insert(table, (1, "a", 5))
    assert ets.lookup(table, "a") == [(1, "a", 5)]
    assert ets.update_counter(table, "a", 1) == 6  # the element after the key
    with pytest.raises(BadArgument, match="position 2"):
        ets.insert(table, ("a",))


class Money(float):
    """A key whose comparison runs Python code."""

    def __eq__(self, other):
        return float(self) == float(other)

    __hash__ = float.__hash__


@pytest.mark.parametrize("make", [str, float, Money], ids=["str", "float", "own"])
@pytest.mark.parametrize("kind", ["set", "ordered_set", "bag"])
def test_ets_08_no_reader_sees_a_part_of_a_list(kind, make):
    table = ets.new("t", type=kind, access="public")
    keys = [make(number) for number in range(20)]
    rounds = 50 if kind == "bag" else 400

    def write():
        for number in range(rounds):
            ets.insert(table, [(make(key), number) for key in range(20)])

    def read():
        last = 0
        while last < rounds - 1:
            seen = [ets.lookup(table, key)[-1][1] for key in keys]
            assert all(one <= other for one, other in pairwise(seen))
            last = seen[-1]

    ets.insert(table, [(key, 0) for key in keys])
    side_by_side(write, read)


def test_ets_09_insert_new_inserts_nothing_if_a_key_exists():
    table = ets.new("t")
    assert ets.insert_new(table, [("a", 1), ("b", 1)]) is True
    assert ets.insert_new(table, [("c", 2), ("b", 2)]) is False
    assert ets.insert_new(table, ("a", 2)) is False
    assert ets.tab2list(table) == [("a", 1), ("b", 1)]


def test_ets_10_lookup_and_lookup_element():
    table = ets.new("t")
    ets.insert(table, ("a", 1, 2))
    assert ets.lookup(table, "a") == [("a", 1, 2)]
    assert ets.lookup(table, "b") == []
    assert ets.lookup_element(table, "a", 3) == 2
    assert ets.lookup_element(table, "b", 3, None) is None
    with pytest.raises(BadArgument, match="'t' has no key 'b'"):
        ets.lookup_element(table, "b", 3)
    for position in (0, 4, -1, "3", True):
        with pytest.raises(BadArgument, match="expected 1 to 3"):
            ets.lookup_element(table, "a", position)
    bag = ets.new("t", type="bag")
    ets.insert(bag, [("a", 1), ("a", 2)])
    assert ets.lookup_element(bag, "a", 2) == [1, 2]


@TYPES
def test_ets_11_take_returns_what_it_removes_and_delete_needs_no_row(kind):
    table = ets.new("t", type=kind)
    ets.insert(table, [("a", 1), ("b", 1)])
    assert ets.take(table, "a") == [("a", 1)]
    assert ets.take(table, "a") == []
    ets.delete(table, "a")
    ets.delete(table, "b")
    assert ets.tab2list(table) == []
    ets.insert(table, ("c", 1))
    ets.delete_all_objects(table)
    assert ets.info(table, "size") == 0
    ets.insert(table, ("a", 1))
    assert ets.tab2list(table) == [("a", 1)]


def test_ets_12_update_element_changes_elements_but_not_the_key():
    table = ets.new("t")
    ets.insert(table, ("a", 1, 2))
    assert ets.update_element(table, "a", (2, 5)) is True
    assert ets.update_element(table, "a", [(2, 6), (3, 7)]) is True
    assert ets.lookup(table, "a") == [("a", 6, 7)]
    assert ets.update_element(table, "b", (2, 5)) is False
    for change in ([(2, 0), (1, "b")], (4, 0), (0, 0), 5, (1, 2, 3)):
        with pytest.raises(BadArgument):
            ets.update_element(table, "a", change)
    assert ets.lookup(table, "a") == [("a", 6, 7)]


def test_ets_13_bags_hold_several_rows_for_a_key_in_order():
    rows = [("a", 2), ("a", 1), ("b", 1), ("a", 2), ("a", 2.0)]
    bag, duplicates = ets.new("t", type="bag"), ets.new("t", type="duplicate_bag")
    for table in (bag, duplicates):
        ets.insert(table, rows)
    assert ets.lookup(bag, "a") == [("a", 2), ("a", 1), ("a", 2.0)]
    assert ets.lookup(duplicates, "a") == [("a", 2), ("a", 1), ("a", 2), ("a", 2.0)]
    ets.insert(bag, ("a", 1))
    assert ets.info(bag, "size") == 4
    assert ets.info(duplicates, "size") == 5
    for table in (bag, duplicates):
        ets.delete_object(table, ("a", 2))
        assert [type(one) for _, one in ets.lookup(table, "a")] == [int, float]
        with pytest.raises(BadArgument, match="is a bag"):
            ets.update_counter(table, "a", 1)


def test_ets_13_delete_object_leaves_another_row_of_the_key():
    table = ets.new("t")
    ets.insert(table, ("a", 1))
    ets.delete_object(table, ("a", 2))
    assert ets.member(table, "a")
    ets.delete_object(table, ("a", 1))
    assert not ets.member(table, "a")


def test_ets_14_one_and_one_point_zero_are_the_same_key_only_in_an_ordered_table():
    for kind, size in (("set", 3), ("ordered_set", 1)):
        table = ets.new("t", type=kind)
        ets.insert(table, [(1, "int"), (1.0, "float"), (True, "bool")])
        assert ets.info(table, "size") == size
    assert ets.lookup(table, 1) == [(True, "bool")]
    assert ets.first(table) is ets.last(table) is True


# Counters.


@KINDS
def test_ets_15_no_update_of_a_counter_is_lost(green):
    table = ets.new("t", access="public", named_table=True)
    ets.insert(table, [("a", 0), ("b", 0, "x"), ("c", 0)])

    def body():
        for _ in range(5_000):
            ets.update_counter("t", "a", 1)
            ets.update_counter("t", "b", (2, 1))
            ets.update_counter("t", "c", [(2, 2), (2, -1)])

    if green:
        refs = [process.spawn_monitor(body, green=True)[1] for _ in range(4)]
        for ref in refs:
            down = process.receive(Down, where=lambda down, ref=ref: down.ref == ref, timeout=60)
            assert down.reason == "normal"
    else:
        side_by_side(*[body] * 4)
    assert ets.tab2list(table) == [("a", 20_000), ("b", 20_000, "x"), ("c", 20_000)]


def test_ets_15_no_update_is_lost_beside_lists_of_keys_that_compare_in_python():
    table = ets.new("t", access="public")
    ets.insert(table, ("a", 0))
    done = threading.Event()

    def count():
        for _ in range(20_000):
            ets.update_counter(table, "a", 1)
        done.set()

    def insert():
        while not done.is_set():
            ets.insert(table, [(0.5, 0), (1.5, 0)])

    side_by_side(count, insert)
    assert ets.lookup(table, "a") == [("a", 20_000)]


def test_ets_15_a_counter_may_stand_before_the_key():
    table = ets.new("t", keypos=2)
    ets.insert(table, (5, "a"))
    assert ets.update_counter(table, "a", (1, 1)) == 6
    assert ets.lookup(table, "a") == [(6, "a")]


def test_ets_16_an_unknown_key_needs_a_default_and_a_counter_is_an_int():
    table = ets.new("t")
    with pytest.raises(BadArgument, match="'t' has no key 'a'"):
        ets.update_counter(table, "a", 1)
    assert ets.update_counter(table, "a", 1, ("ignored", 10, "x")) == 11
    assert ets.update_counter(table, "a", -2, ("ignored", 10, "x")) == 9
    assert ets.lookup(table, "a") == [("a", 9, "x")]
    for value in ("1", 1.0, None, True):
        ets.insert(table, ("b", value))
        with pytest.raises(BadArgument, match="expected an int"):
            ets.update_counter(table, "b", 1)
        assert ets.lookup(table, "b") == [("b", value)]


def test_ets_16_a_wrong_change_of_a_counter_raises():
    table = ets.new("t")
    ets.insert(table, ("a", 1, 1))
    pairs = [(1, 1), (0, 1), (4, 1), (-1, 1), ("2", 1), (2, "1")]
    for change in ("1", 1.0, None, (), (2, 1, 5), *pairs):
        with pytest.raises(BadArgument, match="'t'"):
            ets.update_counter(table, "a", change)
    assert ets.lookup(table, "a") == [("a", 1, 1)]


def test_ets_17_a_counter_that_passes_its_threshold_is_set():
    table = ets.new("t")
    ets.insert(table, ("a", 8))
    assert [ets.update_counter(table, "a", (2, 1, 10, 0)) for _ in range(4)] == [9, 10, 0, 1]
    assert [ets.update_counter(table, "a", (2, -1, 0, 9)) for _ in range(3)] == [0, 9, 8]


def test_ets_18_several_changes_take_effect_together_or_not_at_all():
    table = ets.new("t")
    ets.insert(table, ("a", 1, 1, "x"))
    assert ets.update_counter(table, "a", [(2, 1), (3, 5), (2, 1)]) == [2, 6, 3]
    with pytest.raises(BadArgument, match="expected an int"):
        ets.update_counter(table, "a", [(2, 1), (4, 1)])
    assert ets.lookup(table, "a") == [("a", 3, 6, "x")]


class Limit(NamedTuple):
    """A row with names."""

    key: str
    count: int
    until: float


def test_a_row_stays_a_named_tuple():
    table = ets.new("t")
    ets.insert(table, Limit("a", 1, 2.0))
    ets.update_counter(table, "a", 1)
    ets.update_element(table, "a", (3, 5.0))
    (row,) = ets.lookup(table, "a")
    assert (row.count, row.until) == (2, 5.0)


# Searching.


@TYPES
def test_ets_20_searches(kind):
    table = ets.new("t", type=kind)
    rows = [("a", 1, "x"), ("b", 2, "x"), ("c", 3, "y")]
    ets.insert(table, rows)
    assert ets.match_object(table, (ANY, ANY, "x")) == rows[:2]
    assert ets.match_object(table, lambda row: row[1] > 2) == rows[2:]
    assert ets.match_object(table, ANY, [lambda key, n, z: n == 2]) == rows[1:2]
    assert ets.match_object(table, ("a", ANY, Var("z"))) == rows[:1]
    assert ets.match_object(table, ("a", 2, ANY)) == []
    assert ets.match_object(table, ("a", ANY)) == []
    assert ets.match(table, (Var("key"), Var("n"), "x")) == [["a", 1], ["b", 2]]
    spec = [((Var("key"), ANY, "x"), [], Var("key")), (ANY, [], lambda *row: row[1])]
    assert ets.select(table, spec) == ["a", "b", 3]
    assert ets.select_count(table, [((ANY, ANY, "x"), [])]) == 2
    if "bag" not in kind:
        spec = [((ANY, ANY, "x"), [], lambda key, n, z: (key, n * 10, z))]
        assert ets.select_replace(table, spec) == 2
        assert ets.tab2list(table) == [("a", 10, "x"), ("b", 20, "x"), ("c", 3, "y")]
        with pytest.raises(BadArgument, match="the same key"):
            ets.select_replace(table, [(ANY, [], lambda *row: ("z", *row[1:]))])
    assert ets.select_delete(table, [((ANY, ANY, "x"), [])]) == 2
    assert ets.tab2list(table) == rows[2:]
    ets.match_delete(table, (ANY, 3, ANY))
    assert ets.tab2list(table) == []


def test_ets_20_a_wrong_specification_raises():
    for spec in (5, [5], [("a", [])], [(ANY, 5)], [(ANY,)], [(ANY, [], 1)]):
        with pytest.raises(BadArgument, match=r"ets\.select_count|guards=5"):
            ets.select_count(ets.new("t"), spec)
    with pytest.raises(BadArgument, match=r"expected a list of clauses \(pattern, guards\)$"):
        ets.select_delete(ets.new("t"), lambda row: row[1] < 3)


def test_ets_20_select_delete_leaves_a_row_that_was_replaced_meanwhile():
    table = ets.new("sessions")
    ets.insert(table, [("ann", "old"), ("bob", "old")])

    def is_old(user, age):
        if user == "bob":
            ets.insert(table, ("ann", "new"))  # as another process may do
        return age == "old"

    assert ets.select_delete(table, [(ANY, [is_old])]) == 1
    assert ets.tab2list(table) == [("ann", "new")]


@TYPES
def test_ets_20_many_rows_are_deleted_at_once(kind):
    table = ets.new("t", type=kind)
    rows = [(number, number % 3) for number in range(1000)]
    ets.insert(table, rows)
    assert ets.select_delete(table, [((ANY, 0), []), ((ANY, 1), [])]) == 667
    assert ets.tab2list(table) == [row for row in rows if row[1] == 2]
    assert ets.select_delete(table, [((2, ANY), [])]) == 1
    assert ets.first(table) == 5
    ets.insert(table, (0, 0))
    assert ets.info(table, "size") == 333


@TYPES
def test_ets_21_searches_see_a_snapshot_while_others_write(kind):
    table = ets.new("t", type=kind, access="public")
    stay = [(key, "stays") for key in range(0, 300, 3)]
    ets.insert(table, stay)
    done = threading.Event()

    def write():
        number = 0
        while not done.is_set():
            number += 1
            ets.insert(table, (number % 100 * 3 + 1, number))
            ets.delete(table, (number + 50) % 100 * 3 + 1)

    def search():
        try:
            for _ in range(50):
                for found in (
                    ets.tab2list(table),
                    ets.select(table, [(ANY, [], lambda *row: row)]),
                    ets.foldl(lambda row, rows: [*rows, row], [], table),
                ):
                    assert sorted(row for row in found if row[1] == "stays") == stay
        finally:
            done.set()

    side_by_side(write, write, search)


def keys_of(table):
    """Yield the keys, as a loop with ``first`` and ``next`` finds them."""
    key = ets.first(table)
    while key is not None:
        yield key
        key = ets.next(table, key)


@TYPES
def test_ets_22_and_exb_03_a_loop_over_the_keys_may_delete_and_insert(kind):
    table = ets.new("t", type=kind)
    words = [f"word {number}" for number in range(100)]
    ets.insert(table, [(word, 0) for word in words])
    assert sorted(keys_of(table)) == sorted(words)
    seen = []
    for key in keys_of(table):
        seen.append(key)
        rows = ets.take(table, key)
        if len(seen) % 2:
            ets.insert(table, [*rows, (f"new {key}", 0)])
            assert len(list(keys_of(table))) == ets.info(table, "size")
    assert sorted(key for key in seen if not key.startswith("new")) == sorted(words)
    ets.delete_all_objects(table)
    assert list(keys_of(table)) == []
    assert ets.next(table, "word 5") is None


def test_exb_03_keys_with_the_same_hash_are_each_visited_while_others_come_and_go():
    table = ets.new("t")
    assert hash(-1) == hash(-2)
    rows = [(-1, 0), (-2, 0), *((number, 0) for number in range(50))]
    for key in (-1, -2):
        ets.insert(table, rows)
        ets.delete(table, key)
        ets.insert(table, (key, 0))
        seen = []
        for one in keys_of(table):
            seen.append(one)
            ets.delete(table, one)
            ets.insert(table, [(f"{one} {number}", 0) for number in range(5)])
            ets.match_delete(table, (str, ANY))
            ets.first(table)  # as another loop does
        assert sorted(seen) == sorted(key for key, _ in rows)


def test_exb_03_a_loop_finds_the_key_after_one_with_the_same_hash_that_was_deleted():
    table = ets.new("t")
    ets.insert(table, [(number, 0) for number in (-1, -2, *range(-40, -2), *range(99))])
    key = ets.first(table)
    while key != -1:
        ets.delete(table, key)
        key = ets.next(table, key)
    ets.delete(table, -1)
    assert ets.first(table) == -2  # for another loop, which needs none of the deleted keys
    assert ets.next(table, -1) == -2


def test_exb_03_a_set_can_be_emptied_from_its_first_key_while_it_is_filled():
    table = ets.new("t")
    for number in range(500):
        ets.insert(table, (number, 0))
        ets.insert(table, [(f"{number} {letter}", 0) for letter in "ab"])
        if number % 3:
            ets.delete(table, ets.first(table))
    taken = 0
    while (key := ets.first(table)) is not None:
        assert ets.take(table, key)
        taken += 1
    assert taken == 1500 - 333
    assert ets.info(table, "size") == 0


@pytest.mark.parametrize("kind", ["set", "ordered_set"])
def test_exb_03_loops_beside_writers_visit_each_row_that_stays_once(kind):
    table = ets.new("t", type=kind, access="public")
    stay = set(range(0, 300, 3))
    ets.insert(table, [(key, 0) for key in stay])
    done = threading.Event()

    def write():
        number = 0
        while not done.is_set():
            number += 1
            ets.insert(table, (number % 100 * 3 + 1, 0))
            ets.delete(table, number % 70 * 3 + 1)

    def loop():
        try:
            for _ in range(10):
                found = [key for key in keys_of(table) if key in stay]
                assert sorted(found) == sorted(stay)
        finally:
            done.set()

    side_by_side(write, loop, loop)


def test_ets_23_an_ordered_table_is_sorted_and_next_takes_any_key():
    table = ets.new("t", type="ordered_set")
    for key in (5, 1, 9, 3, 7):
        ets.insert(table, (key, "x"))
    ets.insert(table, [(4, "x"), (8, "x"), (1, "y")])
    assert [key for key, _ in ets.tab2list(table)] == [1, 3, 4, 5, 7, 8, 9]
    assert (ets.first(table), ets.last(table)) == (1, 9)
    assert (ets.next(table, 5), ets.prev(table, 5)) == (7, 4)
    assert (ets.next(table, 6), ets.prev(table, 6.5)) == (7, 5)
    assert ets.next(table, 9) is ets.prev(table, 1) is ets.next(table, 99) is None
    ets.delete(table, 1)
    assert ets.first(table) == 3
    assert ets.take(table, 9) == [(9, "x")]
    assert ets.last(table) == 8


def test_ets_23_a_key_without_a_place_in_the_order_raises_and_the_table_goes_on():
    table = ets.new("prices", type="ordered_set")
    ets.insert(table, [(1, "x"), (2, "x")])
    keys = ("a", None, float("nan"), frozenset({1}), object())
    for rows in (rows for key in keys for rows in ((key, 1), [(5, "x"), (key, 1)])):
        with pytest.raises(BadArgument, match=r"'prices'.*no place in the order"):
            ets.insert(table, rows)
    assert ets.tab2list(table) == [(1, "x"), (2, "x")]
    ets.insert(table, (0, "x"))
    assert ets.first(table) == 0


def test_ets_23_rows_inserted_in_any_way_are_sorted():
    random = Random(1)
    table = ets.new("t", type="ordered_set")
    expected = {}
    for _ in range(300):
        rows = [
            (random.randrange(1_000), random.random()) for _ in range(random.choice((1, 3, 50)))
        ]
        if len(rows) == 3:
            ets.delete(table, rows[0][0])
            expected.pop(rows[0][0], None)
        if ets.insert_new(table, rows[0]):
            assert rows[0][0] not in expected
        ets.insert(table, rows if len(rows) > 1 else rows[0])
        expected.update(rows)
        assert ets.tab2list(table) == sorted(expected.items())


def test_ets_23_keys_with_an_order_of_their_own():
    class Version:
        def __init__(self, *parts):
            self.parts = parts

        def __eq__(self, other):
            return self.parts == other.parts

        def __hash__(self):
            return hash(self.parts)

        def __lt__(self, other):
            return self.parts < other.parts

    table = ets.new("t", type="ordered_set")
    for parts in ((2, 1), (1, 9), (1, 10), (1, 9)):
        ets.insert(table, (Version(*parts), parts))
    assert [row[1] for row in ets.tab2list(table)] == [(1, 9), (1, 10), (2, 1)]
    assert ets.lookup(table, Version(1, 10))[0][1] == (1, 10)
    assert ets.next(table, Version(1, 9)).parts == (1, 10)
    ets.delete(table, Version(1, 10))
    assert ets.next(table, Version(1, 9)).parts == (2, 1)


def test_ets_24_a_search_with_a_fixed_beginning_of_the_key_reads_only_that_range():
    table = ets.new("t", type="ordered_set")
    ets.insert(table, [((room, n), n) for room in range(20) for n in range(20)])
    read = []

    def guard(key, n):
        read.append(key)
        return True

    found = ets.match_object(table, ((7, ANY), ANY), [guard])
    assert found == [((7, n), n) for n in range(20)]
    looked = []
    ets.match_object(table, ((7, lambda n: looked.append(n) or True), ANY))
    assert len(looked) == 20
    assert ets.match_object(table, (("7", ANY), ANY)) == []
    assert ets.match_object(table, ((7, 3), Var("n"))) == [((7, 3), 3)]
    # Keys that do not begin with a constant.
    assert len(ets.match_object(table, ((ANY, 3), ANY))) == 20


# Better than ETS.


def child(name):
    """Return the pid of the process that owns a table."""
    return ets.info(name, "owner")


def test_exb_01_a_table_that_is_a_child_outlives_the_server_that_uses_it():
    class Failure(Exception):
        pass

    def serve():
        ets.update_counter("prices", "starts", 1, ("starts", 0))
        process.register(self_pid(), "server")
        process.receive()

    def start():
        return process.spawn_link(serve)

    server = {"id": "server", "start": (start, ())}
    tree = supervisor.start_link(
        [(Table, {"name": "prices"}), server], strategy="one_for_one", max_restarts=100
    )
    ets.insert("prices", ("tea", 5))
    owner = child("prices")
    for number in range(1, 20):
        eventually(lambda n=number: ets.lookup("prices", "starts") == [("starts", n)])
        pid = eventually(lambda: process.whereis("server"))
        process.monitor(pid)
        process.exit(pid, "kill")
        assert ets.lookup("prices", "tea") == [("tea", 5)]
        process.receive(Down, timeout=30)
    assert child("prices") == owner
    supervisor.stop(tree)
    assert ets.whereis("prices") is None


def test_cnt_06_and_07_and_exb_04_a_setting_is_read_without_a_copy_and_outlives_its_writer():
    supervisor.start_link([(Table, {"name": "settings"})], strategy="one_for_one")
    rates = {"EUR": 1.0}
    elsewhere(lambda: ets.insert("settings", ("rates", rates)))
    assert ets.lookup_element("settings", "rates", 2) is rates
    assert elsewhere(lambda: ets.lookup_element("settings", "rates", 2), green=True) is rates
    with pytest.raises(BadArgument, match="no key 'limits'"):
        ets.lookup_element("settings", "limits", 2)
    assert ets.lookup_element("settings", "limits", 2, 5) == 5


def test_exb_01_the_options_of_a_table_as_a_child():
    spec = Table.child_spec({"name": "t", "type": "ordered_set", "keypos": 2})
    assert spec.id == "t"
    supervisor.start_link([spec], strategy="one_for_one")
    ets.insert("t", [(1, "b"), (1, "a")])
    assert ets.first("t") == "a"
    assert isinstance(child("t"), Pid)
    for arg in (None, {}, {"name": "t", "access": "private"}, {"name": "t", "type": "list"}):
        with pytest.raises(BadArgument):
            Table.child_spec(arg)


def test_exb_01_a_taken_name_is_reported_by_the_start():
    ets.new("t", named_table=True)
    process.flag(trap_exit=True)
    with pytest.raises(StartError, match="'t'"):
        supervisor.start_link([(Table, {"name": "t"})], strategy="one_for_one")


def test_ets_19_and_exb_02_update_loses_no_write():
    table = ets.new("t", access="public")

    def body():
        for _ in range(5_000):
            ets.update(table, "a", lambda row: ("a", row[1] + 1), ("a", 0))

    side_by_side(*[body] * 8)
    assert ets.lookup(table, "a") == [("a", 40_000)]


def test_exb_02_update_sees_a_row_that_changes_while_the_function_runs():
    table = ets.new("t")
    ets.insert(table, ("a", 1))
    given = []

    def double(row):
        given.append(row)
        if len(given) == 1:
            ets.insert(table, ("a", 10))  # as another process may do
        return ("a", row[1] * 2)

    assert ets.update(table, "a", double) == ("a", 20)
    assert given == [("a", 1), ("a", 10)]


def test_exb_02_an_update_that_fails_changes_nothing():
    table = ets.new("t")
    ets.insert(table, ("a", 1))
    with pytest.raises(ZeroDivisionError):
        ets.update(table, "a", lambda row: 1 / 0)
    for result in (("b", 1), None, 5, ()):
        with pytest.raises(BadArgument, match="'t'"):
            ets.update(table, "a", lambda row, result=result: result)
    with pytest.raises(BadArgument, match="no key 'b'"):
        ets.update(table, "b", lambda row: row)
    with pytest.raises(BadArgument):
        ets.update(table, "a", 5)
    assert ets.tab2list(table) == [("a", 1)]


# Guards.


def test_a_destructor_may_use_the_table():
    table = ets.new("t", access="public")

    class Value:
        def __del__(self):
            ets.update_counter(table, "freed", 1, ("freed", 0))

    changes = (
        lambda: ets.insert(table, ("a", 0)),
        lambda: ets.insert(table, [("a", 0), ("b", 0)]),
        lambda: ets.delete(table, "a"),
        lambda: ets.update(table, "a", lambda row: ("a", 0)),
        lambda: ets.update_element(table, "a", (2, 0)),
        lambda: ets.delete_object(table, ("a", ets.lookup_element(table, "a", 2))),
        lambda: ets.match_delete(table, ("a", ANY)),
        lambda: ets.delete_all_objects(table),
    )
    for change in changes:
        before = ets.lookup_element(table, "freed", 2, 0)
        ets.insert(table, ("a", Value()))
        change()
        assert not isinstance(ets.lookup_element(table, "a", 2, 0), Value)
        after = ets.lookup_element(table, "freed", 2)
        assert after == (1 if change is changes[-1] else before + 1)


def test_code_of_a_killed_process_changes_nothing():
    table = ets.new("t", access="public", named_table=True)
    killed, ended = threading.Event(), threading.Event()
    results = []

    def body():
        process.send(me, "up")
        uses = (
            lambda: ets.update(table, "a", lambda row: killed.wait(30) and row, ("a", 1)),
            lambda: ets.insert(table, ("a", 1)),
            lambda: ets.update_counter("t", "a", 1),
        )
        for use in uses:
            try:
                use()
            except ProcessExit:
                results.append("ended")
        ended.set()

    me = self_pid()
    pid, _ = process.spawn_monitor(body)
    process.receive(str, timeout=30)
    process.exit(pid, "kill")
    process.receive(Down, timeout=30)
    killed.set()
    assert ended.wait(30)
    assert results == ["ended"] * 3
    assert ets.tab2list(table) == []


class Interrupted(BaseException):
    """Ends a function at any of its lines, as the end of a process does."""


def interrupted_at(nth, work):
    """Run ``work()`` up to the nth line of the code of tables; return whether it came to it."""
    lines = itertools.count()

    def trace(frame, event, arg):
        if not frame.f_code.co_filename.startswith(ets.__path__[0]):
            return None
        source = linecache.getline(frame.f_code.co_filename, frame.f_lineno).strip()
        # Python looks for such exceptions after calls, so never right before a lock is released.
        counts = event == "line" and not source.startswith(("lock.release", "with "))
        if counts and next(lines) == nth:
            raise Interrupted
        return trace

    sys.settrace(trace)
    try:
        work()
    except Interrupted, RuntimeError:  # RuntimeError: the lock was to be released too early
        return True
    finally:
        sys.settrace(None)
    return False


@TYPES
def test_a_writer_that_is_interrupted_leaves_the_table_whole_and_free(kind):
    table = ets.new("t", type=kind, access="public")
    before = [(key, 0) for key in (1, 3, 5)]
    changes = [
        (lambda: ets.insert(table, (2, 1)), [(2, 1)], []),
        (lambda: ets.insert(table, [(2, 1), (4, 1)]), [(2, 1), (4, 1)], []),
        (lambda: ets.delete(table, 3), [], [(3, 0)]),
        (lambda: ets.match_delete(table, (ANY, 0)), [], before),
        (lambda: [*keys_of(table)], [], []),
    ]
    if "bag" not in kind:
        changes.append((lambda: ets.update_counter(table, 3, 1), [(3, 1)], [(3, 0)]))
        changes.append((lambda: ets.update_element(table, 3, (2, 1)), [(3, 1)], [(3, 0)]))
    for change, added, removed in changes:
        after = sorted({*before, *added} - {*removed})
        for nth in itertools.count():
            ets.delete_all_objects(table)
            assert ets.first(table) is None
            ets.insert(table, before)
            reached = interrupted_at(nth, change)
            found = []
            look = threading.Thread(target=lambda found=found: found.extend(ets.tab2list(table)))
            look.start()
            look.join(10)
            assert not look.is_alive(), f"the lock is held: line {nth}"
            if change is changes[3][0]:
                assert {*after} <= {*found} <= {*before}  # each row is deleted by itself
            else:
                assert sorted(found) in (before, after)
            assert {key for key in range(9) if ets.member(table, key)} == {key for key, _ in found}
            assert sorted(keys_of(table)) == sorted(key for key, _ in found)
            if kind == "ordered_set":
                assert found == sorted(found) == [(key, found[n][1]) for n, key in keys_in(table)]
            if not reached:
                assert nth > 5
                assert sorted(found) == after
                break


def keys_in(table):
    return enumerate(keys_of(table))


def test_coroutines_use_tables_without_awaiting(node):
    async def body():
        async with aio.attached(node):
            ets.new("t", named_table=True)
            ets.insert("t", ("a", 1))
            assert ets.update_counter("t", "a", 1) == 2
            return ets.lookup("t", "a"), ets.info("t", "owner") == self_pid()

    import asyncio

    assert asyncio.run(body()) == ([("a", 2)], True)
    eventually(lambda: ets.whereis("t") is None)


def test_wrong_options_raise():
    wrong = [("type", "list"), ("type", []), ("access", "open"), ("keypos", 0), ("keypos", "1")]
    for option, value in (*wrong, ("named_table", 1)):
        with pytest.raises(BadArgument, match=f"{option}="):
            ets.new("t", **{option: value})
