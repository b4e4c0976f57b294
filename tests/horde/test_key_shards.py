"""Where keys start and how they move, although they have no entries."""

import gc
import weakref
from collections import Counter
from functools import partial
from types import SimpleNamespace

import pytest

from otpy import (
    BadArgument,
    ChildError,
    MaybeHandled,
    NotHandled,
    Ok,
    Stop,
    aio,
    horde,
    process,
    self_pid,
    task,
)
from otpy._distribution.codec import DecodeError
from otpy.horde import dynamic_supervisor
from otpy.horde._children import supervision
from otpy.horde._children.local_child import ChildTerm
from otpy.horde._hosting import answers, host
from otpy.horde._hosting import start as key_start
from otpy.horde._hosting.host import Eviction
from otpy.horde._key.horde import find
from otpy.horde._routing._machines.directory import owners_among, shard_of
from otpy.horde._routing.key_values import identity
from otpy.horde._routing.targets import MAX_KNOWN, Targets
from otpy.terms.pid import Pid
from otpy.testing import ClusterSimulation, eventually
from tests.horde.carts import AsyncCart, Cart, SavedCart, Store, ThreadCart, processes, start
from tests.horde.key_shop import NODES, A, B, C, errors
from tests.horde.key_shop import shop as shop

KEYS = range(30)


class OwnInit(Cart):
    def __init__(self):
        self.made = True


class Listening(Cart):
    def handle_info(self, message, items):
        items.append(message)


class Ticking(Cart, every=100.0):
    def handle_tick(self, items):
        pass


class OwnSpec(Cart):
    @classmethod
    def child_spec(cls, key):
        return super().child_spec(key)


def fill(s, keys=KEYS, node=A):
    """Give each key the item 1, and return its process."""
    assert [s.call(node, 1, key) for key in keys] == [[1]] * len(keys)
    return {key: s.call(node, "pid", key) for key in keys}


def join(s, node, **options):
    s.sim.call(node, partial(start, **options))
    s.sim.let_pass(0.1)


def entries(s, node):
    children = find(s.sim.nodes[node], "carts").children
    return sum(map(children.is_listed, children.entries))


def test_all_releases_agree_on_the_owner_of_a_key():
    owners = owners_among({Pid(0, node, 0, 1): node for node in NODES})
    assert shard_of(identity((Cart, "ann"))) == 242
    assert "".join(one.node[0] for one in owners[:12]) == "abacccbcaacb"
    assert min(Counter(owners).values()) > 300


@pytest.mark.parametrize("count", [8, pytest.param(30, marks=pytest.mark.long)])
def test_a_key_that_is_not_recovered_costs_as_much_traffic_on_many_nodes_as_on_three(count):
    def bytes_sent(count):
        names = [f"h{number:02}@sim" for number in range(count)]
        sim = ClusterSimulation(
            1, ["web@sim", *names], start=partial(start, hosts="h", recover_keys=False)
        )

        def use(keys):
            before = sent()
            sim.call("web@sim", lambda: [horde.call("carts", (Cart, key), 1) for key in keys])
            return (sent() - before) / len(keys)

        def sent():
            nodes = sim.nodes.values()
            return sum(one.sent for node in nodes for one in node.counts.traffic.values())

        try:
            sim.wait(sim.meshed)
            use(range(20))
            sim.let_pass(3.0)
            return min(use(range(first, first + 20)) for first in (20, 40, 60))  # between ticks
        finally:
            sim.close()

    assert 0 < bytes_sent(count) < 1.05 * bytes_sent(3)


@pytest.mark.parametrize("cls", [Cart, ThreadCart, AsyncCart, OwnInit, Listening, Ticking])
def test_a_key_has_no_entry_before_or_after_a_move(shop, cls, caplog):
    s = shop(cls)
    fill(s)
    s.stop_node(B)
    s.sim.let_pass(1.0)
    assert (len(processes(s.sim)), entries(s, A)) == (len(KEYS), 0)
    assert [s.call(C, 2, key) for key in KEYS] == [[1, 2]] * len(KEYS)
    assert caplog.text == ""


# Nodes that join, freeze and fail.


