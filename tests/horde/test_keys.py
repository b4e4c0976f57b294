"""A process for each key, on simulated nodes."""

import asyncio
import threading
from uuid import UUID

import pytest

from otpy import (
    BadArgument,
    CallExit,
    CallTimeout,
    ChildError,
    GenServer,
    GenStatem,
    Global,
    MaybeHandled,
    NotHandled,
    NotRegistered,
    NotSendable,
    Ok,
    Reply,
    StartError,
    Via,
    aio,
    gen_server,
    horde,
    process,
    sys,
    task,
    timer,
)
from otpy.horde import dynamic_supervisor, registry
from otpy.horde._routing.key_values import identity
from otpy.horde._routing.targets import Targets
from tests.distribution.releases import release
from tests.horde.carts import (
    AsyncCart,
    AwaitingCart,
    Cart,
    SavedAsyncCart,
    SavedCart,
    SavedThreadCart,
    Store,
    ThreadCart,
    Unlocked,
    processes,
    start,
)
from tests.horde.key_shop import NODES, A, B, C, errors
from tests.horde.key_shop import shop as shop

SAVED = [SavedCart, SavedThreadCart, SavedAsyncCart, AwaitingCart]


# Finding and starting.


@pytest.mark.parametrize("seed", range(5))
def test_nodes_that_call_a_new_key_at_once_get_one_process(shop, seed):
    s = shop(seed=seed)
    begun = [s.begin(node, number) for number, node in enumerate(NODES * 2)]
    assert sorted(len(s.outcome(one)) for one in begun) == [1, 2, 3, 4, 5, 6]
    assert len(processes(s.sim)) == 1


def test_keys_differ_by_class_and_value(shop):
    s = shop()
    keys = ["1", 1, b"1", (1,), (1, "1"), UUID(int=1), None, ""]
    assert [s.call(A, 7, key) for key in keys] == [[7]] * len(keys)
    assert [s.call(B, 8, key) for key in keys] == [[7, 8]] * len(keys)
    assert s.sim.call(C, horde.call, "carts", (ThreadCart, "1"), "items") == []


class Careless(GenServer):
    def handle_call(self, request, from_, state):
        self.calls = getattr(self, "calls", 0) + 1
        return Reply(object() if request == "object" else (self.calls, process.self_pid().node))


def test_a_reply_that_cannot_be_sent_fails_its_call_once_and_the_key_lives_on(shop):
    sim, key = shop().sim, (Careless, 1)
    _, home = sim.call(A, horde.call, "carts", key, "calls")
    with pytest.raises(CallExit, match="register_type"):
        sim.call(B if home == A else A, horde.call, "carts", key, "object")
    assert sim.call(A, horde.call, "carts", key, "calls") == (3, home)


def test_the_bytes_of_a_key_stay_the_same_in_every_version():
    """Nodes that disagreed about them would each start a process."""
    assert (
        identity((Cart, ("ann", 7)))
        == b"\x93\x00\x92\x08\xb6tests.horde.carts:Cart\x93\x00\xa3ann\x07"
    )


def test_a_node_without_the_horde_sends_requests_but_gets_no_process(shop):
    s = shop(hosts="ab")
    for key in range(10):
        s.cast(C, 1, key=key)
        assert s.call(C, 2, key) == [1, 2]
    assert {node for _, node in processes(s.sim)} == {A, B}
    s.stop_node(A)
    assert [s.call(C, 3, key) for key in range(10)] == [[1, 2, 3]] * 10


def test_a_call_waits_for_the_first_node_of_the_horde_and_says_why(shop):
    s = shop(hosts="")
    with pytest.raises(NotHandled) as raised:
        s.call(A, 1, timeout=1.0)
    assert isinstance(raised.value, CallTimeout)
    assert "no connected node runs the horde" in raised.value.__notes__[0]
    begun = s.begin(A, 2)
    s.sim.let_pass(12.0)
    assert s.problems() == ["horde_requests_wait"]
    s.sim.call(B, process.spawn, lambda: (start(), process.sleep(float("inf"))))
    assert s.outcome(begun) == [2]
    s.sim.let_pass(1.0)
    assert s.problems() == []


