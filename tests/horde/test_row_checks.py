"""A running key notices that another program, a split or a restored backup has changed its row."""

import pytest

from otpy import Down, GenServer, MaybeHandled, NoReply, Ok, Reply, StartError, horde, process
from otpy.horde._storage import archive
from otpy.horde._storage.table import Table
from tests.horde.carts import AsyncCart, Cart, Store, ThreadCart, Unlocked
from tests.horde.key_shop import A, B, C, errors
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL, overwrite, sql, stored
from tests.horde.stored_shop import batches as batches

KEYS = range(12)


@pytest.fixture
def checks(monkeypatch):
    """The sizes of the queries that check rows, each of which answers after 20 ms."""
    sizes = []
    tags = Table.tags

    def counted(table, identities):
        sizes.append(len(identities))
        found = tags(table, identities)
        process.sleep(0.02)
        return found

    monkeypatch.setattr(Table, "tags", counted)
    return sizes


class Sorting(Cart):
    def init(self, key):
        return Ok([], continue_="sort")

    def handle_continue(self, _, items):
        return NoReply(sorted(items))


@pytest.mark.parametrize("cls", [Cart, ThreadCart, AsyncCart, Unlocked, Sorting])
def test_a_call_sees_what_another_program_has_saved(shop, caplog, cls):
    s = shop(cls, store=URL)
    s.call(A, 1)
    before = s.call(A, "pid")
    overwrite(s, [3, 2])
    assert s.call(A, "items") == ([2, 3] if cls is Sorting else [3, 2])
    assert (s.call(A, "pid") != before) == (cls in (Unlocked, Sorting))
    assert s.problems() == ["horde_other_writer"]
    assert 'node="web"' in caplog.text
    assert errors(caplog) == []


@pytest.mark.parametrize("cls", [Cart, Sorting])
def test_casts_change_what_another_program_has_saved(shop, cls):
    s = shop(cls, store=URL)
    s.call(A, 1)
    overwrite(s, [2])
    s.cast(A, 3, 4)
    assert s.call(A, "items") == stored(s)["ann"] == [2, 3, 4]


def test_a_tick_sees_it_too(shop):
    s = shop(Ticking, store=URL)
    s.call(A, 1)
    overwrite(s, [2])
    s.sim.let_pass(1.5)
    assert stored(s)["ann"] == [2, "tick"]


class Ticking(Cart, every=1):
    def handle_tick(self, items):
        items.append("tick")


def test_a_key_notices_a_row_that_appears_vanishes_or_becomes_unreadable(shop):
    s = shop(store=URL)
    s.call(A, 1)
    sql(s, "CREATE TABLE backup AS SELECT * FROM otpy_keys; DELETE FROM otpy_keys")
    assert s.call(A, "items") == []
    sql(s, "INSERT INTO otpy_keys SELECT * FROM backup")
    assert s.call(A, 2) == [1, 2]
    sql(s, "UPDATE otpy_keys SET state = x'c1', tag = 'f'")
    with pytest.raises(StartError, match="cannot be read"):
        s.call(A, "items")


def test_the_problem_ends_when_the_other_program_has(shop):
    s = shop(store=URL, hosts="a")
    s.call(A, 1)
    overwrite(s, [2])
    s.call(A, "items")
    s.sim.let_pass(290)
    assert s.problems() == ["horde_other_writer"]
    s.sim.let_pass(15)
    assert s.problems() == []


def test_a_simultaneous_write_fails_with_the_remedy(shop):
    s = shop(store=URL)
    s.call(A, 1)
    begun = s.begin(A, ("slow", 1.0, 2))
    s.sim.let_pass(0.5)
    overwrite(s, [3])
    error = s.outcome(begun)
    assert isinstance(error, MaybeHandled)
    assert error.reason == ("shutdown", "superseded")
    assert "--discovery" in str(error)
    assert s.problems() == ["horde_other_writer"]


def test_keys_and_queued_requests_share_their_checks(shop, checks):
    s = shop(store=URL, hosts="a")
    for key in KEYS:
        s.call(A, 1, key)
    checks.clear()
    begun = [s.begin(A, "items", key) for _ in range(10) for key in KEYS]
    assert [*map(s.outcome, begun)] == [[1]] * 120
    assert len(checks) <= 5
    assert sum(checks) <= 2 * len(KEYS)


