"""Requests go ahead of the bulk of a deploy: the starts of moved keys, and a new node's map."""

import gc
from functools import partial

import pytest

from otpy import Exit, Ok, process, self_pid
from otpy._crdt._machines.exchange import MANY_KEYS, Exchange
from otpy._crdt.replica import Replica
from otpy.horde._hosting.host import AT_ONCE, KeyHost
from otpy.horde._key.horde import find
from otpy.horde._members.same_store import StoreReplica
from otpy.horde._routing.targets import Targets
from tests.horde.carts import Cart, SavedCart, processes, start
from tests.horde.key_shop import NODES, A, B, C, enlarge_map
from tests.horde.key_shop import shop as shop

MOVED = 6 * AT_ONCE
LOAD_TIME = 0.01


def fill(s, keys):
    for key in keys:
        assert s.call(A, 1, key) == [1]


def join(s, node, **options):
    s.sim.call(node, partial(start, **options))
    s.sim.let_pass(0.2)


def keys_on(s, node):
    return sum(place == node for _, place in processes(s.sim))


# The starts of keys that have moved.


class SlowToLoad(SavedCart):
    def load_state(self, key):
        process.sleep(LOAD_TIME if self_pid().node == B else 0.0)
        return super().load_state(key)


class SlowToStart(Cart):
    def init(self, key):
        process.sleep(60.0 if self_pid().node == B else 0.0)
        return Ok([])


class NeverLoaded(SavedCart):
    def load_state(self, key):
        process.sleep(600.0 if self_pid().node == B else 0.0)


@pytest.mark.parametrize("case", ["stop", "stop_without_recovery", "kill"])
def test_a_request_does_not_wait_for_the_loads_of_all_moved_keys(shop, quiet_log, case):
    options = {"store_concurrency": 1, "recover_keys": case != "stop_without_recovery"}
    s = shop(SlowToLoad, hosts="a", **options)
    fill(s, range(MOVED))
    join(s, B, **options)
    if case == "kill":
        s.sim.kill(A)
    else:
        s.stop_node(A)
    s.sim.wait(lambda: find(s.sim.nodes[B], "carts").keys)
    s.sim.let_pass(0.3)
    # The call's load and its save each wait for one batch at most.
    assert s.call(B, 2, "new", timeout=2.5 * AT_ONCE * LOAD_TIME) == [2]
    s.sim.let_pass(MOVED * LOAD_TIME)
    assert keys_on(s, B) == MOVED + 1


@pytest.mark.parametrize(("cls", "seconds"), [(SlowToStart, 0.6), (NeverLoaded, 7.0)])
def test_moved_keys_that_hang_do_not_keep_the_others_from_starting(shop, quiet_log, cls, seconds):
    s = shop(cls, hosts="a")
    fill(s, range(MOVED))
    join(s, B)
    s.stop_node(A)
    s.sim.let_pass(seconds)
    assert keys_on(s, B) == MOVED


def test_keys_that_bring_their_state_do_not_wait_for_the_loads_of_others(shop, quiet_log):
    s = shop(NeverLoaded, hosts="a")
    fill(s, range(MOVED))
    s.cls = Cart
    fill(s, "abcdefgh")
    join(s, B)
    s.stop_node(A)
    s.sim.let_pass(1.5)
    assert {*processes(s.sim)} >= {(key, B) for key in "abcdefgh"}


def test_moved_keys_use_all_the_concurrency_that_their_store_allows(shop, quiet_log):
    s = shop(NeverLoaded, hosts="a")
    fill(s, range(MOVED))
    join(s, B, store_concurrency=MOVED + AT_ONCE)
    s.stop_node(A)
    s.sim.let_pass(0.5)
    assert keys_on(s, B) == MOVED


def test_a_horde_server_that_lags_behind_stops_no_more_keys_than_the_limit_asks(shop, monkeypatch):
    s, late = shop(SavedCart, hosts="a", max_running_keys=10), []
    with monkeypatch.context() as patch:
        patch.setattr(KeyHost, "exited", lambda host, *exit: late.append((host.me, Exit(*exit))))
        fill(s, range(13))
        s.sim.let_pass(5.0)
    for server, message in late:
        server.put(message)
    assert keys_on(s, A) == 10