@pytest.mark.parametrize("seed", range(3))
def test_a_node_that_has_just_joined_starts_no_second_process(shop, seed):
    s = shop(hosts="ab", seed=seed)
    for key in range(10):
        s.call(A, 1, key)

    def join_and_call():
        start()
        calls = [task.async_(horde.call, "carts", (Cart, key), 2) for key in range(10)]
        return task.await_many(calls)

    assert s.sim.call(C, join_and_call) == [[1, 2]] * 10


def test_coroutines_call_cast_and_stop(shop):
    async def visit():
        aio.horde.cast("carts", (AsyncCart, "ann"), 1)
        first = await aio.horde.call("carts", (AsyncCart, "ann"), 2)
        second = await aio.horde.call("carts", (AsyncCart, "ann"), 3)
        await aio.horde.stop("carts", (AsyncCart, "ann"))
        return first, second, await aio.horde.call("carts", (AsyncCart, "ann"), "items")

    assert shop().sim.call(A, lambda: task.await_(task.async_(visit))) == ([1, 2], [1, 2, 3], [])


class Named(Cart):
    @classmethod
    def start_link(cls, key):
        return gen_server.start_link(cls, key, name=Via(registry, ("names", key)))


def test_the_start_link_of_the_class_may_give_the_process_a_name(shop):
    s = shop(Named)
    for node in NODES:
        s.sim.call(
            node, process.spawn, lambda: (registry.start_link(name="names"), process.sleep(99))
        )
    pid = s.call(A, "pid")
    assert s.sim.call(pid.node, registry.whereis_name, ("names", "ann")) == pid


class Namesake(Cart, name=Global("cart")):
    pass


class RestartedNamesake(Namesake, restart="transient"):
    pass


@pytest.mark.parametrize("cls", [Namesake, RestartedNamesake])
def test_keys_that_share_a_name_are_refused_with_the_remedy(shop, cls):
    s = shop(cls)
    s.call(A, 1)
    with pytest.raises(StartError, match=r"'bob' of the horde carts did not start.*name=lambda"):
        s.call(A, 1, "bob")


class GlobalCart(SavedCart, name=lambda key: Global(key)):
    pass


class RestartedGlobalCart(GlobalCart, restart="transient"):
    pass


@pytest.mark.parametrize("cls", [GlobalCart, RestartedGlobalCart])
@pytest.mark.parametrize("event", ["idle", "stop", "kill", "split"])
@pytest.mark.parametrize("seed", [1, 2])
def test_a_key_with_a_global_name_goes_on_in_its_next_process(shop, cls, event, seed):
    s = shop(cls, seed, idle_timeout=0.2 if event == "idle" else None)
    home, *others = s.places()
    if event == "stop":
        s.stop_node(home)
    elif event == "kill":
        s.sim.kill(home)
        s.sim.let_pass(1.0)
    elif event == "split":
        s.sim.partition([home], others)
        s.sim.let_pass(20.0)
        s.call(others[0], "items")
        s.sim.heal()
        s.sim.let_pass(10.0)
    for number in range(10):
        s.cast(others[0], -number)
        assert len(s.call(others[0], number)) == 2 * number + 2
        s.sim.let_pass(0.195 + number / 1000)


@pytest.mark.parametrize(("key", "text"), [("broken", "broken"), ("ignored", "ignore")])
def test_a_failed_init_fails_the_call(shop, key, text):
    s = shop()
    for node in (A, A, B):
        with pytest.raises(StartError, match=text):
            s.call(node, 1, key)


def test_max_children_refuses_new_keys(shop):
    s = shop(hosts="a", max_children=1)
    s.call(B, 1)
    with pytest.raises(ChildError, match="max_children"):
        s.call(B, 1, "bob")


class Isolated(ThreadCart, isolated=True):
    pass


