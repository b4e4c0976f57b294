"""The alarms of stored keys, and the timers of other keys, on simulated nodes."""

import asyncio
import time
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest

from otpy import MaybeHandled, Ok, Reply, horde, process, timer
from otpy.horde._key.horde import find
from tests.horde.carts import Cart, Store, processes, start
from tests.horde.key_shop import NODES, A, errors
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL, Basket, sql, stored
from tests.horde.stored_shop import batches as batches

RUNG, PLAN = [], []  # when the handler has run, and the requests that it handles next


@pytest.fixture(autouse=True)
def no_alarms_yet(batches):
    RUNG.clear()
    PLAN.clear()


class Lot(Basket):
    def handle_call(self, request, from_, items):
        match request:
            case ("alarm", when, *then):
                horde.set_alarm(when)
                if then:
                    return super().handle_call(then[0], from_, items)
                return Reply(when and horde.get_alarm().timestamp())
        return super().handle_call(request, from_, items)

    def handle_alarm(self, items):
        RUNG.append(time.time())
        items.append("rung")
        if PLAN:
            self.handle_call(PLAN.pop(), None, items)


class ThreadLot(Lot, green=False):
    pass


class AsyncLot(Lot):
    async def handle_alarm(self, items):
        await asyncio.sleep(0)
        super().handle_alarm(items)


@pytest.mark.parametrize("cls", [Lot, ThreadLot, AsyncLot])
@pytest.mark.parametrize("options", [{}, {"idle_timeout": 0.1, "save_interval": 60.0}])
def test_an_alarm_fires_once_and_on_time_and_may_set_the_next(shop, caplog, cls, options):
    s = shop(cls, store=URL, **options)
    PLAN.append(("alarm", 0.5))
    due = s.call(A, ("alarm", timedelta(seconds=5)))
    s.sim.let_pass(3.0)
    assert len(processes(s.sim)) == (not options)
    s.sim.let_pass(4.0)
    assert due <= RUNG[0] <= RUNG[1] - 0.499 < due + 0.1
    assert (stored(s), errors(caplog)) == ({"ann": ["rung"] * 2}, [])


@pytest.mark.parametrize("idle", [None, 0.1])
@pytest.mark.parametrize("event", ["deploy", "kill", "restart of all", "outage"])
def test_an_alarm_fires_without_a_request_after(shop, event, idle):
    s = shop(Lot, store=URL, idle_timeout=idle, takeover_after=0.5)
    home = s.places()[0]
    due = s.call(A, ("alarm", 4.0))
    s.sim.let_pass(0.5)
    killed = {"kill": [home], "restart of all": NODES}.get(event, ())
    for name in killed:
        s.sim.kill(name)
    if event == "deploy":
        s.stop_node(home)
    Store.is_away = event == "outage"
    s.sim.let_pass(5.0)
    Store.is_away = False
    for name in killed[1:]:
        s.sim.restart(name)
    s.sim.wait(lambda: stored(s) == {"ann": ["rung"]})
    assert due <= RUNG[0] < due + 15.0


def test_alarms_go_on_after_the_helper_processes_of_the_store_were_killed(shop):
    s = shop(Lot, store=URL, idle_timeout=0.1, hosts="a")
    s.call(A, ("alarm", 6.0))
    found = find(s.sim.nodes[A], "carts")
    waker = s.sim.nodes[A].procs[found.pid].server.state.waker
    for pid in (waker.pid, *(one.pid for one in found.storage.queue.workers.workers)):
        s.sim.call(A, process.exit, pid, "kill")
    s.sim.let_pass(7.0)
    assert stored(s) == {"ann": ["rung"]}


def test_a_new_node_that_has_not_met_the_others_starts_no_second_process(shop):
    s = shop(Lot, store=URL, hosts="a")
    s.call(A, ("alarm", 2.0))
    s.sim.partition([A], NODES[1:])
    s.sim.call(NODES[1], process.spawn, lambda: (start(store=URL), process.sleep(99)))
    s.sim.let_pass(3.0)
    assert (len(RUNG), processes(s.sim)) == (1, [("ann", A)])


def test_an_unsaved_alarm_travels(shop):
    s = shop(Lot, store=URL, save_interval=60.0)
    home, other, _ = s.places()
    due = s.call(other, ("alarm", 4.0))
    Store.is_away = True
    s.stop_node(home)
    s.sim.let_pass(3.0)
    Store.is_away = False
    s.sim.let_pass(2.0)
    assert [pytest.approx(due, abs=0.1)] == RUNG


