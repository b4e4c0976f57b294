"""Hordes and presence between two releases of a program, of which one lacks a class or a field."""

from collections import deque

import pytest

from otpy import (
    CallExit,
    GenServer,
    Ok,
    Presence,
    RemoteError,
    StartError,
    Via,
    gen_server,
    horde,
    presence,
    process,
    self_pid,
    sys,
)
from otpy.horde import dynamic_supervisor, registry
from otpy.horde.registry import ANY, Var
from tests.across.unreadable.two_releases import (
    CHANGED,
    HEAD,
    NEW,
    OLD,
    SEEN,
    deploying,
    install,
    make,
    no_crash,
    problems,
    seen,
)

HORDE = [
    (registry.Registry, {"name": "users"}),
    (dynamic_supervisor.DynamicSupervisor, {"name": "carts"}),
]


def start_horde(c, *nodes):
    c.start_all(HORDE, nodes)
    c.wait_for(
        lambda: all(
            {*map(c.name, nodes)} <= {*c.call(one, dynamic_supervisor.members, "carts")}
            for one in nodes
        )
    )


def start_cart(item, node):
    dynamic_supervisor.start_child("carts", (make("Cart"), make(item)), node=node)


def add(name, items="[]"):
    try:
        return gen_server.call(Via(horde.registry, ("users", name)), make(items))
    except CallExit:
        return None


def test_a_child_moves_between_releases_whose_fields_differ(cluster):
    c = deploying(cluster, __name__, OLD, CHANGED, OLD)
    start_horde(c, "a", "b")
    c.call("a", start_cart, "Item('ann', 2)", c.name("a"))
    c.call("a", add, "ann", "[Item('tea', 3)]")
    c.stop("a")
    items = c.wait_for(lambda: c.call("b", add, "ann"))
    assert items == "[Item(count=2, name='ann', note=''), Item(count=3, name='tea', note='')]"
    start_horde(c, "c")
    c.wait_for(lambda: len(c.call("b", dynamic_supervisor.members, "carts")) == 2)
    c.stop("b")  # the new field has its default, so leaving it out loses nothing
    items = c.wait_for(lambda: c.call("c", add, "ann"))
    assert items == "[Item(name='ann', count=2), Item(name='tea', count=3)]"


@pytest.mark.parametrize(
    ("argument", "added", "reader", "cause"),
    [
        ("Item(name='ann')", "Item(name='tea', note='hot')", OLD, "'note'"),
        ("Item(name='ann', note='vip')", "'tea'", OLD, "'note'"),
        ("Item(name='ann')", "Coupon('tea')", OLD, "shop:Coupon"),
        ("Item(name='ann')", "'tea'", HEAD, "shop:Cart"),
    ],
    ids=["field of the hand-off", "field of the argument", "class of the hand-off", "own class"],
)
@pytest.mark.parametrize("remedy", ["import", "newer node"])
def test_a_child_that_no_node_can_read_waits_with_its_hand_off(
    cluster, argument, added, reader, cause, remedy
):
    c = deploying(
        cluster, __name__, CHANGED, reader, *([CHANGED] if remedy == "newer node" else [])
    )
    start_horde(c, "a", "b")
    c.call("a", start_cart, argument, c.name("a"))
    items = c.call("a", add, "ann", f"[{added}]")
    c.stop("a")
    c.wait_for(lambda: cause in c.call("b", problems).get("horde_children_wait", ""))
    c.wait_for(lambda: any("[ERROR]" in one and cause in one for one in c.logs("b").splitlines()))
    assert c.call("b", add, "ann") is None
    if remedy == "import":
        c.call("b", install, CHANGED)
    else:
        start_horde(c, "c")
    assert c.wait_for(lambda: c.call("b", add, "ann")) == items
    c.wait_for(lambda: not c.call("b", problems))
    no_crash(c)