def test_a_check_does_not_count_for_a_request_that_arrives_while_it_runs(shop, checks):
    s = shop(store=URL, hosts="a")
    s.call(A, 1)
    early = s.begin(A, "items")
    s.sim.let_pass(0.01)
    overwrite(s, [2])
    assert (s.call(A, "items"), early) == ([2], [[1]])


def test_in_an_outage_keys_answer_from_memory_and_say_so(shop, batches):
    s = shop(store=URL)
    s.call(A, 1)
    Store.is_away = True
    assert s.call(A, "items", timeout=0.1) == [1]
    s.sim.let_pass(5)
    assert "horde_unchecked" in s.problems()
    overwrite(s, [2])
    Store.is_away = False
    s.sim.let_pass(2.5)
    assert s.problems() == []
    assert s.call(A, "items") == [2]


def test_a_database_that_hangs_delays_reads_only_once(shop, monkeypatch):
    s = shop(store=URL)
    s.call(A, 1)
    monkeypatch.setattr(Table, "tags", lambda *_: process.sleep(60))
    assert s.call(A, "items", timeout=1.5) == [1]
    assert s.call(A, "items", timeout=0.1) == [1]
    assert s.problems() == ["horde_unchecked"]


def test_with_a_save_interval_a_key_checks_once_a_second(shop, checks):
    s = shop(store=URL, save_interval=5)
    s.call(A, 1)
    s.sim.let_pass(6)
    overwrite(s, [2])
    assert [s.call(A, item) for item in (3, 4)] == [[2, 3], [2, 3, 4]]
    assert checks == [1]


@pytest.mark.parametrize("check_rows", [True, False])
@pytest.mark.parametrize("fault", ["split", "freeze"])
def test_a_key_that_was_deleted_while_its_node_was_away_stays_deleted(
    shop, checks, fault, check_rows
):
    s = shop(store=URL, check_rows=check_rows)
    for key in KEYS:
        s.call(C, 1, key)
    assert bool(checks) == check_rows
    if fault == "split":
        s.sim.partition([A, B], [C])
    else:
        s.sim.pause(C)
    s.sim.let_pass(20)
    for key in KEYS:
        s.sim.call(A, horde.delete, "carts", (Cart, key))
    if fault == "split":
        s.sim.heal()
        s.sim.let_pass(20)
    else:
        s.sim.resume(C)
    assert [s.call(C, "items", key) for key in KEYS] == [[]] * len(KEYS)
    s.sim.let_pass(30)
    for _ in range(2):
        checks.clear()
        assert [s.call(C, "items", key) for key in KEYS] == [[]] * len(KEYS)
    assert bool(checks) == check_rows
    assert s.problems() == []


class Counting(GenServer):
    def init(self, key):
        return Ok(0)

    def handle_call(self, request, from_, count):
        return Reply(process.self_pid()) if request == "pid" else Reply(count, count + 1)


def test_the_check_also_finds_out_that_an_id_is_new(start_supervised, tmp_path, monkeypatch):
    start_supervised(horde.child_spec(name="counters", store=tmp_path / "keys.db"))

    def count(numbers):
        return [horde.call("counters", (Counting, 1), "add", 60, request_id=x) for x in numbers]

    count([0])
    with monkeypatch.context() as patch:
        patch.delattr(archive, "find")
        count(range(1, 40))
    assert count(range(40)) == [*range(40)]


class GreenCounting(Counting, green=True):
    pass


class AsyncCounting(Counting):
    async def handle_call(self, request, from_, count):
        return Reply(process.self_pid()) if request == "pid" else Reply(count, count + 1)


@pytest.mark.parametrize("cls", [Counting, GreenCounting, AsyncCounting])
def test_a_caller_learns_that_its_key_has_died_during_the_check(
    start_supervised, tmp_path, monkeypatch, cls
):
    start_supervised(horde.child_spec(name="counters", store=tmp_path / "keys.db"))
    horde.call("counters", (cls, 1), "add", 60)
    pid = horde.call("counters", (cls, 1), "pid", 60)

    def kill(table, groups):
        monkeypatch.undo()
        ref = process.monitor(pid)
        process.exit(pid, "kill")
        process.receive(Down, where=lambda down: down.ref == ref)
        return table.tags(groups)

    monkeypatch.setattr(Table, "tags", kill)
    monkeypatch.setattr(Table, "try_tags", lambda table, ids: None)  # as if the answer were slow
    assert horde.call("counters", (cls, 1), "add", 60, request_id="repeated") == 1
