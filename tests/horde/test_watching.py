"""``horde.watch`` in a simulated cluster."""

import random
from dataclasses import dataclass, field

import pytest

from otpy import MaybeHandled, NotHandled, NotSendable, Ok, gen_server, horde, process, task
from otpy.horde import KeyDeleted
from otpy.horde._api.watching import PATIENCE
from tests.horde.carts import Store
from tests.horde.key_shop import NODES, A, B, C
from tests.horde.meters import READS, AsyncMeter, Meter, Reading, ThreadMeter, meters
from tests.horde.stored_shop import URL, batches, overwrite, sql, stored

__all__ = ["batches", "meters"]
every_kind = pytest.mark.parametrize("cls", [Meter, ThreadMeter, AsyncMeter])
stored_and_polled = pytest.mark.parametrize("store", [URL, None])


class SelfSaved(Meter):
    def load_state(self, key):
        return None

    def save_state(self, key, reading, version):
        return True


class Narrow(Meter, max_queue=8, overflow="refuse"):
    pass


class Alarmed(Meter):
    @gen_server.request
    def wake_in(self, reading, seconds):
        horde.set_alarm(seconds)

    @gen_server.request(read_only=True)
    def has_alarm(self, reading):
        return horde.get_alarm() is not None


@dataclass
class Entity:
    name: str = field(compare=False)


# Values.


@every_kind
def test_a_watcher_sees_each_new_reply_and_no_other_change(meters, cls, caplog):
    shop = meters(cls)
    watchers = [shop.watch(node=node) for node in NODES]
    for request in (Meter.name("other"), Meter.add(), Meter.name("again"), Meter.add()):
        shop.change(request, settle=0.1)
    assert watchers == [[0, 1, 2]] * 3
    shop.sim.let_pass(70)
    assert not caplog.records


def test_a_watcher_sees_a_change_of_only_the_alarm(meters):
    shop = meters(Alarmed)
    shop.change()
    seen = shop.watch(Alarmed.has_alarm())
    shop.change(Alarmed.wake_in(3600))
    shop.change(Alarmed.wake_in(None))
    assert seen == [False, True, False]


def test_a_slow_watcher_gets_only_the_latest_value(meters):
    shop = meters()
    seen = shop.watch(pause=5)
    shop.cast(C, *[Meter.add()] * 100)
    shop.sim.let_pass(11)
    assert seen == [0, 100]


def test_a_change_is_not_shown_before_it_is_saved(meters, batches):
    shop = meters()
    seen = shop.watch()
    Store.is_away = True
    shop.cast(C, Meter.add())
    newcomer = shop.watch(settle=60)
    assert (seen, newcomer) == ([0], [])
    Store.is_away = False
    shop.sim.let_pass(5)
    assert (seen, newcomer) == ([0, 1], [1])


def test_crashes_of_other_requests_neither_show_nor_end_the_watch(meters):
    shop = meters()
    seen = shop.watch()
    for _ in range(6):
        shop.change(Meter.add(crashes=True))
    assert seen == [0]
    shop.change(settle=2)
    assert seen == [0, 1]


def test_with_a_save_interval_a_watch_shows_what_a_call_would(meters):
    shop = meters(save_interval=60)
    seen = shop.watch()
    shop.change()
    shop.sim.kill(shop.places()[0])
    shop.sim.let_pass(20)
    assert seen == [0, 1, 0]


@stored_and_polled
def test_another_order_on_another_node_is_no_new_value(meters, store):
    shop = meters(store=store)
    seen = shop.watch(Meter.in_order_of_node())
    shop.replace_node(shop.places()[0])
    assert seen == [({0, 8}, {0: None, 8: None})]


def test_a_change_that_equality_hides_is_shown(meters):
    shop = meters()
    seen = shop.watch(Meter.label())
    labels = [Entity("ab"), Entity("ba"), {"a": 1, "b": 2}, {"b": 2, "a": 1}]
    for label in labels:
        shop.change(Meter.name(label))
    assert repr(seen[1:]) == repr(labels)


@stored_and_polled
def test_each_watcher_may_edit_its_value(meters, store):
    shop = meters(store=store)
    first, second = (shop.watch(Meter.label(), node=shop.places()[0]) for _ in range(2))
    shop.change(Meter.name(["kept"]))
    first[1].clear()
    shop.change()
    assert (first, second) == (["new", []], ["new", ["kept"]])