def test_a_node_that_joins_gets_new_keys_and_no_running_one(shop):
    s = shop(hosts="ab")
    pids = fill(s)
    join(s, C)
    assert {key: s.call(C, "pid", key) for key in KEYS} == pids
    assert {pid.node for pid in fill(s, range(30, 60)).values()} == {*NODES}
    for key in KEYS:
        s.sim.call(B, horde.stop, "carts", (Cart, key))
    s.sim.let_pass(0.1)
    assert not any(one.keys for one in find(s.sim.nodes[C], "carts").directory.others.values())
    assert C in {pid.node for pid in fill(s).values()}


def test_keys_outlive_the_owner_of_their_shard(shop):
    s = shop(hosts="ab")
    pids = fill(s)
    join(s, C)
    s.sim.kill(C)
    s.sim.let_pass(0.1)
    assert {key: s.call(B, "pid", key) for key in KEYS} == pids


class Unwilling(Cart):
    def may_move(self, items):
        return False


@pytest.mark.parametrize("cls", [Cart, OwnInit, Unwilling])
@pytest.mark.parametrize("how", ["active", "passive"])
def test_a_redistribution_moves_the_keys_that_agree(shop, cls, how):
    s = shop(cls, hosts="a", process_redistribution=how)
    fill(s)
    s.sim.let_pass(2.0)
    join(s, B)
    if how == "passive":
        s.sim.call(A, dynamic_supervisor.redistribute, "carts")
    s.sim.let_pass(2.0)
    assert {node for _, node in processes(s.sim)} == ({A} if cls is Unwilling else {A, B})
    assert [s.call(C, 2, key) for key in KEYS] == [[1, 2]] * len(KEYS)


def test_keys_leave_a_node_that_is_no_member_any_more(shop):
    s = shop()
    fill(s)
    s.sim.call(A, dynamic_supervisor.set_members, "carts", [B])
    s.sim.let_pass(1.0)
    fill(s, range(30, 40))
    assert Counter(node for _, node in processes(s.sim)) == {B: 40}
    assert [s.call(A, 2, key) for key in KEYS] == [[1, 2]] * len(KEYS)


@pytest.mark.parametrize("hosts", ["abc", "ab"])
def test_a_frozen_node_delays_only_the_keys_of_its_shards(shop, hosts):
    s = shop(hosts=hosts)
    s.call(C, 1)
    owner = find(s.sim.nodes[B], "carts").directory.owner
    s.sim.pause(A)
    for key in KEYS[::2]:
        s.cast(C, 0, key=key)
    begun = {key: s.begin(C, 1, key) for key in KEYS}
    s.sim.let_pass(0.1)
    late = [key for key in KEYS if owner(identity((Cart, key))).node == A]
    assert [key for key in KEYS if not begun[key]] == late != []
    s.sim.resume(A)
    assert [s.outcome(begun[key]) for key in KEYS] == [[0, 1], [1]] * 15


@pytest.mark.parametrize("seed", range(3))
def test_a_node_that_was_frozen_starts_no_key_that_another_one_has_started_since(shop, seed):
    def call_later(key):
        process.sleep(1.0)
        lists.append(horde.call("carts", (Cart, key), 2))

    s, lists = shop(seed=seed), []
    owner = find(s.sim.nodes[B], "carts").directory.owner
    keys = [key for key in KEYS if owner(identity((Cart, key))).node == A]
    for key in keys:
        s.sim.call(A, process.spawn, call_later, key)
    s.sim.let_pass(0.1)
    s.sim.pause(A)
    fill(s, keys, B)
    s.sim.resume(A)
    s.sim.wait(lambda: len(lists) == len(keys))
    assert lists == [[1, 2]] * len(keys)


class SlowToStart(Cart):
    def init(self, key):
        process.sleep(60.0 if key == "ann" else 0.0)
        return Ok([])


def neighbour(cls):
    shard = shard_of(identity((cls, "ann")))
    return next(key for key in range(10**6) if shard_of(identity((cls, key))) == shard)


@pytest.mark.parametrize("cls", [Cart, SlowToStart])
def test_a_slow_key_holds_up_no_other_of_its_shard_even_in_a_move(shop, cls):
    s, key = shop(cls), neighbour(cls)
    s.begin(A, ("slow", 4.0, 1))
    s.sim.let_pass(0.1)
    assert s.call(A, 1, key, timeout=0.1) == [1]
    home, other, _ = s.places(key)
    s.stop_node(home)
    s.sim.let_pass(0.1)
    assert s.call(other, 2, key, timeout=0.1) == [1, 2]
    assert s.call(other, "pid", key).node != home