class Forgetful(Cart):
    def save_state(self, key, state, version):
        return True


@pytest.mark.parametrize(
    ("child", "text"),
    [
        (Cart, r"expected \(class, key\)"),
        (("ann", Cart), r"expected \(class, key\)"),
        ((GenStatem, 1), "expected a plain GenServer"),
        ((Cart, [1]), "a key is a str"),
        ((Cart, (1, 1.5)), "is a float"),
        ((Isolated, 1), "cannot be isolated"),
        ((Forgetful, 1), "has no load_state"),
    ],
)
def test_a_bad_key_is_refused(node, child, text):
    for function, arguments in ((horde.call, [1]), (horde.cast, [1]), (horde.stop, [])):
        with pytest.raises(BadArgument, match=text):
            function("carts", child, *arguments)


def test_the_error_for_an_unknown_horde_names_the_others_and_says_how_to_join(start_supervised):
    start_supervised(horde.child_spec(name="orders"))
    with pytest.raises(NotRegistered) as raised:
        horde.call("shop", (Cart, "ann"), 1)
    raised.match("unknown horde.dynamic_supervisor: 'shop'; no horde of that name runs here")
    raised.match(r"Did you mean 'orders'\? To run it, add horde.child_spec\(name='shop'")
    raised.match(r"join .* otpy.django.connected\(\).* otpy.start_node\(")


def test_mistakes_on_a_single_node_are_refused_at_once(start_supervised):
    with pytest.raises(NotRegistered, match="carts"):
        horde.call("carts", (Cart, "ann"), 1)
    for option in ("idle_timeout", "save_interval"):
        with pytest.raises(BadArgument, match=option):
            dynamic_supervisor.start_link(name="carts", **{option: "1 s"})
    start_supervised(horde.child_spec(name="carts"))
    with pytest.raises(NotSendable):
        horde.cast("carts", (Cart, "ann"), lambda: 1)
    with pytest.raises(MaybeHandled, match="calling_self"):
        horde.call("carts", (Cart, "ann"), "itself")
    assert horde.call("carts", (Cart, "ann"), 1) == [1]
    with pytest.raises(BadArgument, match="timeout"):
        horde.call("carts", (Cart, "ann"), 1, -1)


# Moving.


@pytest.mark.parametrize("cls", [Cart, ThreadCart, AsyncCart, SavedCart, SavedAsyncCart])
@pytest.mark.parametrize("seed", range(2))
def test_casts_and_calls_keep_their_order_through_two_moves(shop, cls, seed, caplog):
    s = shop(cls, seed)
    home, second, last = s.places()

    def send():
        for number in range(200):
            if number in (50, 120):
                s.stop_node(home if number == 50 else second)
            if number % 7:
                horde.cast("carts", (cls, "ann"), number)
            else:
                assert horde.call("carts", (cls, "ann"), number) == [*range(number + 1)]
            process.sleep(0.0003)

    s.sim.call(last, send)
    assert s.call(last, "items") == [*range(200)]
    assert errors(caplog) == []


def test_a_long_queue_moves_with_the_process(shop):
    s = shop()
    home, other, _ = s.places()
    s.cast(other, *[("slow", 0.1, number) for number in range(100)])
    begun = [s.begin(node, ("slow", 0.1, "x")) for node in NODES * 20 if node != home]
    s.sim.let_pass(0.05)
    s.stop_node(home)
    assert all(isinstance(s.outcome(one), list) for one in begun)
    items = s.call(other, "items")
    assert ([x for x in items if x != "x"], items.count("x")) == ([*range(100)], 40)


def test_a_node_delivers_its_casts_before_it_stops(shop):
    s = shop(hosts="ab")
    s.cast(C, 1, 2, 3)
    s.stop_node(C)
    s.sim.wait(lambda: s.sim.nodes[C].state == "stopped")
    assert s.call(A, "items") == [1, 2, 3]