def test_a_reply_that_always_differs_is_read_only_after_a_change(meters):
    shop = meters()
    seen = shop.watch(Meter.restless(), settle=5)
    shop.change()
    assert seen == [1, 2]


def test_a_method_may_reply_later(meters, caplog):
    shop = meters()
    seen = shop.watch(Meter.later())
    shop.change()
    shop.delete()
    shop.sim.let_pass(1)
    assert seen == [0, 1, KeyDeleted]
    assert not caplog.records


def test_a_watcher_does_not_cancel_the_timeout_of_a_result(meters):
    shop = meters()
    seen = shop.watch(Meter.label())
    shop.change(Meter.add(timeout=5), settle=6)
    assert seen == ["new", "expired"]


@pytest.mark.parametrize(("cls", "store"), [(Meter, None), (SelfSaved, URL)])
def test_a_key_without_the_table_is_polled_quietly(meters, cls, store, caplog):
    shop = meters(cls, store=store)
    seen = shop.watch()
    shop.change(settle=9.5)
    assert seen == [0, 1]
    assert 18 <= len(READS) <= 22
    assert not caplog.records


# The ends of a watch.


@stored_and_polled
@pytest.mark.parametrize(
    ("label", "error"),
    [("declared", TimeoutError), ("crash", MaybeHandled), ("unsendable", NotSendable)],
)
def test_a_read_that_fails_ends_only_its_own_watch(meters, store, label, error):
    shop = meters(store=store)
    other = shop.watch()
    seen = shop.watch(Meter.fragile(), node=shop.places()[0])
    shop.change(Meter.name(label), settle=3)
    shop.change()
    has_lost_label = store is None and label == "crash"
    assert (seen, other) == ([1] if has_lost_label else [1, error], [0, 1])


class Linked(Meter):
    @gen_server.request(read_only=True)
    def count(self, reading):
        return task.await_(task.async_(int, "no number"))


def test_a_read_does_not_kill_its_key_through_a_link_for_ever(meters):
    assert meters(Linked).watch(settle=30) == [MaybeHandled]


class Doomed(SelfSaved):
    def load_state(self, key):
        return Reading(label="crash"), 1


def test_a_poll_does_not_crash_its_key_for_ever(meters):
    assert meters(Doomed).watch(Meter.fragile(), settle=30) == [MaybeHandled]


@stored_and_polled
@pytest.mark.parametrize("changes", [0, 15])
def test_the_timeout_limits_the_whole_loop_and_is_no_failed_call(meters, store, changes, caplog):
    shop = meters(store=store)
    began = shop.sim.elapsed
    seen = shop.watch(timeout=4.2, settle=0)
    for _ in range(changes):
        shop.change(settle=0.1)
    shop.sim.wait(lambda: TimeoutError in seen)
    assert shop.sim.elapsed - began == pytest.approx(4.2, abs=0.1)
    assert (shop.sim.nodes[C].counts.call_timeouts, caplog.records) == (0, [])


def test_a_horde_that_no_node_runs_is_reported(meters, caplog):
    shop = meters(hosts="")
    assert shop.watch(timeout=1, settle=2) == [TimeoutError]
    assert "no connected node runs the horde" in shop.error.__notes__[0]
    assert shop.sim.nodes[C].counts.call_timeouts == 0
    assert shop.watch(settle=12) == []
    assert "no connected node runs the horde" in caplog.text


def delete_row(shop, key):
    sql(shop, "DELETE FROM otpy_keys")


def delete_in_move(shop, key):
    shop.stop_node(shop.places(key)[0])
    shop.delete(key)


def delete_after_kill(shop, key):
    shop.sim.kill(shop.places(key)[0])
    delete_row(shop, key)


DELETIONS = {
    "call": lambda shop, key: shop.delete(key),
    "itself": lambda shop, key: shop.change(Meter.finish(), key),
    "after a task": lambda shop, key: shop.change(Meter.finish(has_task=True), key),
    "another program": delete_row,
    "move": delete_in_move,
    "kill": delete_after_kill,
}