@pytest.mark.parametrize("cls", [Cart, OwnInit, Listening, Ticking, OwnSpec])
@pytest.mark.parametrize("options", [{}, {"recover_keys": False}])
def test_the_keys_of_a_killed_node_start_unasked_unless_they_may_wait(shop, cls, options, caplog):
    s = shop(cls, **options)
    stopped, *lost = [key for key, pid in fill(s).items() if pid.node == B]
    s.sim.call(A, horde.stop, "carts", (cls, stopped))
    s.sim.let_pass(0.1)
    s.sim.kill(B)
    s.sim.let_pass(8.0)
    missing = {*KEYS} - {key for key, node in processes(s.sim) if node != B}
    assert missing == ({stopped, *lost} if options and cls not in (Ticking, OwnSpec) else {stopped})
    assert "unsaved state is lost" in caplog.text


@pytest.mark.parametrize("cls", [Cart, OwnInit, Listening])
def test_after_a_split_each_key_keeps_the_copy_that_was_used_or_else_the_later_one(shop, cls):
    s = shop(cls)
    both, *one_side = [key for key, pid in fill(s).items() if pid.node == A]
    s.sim.partition([A], [B, C])
    s.sim.let_pass(20.0)
    assert s.call(B, 2, both) == [2]
    s.sim.heal()
    s.sim.wait(s.sim.meshed)
    s.sim.let_pass(3.0)
    assert len(processes(s.sim)) == len(KEYS)
    assert [s.call(A, "items", key) for key in (both, *one_side)] == [[2]] + [[1]] * len(one_side)


@pytest.mark.parametrize("seed", range(3))
def test_the_state_of_a_minority_does_not_return_after_a_takeover(shop, caplog, seed):
    s = shop(seed=seed, quorum=NODES)
    used, stopped, *_ = [key for key, pid in fill(s).items() if pid.node == A]
    s.sim.partition([A], [B, C])
    s.sim.let_pass(0.1)
    assert s.call(B, 2, used, timeout=60.0) == s.call(B, 2, stopped) == [2]
    s.sim.call(B, horde.stop, "carts", (Cart, stopped))
    assert A not in {node for _, node in processes(s.sim)}
    s.sim.let_pass(40.0 * seed)
    s.sim.heal()
    assert [s.call(A, "items", key) for key in (used, stopped)] == [[2], []]
    s.sim.let_pass(3.0)
    assert "has lost the state of" in caplog.text


def test_keys_return_with_their_state_if_no_side_had_the_quorum(shop):
    s = shop(quorum=NODES)
    fill(s)
    s.sim.partition([A], [B, C])
    s.sim.partition([B], [C])
    s.sim.let_pass(10.0)
    assert processes(s.sim) == []
    s.sim.heal()
    assert [s.call(A, 2, key) for key in KEYS] == [[1, 2]] * len(KEYS)


def test_keys_save_and_stop_when_their_server_is_killed(shop, caplog):
    s = shop(SavedCart, hosts="a", save_interval=60.0)
    s.call(A, 1)
    hanging = s.begin(A, ("slow", 60.0, 1), "bob")
    s.sim.let_pass(0.1)
    s.sim.call(A, lambda: process.exit(process.whereis("carts"), "kill"))
    s.sim.let_pass(6.0)
    assert (processes(s.sim), Store.rows) == ([], {"ann": ([1], 1)})
    assert isinstance(hanging[0], MaybeHandled)
    assert "'bob' of the horde carts has not stopped in time" in errors(caplog)[-1]


def test_a_restart_beside_a_node_that_a_majority_has_lost_delays_no_key(shop, caplog):
    s = shop(quorum=NODES)
    s.sim.kill(C)
    s.sim.let_pass(25.0)
    fill(s)
    s.stop_node(A)
    s.sim.wait(lambda: s.sim.nodes[A].state == "stopped")
    s.sim.kill(A)
    s.sim.restart(A)
    assert [s.call(B, 2, key, timeout=3.0) for key in KEYS] == [[1, 2]] * len(KEYS)
    s.sim.let_pass(25.0)
    assert "has lost" not in caplog.text