def test_casts_that_are_given_up_are_logged(shop, caplog):
    s = shop(hosts="")
    s.cast(A, 1, 2)
    s.cast(B, 1, 2, 3)
    s.stop_node(A)
    s.sim.let_pass(301.0)
    first, second = errors(caplog)
    assert first.startswith("2 casts to tests.horde.carts.Cart 'ann' of the horde carts are given")
    assert "this node stops" in first
    assert "3 casts" in second
    assert "no process for 300 s" in second


class Locking(Cart):
    """A cart whose state cannot be sent once it has had a request."""

    def handle_call(self, request, from_, items):
        items = items[1] if type(items) is tuple else items
        result = super().handle_call(request, from_, items)
        return Reply(result.reply, (threading.Lock(), items))


def test_hand_off_chooses_what_moves_and_a_state_that_cannot_is_reported(shop, caplog):
    for cls, expected in ((Unlocked, [1, 2]), (Locking, [2])):
        assert errors(caplog) == []
        s = shop(cls)
        home, other, _ = s.places()
        s.call(other, 1)
        s.stop_node(home)
        s.sim.let_pass(1.0)
        assert s.call(other, 2) == expected
    assert any("loses its state in a move" in text for text in errors(caplog))


class AwaitsHandOff:
    async def hand_off(self, items):
        await asyncio.sleep(0)
        return items


class HandingCart(AwaitsHandOff, Cart):
    pass


class HandingSavedCart(AwaitsHandOff, SavedCart):
    pass


class HandingAsyncCart(AwaitsHandOff, SavedAsyncCart):
    pass


@pytest.mark.parametrize("cls", [HandingCart, HandingSavedCart, HandingAsyncCart])
def test_hand_off_may_be_a_coroutine_function(shop, cls, caplog):
    s = shop(cls)
    home, other, _ = s.places()
    assert Store.rows == {}
    s.call(other, 1)
    s.stop_node(home)
    s.sim.let_pass(1.0)
    assert (s.call(other, 2), errors(caplog)) == ([1, 2], [])


class Restarted(Cart, restart="transient", backoff=(20.0, 20.0)):
    pass


@pytest.mark.parametrize(("cls", "kept"), [(Cart, []), (Restarted, []), (SavedCart, [1])])
@pytest.mark.parametrize("by", ["horde.stop", "Stop"])
def test_a_process_that_is_stopped_while_its_node_stops_does_not_move(shop, cls, kept, by, caplog):
    s = shop(cls)
    home, other, _ = s.places()
    s.begin(other, ("slow", 0.3, 1))
    s.sim.let_pass(0.05)
    if by == "Stop":
        s.begin(other, ("last", 2))
        kept = kept and [*kept, 2]
    else:
        s.sim.call(other, process.spawn, horde.stop, "carts", (cls, "ann"))
    s.sim.let_pass(0.05)
    s.stop_node(home)
    s.sim.let_pass(2.0)
    assert processes(s.sim) == []
    assert (s.call(other, "items"), errors(caplog)) == (kept, [])


def test_requests_wait_for_a_suspended_process(shop):
    s = shop()
    pid = s.call(A, "pid")
    s.sim.call(A, sys.suspend, pid)
    s.cast(A, 1, 2)
    s.sim.let_pass(12.0)
    assert s.sim.call(A, sys.get_state, pid) == []
    s.sim.call(A, sys.resume, pid)
    assert s.call(A, 3) == [1, 2, 3]


# Faults.


@pytest.mark.parametrize("seed", range(3))
def test_a_short_split_starts_no_second_process_and_loses_no_cast(shop, seed):
    s = shop(seed=seed)
    home, *others = s.places()
    s.call(others[0], 0)
    s.cast(others[0], 1, 2)
    s.sim.partition([home], others)
    s.cast(others[0], 3)
    s.sim.let_pass(0.1)
    begun = [s.begin(node, node[:1].encode(), key) for node in NODES for key in range(10)]
    s.sim.let_pass(2.0)
    keys = [key for key, _ in processes(s.sim)]
    assert len(keys) == len(set(keys))
    s.sim.heal()
    assert s.call(others[0], 4) == [0, 1, 2, 3, 4]
    assert all(isinstance(s.outcome(one), list) for one in begun)
    assert [sorted(s.call(A, "items", key)) for key in range(10)] == [[b"a", b"b", b"c"]] * 10