@pytest.mark.parametrize("how", DELETIONS)
@pytest.mark.parametrize(
    ("cls", "key", "options"),
    [(AsyncMeter, "ann", {}), (Meter, "alarm", {}), (Meter, "task", {"max_children": 9})],
)
def test_a_deletion_ends_the_watch_and_the_key_stays_deleted(meters, cls, key, options, how):
    shop = meters(cls, **options)
    shop.change(key=key)
    watchers = [shop.watch(key=key, pause=pause) for pause in (0, 5)]
    DELETIONS[how](shop, key)
    shop.sim.let_pass(20)
    assert watchers == [[1, KeyDeleted]] * 2
    assert (stored(shop), shop.loops()) == ({}, [])


@pytest.mark.parametrize("how", ["call", "another program", "move"])
def test_a_key_that_is_created_again_does_not_continue_the_watch(meters, how):
    shop = meters()
    shop.change()
    watchers = [shop.watch(pause=pause) for pause in (0, 5)]
    DELETIONS[how](shop, "ann")
    shop.change(Meter.name("second life"), settle=10)
    assert watchers == [[1, KeyDeleted]] * 2
    assert shop.watch() == [0]


def set_clock_ahead(shop, monkeypatch, name):
    clock = shop.sim.nodes[name].clock
    wall = type(clock).wall
    monkeypatch.setattr(type(clock), "wall", lambda self: wall(self) + 100 * (self is clock))


def test_a_wrong_clock_hides_no_deletion(meters, monkeypatch):
    shop = meters()
    set_clock_ahead(shop, monkeypatch, shop.places()[0])
    shop.change()
    seen = shop.watch(pause=8)
    shop.stop_node(shop.places()[0])
    shop.sim.let_pass(2)
    shop.delete()
    shop.change(Meter.name("second life"), settle=10)
    assert seen == [1, KeyDeleted]


@pytest.mark.parametrize("changes", [0, 1])
def test_a_return_to_the_process_that_created_the_key_is_no_deletion(meters, monkeypatch, changes):
    shop = meters()
    creator, other, _ = shop.places()
    set_clock_ahead(shop, monkeypatch, creator)
    shop.change()
    seen = shop.watch()
    shop.sim.partition([creator], [other, C])
    shop.sim.let_pass(30)
    for _ in range(changes):
        shop.change()
    shop.sim.kill(other)
    shop.sim.heal()
    shop.sim.let_pass(30)
    shop.change()
    assert seen == [*range(1, 3 + changes)]


def test_watching_saves_no_row_and_the_deletion_of_such_a_key_is_noticed(meters):
    shop = meters()
    seen = shop.watch()
    assert stored(shop) == {}
    shop.delete()
    shop.sim.let_pass(1)
    assert seen == [0, KeyDeleted]


def watch_until_finished():
    for count in horde.watch("carts", (Followed, "ann"), Meter.count()):
        if count < 0:
            return


class Followed(Meter):
    @gen_server.request
    def follow(self, reading):
        horde.start_task(watch_until_finished)


def test_a_deletion_does_not_wait_for_ever_for_a_task_that_watches_the_key(meters, caplog):
    shop = meters(Followed)
    shop.change(Followed.follow())
    seen = shop.watch()
    shop.change(Meter.finish(), settle=3)
    assert (seen, stored(shop), caplog.records) == ([0, KeyDeleted], {}, [])


def test_a_deletion_that_fails_does_not_end_the_watch(meters, batches):
    shop = meters()
    shop.change()
    seen = shop.watch()
    Store.is_away = True
    shop.change(Meter.finish(), settle=5)
    Store.is_away = False
    shop.change(settle=5)
    assert seen == [1, 2]


@pytest.mark.parametrize("how", ["timeout", "killed", "killed beside the key", "lost node"])
def test_a_watcher_that_has_gone_leaves_nothing(meters, how):
    shop = meters(idle_timeout=1)
    node = shop.places()[0] if how == "killed beside the key" else C
    shop.watch(timeout=6 if how == "timeout" else None, node=node)
    (loop,) = shop.loops()
    shop.sim.let_pass(5)
    assert loop.count_watchers() == 1
    if how == "lost node":
        shop.sim.kill(C)
    elif how != "timeout":
        shop.sim.call(node, process.exit, shop.watcher, "kill")
    shop.sim.wait(lambda: not (shop.loops() or loop.horde.watched), 20)


