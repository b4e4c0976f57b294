"""A ``save_state`` that lets the ``IntegrityError`` or ``DataError`` of its driver escape."""

import sqlite3

import pytest

from otpy import CallExit, CallTimeout, MaybeHandled, gen_server, horde, process
from tests.horde.carts import AsyncCart, Cart, Store, ThreadCart
from tests.horde.key_shop import A, B, errors
from tests.horde.key_shop import shop as shop

ERRORS = {}  # by item: what a save raises that has it
BAD = "bad"


class DataError(Exception):
    pass


class TooLong(DataError):
    """Like the errors of psycopg, whose base classes have the names of PEP 249."""


@pytest.fixture(autouse=True)
def violated():
    ERRORS.clear()
    ERRORS[BAD] = sqlite3.IntegrityError("FOREIGN KEY constraint failed")


class Constrained(Store):
    def save_state(self, key, items, version):
        process.sleep(0.01)
        for item in ERRORS.keys() & items:
            raise ERRORS[item]
        return super().save_state(key, items, version)


class Order(Constrained, Cart):
    pass


class ThreadOrder(Constrained, ThreadCart):
    pass


class AsyncOrder(Constrained, AsyncCart):
    pass


each_kind = pytest.mark.parametrize("cls", [Order, ThreadOrder, AsyncOrder])
each_caller = pytest.mark.parametrize("caller", [A, B])
shared_or_not = pytest.mark.parametrize("share_saves", [False, True])


def losses(caplog):
    return [line for line in errors(caplog) if "loses a state" in line]


# Programs that rely on the retries.


@each_kind
@each_caller
def test_a_call_waits_for_a_foreign_key_that_holds_a_moment_later(shop, cls, caller):
    s = shop(cls, hosts="a")
    begun = s.begin(caller, BAD)
    s.sim.let_pass(0.95)
    ERRORS.clear()
    assert s.outcome(begun) == [BAD]


@each_kind
@shared_or_not
def test_a_cast_waits_for_a_foreign_key_that_holds_minutes_later(shop, cls, share_saves):
    s = shop(cls, hosts="a", share_saves=share_saves)
    s.cast(B, BAD, 1, 2)
    s.sim.let_pass(120)
    ERRORS.clear()
    assert s.call(B, "items") == [BAD, 1, 2]


@each_caller
@pytest.mark.parametrize("casts", [[BAD], [BAD, 1]])
def test_a_caller_that_has_given_up_within_the_second_costs_no_cast(shop, caller, casts):
    s = shop(Order, hosts="a")
    s.cast(caller, *casts)
    assert isinstance(s.outcome(s.begin(caller, "items", timeout=0.8)), CallTimeout)
    s.sim.let_pass(20)
    ERRORS.clear()
    assert s.call(caller, "items") == casts


def test_a_call_from_another_node_counts_only_while_its_caller_waits(shop):
    s = shop(Order, hosts="a")
    s.call(B, 1)
    s.cast(A, BAD)
    s.sim.let_pass(0.1)
    assert isinstance(s.outcome(s.begin(B, "items", timeout=0.5)), CallTimeout)
    s.sim.let_pass(20)
    assert s.problems() == ["horde_store"]
    assert s.call(B, "items", timeout=0.5) == [1]


@pytest.mark.parametrize("end", ["process", "node"])
def test_a_caller_that_has_ended_costs_no_cast(shop, end):
    s = shop(Order, hosts="a")
    s.call(B, "items")  # so that its next call goes straight to the process
    s.cast(A, BAD)
    s.sim.let_pass(0.2)
    node = A if end == "process" else B
    caller = s.sim.call(node, process.spawn, horde.call, "carts", (Order, "ann"), "items", None)
    s.sim.let_pass(0.2)
    if end == "process":
        s.sim.call(A, process.exit, caller, "kill")
    else:
        s.sim.kill(B)
    s.sim.let_pass(20)
    ERRORS.clear()
    assert s.call(A, "items") == [BAD]


def test_with_a_save_interval_callers_cost_no_change(shop):
    s = shop(Order, hosts="a", save_interval=0.5)
    s.call(A, BAD)
    s.sim.let_pass(5)
    assert s.call(A, 1) == [BAD, 1]
    with pytest.raises(CallExit, match="not_saved"):
        s.sim.call(A, horde.stop, "carts", (Order, "ann"))
    ERRORS.clear()
    s.sim.let_pass(3)
    assert Store.rows["ann"][0] == [BAD, 1]


def test_another_error_is_retried_while_a_caller_waits(shop):
    s = shop(Order, hosts="a")
    ERRORS[BAD] = sqlite3.OperationalError("database is locked")
    begun = s.begin(A, BAD)
    s.sim.let_pass(10)
    ERRORS[BAD] = sqlite3.IntegrityError("its second begins only now")
    s.sim.let_pass(0.9)
    ERRORS.clear()
    assert s.outcome(begun) == [BAD]