class RestartedSaved(SavedCart, restart="transient"):
    pass


@pytest.mark.parametrize("cls", [Cart, SavedCart, Restarted, RestartedSaved])
@pytest.mark.parametrize("recover", [True, False])
def test_a_long_split_loses_no_state_of_keys_that_only_their_own_side_has_used(shop, cls, recover):
    s = shop(cls, recover_keys=recover)
    homes = {key: s.places(key)[0] for key in range(12)}
    s.sim.let_pass(0.1)
    s.sim.partition([A], [B, C])
    s.sim.let_pass(20.0)
    assert len(processes(s.sim)) == (12 if cls in (Cart, SavedCart) and not recover else 24)
    for key, home in homes.items():
        s.call(home, 1, key)
    s.sim.heal()
    s.sim.wait(s.sim.meshed)
    s.sim.let_pass(5.0)
    assert [s.call(B, "items", key) for key in homes] == [[1]] * 12
    assert len(processes(s.sim)) == 12


def test_a_crash_fails_only_the_request_that_was_being_handled(shop):
    s = shop(SavedCart)
    s.cast(A, ("slow", 1.0, 1))
    s.sim.let_pass(0.1)
    crashing = s.begin(A, "crash")
    s.sim.let_pass(0.1)
    waiting = s.begin(A, 2)
    assert isinstance(s.outcome(crashing), MaybeHandled)
    assert "horde.call('carts'" in str(crashing[0])
    assert s.outcome(waiting) == [1, 2]
    s.cast(B, 3, "crash", 4)
    assert s.call(B, "items") == [1, 2, 3, 4]


def test_a_class_may_ask_for_restarts_and_stop_ends_their_pause(shop):
    s = shop(Restarted)
    for expected in ([("ann",)], []):
        assert isinstance(s.outcome(s.begin(A, "crash")), MaybeHandled)
        with pytest.raises(NotHandled) as raised:
            s.call(B, 1, timeout=3.0)
        assert "RuntimeError: crash" in raised.value.__notes__[0]
        if not expected:
            s.sim.call(A, horde.stop, "carts", (Restarted, "ann"), 3.0)
        s.sim.let_pass(25.0)
        assert [one[:1] for one in processes(s.sim)] == expected


class Ticking(SavedCart, every=1.0):
    def handle_tick(self, items):
        items.append("tick")


def test_ticks_are_saved_and_do_not_keep_a_process_from_being_idle(shop):
    s = shop(Ticking, idle_timeout=2.5)
    s.call(A, "items")
    s.sim.let_pass(10.0)
    assert (Store.rows, processes(s.sim)) == ({"ann": (["tick"] * 3, 3)}, [])


class Reminded(Cart):
    def init(self, key):
        return Ok([], continue_=None)

    def handle_continue(self, arg, items):
        # This timer is set after that of the idle timeout, so its message arrives behind the check.
        timer.send_interval(1.0, process.self_pid(), "remind")

    def handle_info(self, message, items):
        pass


class Beating(Cart, every=1.0):
    def handle_tick(self, items):
        pass


@pytest.mark.parametrize(
    ("cls", "options"),
    [(Beating, {}), (Beating, {"store": "sqlite:///carts.db"}), (Ticking, {}), (Reminded, {})],
)
def test_a_tick_that_is_due_with_the_idle_timeout_does_not_keep_a_process(shop, cls, options):
    s = shop(cls, idle_timeout=5, **options)
    for key in range(20):
        s.call(A, "items", key)
    s.sim.let_pass(4.0)
    assert len(processes(s.sim)) == 20
    s.sim.let_pass(1.5)
    assert processes(s.sim) == []


