"""The rules of saving, which are the same for the horde's table and for callbacks."""

import logging
import threading
from dataclasses import dataclass
from itertools import chain, cycle
from uuid import uuid4

import pytest

from otpy import CallExit, MaybeHandled, Ok, OtpyError, Reply, Stop, gen_server, horde, process, sys
from tests.horde.carts import Cart, Locked, SavedCart, Store, Unlocked, processes
from tests.horde.key_shop import A, B, errors
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import (
    URL,
    AsyncBasket,
    Basket,
    SavedAsyncBasket,
    SavedBasket,
    SavedThreadBasket,
    ThreadBasket,
    stored,
)
from tests.horde.stored_shop import batches as batches

pytestmark = pytest.mark.usefixtures("batches")
both = pytest.mark.parametrize("cls", [Basket, SavedBasket])
every_kind = pytest.mark.parametrize(
    "cls", [Basket, ThreadBasket, AsyncBasket, SavedBasket, SavedThreadBasket, SavedAsyncBasket]
)


def together(s, *requests):
    """Let calls wait in the key's mailbox, in this order; return their outcomes."""
    pid, begun = s.call(A, "pid"), []
    s.call(pid.node, "pid")
    s.sim.call(A, sys.suspend, pid)
    for request in requests:
        begun.append(s.begin(pid.node, request))
        s.sim.let_pass(0.001)
    s.sim.call(A, sys.resume, pid)
    return [s.outcome(one) for one in begun]


def stop_fully(s, name):
    """Stop a node gracefully; return what it has lost."""
    node = s.sim.nodes[name]
    s.stop_node(name)
    s.sim.wait(lambda: node.state == "stopped")
    return node.deadline.losses


def after(s, seconds, work):
    s.sim.call(B, process.spawn, lambda: (process.sleep(seconds), work()))


# Shared saves.


@every_kind
def test_requests_that_wait_share_a_save_and_each_reply_has_its_own_state(shop, batches, cls):
    s = shop(cls, store=URL, share_saves=True)
    assert together(s, 1, 2, 3) == [[1], [1, 2], [1, 2, 3]]
    assert stored(s) == {"ann": [1, 2, 3]}
    assert (Store.rows["ann"][1] if Store.rows else len(batches)) == 1


@every_kind
@pytest.mark.parametrize("share", [False, True])
def test_a_crash_undoes_only_its_own_request(shop, cls, share):
    s = shop(cls, store=URL, share_saves=share)
    first, crash, last = together(s, 1, "half", 2)
    assert (first, type(crash), last) == ([1], MaybeHandled, [1, 2])


@both
@pytest.mark.parametrize("crash", ["half", "linked"])
def test_changes_outlive_a_crash_during_an_outage(shop, cls, crash):
    s = shop(cls, store=URL)
    s.call(A, 1)
    Store.is_away = True
    s.cast(A, 2, 3)
    assert isinstance(s.outcome(s.begin(A, crash)), MaybeHandled)
    Store.is_away = False
    s.sim.let_pass(3.0)
    assert stored(s) == {"ann": [1, 2, 3]}


@both
def test_replies_that_wait_through_an_outage_do_not_change_with_the_state(shop, cls):
    s = shop(cls, store=URL)
    s.call(A, "pid")
    Store.is_away, begun = True, []
    for item in (1, 2):
        begun.append(s.begin(A, item))
        s.sim.let_pass(0.5)
    assert begun == [[], []]
    Store.is_away = False
    assert [s.outcome(one) for one in begun] == [[1], [1, 2]]


@dataclass(eq=False)
class Receipt:
    number: int = 0


THANKS, LATEST = Receipt(), Receipt()


class Thanking(SavedBasket):
    def handle_call(self, request, from_, items):
        result = super().handle_call(request, from_, items)
        LATEST.number = len(items)
        return {"thanks": Reply(THANKS), "latest": Reply(LATEST)}.get(request, result)


def test_a_constant_keeps_its_identity_in_a_shared_save_unless_it_changes(shop):
    thanks, latest, _ = together(shop(Thanking, share_saves=True), "thanks", "latest", 3)
    assert thanks is THANKS
    assert latest.number == 2


class Diligent(Basket):
    def handle_call(self, request, from_, items):
        if request == "fail":
            return Stop("broken", [*items, "fail"], reply="noted")
        gen_server.cast(process.self_pid(), ("slow", 5.0, "afterwards"))
        return super().handle_call(request, from_, items)


def test_a_reply_does_not_wait_for_work_that_its_handler_has_left_for_later(shop):
    assert shop(Diligent, store=URL).call(A, 1, timeout=1.0) == [1]