def share_a_list():
    shared = deque([1])
    gen_server.call(Via(horde.registry, ("users", "ann")), [shared, shared])


def is_shared():
    state = sys.get_state(Via(horde.registry, ("users", "ann")))
    return state[1] is state[2] and state[1] == deque([1])


def test_a_hand_off_keeps_its_kinds_of_values_and_what_it_shares(cluster):
    c = deploying(cluster, __name__, OLD, OLD)
    start_horde(c, "a", "b")
    c.call("a", start_cart, "Item('ann')", c.name("a"))
    c.call("a", share_a_list)
    c.stop("a")
    c.wait_for(lambda: c.call("b", add, "ann"))
    assert c.call("b", is_shared)


def refuse():
    process.exit(make("Coupon('expired')"))


def start_refusing(node):
    with pytest.raises(StartError) as caught:
        dynamic_supervisor.start_child("carts", {"id": 1, "start": (refuse, ())}, node=node)
    return caught.value.reason


def test_the_reason_of_a_failed_start_that_cannot_be_read_is_an_error_of_that_start(cluster):
    c = deploying(cluster, __name__, OLD, NEW)
    start_horde(c, "a", "b")
    assert "shop:Coupon is not loaded" in str(c.call("a", start_refusing, c.name("b")))
    assert "Traceback" not in c.logs("a")


# The registry.


class Listener(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name="audit")

    def init(self, arg):
        return Ok(None)

    def handle_info(self, message, state):
        SEEN.append(" ".join([message[0], *map(repr, (message[2], *message[4:]))]))


def hold(key, value):
    def holder():
        registry.register("users", make(key), make(value))
        process.send(starter, "holds")
        while True:
            text = process.receive(str)
            registry.update_value("users", make(key), lambda _, text=text: make(text))

    starter = self_pid()
    pid = process.spawn(holder)
    process.receive(str)
    return pid


def selected(pattern, body):
    parts = {"_": ANY, "k": Var("k"), "v": Var("v"), "p": Var("p")}
    clause = (tuple(parts[one] for one in pattern), [], parts[body])
    return sorted(map(repr, registry.select("users", [clause])))


def value_of(key):
    return [repr(value) for _, value in registry.lookup("users", key)]


def meta(key):
    return repr(registry.meta("users", key))


def put_meta(key, value):
    registry.put_meta("users", key, make(value))


def test_entries_that_cannot_be_read_harm_no_others_and_are_announced_after_the_import(cluster):
    c = deploying(cluster, __name__, NEW, OLD)
    c.start_all([(Listener, None), (registry.Registry, {"name": "users", "listeners": ["audit"]})])
    odd_key = c.call("a", hold, "Coupon('key')", "1")
    c.call("a", hold, "'odd'", "Coupon('value')")
    brief = c.call("a", hold, "'brief'", "Coupon('brief')")
    updated = c.call("a", hold, "'updated'", "2")
    c.wait_for(lambda: c.call("b", seen) == ["register 'updated' 2"])
    c.call("a", process.send, updated, "Coupon('update')")
    c.call("a", process.exit, brief, "kill")
    c.call("a", hold, "'plain'", "Item('tea')")
    c.wait_for(lambda: c.call("b", registry.count, "users") == 4 and len(c.call("b", seen)) == 2)
    c.wait_for(lambda: c.call("b", selected, "k_v", "v") == ["1", "Item(name='tea', count=1)"])
    assert c.call("b", selected, "kpv", "k") == ["'odd'", "'plain'", "'updated'"]
    assert len(c.call("b", selected, "_p_", "p")) == 4
    assert c.call("b", registry.keys, "users", odd_key) == []
    assert c.call("b", value_of, "plain") == ["Item(name='tea', count=1)"]
    with pytest.raises(RemoteError, match="shop:Coupon is not loaded"):
        c.call("b", value_of, "odd")
    assert "shop:Coupon" in c.call("b", problems)["unreadable_values"]
    c.call("a", process.exit, updated, "kill")
    c.wait_for(lambda: c.call("b", seen)[2:] == ["unregister 'updated'"])
    c.call("b", install, NEW)
    late = ["register 'odd' Coupon(name='value')", "register Coupon(name='key') 1"]
    c.wait_for(lambda: sorted(c.call("b", seen)[3:]) == late)
    c.wait_for(lambda: not c.call("b", problems))
    no_crash(c)