class Expiring(Cart):
    """After a move it is emptied in as many seconds as its first item says."""

    def init(self, key):
        return Ok([], continue_=None)

    def handle_continue(self, arg, items):
        if items:
            process.send_after(process.self_pid(), "expired", items[0])

    def handle_info(self, message, items):
        items.clear()


def test_handle_continue_gets_the_state_that_has_moved_and_may_set_its_timer(shop):
    s = shop(Expiring)
    home, other, _ = s.places()
    s.call(other, 3.0)
    s.stop_node(home)
    s.sim.let_pass(2.0)
    assert s.call(other, "items") == [3.0]
    s.sim.let_pass(2.0)
    assert s.call(other, "items") == []


class Unsteady(SavedCart, every=1.0):
    def handle_tick(self, items):
        items.append("tick")
        if Store.rows.pop("fail", None):
            raise RuntimeError("crash")


def test_ticks_go_on_after_a_crash_without_a_request(shop, caplog):
    s = shop(Unsteady)
    s.call(A, "items")
    Store.rows["fail"] = True
    s.sim.let_pass(10.0)
    assert len(Store.rows["ann"][0]) > 5
    assert any("Child 'ann' of Supervisor 'carts' terminated" in text for text in errors(caplog))


def test_a_request_to_a_killed_node_is_not_sent_again(shop, caplog):
    s = shop(SavedCart)
    home, other, _ = s.places()
    s.cast(other, 1)
    begun = s.begin(other, ("slow", 1.0, 2))
    s.sim.let_pass(0.1)
    s.cast(other, 3)
    s.sim.let_pass(0.1)
    s.sim.kill(home)
    assert isinstance(s.outcome(begun), MaybeHandled)
    assert s.call(other, 4) == [1, 4]
    assert any("1 cast to" in text and "may have handled" in text for text in errors(caplog))


def test_a_late_reply_means_that_the_request_may_have_been_handled(shop):
    with pytest.raises(MaybeHandled) as raised:
        shop().call(A, ("slow", 2.0, 1), timeout=1.0)
    assert isinstance(raised.value, CallTimeout)


# Stopping.


def test_stop_ends_the_process_after_earlier_casts_and_starts_none(shop):
    s = shop(SavedCart, save_interval=60.0)
    s.sim.call(A, horde.stop, "carts", (SavedCart, "ann"))
    assert s.sim.call(A, dynamic_supervisor.which_children, "carts") == []
    s.cast(A, 1, 2)
    s.sim.call(A, horde.stop, "carts", (SavedCart, "ann"))
    assert (processes(s.sim), Store.rows) == ([], {"ann": ([1, 2], 1)})
    assert s.call(B, 3) == [1, 2, 3]


@pytest.mark.parametrize("cls", [SavedCart, SavedAsyncCart])
def test_no_request_is_lost_to_an_idle_stop(shop, cls):
    s = shop(cls, idle_timeout=1.0, save_interval=float("inf"))
    node = s.places()[1]

    def send():
        for number in range(0, 120, 2):
            horde.cast("carts", (cls, "ann"), number)
            assert horde.call("carts", (cls, "ann"), number + 1) == [*range(number + 2)]
            process.sleep(0.997 + number / 30_000)  # around the moment of the stop

    s.sim.call(node, send)
    s.sim.let_pass(1.0)
    items, version = Store.rows["ann"]
    assert (items, processes(s.sim)) == ([*range(120)], [])
    assert 10 < version < 60
    for one in s.sim.nodes.values():
        assert one.own(Targets).routes == {}


def test_a_process_that_owes_a_reply_is_not_idle(shop):
    s = shop(idle_timeout=1.0)
    s.begin(A, "later", timeout=5.0)
    s.sim.let_pass(4.0)
    assert len(processes(s.sim)) == 1
    s.sim.let_pass(3.0)
    assert processes(s.sim) == []


# Saving.