def test_a_node_that_has_returned_to_the_majority_is_waited_for_again(shop):
    s = shop(quorum=NODES)
    s.sim.partition([A], [B, C])
    s.sim.let_pass(35.0)
    s.sim.heal()
    s.sim.wait(s.sim.meshed)
    s.sim.let_pass(2.0)
    key = next(key for key, pid in fill(s).items() if pid.node == A)
    s.sim.kill(A)
    s.sim.let_pass(0.1)
    begun = s.begin(B, 2, key)
    assert s.sim.wait(lambda: begun) > 20.0


def test_a_member_that_stops_before_it_has_joined_is_no_loss(shop, caplog):
    s = shop(hosts="ab")
    fill(s)
    s.sim.call(C, lambda: dynamic_supervisor.stop(dynamic_supervisor.start_link(name="carts")))
    s.sim.let_pass(25.0)
    assert "has lost" not in caplog.text


def test_each_member_reports_a_killed_node(shop, caplog):
    s = shop()
    home, *_ = s.places()
    s.sim.let_pass(0.5)
    s.sim.kill(home)
    s.sim.let_pass(25.0)
    assert caplog.text.count(f"has lost the node {home}") == 2


def test_a_graceful_stop_is_no_loss_if_the_map_forgets_the_node_early(shop, caplog):
    s = shop(SlowToStop)
    fill(s)
    leaver = find(s.sim.nodes[C], "carts").pid
    s.stop_node(C)
    s.sim.let_pass(0.9)
    del find(s.sim.nodes[B], "carts").children.leaving[leaver]  # as if A had seen its end first
    s.sim.let_pass(8.0)
    assert "has lost" not in caplog.text


@pytest.mark.parametrize("options", [{}, {"quorum": NODES}], ids=["plain", "quorum"])
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_member_that_lags_behind_reports_only_a_real_loss(
    shop, caplog, monkeypatch, options, is_killed
):
    """A newcomer may get a member's last changes only after the map has forgotten that member."""
    s = shop(**options)
    fill(s)
    s.sim.let_pass(0.5)
    _, lagging, leaver = sorted((find(s.sim.nodes[x], "carts") for x in NODES), key=lambda x: x.pid)
    with monkeypatch.context() as patch:
        patch.setattr(lagging.replica.map, "_join", lambda changes: None)
        if is_killed:
            s.sim.call(leaver.pid.node, process.exit, leaver.pid, "kill")
        else:
            s.stop_node(leaver.pid.node)
        s.sim.let_pass(2.0)
    s.sim.let_pass(25.0)
    if is_killed:
        # With a quorum, the restarted server also reports its predecessor.
        assert caplog.text.count("has lost the node") == (3 if options else 2)
    else:
        assert "has lost" not in caplog.text
        assert [s.call(lagging.pid.node, 2, key) for key in KEYS] == [[1, 2]] * len(KEYS)


def test_running_keys_are_found_while_no_member_is_there(shop):
    s = shop()
    fill(s)
    s.sim.call(A, dynamic_supervisor.set_members, "carts", ["later@sim"])
    s.sim.let_pass(0.1)
    assert [s.call(B, 2, key) for key in KEYS] == [[1, 2]] * len(KEYS)


def test_a_redistribution_kills_no_key_in_its_init(shop):
    s = shop(SlowToStart, process_redistribution="active")
    owner = find(s.sim.nodes[A], "carts").directory.owner(identity((SlowToStart, "ann"))).node
    others = sorted({*NODES} - {owner})
    s.sim.call(A, dynamic_supervisor.set_members, "carts", others)
    s.sim.let_pass(0.1)
    s.begin(A, 1)
    s.sim.let_pass(0.1)
    s.sim.call(A, dynamic_supervisor.set_members, "carts", NODES)
    s.sim.let_pass(5.0)
    assert processes(s.sim)[0][1] in others


def test_a_key_whose_runner_is_killed_starts_again(shop):
    s = shop(OwnInit)
    pid = s.call(A, "pid")
    s.sim.call(A, process.exit, s.sim.nodes[pid.node].procs[pid].server.parent, "kill")
    s.sim.let_pass(1.0)
    assert processes(s.sim) == [("ann", pid.node)]