def test_the_reply_of_a_stop_waits_for_its_save_whatever_the_reason(shop):
    s = shop(Diligent, store=URL)
    assert (s.call(A, "fail"), stored(s)) == ("noted", {"ann": ["fail"]})


@pytest.mark.parametrize(("cls", "rows"), [(Basket, {"ann": [1]}), (SavedBasket, {})])
def test_gen_server_reply_waits_for_the_table_but_not_for_callbacks(shop, cls, rows):
    s = shop(cls, store=URL)
    assert (s.call(A, ("early", 1)), stored(s)) == ([1], rows)


def test_many_keys_share_a_transaction(shop, batches):
    s = shop(Basket, store=URL, hosts="a")
    assert [s.outcome(x) for x in [s.begin(A, 1, key) for key in range(30)]] == [[1]] * 30
    assert sum(batches) == 30 > 5 * len(batches)


# States that the store refuses.


@every_kind
def test_a_refused_state_fails_its_request_with_the_cause_and_spares_earlier_ones(shop, cls):
    s = shop(cls, store=URL, share_saves=True)
    first, refused = together(s, 1, "huge")
    assert isinstance(refused, MaybeHandled)
    assert "'ann'" in str(refused)
    assert ("no bytes, please" if Store.rows else "the limit is 4,194,304") in str(refused)
    assert (first, s.call(A, 2), s.problems()) == ([1], [1, 2], [])


@both
@pytest.mark.parametrize("interval", [None, 0.1])
def test_a_new_key_goes_on_after_a_refused_cast(shop, caplog, cls, interval):
    s = shop(cls, store=URL, save_interval=interval)
    s.cast(A, bytes(5 * 2**20))
    s.sim.let_pass(3.0)
    assert s.call(A, 1) == [1]
    assert any("'ann'" in line and "cannot be saved" in line for line in errors(caplog))


def test_a_new_key_goes_on_after_it_has_moved_with_a_refused_state(shop):
    s = shop(SavedBasket)
    home, other, _ = s.places()
    Store.is_away = True
    s.cast(other, b"")
    s.sim.let_pass(0.5)
    stop_fully(s, home)
    Store.is_away = False
    s.sim.let_pass(5.0)
    assert s.call(other, 1) == [1]


class Unstorable(SavedBasket):
    def init(self, key):
        return Ok([b""] if key == "ann" else [])


def test_a_key_whose_first_state_is_refused_too_gives_its_caller_the_cause(shop):
    with pytest.raises(MaybeHandled, match="no bytes, please"):
        shop(Unstorable).call(A, 1)


@pytest.mark.parametrize("rows", [{}, {"ann": ([], 1)}])
def test_a_store_that_only_reads_for_a_while_has_refused_nothing(shop, monkeypatch, rows):
    s = shop(SavedCart, save_interval=0.1, hosts="a")
    Store.rows.update(rows)
    with monkeypatch.context() as read_only:
        read_only.setattr(Store, "save_state", lambda *_: 1 / 0)
        s.call(A, 1)
        s.sim.let_pass(15.0)
    s.sim.let_pass(3.0)
    assert stored(s) == {"ann": [1]}


def test_the_first_save_after_an_outage_does_not_end_other_new_keys(shop, monkeypatch):
    s = shop(SavedCart, save_interval=0.1, hosts="a")
    with monkeypatch.context() as locked:
        locked.setattr(Store, "save_state", lambda *_: process.sleep(1.0) or 1 / 0)
        for key in range(12):
            s.call(A, 1, key)
            s.sim.let_pass(0.4)
        s.sim.let_pass(15.0)
    s.sim.let_pass(8.0)
    assert len(stored(s)) == 12


@pytest.mark.parametrize("failures", [".x", ".xx", ".x.x.x.x.xx", "after a success"])
def test_a_store_that_fails_now_and_then_has_refused_nothing(shop, monkeypatch, failures):
    s = shop(SavedCart, save_interval=0.1, hosts="a")
    save, now, saved_at = Store.save_state, s.sim.nodes[A].clock.now, [-1.0]
    pattern = chain("xx", cycle(failures))

    def unreliable(*arguments):
        if next(pattern) == "x" or (failures == "after a success" and now() < saved_at[-1] + 0.15):
            raise ConnectionError("try again")
        saved_at.append(now())
        return save(*arguments)

    monkeypatch.setattr(Store, "save_state", unreliable)
    for item in range(5):
        s.call(A, item)
        s.sim.let_pass(0.11)
    s.sim.let_pass(10.0)
    assert stored(s) == {"ann": [0, 1, 2, 3, 4]}


# Who has written a row.


class Sorting(SavedCart):
    """Its store returns another state than it was given, as ``jsonb`` may."""

    def save_state(self, key, items, version):
        return super().save_state(key, sorted(items), version)


