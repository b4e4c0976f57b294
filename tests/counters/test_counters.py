"""CNT-01 to 04: integers that all processes of a node change; CNT-08: a stable hash."""

import subprocess
import sys
import time
from collections import Counter

import pytest

from otpy import BadArgument, Down, counters, phash2, process, self_pid
from tests.helpers.racing import side_by_side
from tests.helpers.simulations import small_and_full

pytestmark = pytest.mark.usefixtures("node")


def test_cnt_01_integers_are_numbered_from_1():
    made = counters.new(2)
    counters.add(made, 1, 5)
    counters.sub(made, 1, 2)
    counters.put(made, 2, -7)
    assert [counters.get(made, index) for index in (1, 2)] == [3, -7]
    for index in (0, 3, -1, 1.0, "1", None, True):
        for use in (
            lambda index=index: counters.get(made, index),
            lambda index=index: counters.add(made, index, 1),
            lambda index=index: counters.put(made, index, 1),
            lambda index=index: counters.compare_exchange(made, index, 3, 1),
        ):
            with pytest.raises(BadArgument, match="expected 1 to 2"):
                use()
    assert [counters.get(made, index) for index in (1, 2)] == [3, -7]


class Slow(list):
    """A list in which other threads run after an item was read."""

    def __getitem__(self, index):
        found = super().__getitem__(index)
        time.sleep(0)
        return found


@small_and_full("rounds", 400, 2000)
def test_cnt_01_no_addition_is_lost(rounds):
    made = counters.new(1)
    made.values = Slow(made.values)

    def body():
        for _ in range(rounds):
            counters.add(made, 1, 3)
            counters.sub(made, 1, 2)

    side_by_side(*[body] * 8)
    assert counters.get(made, 1) == 8 * rounds


def test_cnt_01_only_ints_are_counted():
    made = counters.new(1)
    for value in (1.0, "1", None, True):
        for use in (counters.add, counters.sub, counters.put, counters.exchange):
            with pytest.raises(BadArgument, match="expected an int"):
                use(made, 1, value)
    for size in (0, -1, 1.0, None):
        with pytest.raises(BadArgument, match="at least 1"):
            counters.new(size)
    with pytest.raises(BadArgument, match=r"counters\.new"):
        counters.get([0], 1)


def test_cnt_02_counters_outlive_their_creator():
    me = self_pid()

    def body():
        made = counters.new(1)
        counters.add(made, 1, 1)
        process.send(me, ("made", made))

    process.spawn_monitor(body)
    _, made = process.receive(tuple, timeout=30)
    process.receive(Down, timeout=30)
    assert counters.add_get(made, 1, 1) == 2


def test_cnt_03_add_get_returns_the_new_value_and_exchange_the_old_one():
    made = counters.new(1)
    assert counters.add_get(made, 1, 5) == 5
    assert counters.sub_get(made, 1, 2) == 3
    assert counters.exchange(made, 1, 9) == 3
    assert counters.get(made, 1) == 9


def test_cnt_04_compare_exchange_returns_the_value_that_was_not_expected():
    made = counters.new(1)
    assert counters.compare_exchange(made, 1, 0, 5) is None
    assert counters.compare_exchange(made, 1, 0, 7) == 5
    assert counters.get(made, 1) == 5


TERM = '("cart", 7, b"x", None, frozenset({"a", "b", 2.5}))'


def test_cnt_08_the_hash_is_the_same_in_every_run():
    """Whatever ``PYTHONHASHSEED`` is."""
    program = f"from otpy import phash2; print(phash2({TERM}), phash2({TERM}, 10))"
    found = {
        subprocess.run(
            [sys.executable, "-c", program],
            env={"PYTHONHASHSEED": seed, "PYTHONPATH": ":".join(sys.path)},
            capture_output=True,
            check=True,
            text=True,
        ).stdout
        for seed in ("1", "2")
    }
    assert found == {"92580449 5\n"}


def test_cnt_08_the_hash_spreads_and_equal_terms_have_the_same():
    spread = Counter(phash2(number, 4) for number in range(10_000))
    assert sorted(spread) == [0, 1, 2, 3]
    assert min(spread.values()) > 2_300
    assert phash2(1) == phash2(1.0) == phash2(True)
    assert phash2(("a", 1), 1) == 0
    for n in (0, -1, 2.0, None):
        with pytest.raises(BadArgument, match="n="):
            phash2("a", n)
    with pytest.raises(BadArgument, match="no hash"):
        phash2([])