def test_a_key_that_runs_on_forgets_its_watchers(meters):
    shop = meters()
    shop.watch(timeout=1, settle=4)
    (loop,) = shop.loops()
    assert (loop.watchers, loop.proc.deferred, loop.horde.watched) == (None, {}, {})


# Costs.


def test_a_crowd_shares_one_read_and_does_not_wake_an_idle_key(meters):
    shop = meters()
    shop.change()
    for _ in range(50):
        shop.watch(Meter.label(), settle=0.05)
    READS.clear()
    shop.change()
    (loop,) = shop.loops()
    handled = loop.proc.handled
    shop.sim.let_pass(10)
    assert (READS, loop.proc.handled) == (["label"], handled)


def test_a_crowd_skips_values_rather_than_slow_a_writer(meters):
    shop = meters()
    home = shop.places()[0]
    crowd = [shop.watch(node=home, settle=0.01) for _ in range(100)]
    for _ in range(30):
        shop.call(home, Meter.add())
    shop.sim.let_pass(1)
    assert all(seen[-1] == 30 and len(seen) < 15 for seen in crowd)


class Threshold(Meter):
    @gen_server.request(read_only=True)
    def exceeds(self, reading, limit):
        READS.append(limit)
        return reading.count > limit


def test_a_writer_does_not_wait_for_the_reads_of_many_different_requests(meters):
    shop = meters(Threshold)
    shop.change()
    home = shop.places()[0]
    crowd = [shop.watch(Threshold.exceeds(30 + n), node=home, settle=0.01) for n in range(50)]
    READS.clear()
    for _ in range(30):
        shop.call(home, Meter.add())
    shop.sim.let_pass(1)
    assert crowd == [[False, True]] + [[False]] * 49
    assert len(READS) < 500


def test_a_crowd_does_not_overflow_a_small_mailbox(meters, caplog):
    shop = meters(Narrow)
    home = shop.places()[0]
    crowd = [shop.watch(node=home, settle=0.01) for _ in range(40)]
    shop.change()
    assert (crowd, caplog.records) == ([[0, 1]] * 40, [])


def test_watched_keys_are_not_evicted(meters):
    shop = meters(max_running_keys=1, hosts="a")
    for key in range(4):
        shop.watch(key=key, timeout=10)
    shop.sim.let_pass(5)
    assert len(shop.loops()) == len(READS) == 4
    shop.sim.wait(lambda: len(shop.loops()) == 1)


# Other programs, and faults.


@pytest.mark.parametrize(("check_rows", "expected"), [(True, [1, 7]), (False, [1])])
@every_kind
def test_a_change_by_another_program_needs_no_restart(meters, cls, check_rows, expected):
    shop = meters(cls, check_rows=check_rows)
    shop.change()
    seen = shop.watch()
    loops = shop.loops()
    overwrite(shop, Reading(7))
    shop.sim.let_pass(2.2)
    assert (seen, shop.loops()) == (expected, loops)


@stored_and_polled
def test_a_watch_outlasts_many_deploys_and_delays_none(meters, store):
    shop = meters(store=store)
    unwatched = shop.replace_node(shop.places()[0])
    seen = shop.watch()
    for _ in range(6):
        assert shop.replace_node(shop.places()[0]) < unwatched + 0.3
    shop.change()
    assert seen == [0, 1]


def test_a_watch_outlasts_the_loss_of_all_hosts_and_of_the_store(meters, batches):
    shop = meters()
    shop.change()
    seen = shop.watch()
    shop.sim.kill(A)
    shop.sim.kill(B)
    shop.sim.let_pass(100)
    Store.is_away = True
    shop.sim.restart(A)
    shop.sim.let_pass(100)
    Store.is_away = False
    shop.change(settle=5)
    assert seen == [1, 2]


def test_a_stale_process_that_cannot_check_its_row_shows_nothing(meters, batches):
    shop = meters()
    shop.change()
    seen = shop.watch()
    stale, other, _ = shop.places()
    shop.sim.partition([stale], [other, C])
    shop.sim.let_pass(30)
    shop.change()
    Store.is_away = True
    shop.sim.kill(other)
    shop.sim.heal()
    shop.sim.let_pass(40)
    Store.is_away = False
    shop.sim.let_pass(5)
    shop.change()
    assert seen == [1, 2, 3]