@pytest.mark.parametrize("cls", [Basket, Sorting])
@pytest.mark.parametrize("after_a_deploy", [False, True])
def test_lost_answers_cost_nothing_while_all_nodes_are_within_reach(shop, cls, after_a_deploy):
    s = shop(cls, store=URL)
    home, other, _ = s.places()
    s.call(home, 3)
    if after_a_deploy:
        stop_fully(s, other)
    Store.lost_answers = 2
    assert s.call(home, 2) == [3, 2]
    assert s.call(home, 1) == [3, 2, 1]
    assert sorted(stored(s)["ann"]) == [1, 2, 3]


@both
@pytest.mark.parametrize("own", [2, 3, ("last", 2)], ids=["equal", "different", "equal at a stop"])
def test_the_write_of_a_second_process_is_never_taken_for_a_failed_one(shop, cls, own):
    s = shop(cls, store=URL, takeover_after=0.5)
    home, *others = s.places()
    s.call(home, 1)
    s.sim.partition([home], others)
    s.sim.let_pass(15.0)
    assert s.call(others[0], 2) == [1, 2]
    Store.is_away = True
    begun = s.begin(home, own)
    s.sim.let_pass(0.05)
    Store.is_away = False
    assert isinstance(s.outcome(begun), MaybeHandled)
    assert s.call(home, 4) == stored(s)["ann"] == [1, 2, 4]


@both
def test_a_state_that_is_changed_back_replaces_a_write_whose_answer_was_lost(shop, cls):
    s = shop(cls, store=URL)
    pid = s.call(A, "pid")
    Store.lost_answers = 1
    s.cast(A, 1)
    s.sim.wait(lambda: not Store.lost_answers)
    s.sim.call(A, sys.replace_state, pid, emptied)
    assert (s.call(A, "items"), stored(s)) == ([], {"ann": []})


def emptied(items):
    return []


# Moves and stops.


def test_a_saved_key_that_moves_is_loaded(shop):
    s = shop(SavedCart)
    home, other, _ = s.places()
    s.call(other, 1)
    Store.rows["ann"] = (["as the new release reads it"], 1)
    assert stop_fully(s, home) == []
    assert s.call(other, "items") == ["as the new release reads it"]


@every_kind
def test_unsaved_changes_travel_through_two_moves_during_an_outage(shop, cls):
    s = shop(cls, store=URL, save_interval=0.1)
    home, second, last = s.places()
    Store.lost_answers = 1
    s.call(last, 1)
    s.sim.wait(lambda: not Store.lost_answers)
    Store.is_away = True
    s.call(last, 2)
    assert stop_fully(s, home) + stop_fully(s, second) == []
    Store.is_away = False
    s.sim.let_pass(3.0)
    assert stored(s) == {"ann": [1, 2]}


@pytest.mark.parametrize("is_away", [False, True])
def test_the_last_node_saves_the_earlier_changes_of_a_key_that_it_kills(shop, is_away):
    s = shop(Basket, store=URL, save_interval=60.0, hosts="a")
    s.call(A, 1)
    s.cast(A, ("slow", 99, 2))
    s.sim.let_pass(0.1)
    Store.is_away = is_away
    assert any("without saving" in line for line in stop_fully(s, A)) == is_away
    assert stored(s) == ({} if is_away else {"ann": [1]})


@every_kind
@pytest.mark.parametrize("outage", [0.0, 6.0, 60.0])
def test_the_last_node_repeats_its_saves_until_its_deadline(shop, caplog, cls, outage):
    s = shop(cls, store=URL, save_interval=60.0, hosts="a")
    s.call(A, 1)
    Store.is_away = outage > 0
    after(s, outage, lambda: setattr(Store, "is_away", False))
    losses = stop_fully(s, A)
    if outage > 8.0:
        assert any("without saving 1 of its keys" in line for line in losses)
    else:
        assert (losses, stored(s)) == ([], {"ann": [1]})
    assert outage or not [one for one in caplog.records if one.levelno >= logging.WARNING]


class Counted(SavedCart, shutdown=1.0):
    running = most = 0

    def save_state(self, key, items, version):
        Counted.running += 1
        Counted.most = max(Counted.most, Counted.running)
        process.sleep(0.6)
        Counted.running -= 1
        return super().save_state(key, items, version)


def test_callbacks_take_turns_and_the_time_of_a_key_starts_with_its_turn(shop):
    s = shop(Counted, save_interval=60.0, hosts="a", store_concurrency=2)
    Counted.running = Counted.most = 0
    for key in range(12):
        s.call(A, 1, key)
    assert (stop_fully(s, A), len(Store.rows), Counted.most) == ([], 12, 2)