def test_an_alarm_is_replaced_cleared_and_deleted_and_a_crash_changes_none(shop):
    s = shop(Lot, store=URL)
    due = {key: s.call(A, ("alarm", 2.0), key) for key in range(4)}
    later = s.call(A, ("alarm", datetime.fromtimestamp(due[0] + 2.0, UTC)), 0)
    s.call(A, ("alarm", None), 1)
    s.sim.call(A, horde.delete, "carts", (Lot, 2))
    s.outcome(s.begin(A, ("alarm", None, "crash"), 3))
    s.sim.let_pass(5.0)
    assert pytest.approx([due[3], later], abs=0.1) == RUNG
    assert stored(s) == {"0": ["rung"], "1": [], "3": ["rung"]}


@pytest.mark.parametrize("interval", [None, 60.0])
@pytest.mark.parametrize("failure", ["half", "linked", "huge"])
def test_a_failed_handler_is_undone_and_retried_while_requests_go_on(shop, failure, interval):
    s = shop(Lot, store=URL, save_interval=interval, hosts="ab")
    PLAN.extend([failure] * 3)
    s.call(A, ("alarm", 0.1, 1))
    s.sim.let_pass(0.5)
    assert (s.call(A, 2), len(RUNG)) == ([1, 2], 1)
    s.sim.let_pass(12.0)
    first, second, third = (after - before for before, after in pairwise(RUNG))
    assert 1.0 <= first < second < third
    assert stored(s) == {"ann": [1, 2, "rung"]}


@pytest.mark.parametrize("outage", [0.0, 6.0])
def test_an_alarm_may_delete_its_key(shop, outage):
    s = shop(Lot, store=URL, hosts="a")
    PLAN.extend(["delete"] * 5)
    s.call(A, ("alarm", 0.1))
    Store.is_away = True
    s.sim.let_pass(outage)
    Store.is_away = False
    s.sim.let_pass(5.0)
    assert (stored(s), processes(s.sim)) == ({}, [])


@pytest.mark.parametrize("is_cleared", [False, True])
def test_an_alarm_waits_for_the_save_of_its_attempt(shop, is_cleared):
    s = shop(Lot, store=URL, hosts="a")
    s.call(A, ("alarm", 0.5))
    Store.is_away = True
    s.sim.let_pass(5.0)
    s.begin(A, ("alarm", None) if is_cleared else 1)
    s.sim.let_pass(0.1)
    assert RUNG == []
    Store.is_away = False
    s.sim.let_pass(5.0)
    assert stored(s) == {"ann": [] if is_cleared else [1, "rung"]}


def test_an_alarm_does_not_ring_on_a_replaced_state(shop, caplog):
    s = shop(Lot, store=URL, hosts="a")
    s.call(A, ("alarm", 1.0))
    sql(s, "UPDATE otpy_keys SET tag = 'f0', alarm = NULL")
    s.sim.let_pass(3.0)
    assert (RUNG, errors(caplog)) == ([], [])


def test_an_alarm_that_kills_its_node_gets_growing_pauses_and_is_a_problem(shop):
    s = shop(Lot, store=URL, hosts="a")
    PLAN.extend([("slow", 9.0, 1)] * 6)
    s.call(A, ("alarm", 0.1))
    for count in range(1, 7):
        s.sim.wait(lambda count=count: len(RUNG) == count)
        s.sim.kill(A)
        s.sim.restart(A)
    assert RUNG[5] - RUNG[4] >= 16
    s.sim.let_pass(1.0)
    assert s.problems() == ["horde_alarms"]


def test_an_alarm_that_keeps_raising_is_a_problem_until_it_succeeds(shop, caplog):
    s = shop(Lot, store=URL, hosts="a")
    PLAN.extend(["half"] * 5)
    s.call(A, ("alarm", 0.1))
    s.sim.let_pass(12.0)
    while len(RUNG) < 6:
        assert s.problems() == ["horde_alarms"]
        s.sim.let_pass(1.0)
    s.sim.let_pass(2.0)
    assert s.problems() == []
    assert "keeps failing: tests.horde.test_key_alarms.Lot ann" in caplog.text


class Slow(Lot):
    def init(self, key):
        process.sleep(3.0)
        return Ok([])