@pytest.mark.parametrize("cls", SAVED)
def test_a_change_is_saved_before_its_reply(shop, cls):
    s = shop(cls)
    s.call(A, "items")
    assert Store.rows == {}
    s.call(A, 1)
    s.call(A, "items")
    assert Store.rows == {"ann": ([1], 1)}
    assert s.call(A, ("last", 2)) == "bye"
    assert s.call(B, 3) == [1, 2, 3]


def test_with_an_interval_changes_are_saved_together(shop):
    s = shop(SavedCart, save_interval=5.0)
    for first in (1, 3):
        s.call(A, first)
        s.call(A, first + 1)
        s.sim.let_pass(5.1)
    assert Store.rows == {"ann": ([1, 2, 3, 4], 2)}


@pytest.mark.parametrize("cls", SAVED)
def test_calls_wait_while_the_store_is_away(shop, cls):
    s = shop(cls)
    pid = s.call(A, "pid")
    Store.is_away = True
    saving, loading = s.begin(A, 1, timeout=60.0), s.begin(B, 2, "bob", timeout=60.0)
    s.cast(C, 3, key="eve")
    s.sim.let_pass(30.0)
    assert (saving, loading) == ([], [])
    assert "horde_store" in s.problems()
    Store.is_away = False
    assert (s.outcome(saving), s.outcome(loading), s.call(C, 4, "eve")) == ([1], [2], [3, 4])
    s.sim.let_pass(3.0)
    assert (s.call(A, "pid"), s.problems()) == (pid, [])


def test_unsaved_changes_move_while_the_store_is_away(shop):
    s = shop(SavedCart, save_interval=1.0, idle_timeout=2.0)
    home, other, _ = s.places()
    s.call(other, 1)
    Store.is_away = True
    s.stop_node(home)
    s.sim.let_pass(10.0)
    Store.is_away = False
    s.sim.let_pass(5.0)
    assert (Store.rows, processes(s.sim)) == ({"ann": ([1], 1)}, [])


@pytest.mark.parametrize("cls", [SavedCart, SavedAsyncCart])
def test_a_call_that_waits_for_its_save_during_a_move_is_not_sent_again(shop, cls):
    s = shop(cls)
    home, other, _ = s.places()
    Store.is_away = True
    begun = s.begin(other, 1)
    s.sim.let_pass(1.0)
    s.stop_node(home)
    s.sim.let_pass(5.0)
    Store.is_away = False
    assert isinstance(s.outcome(begun), MaybeHandled)
    assert s.call(other, 2) == Store.rows["ann"][0] == [1, 2]


class Hanging(Store):
    """While the store is away, its requests hang. A save hangs before or after its commit."""

    commits_first = False

    async def load_state(self, key):
        await self.back()
        return super().load_state(key)

    async def save_state(self, key, items, version):
        if self.commits_first and Store.is_away and Store.rows[key][1] == version - 1:
            Store.rows[key] = (list(items), version)
            await self.back()
            return True
        await self.back()
        return super().save_state(key, items, version)

    async def back(self):
        while Store.is_away:
            await asyncio.sleep(0.1)


class HangingCart(Hanging, Cart):
    pass


class HangingAsyncCart(Hanging, AsyncCart):
    pass


class CommittingCart(HangingCart):
    commits_first = True


class PatientCart(HangingCart, shutdown="infinity"):
    """Its node runs out of time first."""


@pytest.mark.parametrize("cls", [HangingCart, HangingAsyncCart, CommittingCart, PatientCart])
@pytest.mark.parametrize("interval", [None, 60.0])
@pytest.mark.parametrize("outage", [2.0, 20.0])
def test_unsaved_changes_move_while_a_save_hangs(shop, caplog, cls, interval, outage):
    s = shop(cls, save_interval=interval)
    Store.rows["ann"] = ([1], 1)
    home, other, _ = s.places()
    Store.is_away = True
    s.cast(other, 2)
    s.sim.let_pass(0.5)
    s.stop_node(home)
    s.sim.let_pass(outage)
    Store.is_away = False
    assert s.call(other, 3) == [1, 2, 3]
    s.sim.let_pass(1.0 + (interval or 0.0))
    assert (Store.rows["ann"][0], "lost the state" in caplog.text) == ([1, 2, 3], False)