def test_values_and_metadata_are_matched_by_name(cluster):
    c = deploying(cluster, __name__, OLD, CHANGED)
    c.start_all([(registry.Registry, {"name": "users"})])
    c.call("a", put_meta, "default", "Item('rice', 5)")
    c.call("a", hold, "'old'", "Item('tea', 2)")
    c.call("b", hold, "'new'", "Item(3, 'salt', 'fine')")
    c.wait_for(lambda: c.call("b", value_of, "old") == ["Item(count=2, name='tea', note='')"])
    c.wait_for(lambda: c.call("a", value_of, "new") == ["Item(name='salt', count=3)"])
    assert c.call("b", meta, "default") == "Item(count=5, name='rice', note='')"


def prefer_second(key, first, second):
    return second[0]


def test_a_conflict_over_a_value_that_cannot_be_read_leaves_one_holder(cluster):
    c = deploying(cluster, __name__, NEW, OLD + "@dataclass\nclass Voucher: pass")
    trees = c.start_all([(registry.Registry, {"name": "users", "resolve": prefer_second})])
    c.partition(["a"], ["b"])
    holders = [c.call("a", hold, "'key'", "Coupon('a')"), c.call("b", hold, "'key'", "Voucher()")]
    c.heal()
    c.wait_for(lambda: sum(c.call(pid.node, process.alive, pid) for pid in holders) == 1)
    assert all(c.call(pid.node, process.alive, pid) for pid in trees)
    assert "no decision about the key 'key'" in c.logs("a") + c.logs("b")


# Presence.


class Visitors(Presence):
    def handle_diff(self, diff, state):
        for joins, leaves in diff.values():
            SEEN.extend(
                [
                    *(f"-{key} {meta!r}" for key, meta in leaves),
                    *(f"+{key} {meta!r}" for key, meta in joins),
                ]
            )


def track(**metas):
    pids = {key: process.spawn(process.receive) for key in metas}
    for key, meta in metas.items():
        presence.track("visitors", pids[key], "room", key, make(meta))
    return pids


def listed():
    return {key: repr(one["metas"][0]) for key, one in presence.list_("visitors", "room").items()}


def test_entries_of_presence_that_cannot_be_read_join_after_the_import(cluster):
    c = deploying(cluster, __name__, CHANGED, OLD)
    c.start_all([(Visitors, {"name": "visitors"})])
    pids = c.call("a", track_three)
    tea = "Item(name='tea', count=2)"
    c.wait_for(lambda: c.call("b", seen) == [f"+bob {tea}"])
    assert c.call("b", listed) == {"bob": tea}
    assert "shop:Coupon" in c.call("b", problems)["unreadable_values"]
    c.call("a", process.exit, pids["eve"], "kill")
    c.call("a", process.exit, pids["bob"], "kill")
    c.wait_for(lambda: c.call("b", seen)[1:] == [f"-bob {tea}"])
    c.call("b", install, NEW)
    c.wait_for(lambda: c.call("b", seen)[2:] == ["+ann Coupon(name='a')"])
    assert c.call("b", listed) == {"ann": "Coupon(name='a')"}
    c.call("a", process.exit, pids["ann"], "kill")
    c.wait_for(lambda: c.call("b", seen)[3:] == ["-ann Coupon(name='a')"])
    c.wait_for(lambda: not c.call("b", problems))
    no_crash(c)


def track_three():
    return track(ann="Coupon('a')", eve="Coupon('e')", bob="Item(2, 'tea')")