def test_a_key_that_is_slow_to_start_gets_its_alarm_and_no_call_times_out(shop):
    s = shop(Slow, store=URL, idle_timeout=0.1, hosts="a")
    s.call(A, ("alarm", 4.0))
    s.sim.let_pass(8.0)
    assert (len(RUNG), s.sim.nodes[A].counts.call_timeouts) == (1, 0)


class Expiring(Lot):
    def init(self, key):
        horde.set_alarm(5.0)
        return Ok([])


def test_the_alarm_of_init_counts_only_for_a_new_key(shop):
    s = shop(Expiring, store=URL, idle_timeout=0.1, hosts="ab")
    for items in ([], ["rung"], ["rung"]):
        assert s.call(A, "items") == items
        s.sim.let_pass(6.0)


def test_a_key_that_cannot_be_woken_is_a_problem_and_holds_up_no_other(shop, caplog):
    s = shop(Lot, store=URL, idle_timeout=0.1, hosts="ab")
    for key in ("ann", "bob"):
        s.call(A, ("alarm", 4.0), key)
    sql(s, "UPDATE otpy_keys SET state = x'c1' WHERE key_text = 'ann'")
    s.sim.let_pass(5.0)
    assert (len(RUNG), "horde_alarms" in s.problems()) == (1, True)
    assert "Lot ann for its alarm" in caplog.text
    s.sim.call(A, horde.delete, "carts", (Lot, "ann"))
    s.sim.let_pass(1.5)
    assert s.problems() == []


def test_a_running_key_gets_an_alarm_that_another_process_has_saved(shop):
    s = shop(Lot, store=URL)
    s.call(A, 1)
    sql(s, "UPDATE otpy_keys SET tag = 'f0', alarm = '1970-01-02 00:00:00.000000'")
    s.sim.let_pass(5.0)
    assert stored(s) == {"ann": [1, "rung"]}


@pytest.mark.parametrize("when", [datetime(2030, 1, 1), 1.8e9, float("nan"), "soon", True])
def test_a_time_that_is_unclear_is_refused(shop, when):
    with pytest.raises(MaybeHandled, match="expected a datetime with a time zone"):
        shop(Lot, store=URL, hosts="a").call(A, ("alarm", when))


def test_an_alarm_that_could_never_fire_is_refused(shop, monkeypatch):
    with pytest.raises(MaybeHandled, match="whose horde has store="):
        shop(Lot).call(A, ("alarm", 1))
    monkeypatch.delattr(Lot, "handle_alarm")
    with pytest.raises(MaybeHandled, match="Lot has no handle_alarm"):
        shop(Lot, store=URL).call(A, ("alarm", 1))


class Timed(Cart):
    def handle_call(self, how, from_, items):
        if how == "send_after":
            process.send_after(process.self_pid(), "due", 2.0)
        elif how == "send_interval":
            timer.send_interval(2.0, "due")
        return Reply(None, timeout=2.0 if how == "timeout" else None)

    def handle_info(self, message, items):
        RUNG.append(message)


@pytest.mark.parametrize(
    ("how", "count"), [("send_after", 1), ("timeout", 1), ("send_interval", 0)]
)
def test_a_timer_keeps_a_key_from_the_idle_stop_unless_it_is_periodic(shop, how, count):
    s = shop(Timed, idle_timeout=0.3)
    s.call(A, how)
    s.sim.let_pass(4.0)
    assert (len(RUNG), processes(s.sim)) == (count, [])


class Refreshing(Timed):
    def handle_info(self, message, items):
        process.send_after(process.self_pid(), "due", 2.0)


@pytest.mark.parametrize(("cls", "count"), [(Timed, 0), (Refreshing, 1)])
def test_timers_that_keep_keys_running_for_long_get_one_warning(shop, caplog, cls, count):
    s = shop(cls, idle_timeout=1.0, hosts="a")
    for key in range(3):
        s.call(A, "send_after", key)
    s.sim.let_pass(12.0)
    assert (caplog.text.count("every="), len(processes(s.sim))) == (count, 3 * count)


def test_a_handler_that_raises_because_its_callee_shuts_down_is_undone(shop, caplog):
    s = shop(Lot, store=URL)
    assert isinstance(s.outcome(s.begin(A, "callee stops")), MaybeHandled)
    PLAN.append("callee stops")
    s.call(A, ("alarm", 0.5))
    s.sim.let_pass(5.0)
    assert (len(RUNG), stored(s)) == (2, {"ann": ["rung"]})
    assert len(errors(caplog)) == caplog.text.count("fails in a callback: shutdown") == 2