class Fleeting(Cart):
    def init(self, seconds):
        return Ok([], continue_=float(seconds))

    def handle_continue(self, seconds, items):
        if seconds:
            process.sleep(seconds)
        Store.rows[self_pid()] = None
        return Stop("normal") if len(Store.rows) < 20 else None


@pytest.mark.parametrize("seconds", ["0", "0.02"])
def test_a_key_that_ends_right_after_its_start_starts_again_only_after_pauses(shop, seconds):
    with pytest.raises(NotHandled):
        shop(Fleeting).call(A, 1, seconds, timeout=5.0)


class Parting(Cart):
    def terminate(self, reason, items):
        horde.cast("carts", (Cart, "ann"), 1)


def test_the_first_cast_of_a_node_may_come_from_a_key_that_stops_with_it(shop):
    s = shop(Parting)
    sent = [1 for pid in fill(s).values() if pid.node == B]
    s.stop_node(B)
    s.sim.let_pass(1.0)
    assert s.sim.call(A, horde.call, "carts", (Cart, "ann"), "items") == sent


# Keys with entries.


def by_parity(spec, nodes):
    return sorted(nodes)[spec.id % 2]


def test_a_distribution_places_each_key_at_its_start_and_in_a_move(shop):
    s = shop(distribution=by_parity)
    assert [pid.node for pid in fill(s).values()] == [A, B] * 15
    s.stop_node(B)
    s.sim.let_pass(1.0)
    assert [s.call(A, "pid", key).node for key in KEYS] == [A, C] * 15


def test_least_loaded_counts_keys(shop):
    s = shop(distribution="least_loaded")
    assert Counter(pid.node for pid in fill(s).values()) == dict.fromkeys(NODES, 10)


class SlowToStop(Cart):
    def terminate(self, reason, items):
        process.sleep(1.0)


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_key_that_is_slow_to_stop_has_an_entry_only_meanwhile(shop, is_killed):
    s = shop(SlowToStop)
    home, other, _ = s.places()
    s.call(other, 1)
    s.stop_node(home)
    s.sim.let_pass(0.5)
    assert entries(s, other) == 1
    if is_killed:
        s.sim.kill(home)
        s.sim.let_pass(0.1)
    assert (s.call(other, 2), entries(s, other)) == ([1, 2], is_killed)


@pytest.mark.parametrize("options", [{}, {"distribution": lambda spec, nodes: min(nodes)}])
def test_a_node_that_lacks_the_class_passes_new_and_moved_keys_on(shop, monkeypatch, options):
    def lacking(decode, data):
        if self_pid().node == A and b"Ticking" in data:
            raise DecodeError("the class is not loaded")
        return decode(data)

    for module in (answers, host, key_start, supervision):
        for name in {"decode", "decode_exact"} & {*vars(module)}:
            monkeypatch.setattr(module, name, partial(lacking, getattr(module, name)))
    s = shop(Ticking, **options)
    assert A not in {pid.node for pid in fill(s, node=C).values()}
    s.stop_node(B)
    assert [s.call(C, 2, key) for key in KEYS] == [[1, 2]] * len(KEYS)
    for key in KEYS:  # the options of the class still count
        s.cast(C, "crash", key=key)
    s.sim.let_pass(10.0)
    assert Counter(node for _, node in processes(s.sim)) == {C: len(KEYS)}


# Listings.


def test_the_listings_have_the_keys_of_all_nodes(shop, caplog):
    s = shop()
    pids = fill(s)
    rows = s.sim.call(B, dynamic_supervisor.which_children, "carts")
    assert {*rows} == {("undefined", pid, "worker", (Cart,), None) for pid in pids.values()}
    for pid in list(pids.values())[:6]:
        with pytest.raises(ChildError, match="running"):
            s.sim.call(B, dynamic_supervisor.restart_child, "carts", pid)
        s.sim.call(B, dynamic_supervisor.terminate_child, "carts", pid)
    counting = partial(task.async_, aio.horde.dynamic_supervisor.count_children, "carts")
    assert s.sim.call(B, lambda: task.await_(counting())) == (24, 24, 0, 24)
    assert len(processes(s.sim)) == 24
    s.sim.pause(A)
    assert s.sim.call(B, dynamic_supervisor.count_children, "carts").active < 24
    assert "lacks the keys on a@sim" in caplog.text