def test_a_cast_that_nobody_waits_for_moves_with_its_key(shop):
    s = shop(Order)
    home, other, _ = s.places()
    s.cast(other, BAD, 1)
    s.sim.let_pass(5)
    s.stop_node(home)
    s.sim.let_pass(30)
    ERRORS.clear()
    assert s.call(other, "items") == [BAD, 1]


# Refusals.


@each_kind
@each_caller
@pytest.mark.parametrize("error", [sqlite3.IntegrityError("CHECK"), TooLong("name")])
def test_a_call_fails_after_a_second_and_the_next_caller_is_answered(shop, cls, caller, error):
    s = shop(cls, hosts="a")
    ERRORS[BAD] = error
    s.call(caller, 1)
    failing = s.begin(caller, BAD, timeout=None)
    s.sim.let_pass(0.5)
    behind = s.begin(caller, 2, timeout=None)
    s.sim.let_pass(0.7)
    assert isinstance(failing[0], MaybeHandled)
    assert f"{type(error).__name__}: {error}" in str(failing[0])
    assert (s.outcome(behind), s.problems()) == ([1, 2], [])


@each_kind
@each_caller
@shared_or_not
@pytest.mark.parametrize("later", [[], [2, 3]])
def test_a_caller_that_arrives_later_ends_the_retries(
    shop, caplog, cls, caller, share_saves, later
):
    """Behind further casts, the caller waits on its own node and sends the key no call."""
    s = shop(cls, hosts="a", share_saves=share_saves)
    s.cast(caller, 1, BAD)
    s.sim.let_pass(0.5)
    s.cast(caller, *later)
    s.sim.let_pass(20)
    assert s.call(caller, "items", timeout=0.9) == [1, *later]
    assert len(losses(caplog)) == 1


@each_caller
def test_a_caller_without_a_timeout_outlasts_several_refused_casts(shop, caplog, caller):
    s = shop(Order, hosts="a")
    s.cast(caller, 1, BAD, 2, BAD, 3)
    begun = s.begin(caller, "items", timeout=None)
    s.sim.let_pass(4)
    assert begun == [[1, 2, 3]]
    assert len(losses(caplog)) == 2


def test_a_call_to_the_pid_counts_too(shop):
    s = shop(Order, hosts="a")
    pid = s.call(A, "pid")
    s.cast(A, BAD)
    s.sim.let_pass(20)
    with pytest.raises(CallExit, match="not_saved"):
        s.sim.call(B, gen_server.call, pid, "items", 0.5)


def test_the_earlier_changes_of_a_shared_save_are_kept(shop):
    s = shop(Order, hosts="a", share_saves=True)
    s.begin(A, ("slow", 0.5, 0))
    begun = []
    for item in (1, 2, BAD):
        s.sim.let_pass(0.05)
        begun.append(s.begin(A, item))
    s.sim.let_pass(2)
    assert begun[:2] == [[[0, 1]], [[0, 1, 2]]]
    assert isinstance(begun[2][0], MaybeHandled)
    assert s.call(A, "items") == [0, 1, 2]


@each_kind
def test_a_caller_is_answered_although_the_key_moves_in_the_middle(shop, cls):
    s = shop(cls)
    home, other, _ = s.places()
    s.cast(other, 1, BAD, 2)
    s.sim.let_pass(0.3)
    begun = s.begin(other, "items", timeout=None)
    s.stop_node(home)
    s.sim.let_pass(5)
    assert begun == [[1, 2]]


@pytest.mark.parametrize("how", ["horde.stop", "Stop"])
def test_a_caller_that_waits_for_the_last_save_counts_too(shop, caplog, how):
    s = shop(Order, hosts="a")
    s.call(A, 1)
    if how == "Stop":
        error = s.outcome(s.begin(A, ("last", BAD)))
    else:
        s.cast(A, BAD)
        with pytest.raises(CallExit) as raised:
            s.sim.call(A, horde.stop, "carts", (Order, "ann"))
        error = raised.value
    assert "IntegrityError" in str(error)
    assert len(losses(caplog)) == 1
    assert s.call(A, "items", timeout=0.5) == [1]


@pytest.mark.parametrize("interval", [None, 0.1])
def test_the_first_line_about_another_error_says_what_store_refused_costs(shop, caplog, interval):
    s = shop(Order, hosts="a", save_interval=interval)
    ERRORS[BAD] = ValueError("a long statement\n" * 500)
    s.cast(A, BAD)
    s.sim.let_pass(0.5)
    line = errors(caplog)[0].splitlines()[0]
    assert "raise otpy.StoreRefused" in line
    assert "loses all changes that are not saved yet" in line


def test_the_log_lacks_the_row_that_postgresql_quotes(shop, caplog):
    detail = "DETAIL:  Failing row contains (ann (VIP), 4111111111111111,\n-1)."
    ERRORS[BAD] = TooLong(f'new row violates check constraint "positive"\n{detail}')
    s = shop(Order, hosts="a")
    s.outcome(s.begin(A, BAD))
    assert losses(caplog)
    assert '"positive"' in caplog.text
    assert "Failing row contains ***" in caplog.text
    assert "4111" not in caplog.text
