"""What ``save_state`` sees, what it may do, and what becomes of a change that it does not take."""

import asyncio

import pytest

from otpy import CallTimeout, MaybeHandled, aio, gen_server, horde, process
from tests.horde.carts import Locked, SavedCart, Store
from tests.horde.key_shop import A, B, errors
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import stored

SAVED = []  # the latest item of each save
LOCKED = set()  # items that cannot be saved at present


@pytest.fixture(autouse=True)
def nothing_saved():
    SAVED.clear()
    LOCKED.clear()
    Slow.running = Slow.most = 0


class Journal(SavedCart):
    def save_state(self, key, items, version):
        process.sleep(0.02)
        if LOCKED & {*items}:
            raise OSError("the row is locked")
        try:
            return super().save_state(key, items, version)
        finally:
            if Store.rows.get(key, (None, 0))[1] > len(SAVED) and key == "ann":
                SAVED.append(items[-1])


class UnsendableJournal(Journal, Locked):
    def save_state(self, key, state, version):
        return super().save_state(key, state[1], version)


def stop(s, name):
    node = s.sim.nodes[name]
    s.stop_node(name)
    s.sim.wait(lambda: node.state == "stopped")
    return node.deadline.losses


@pytest.mark.parametrize("cls", [Journal, UnsendableJournal])
@pytest.mark.parametrize("outage", [0.0, 1.0])
def test_save_state_sees_each_call(shop, cls, outage):
    s = shop(cls, hosts="a")
    s.call(A, 0)
    Store.is_away = outage > 0
    begun = [s.begin(A, item) for item in range(1, 20)]
    s.sim.let_pass(outage)
    Store.is_away = False
    assert all(isinstance(s.outcome(one), list) for one in begun)
    assert sorted(SAVED) == [*range(20)]


@pytest.mark.parametrize("moves", [False, True])
def test_save_state_sees_each_cast_once_through_an_outage(shop, moves):
    s = shop(Journal)
    home, other, _ = s.places()
    Store.lost_answers = 1
    s.cast(other, *range(450))
    s.sim.wait(lambda: not Store.lost_answers)
    Store.is_away = True
    s.sim.let_pass(6)
    assert not moves or stop(s, home) == []
    Store.is_away = False
    assert s.call(other, "items") == SAVED == [*range(450)]


@pytest.mark.parametrize("caller", [A, B])
@pytest.mark.parametrize("pause", [0.01, 0.004])
def test_an_overloaded_key_goes_on_answering(shop, caplog, caller, pause):
    s = shop(Journal, hosts="a")
    begun = []
    for item in range(int(4 / pause)):
        begun.append(s.begin(caller, item, timeout=0.5))
        s.sim.let_pass(pause)
    third_second = begun[int(2 / pause) : int(3 / pause)]
    assert sum(isinstance(s.outcome(one), list) for one in third_second) > 25  # of 50 saves
    assert len(SAVED) == len({*SAVED})
    assert caplog.text.count("share_saves=True. save_state then no longer sees each change") == 1


def test_a_call_that_times_out_in_a_short_queue_is_still_handled(shop):
    s = shop(Journal, hosts="a")
    s.begin(A, ("slow", 2.0, 1))
    s.sim.let_pass(0.1)
    assert isinstance(s.outcome(s.begin(A, 2, timeout=0.5)), CallTimeout)
    assert s.call(A, "items") == [1, 2]


def casts_in_an_outage(s):
    pid = s.call(A, "pid")
    Store.is_away = True
    s.sim.call(A, lambda: [gen_server.cast(pid, item) for item in range(450)])
    s.sim.let_pass(1)
    return pid


def test_casts_to_the_pid_wait_in_an_outage_so_that_each_change_is_saved(shop):
    s = shop(Journal, hosts="a")
    casts_in_an_outage(s)
    Store.is_away = False
    s.sim.let_pass(30)
    assert [*range(450)] == SAVED


def test_casts_that_wait_for_room_survive_a_move(shop):
    s = shop(Journal, hosts="ab")
    home = casts_in_an_outage(s).node
    s.stop_node(home)
    s.sim.let_pass(4)
    Store.is_away = False
    s.sim.let_pass(30)
    assert s.call(B if home == A else A, "items") == [*range(450)]


# Errors other than StoreRefused.