def count_in_a_coroutine():
    async def count():
        for key in KEYS:
            await aio.horde.call("carts", (Cart, key), 1)
        return dynamic_supervisor.count_children("carts").active

    eventually(lambda: len(dynamic_supervisor.members("carts")) == 2, 30.0)
    return task.await_(task.async_(count), 30.0)


def test_a_coroutine_may_still_call_the_plain_listings(cluster):
    nodes = cluster(2, modules=[__name__])
    for name in nodes.nodes:
        nodes.start(name, [horde.child_spec(name="carts")])
    assert nodes.call("a", count_in_a_coroutine, timeout=60.0) == len(KEYS)


# Bounds.


def running(s):
    s.sim.let_pass(0.1)
    return sorted(key for key, _ in processes(s.sim))


@pytest.mark.parametrize("interval", [None, 60.0])
def test_the_least_recently_used_keys_stop_and_lose_nothing(shop, interval):
    s = shop(SavedCart, hosts="a", max_running_keys=3, save_interval=interval)
    for key in KEYS:
        s.call(B, 1, key)
        s.call(B, "items", 0)
    assert running(s) == [0, 28, 29]
    begun = [s.begin(node, 2, key) for key in KEYS for node in NODES]
    assert all(isinstance(s.outcome(one), list) for one in begun)
    s.sim.let_pass(2.0)
    assert len(running(s)) == 3
    assert [s.call(C, "items", key) for key in KEYS] == [[1, 2, 2, 2]] * len(KEYS)


def test_the_limit_stops_no_key_that_would_lose_something(shop):
    s = shop(SavedCart, hosts="a", max_running_keys=2, save_interval=60.0)
    s.sim.call(A, horde.call, "carts", (Cart, 0), 1)
    s.call(A, 1, 1)
    Store.is_away = True
    s.sim.call(A, horde.call, "carts", (Cart, 2), 1)
    s.sim.let_pass(10.0)
    assert running(s) == [0, 1, 2]
    Store.is_away = False
    s.begin(A, "later", 3)
    s.sim.let_pass(10.0)
    assert (running(s), Store.rows) == ([0, 2, 3], {1: ([1], 1)})


def test_a_saved_key_that_stops_is_freed_without_a_garbage_collection(node, tmp_path):
    dynamic_supervisor.start_link(name="carts", store=f"sqlite:///{tmp_path}/keys.db")
    gc.disable()
    try:
        pid = horde.call("carts", (Cart, 0), "pid")
        server = weakref.ref(node.procs[pid].server.module)
        horde.stop("carts", (Cart, 0))
        eventually(lambda: horde.call("carts", (Cart, 1), 1) and server() is None, 30.0)
        terms = [one for one in gc.get_objects() if type(one) is ChildTerm]
        assert not any(one.holder.node is node and one.holder.pid == pid for one in terms)
    finally:
        gc.enable()


def test_the_limit_holds_when_keys_move(shop):
    s = shop(SavedCart, hosts="ab", max_running_keys=5)
    fill(s)
    s.stop_node(B)
    s.sim.let_pass(2.0)
    assert len(running(s)) == 5


@pytest.mark.parametrize("limit", [0, 1.5, True])
def test_a_bad_limit_is_refused(node, limit):
    with pytest.raises(BadArgument, match="max_running_keys"):
        dynamic_supervisor.start_link(name="carts", max_running_keys=limit)


def test_a_node_remembers_a_bounded_number_of_processes():
    targets = Targets()
    for key in range(MAX_KNOWN + 5):
        targets.remember(("carts", b""), (Cart, key), None)
    assert (len(targets.known), next(iter(targets.known))) == (MAX_KNOWN, ("carts", (Cart, 5)))


def test_a_slow_search_for_keys_to_stop_is_not_repeated_at_once():
    seconds = iter(range(10))
    node = SimpleNamespace(clock=SimpleNamespace(now=seconds.__next__))
    Eviction(node, {key: SimpleNamespace(saving=None) for key in KEYS}, 1).check()
    assert list(seconds)