@pytest.mark.parametrize(("key", "callback"), [("ann", "save_state"), ("bob", "load_state")])
def test_a_store_that_hangs_is_a_problem_until_it_answers(shop, caplog, key, callback):
    s = shop(HangingCart)
    s.call(A, "pid")
    Store.is_away = True
    begun = s.begin(A, 1, key)
    s.sim.let_pass(8.0)
    assert s.problems() == ["horde_store_slow"]
    assert f"{callback} has not returned" in caplog.text
    Store.is_away = False
    assert s.outcome(begun) == [1]
    s.sim.let_pass(2.0)
    assert s.problems() == []


class RolledBack(SavedCart):
    """Its end is a rollback to a release whose items have no color."""

    def terminate(self, reason, items):
        older = release("@dataclass\nclass Item:\n    price: int")
        if not Store.is_away:
            Store.rows["ann"] = ([older.Item(3)], Store.rows["ann"][1])


@pytest.mark.parametrize("is_saved", [True, False])
def test_after_a_rollback_an_unreadable_state_is_loaded_if_it_was_saved(shop, is_saved):
    s = shop(RolledBack, save_interval=60.0)
    home, other, _ = s.places()
    newer = release("@dataclass\nclass Item:\n    price: int\n    color: str = ''")
    s.call(home, newer.Item(3, "red"))
    Store.is_away = not is_saved
    s.stop_node(home)
    s.sim.let_pass(10.0)
    if is_saved:
        assert [vars(item) for item in s.call(other, "items")] == [{"price": 3}]
        assert s.problems() == []
    else:
        assert processes(s.sim) == []
        assert "horde_children_wait" in s.problems()


@pytest.mark.parametrize("stop", [(horde.stop,), (horde.call, ("last", 2))])
def test_a_stop_that_cannot_save_says_so(shop, stop, caplog):
    s = shop(SavedCart, save_interval=60.0)
    s.call(A, 1)
    Store.is_away = True
    with pytest.raises(CallExit, match="not_saved"):
        s.sim.call(A, stop[0], "carts", (SavedCart, "ann"), *stop[1:])
    assert any("unsaved changes are lost" in text for text in errors(caplog))


def test_a_save_whose_answer_was_lost_is_no_conflict(shop):
    s = shop(SavedCart)
    Store.lost_answers = 1
    s.cast(A, 1, 2)
    assert s.call(A, 3) == [1, 2, 3]
    assert Store.rows["ann"][0] == [1, 2, 3]


@pytest.mark.parametrize("cls", [SavedCart, SavedAsyncCart])
def test_a_replaced_process_does_not_overwrite_the_state_of_its_successor(shop, cls, caplog):
    s = shop(cls)
    home, *others = s.places()
    s.call(home, 1)
    s.sim.partition([home], others)
    s.sim.let_pass(20.0)
    assert s.call(others[0], 2) == [1, 2]
    with pytest.raises(MaybeHandled, match="superseded"):
        s.call(home, 3)
    assert any("another process has saved the key" in text for text in errors(caplog))
    assert s.call(home, 4) == [1, 2, 4]


class Unversioned(SavedCart):
    def load_state(self, key):
        return [1] if key == "bob" else None

    def save_state(self, key, items, version):
        return items if key == "eve" else None


def test_callbacks_that_ignore_the_version_are_reported(shop):
    s = shop(Unversioned)
    with pytest.raises(MaybeHandled, match="save_state returned None; expected True"):
        s.call(A, 1)
    with pytest.raises(MaybeHandled, match="returned a value of type list;"):  # it may be hidden
        s.call(A, 1, "eve")
    with pytest.raises(StartError, match=r"load_state returned a bad list; expected \(state"):
        s.call(A, 1, "bob")