class Limited(Counted, stall_limit=1.5):
    pass


def test_the_wait_for_a_turn_does_not_count_towards_the_stall_limit(shop):
    s = shop(Limited, hosts="a", store_concurrency=1)
    assert [s.outcome(x) for x in [s.begin(A, 1, key) for key in range(8)]] == [[1]] * 8


def test_changes_for_which_the_deadline_leaves_no_turn_go_to_another_node(shop):
    s = shop(Counted, save_interval=60.0, hosts="ab", store_concurrency=1)
    for key in range(40):
        s.call(B, 1, key)
    assert sum(node == A for _, node in processes(s.sim)) * 0.6 > 8.0
    assert stop_fully(s, A) == []
    assert [s.call(B, "items", key) for key in range(40)] == [[1]] * 40


@both
def test_a_stop_that_cannot_save_leaves_the_changes_to_a_new_process(shop, cls):
    s = shop(cls, store=URL, save_interval=60.0)
    s.call(A, 1)
    Store.is_away = True
    with pytest.raises(CallExit, match="not_saved"):
        s.sim.call(A, horde.stop, "carts", (cls, "ann"))
    Store.is_away = False
    s.sim.let_pass(1.0)
    assert stored(s) == {"ann": [1]}


class Paused(Basket, backoff=(20.0, 20.0)):
    pass


def test_changes_that_wait_for_a_restart_are_not_dropped_silently(shop, caplog):
    s = shop(Paused, store=URL)
    s.call(A, 1)
    Store.is_away = True
    s.cast(A, 2, "crash")
    s.sim.let_pass(1.0)
    s.sim.call(A, horde.stop, "carts", (Paused, "ann"))
    assert "is not restarted, so its unsaved changes are lost" in caplog.text


def test_changes_that_are_lost_with_a_killed_horde_are_reported_for_each_key(shop, caplog):
    s = shop(Counted, save_interval=60.0, hosts="a", store_concurrency=1)
    for key in range(4):
        s.call(A, 1, key)
    s.sim.call(A, lambda: process.exit(process.whereis("carts"), "kill"))
    s.sim.let_pass(5.0)
    assert caplog.text.count("its unsaved changes are lost") >= 4 - len(Store.rows) > 0


# Mistakes.


class LockedLater(Cart):
    def handle_call(self, request, from_, items):
        return Reply(None, threading.Lock())


def test_a_first_state_that_cannot_move_is_refused_for_each_key(shop):
    s = shop(Locked, hosts="a")
    for key in range(30):
        with pytest.raises(OtpyError, match=r"would lose its state in a move.*hand_off"):
            s.call(A, 1, key)


@pytest.mark.parametrize(("cls", "count"), [(LockedLater, 1), (Unlocked, 0)])
def test_a_state_that_becomes_unmovable_is_logged_before_any_move(shop, caplog, cls, count):
    s = shop(cls, hosts="a")
    for key in range(3):
        s.call(A, 1, key)
    assert caplog.text.count("would lose its state in a move") == count


class Careless(Unlocked):
    def init(self, key):
        return Ok((threading.Lock(), []))


def test_a_saved_part_that_init_does_not_take_back_is_refused(shop):
    s = shop(Careless, hosts="a", store=URL)
    with pytest.raises(OtpyError, match=r"init does not call horde\.handed_over"):
        s.call(A, 1)
    assert s.sim.call(A, horde.stored_keys, "carts", Careless) == []


class Greeting(Cart):
    def init(self, key):
        self.is_new = horde.handed_over() is None
        return Ok([])


class Copying(Cart):
    def init(self, key):
        return Ok(list(horde.handed_over([])))


class Stamping(Cart):
    def init(self, key):
        items = horde.handed_over([])
        if len(items) == 1:
            items.append(uuid4())
        return Ok(items)


def restarted(s, key="ann"):
    s.call(A, 1, key)
    s.sim.call(A, horde.stop, "carts", (s.cls, key))
    return s.call(A, "items", key)


@pytest.mark.parametrize("cls", [Greeting, Copying, Stamping, Unlocked])
def test_an_init_that_drops_the_state_that_it_has_read_gets_one_warning(shop, caplog, cls):
    s = shop(cls, hosts="a", store=URL)
    for key in range(3):
        restarted(s, key)
    assert caplog.text.count("handed_over() and returned another") == (cls is Greeting)


@pytest.mark.parametrize(("cls", "writes"), [(Stamping, 2), (Copying, 1), (Unlocked, 1)])
def test_what_init_changes_in_a_loaded_state_is_saved_before_a_reply(shop, batches, cls, writes):
    s = shop(cls, hosts="a", store=URL)
    assert (restarted(s), len(batches)) == (stored(s)["ann"], writes)