@pytest.mark.parametrize("share_saves", [False, True])
@pytest.mark.parametrize("caller", [A, B])
def test_a_failing_change_is_dropped_when_its_caller_has_timed_out(
    shop, caplog, caller, share_saves
):
    s = shop(Journal, hosts="a", share_saves=share_saves)
    LOCKED.add(2)
    s.call(caller, 1)
    failing = s.begin(caller, 2, timeout=10.0)
    s.sim.let_pass(1)
    assert s.call(caller, 3) == [1, 3]
    assert isinstance(failing[0], CallTimeout)
    if caller == A:  # only the server's own node knows why there is no reply
        assert "keeps failing: the log has the error of save_state" in str(failing[0])
    assert (SAVED, s.problems()) == ([1, 3], [])
    assert "raise otpy.StoreRefused" in caplog.text


def test_in_an_outage_a_change_outlasts_its_caller(shop):
    s = shop(Journal, hosts="a")
    s.call(A, 1)
    Store.is_away = True
    with pytest.raises(MaybeHandled):
        s.call(A, 2, timeout=1.0)
    s.sim.let_pass(5)
    Store.is_away = False
    assert s.call(A, "items") == [1, 2]


@pytest.mark.parametrize("interval", [None, 1.0])
@pytest.mark.parametrize(
    ("minutes", "others_save", "items"), [(5, True, [1]), (7, False, [1]), (7, True, [])]
)
def test_a_cast_is_dropped_only_after_five_minutes_in_which_others_save(
    shop, caplog, interval, minutes, others_save, items
):
    s = shop(Journal, hosts="a", save_interval=interval)
    for node in list(s.sim.nodes)[1:]:
        s.sim.kill(node)
    LOCKED.add(1)
    s.cast(A, 1)
    for _ in range(2 * minutes):
        s.sim.let_pass(29)
        s.call(A, 0 if others_save else "items", "bob")
    LOCKED.clear()
    s.sim.let_pass(3)
    assert s.call(A, "items") == SAVED == items
    assert any("cannot be saved" in line for line in errors(caplog)) == (not items)


# Turns.


class OfTenant(SavedCart):
    def load_state(self, key):
        process.sleep(0.1)
        horde.call("carts", (SavedCart, "tenant"), "items")
        return super().load_state(key)

    def save_state(self, key, items, version):
        process.sleep(0.1)
        horde.call("carts", (SavedCart, "tenant"), key)
        return super().save_state(key, items, version)


class OfTenantOnThread(OfTenant, green=False):
    pass


class AsyncOfTenant(SavedCart):
    async def save_state(self, key, items, version):
        await asyncio.sleep(0.1)
        await aio.horde.call("carts", (SavedCart, "tenant"), key)
        return super().save_state(key, items, version)


class AllAsyncOfTenant(AsyncOfTenant):
    async def init(self, key):
        return super().init(key)


class Audit(SavedCart, max_queue=2):
    pass


class Audited(SavedCart):
    def save_state(self, key, items, version):
        process.sleep(0.1)
        horde.cast("carts", (Audit, "log"), key)
        return super().save_state(key, items, version)


TENANTS = [Audited, OfTenant, OfTenantOnThread, AsyncOfTenant, AllAsyncOfTenant]


@pytest.mark.parametrize("cls", TENANTS)
def test_callbacks_may_call_another_key(shop, cls):
    s = shop(cls, hosts="a")
    assert [s.outcome(x) for x in [s.begin(A, 1, key, 5.0) for key in range(40)]] == [[1]] * 40


@pytest.mark.parametrize("cls", TENANTS)
def test_callbacks_on_real_threads_may_call_another_key(start_supervised, cls):
    Store.reset()
    start_supervised(horde.child_spec(name="carts"))
    for key in range(20):
        horde.cast("carts", (cls, key), 1)
    assert [horde.call("carts", (cls, key), "items", 20.0) for key in range(20)] == [[1]] * 20


class Slow(SavedCart):
    running = most = 0

    def save_state(self, key, items, version):
        Slow.running += 1
        Slow.most = max(Slow.most, Slow.running)
        process.sleep(items[0])
        Slow.running -= 1
        return super().save_state(key, items, version)


def stop_with_unsaved(shop, keys, seconds, **options):
    s = shop(Slow, hosts="a", save_interval=600.0, **options)
    s.sim.call(A, lambda: [horde.call("carts", (Slow, key), seconds) for key in range(keys)])
    return stop(s, A), len(stored(s))


@pytest.mark.parametrize("seconds", [0.25, 2.0, 4.0])
def test_the_default_limit_does_not_cost_a_stop_its_saves(shop, seconds):
    assert stop_with_unsaved(shop, 600, seconds) == ([], 600)


@pytest.mark.parametrize(("seconds", "options"), [(0.5, {}), (3.0, {"store_concurrency": 16})])
def test_a_stop_keeps_the_limit_if_it_has_time_or_the_limit_is_given(shop, seconds, options):
    stop_with_unsaved(shop, 60, seconds, **options)
    assert Slow.most == 16
