"""A request that waited on an unreachable node is never saved after later ones of its sender."""

import sqlite3
from contextlib import closing

import pytest

from otpy import MaybeHandled, horde, node, process, sys
from otpy.horde.dynamic_supervisor import members
from tests.helpers.waiting import until
from tests.horde.carts import AsyncCart, Cart, SavedCart, ThreadCart
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL, overwrite, stored


class TrappingCart(Cart):
    def init(self, key):
        process.flag(trap_exit=True)
        return super().init(key)


FORMS = {
    "green": (Cart, {"store": URL}),
    "thread": (ThreadCart, {"store": URL}),
    "async": (AsyncCart, {"store": URL}),
    "trapping": (TrappingCart, {"store": URL}),
    "unchecked": (Cart, {"store": URL, "check_rows": False}),
    "interval": (Cart, {"store": URL, "save_interval": 1}),
    "callbacks": (SavedCart, {}),
}


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("how", ["cast", "call"])
@pytest.mark.parametrize("fault", ["freeze", "split"])
def test_a_request_that_was_given_up_does_not_follow_later_ones(shop, fault, how, form):
    cls, options = FORMS[form]
    s = shop(cls, **options)
    home, sender, other = s.places()
    s.cast(sender, 1)
    pid = s.call(sender, "pid")
    s.sim.let_pass(2)
    if fault == "freeze":
        s.sim.pause(home)
    else:
        s.sim.call(home, sys.suspend, pid)  # so that the request is still queued at the split
    call = s.begin(sender, 2) if how == "call" else s.cast(sender, 2)
    s.sim.let_pass(0.1)
    if fault == "split":
        s.sim.partition([home], [sender, other])
    s.sim.let_pass(20)
    assert how == "cast" or isinstance(s.outcome(call), MaybeHandled)
    assert s.call(sender, 3) == [1, 3]
    s.sim.let_pass(2)
    if fault == "freeze":
        s.sim.resume(home)
    else:
        s.sim.call(home, sys.resume, pid)
    s.sim.let_pass(5)
    s.sim.heal()
    s.sim.let_pass(20)
    assert s.call(sender, "items") == [1, 3]
    assert [*stored(s).values()] == [[1, 3]]


def test_a_key_restarts_only_once_for_a_freeze_and_loses_no_cast_by_that(shop):
    s = shop(store=URL)
    home, sender, _ = s.places()
    s.cast(sender, 1)
    first = s.call(sender, "pid")
    s.sim.pause(home)
    s.cast(sender, 3, 4)
    overwrite(s, [2])
    s.sim.let_pass(4)
    s.sim.resume(home)
    assert s.call(sender, "items") == [2, 3, 4]
    second = s.call(sender, "pid")
    overwrite(s, [5])
    assert s.call(sender, "items") == [5]
    assert first != second == s.call(sender, "pid")


def test_the_casts_in_the_socket_of_a_frozen_node_are_not_saved_late(cluster, tmp_path):
    nodes = cluster(2, net_ticktime=4)
    nodes.start_all([horde.child_spec(name="carts", store=tmp_path / "keys.db", takeover_after=1)])

    def ask(function, key, request):
        return nodes.call("a", function, "carts", (Cart, key), request, timeout=60)

    until(lambda: len(nodes.call("a", members, "carts")) == 2)
    pids = {}
    for key in range(30):
        ask(horde.cast, key, 1)
        pids[key] = ask(horde.call, key, "pid")
    frozen = {key: pid for key, pid in pids.items() if pid.node.startswith("b")}
    assert frozen
    with closing(sqlite3.connect(tmp_path / "keys.db", timeout=60)) as database:
        database.execute("BEGIN EXCLUSIVE")  # so that the node does not freeze with the lock
        nodes.pause("b")
    for key in frozen:
        ask(horde.cast, key, 2)
    until(lambda: not nodes.call("a", node.list_), 60)
    assert all(ask(horde.call, key, 3) == [1, 3] for key in frozen)
    nodes.resume("b")

    def has_one_process(key):
        old = frozen[key]
        return not nodes.call("b", process.alive, old) or ask(horde.call, key, "pid") == old

    until(lambda: all(map(has_one_process, frozen)), 60)
    assert [ask(horde.call, key, "items") for key in frozen] == [[1, 3]] * len(frozen)