class Dependent(Meter):
    """Its start needs a service, which may be away."""

    fails_in = None

    def init(self, key):
        self.connect("init")
        return Ok(Reading(), continue_="handle_continue")

    def handle_continue(self, step, reading):
        self.connect(step)

    def connect(self, step):
        if step == self.fails_in:
            raise OSError("the service is away")


@pytest.mark.parametrize("step", ["init", "handle_continue"])
def test_a_watch_outlasts_failing_starts(meters, monkeypatch, step):
    shop = meters(Dependent, recover_keys=False)
    shop.change()
    seen = shop.watch()
    home = shop.places()[0]
    monkeypatch.setattr(Dependent, "fails_in", step)
    shop.replace_node(home)
    shop.sim.let_pass(10)
    Dependent.fails_in = None
    shop.change(settle=5)
    assert seen == [1, 2]


def test_the_patience_of_a_watch_begins_anew_after_a_reply(meters, monkeypatch):
    def fail_and_recover():
        home = shop.places()[0]
        monkeypatch.setattr(Dependent, "fails_in", "init")
        shop.replace_node(home)
        Dependent.fails_in = None
        shop.change(settle=5)

    shop = meters(Dependent, recover_keys=False, check_rows=False)
    shop.change()
    seen = shop.watch()
    fail_and_recover()
    shop.sim.let_pass(PATIENCE)
    fail_and_recover()
    assert seen == [1, 2, 3]


@stored_and_polled
@pytest.mark.parametrize(("seconds", "last"), [(10, 1), (310, NotHandled)])
def test_a_watch_waits_a_while_for_code_that_has_its_method(meters, store, seconds, last):
    shop = meters(store=store)
    seen = shop.watch()
    with pytest.MonkeyPatch.context() as older_code:
        older_code.delitem(Meter._otpy_methods, "count")
        shop.replace_node(shop.places()[0])
        shop.sim.let_pass(seconds)
    shop.replace_node(shop.places()[0])
    shop.change(settle=3)
    assert seen == [0, last]


@pytest.mark.parametrize("cls", [Meter, AsyncMeter])
def test_a_stale_process_checks_its_row_for_a_watcher_even_without_check_rows(meters, cls):
    shop = meters(cls, check_rows=False)
    shop.change()
    seen = shop.watch()
    stale, other, _ = shop.places()
    shop.sim.partition([stale], [other, C])
    shop.sim.let_pass(30)
    shop.change()
    shop.sim.kill(other)
    shop.sim.heal()
    shop.sim.let_pass(30)
    shop.change()
    assert seen == [1, 2, 3]


LONG_SEEDS = [pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 100)]


@pytest.mark.parametrize("seed", [*range(2), *LONG_SEEDS])
def test_no_fault_makes_a_watch_go_back_repeat_or_miss_the_last_value(meters, batches, seed):
    draw = random.Random(seed)
    shop = meters(draw.choice([Meter, AsyncMeter]), seed, idle_timeout=draw.choice([None, 1]))
    sim = shop.sim
    keys = ["ann", "bob", "alarm"]
    watchers = [(key, shop.watch(key=key, pause=pause)) for key in keys for pause in (0, 3)]

    def write(seconds):
        until = sim.elapsed + seconds
        while sim.elapsed < until:
            request = Meter.add(crashes=draw.random() < 0.03)
            shop.begin(draw.choice([other, C]), request, draw.choice(keys), timeout=5)
            sim.let_pass(draw.random())

    for _ in range(5):
        host, other = draw.sample([A, B], 2)
        write(draw.random() * 5)
        seconds = draw.choice([0.1, 3, 25])
        Store.is_away = draw.random() < 0.2
        match draw.choice(["kill", "freeze", "split", "deploy"]):
            case "kill":
                sim.kill(host)
                write(seconds)
                sim.restart(host)
            case "freeze":
                sim.pause(host)
                write(seconds)
                sim.resume(host)
            case "split":
                sim.partition([host], draw.choice([[other], [C], [other, C]]))
                write(seconds)
                sim.heal()
            case "deploy":
                shop.replace_node(host)
        Store.is_away = False
    sim.let_pass(40)
    for key, seen in watchers:
        assert seen[-1] == stored(shop).get(key, Reading()).count, getattr(shop, "error", key)
        assert seen == sorted(set(seen))
