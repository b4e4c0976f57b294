"""What the store of a key has, and what callers and the log learn, on the rarer paths."""

from itertools import pairwise

import pytest

from otpy import CallExit, NoReply, Ok, Reply, StartError, gen_server, horde, process
from tests.horde.carts import Cart, SavedAsyncCart, SavedCart, Store, processes
from tests.horde.key_shop import A, errors
from tests.horde.key_shop import shop as shop

NEVER = float("inf")


class Continuing(SavedCart):
    def init(self, key):
        return Ok([], continue_="after init")

    def handle_call(self, item, from_, items):
        return Reply("done", [*items, item], continue_="after the call")

    def handle_continue(self, item, items):
        process.sleep(0.5)
        return NoReply([*items, item])


def test_a_reply_waits_for_its_save_but_not_for_handle_continue_which_is_saved_too(shop):
    s = shop(Continuing)
    assert s.call(A, 1) == "done"
    assert Store.rows["ann"] == (["after init", 1], 2)
    s.sim.let_pass(1.0)
    assert Store.rows["ann"] == (["after init", 1, "after the call"], 3)


@pytest.mark.parametrize("cls", [SavedCart, SavedAsyncCart])
def test_a_stop_fails_if_another_process_has_saved_the_key(shop, caplog, cls):
    s = shop(cls, save_interval=NEVER)
    s.call(A, 1)
    Store.rows["ann"] = (["theirs"], 1)
    with pytest.raises(CallExit, match="superseded"):
        s.call(A, ("last", 2))
    assert s.call(A, "items") == ["theirs"]
    assert sum("loses its unsaved changes" in line for line in errors(caplog)) == 1


@pytest.mark.parametrize(("end", "rows"), [("crash", {}), (("last", 2), {"ann": ([1, 2], 1)})])
def test_the_state_is_saved_at_a_stop_but_not_at_a_crash(shop, end, rows):
    s = shop(SavedCart, save_interval=NEVER)
    s.call(A, 1)
    s.outcome(s.begin(A, end))
    assert Store.rows == rows


def test_an_idle_process_stays_until_its_changes_are_saved(shop):
    s = shop(SavedCart, save_interval=NEVER, idle_timeout=0.5)
    s.call(A, 1)
    Store.is_away = True
    s.sim.let_pass(2.0)
    assert (len(processes(s.sim)), s.problems()) == (1, ["horde_store"])
    Store.is_away = False
    s.sim.let_pass(1.0)
    assert (processes(s.sim), s.problems(), Store.rows) == ([], [], {"ann": ([1], 1)})


def test_the_idle_time_counts_from_the_latest_request(shop):
    s = shop(idle_timeout=1.0)
    for request in (s.call, s.call, s.cast, s.call):
        request(A, 1)
        s.sim.let_pass(0.9)
        assert processes(s.sim)
    s.sim.let_pass(0.2)
    assert not processes(s.sim)


def test_further_changes_do_not_shorten_the_growing_pauses_between_failed_saves(shop, monkeypatch):
    s, attempts = shop(SavedCart), []

    def fail(*_):
        attempts.append(s.sim.elapsed)
        raise ConnectionError

    monkeypatch.setattr(Store, "save_state", fail)
    s.cast(A, 1, 2, 3)
    s.sim.wait(lambda: len(attempts) >= 4)
    first, second, third = (after - before for before, after in pairwise(attempts))
    assert 0.01 < first < second - 0.01 < third - 0.02


@pytest.mark.parametrize("row", [[[], 1], ([],), ([], 1, 1), ([], 0), ([], "1")])
def test_a_bad_result_of_load_state_fails_the_start(shop, monkeypatch, row):
    monkeypatch.setattr(Store, "load_state", lambda *_: row)
    with pytest.raises(StartError, match="load_state returned a bad"):
        shop(SavedCart).call(A, 1)


class BadHandOff(SavedCart):
    def hand_off(self, items):
        raise KeyError("no such field")


class BadStart(Cart):
    @classmethod
    def start_link(cls, key):
        return gen_server.start_link(Cart, key)


@pytest.mark.parametrize(
    ("cls", "text"), [(BadHandOff, "no such field"), (BadStart, "did not start the process of")]
)
def test_a_mistake_in_the_class_fails_the_first_call(shop, cls, text):
    with pytest.raises(StartError, match=text):
        shop(cls).call(A, 1)


class Hasty(Cart, shutdown=0.5):
    pass


def test_a_key_that_is_busy_beyond_its_shutdown_time_is_reported_as_a_lost_state(shop, caplog):
    s = shop(Hasty)
    home, other, _ = s.places()
    s.cast(other, 1, ("slow", 100.0, 2))
    s.sim.let_pass(0.1)
    s.stop_node(home)
    s.sim.let_pass(1.0)
    assert s.call(other, "items") == []
    assert sum("lost the state of 1 child," in line for line in errors(caplog)) == 1


def test_a_stop_that_comes_too_late_for_a_moving_process_ends_its_successor(shop):
    s = shop()
    home, other, _ = s.places()
    s.cast(other, ("slow", 1.0, 1))
    s.sim.let_pass(0.1)
    s.stop_node(home)
    s.sim.let_pass(0.1)
    s.sim.call(other, horde.stop, "carts", (Cart, "ann"))
    assert s.call(other, "items") == []