def test_a_pause_of_the_node_does_not_send_waiting_callers_through_their_router(shop):
    s = shop(SlowToStart, hosts="b")
    s.begin(B, 1)
    s.sim.let_pass(0.1)
    s.sim.pause(B)
    s.sim.let_pass(1.5)
    s.sim.resume(B)
    s.sim.let_pass(0.1)
    assert not s.sim.nodes[B].own(Targets).routes
    s.sim.let_pass(1.0)
    assert s.sim.nodes[B].own(Targets).routes


# A node that joins a horde with a large map.


@pytest.fixture
def large(shop, monkeypatch):
    """A horde on A, with a map that takes 4 s to read."""
    apply = Replica._apply

    def slowly(replica, message, *arguments):
        if message.changes is not None and len(message.changes.entries) > MANY_KEYS:
            process.sleep(4.0)
        return apply(replica, message, *arguments)

    monkeypatch.setattr(Replica, "_apply", slowly)
    s = shop(hosts="a")
    fill(s, range(10))
    enlarge_map(s.sim)
    return s


@pytest.fixture
def joining(large):
    """The same horde, while B reads the map. C is a client."""
    join(large, B)
    return large


@pytest.mark.parametrize("node", NODES)
def test_no_request_waits_while_a_new_node_reads_the_map(joining, node):
    s = joining
    for key in range(20, 30):
        s.cast(node, 1, key=key)
    answers = [s.call(node, 2, key, timeout=0.2) for key in range(30)]
    assert answers == [[1, 2]] * 10 + [[2]] * 10 + [[1, 2]] * 10
    assert keys_on(s, B) == 0

    s.sim.let_pass(4.0)
    assert [s.call(node, "items", key) for key in range(30)] == answers
    assert {s.call(node, "pid", key).node for key in range(30, 50)} == {A, B}


@pytest.mark.parametrize("meet_each_other_first", [False, True])
def test_no_request_waits_while_two_new_nodes_read_the_map(large, meet_each_other_first):
    s = large
    if meet_each_other_first:
        s.sim.pause(A)
    for node in (B, C):
        s.sim.call(node, start)
    if meet_each_other_first:
        s.sim.let_pass(0.1)
        s.sim.resume(A)
    s.sim.let_pass(0.1)
    assert {s.call(NODES[key % 3], "pid", key, 0.2).node for key in range(30)} == {A}
    s.sim.let_pass(6.0)
    assert {s.call(A, "pid", key).node for key in range(30, 60)} == {*NODES}


def test_no_request_waits_for_a_new_node_that_dies_before_it_has_shards(joining):
    joining.sim.kill(B)
    joining.sim.let_pass(0.1)
    assert {joining.call(A, "pid", key, 0.2).node for key in range(30)} == {A}


def test_a_new_node_keeps_the_requests_of_a_node_that_takes_it_for_an_owner(large, monkeypatch):
    """The two must not send a request back and forth."""
    monkeypatch.setattr(Exchange, "newcomers", lambda exchange: set())
    with monkeypatch.context() as patch:
        patch.setattr(StoreReplica, "send_large_answers", lambda replica: None)
        join(large, B)
        begun = [large.begin(A, "pid", key) for key in range(10, 30)]
        large.sim.let_pass(0.5)
        assert not large.sim.nodes[A].own(Targets).routes
    assert {large.outcome(one).node for one in begun} == {A, B}


def test_a_new_node_gets_the_keys_of_a_node_that_stops_meanwhile(joining, caplog):
    joining.stop_node(A)
    assert [joining.call(C, 2, key) for key in range(10)] == [[1, 2]] * 10
    assert "lost" not in caplog.text


def test_a_new_node_that_claims_its_shards_at_once_gets_them(shop, monkeypatch):
    """It would not grant those shards to anybody else."""
    s = shop(hosts="a")
    enlarge_map(s.sim)
    never = property(lambda exchange: False, lambda exchange, value: None)
    monkeypatch.setattr(Exchange, "is_catching_up", never, raising=False)
    join(s, B)
    assert {s.call(C, "pid", key, timeout=0.2).node for key in range(20)} == {A, B}


def test_the_garbage_collector_is_off_only_while_a_large_map_is_packed(shop, monkeypatch):
    answer, was_enabled = Replica._answer, {}

    def recorded(replica, effect):
        was_enabled[len(effect.changes.entries) > MANY_KEYS] = gc.isenabled()
        answer(replica, effect)

    monkeypatch.setattr(Replica, "_answer", recorded)
    s = shop(hosts="a")
    enlarge_map(s.sim)
    join(s, B)
    assert (was_enabled, gc.isenabled()) == ({False: True, True: False}, True)
