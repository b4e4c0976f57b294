"""The rules for who owns a child and what becomes of its hand-off, one case at a time."""

import pytest

from otpy._crdt._machines.exchange import ABSENCE_TIMEOUT
from otpy._crdt._machines.replicated_map import ReplicatedMap
from otpy.horde._children._machines.entries import Entry, Facts, name_epoch, place, read, written
from otpy.horde._children._machines.entry_index import REMEMBERED_TIME, TOMBSTONE_TIME
from otpy.horde._children._machines.supervisor import Children, Choose, HandOffDropped, Start, Stop
from otpy.terms.pid import Pid

A, B, C = ALL = [Pid(1, node, 0, 1) for node in "abc"]  # the oldest first


def share(*machines):
    for one in machines:
        for other in machines:
            other.changed(other.map.receive(one.map.whole()))


def horde(**options):
    """Return three supervisors, of which the last one runs the child "x"."""
    machines = [Children(ReplicatedMap(pid), pid, **options) for pid in ALL]
    for one in machines:
        one.join()
    run(machines[-1], "x")
    share(*machines)
    return machines


def compare(one, members=ALL, gone=(), may="start", key="x"):
    return one.reconcile([key], members, gone.__contains__, may)


def run(one, key, born=10.0):
    one.add(key, key.encode(), one.me, time=born)
    compare(one, key=key)
    one.started(key, Pid(1, one.me.node, 0, ord(key)), (b"name",))


def kinds(effects):
    return [type(one) for one in effects]


def take_over(one):
    return compare(one, [one.me], [pid for pid in ALL if pid != one.me])


def test_only_the_oldest_supervisor_takes_over_even_while_it_is_briefly_out_of_reach():
    _, b, _ = horde()
    assert compare(b, [A, B], [C]) == compare(b, [B], [C]) == compare(b, [B], [A]) == []
    assert compare(b, [B], [A, C], "keep") == []
    assert b.entry("x").owner == C
    (start,) = take_over(b)
    assert (start.entry.is_new, start.entry.facts.moved) == (False, ("c", "node_lost"))


@pytest.mark.parametrize(("owner", "state"), [(C, "running"), (None, "free")])
def test_an_entry_that_has_stayed_in_the_map_without_facts_is_taken_over(owner, state):
    a, _, c = horde()
    c.map.put("y", (b"y", 0, owner, state, None, b"tea", ()))
    share(a, c)
    (start,) = compare(a, [A], [B, C], key="y")
    assert (start.entry.is_new, start.entry.data) == (False, b"tea")


@pytest.mark.parametrize(
    ("leaves", "data", "expected"),
    [(False, None, [Start]), (True, None, [HandOffDropped, Start]), (True, b"tea", [Start])],
)
def test_a_takeover_reports_a_hand_off_that_was_due_and_is_missing(leaves, data, expected):
    a, _, c = horde()
    if leaves:
        c.leave()
    if data:
        c.secure("x", data)
    share(a, c)
    effects = take_over(a)
    assert (kinds(effects), effects[-1].entry.data) == (expected, data)


def test_a_late_hand_off_is_used_if_the_new_owner_has_not_started_the_child_yet():
    a, b, c = horde(distribution="least_loaded")
    run(a, "y")
    compare(a, [A, B], [C])
    c.hold("x", b"tea")
    share(a, b, c)
    (start,) = compare(b)
    assert start.entry.data == b"tea"
    assert compare(b) == []


@pytest.mark.parametrize("secured", [False, True])
def test_a_hand_off_after_the_start_is_reported_once_unless_the_child_began_with_it(secured):
    a, _, c = horde()
    if secured:
        c.secure("x", b"tea")
        share(a, c)
    take_over(a)
    c.hold("x", b"tea")
    share(a, c)
    assert kinds(compare(a)) == ([] if secured else [HandOffDropped])
    assert compare(a) == []


@pytest.mark.parametrize("why", ["terminated", "owned_elsewhere", "no_quorum"])
@pytest.mark.parametrize("moves", [False, True])
def test_a_child_is_stopped_once_and_its_state_counts_as_lost_only_after_a_takeover(why, moves):
    a, _, c = horde()
    if why == "terminated":
        a.terminate("x")
    elif why == "owned_elsewhere":
        take_over(a)
    share(a, c)
    assert compare(c, may="stop") == [Stop("x", why)]
    assert compare(c, may="stop") == []
    kept = c.release("x", b"tea", ALL) if moves else c.hold("x", b"tea")
    assert kept is (why != "owned_elsewhere")
    assert c.entry("x").hand_off == (b"tea" if why == "no_quorum" else None)


def test_a_child_that_is_terminated_while_its_node_is_lost_ends_and_frees_its_name():
    a, _, _ = horde()
    assert [a.terminate(key) for key in "xxy"] == [True, False, False]
    assert take_over(a) == []
    assert (a.entry("x").state, a.is_reserved(b"name", "y")) == ("ended", False)


def test_with_a_quorum_a_takeover_starts_only_when_a_majority_has_seen_it():
    a, _, _ = horde()
    a.agreed = a.map.seen(A)
    assert take_over(a) == take_over(a) == []
    for _ in range(2):  # the takeover, and then the choice of a node
        a.agreed = a.map.seen(A)
        assert compare(a, [A], [B, C], "keep") == []
        effects = take_over(a)
    assert kinds(effects) == [Start]


def test_an_owner_that_returns_before_the_majority_has_agreed_keeps_its_running_child():
    a, _, c = horde()
    pid, a.agreed = c.entry("x").pid, 0
    assert take_over(a) == compare(a) == []
    share(a, c)
    assert compare(c) == []
    share(a, c)
    assert (a.entry("x").owner, a.entry("x").state, a.entry("x").pid) == (C, "running", pid)


def test_an_agreement_from_before_the_loss_of_the_quorum_starts_no_child():
    _, _, c = horde()
    c.hold("x", b"tea")
    c.agreed = c.fence = c.map.seen(C)
    assert compare(c) == []
    c.agreed = c.map.seen(C)
    assert [one.entry.data for one in compare(c)] == [b"tea"]


def test_a_choice_counts_once_from_the_node_that_decides_and_for_a_node_with_room():
    a, b, c = horde(distribution="function", room=1)
    run(a, "y")
    c.leave()
    c.release("x", b"tea", ALL)
    share(a, b, c)
    assert (compare(a), compare(c)) == ([], [Choose("x", ["b"])])
    assert (c.homeless(ALL), c.homeless([A, C])) == ([], ["x"])
    choices = [(a, "x", "b"), (c, "z", "b"), (c, "x", "a"), (c, "x", "b"), (c, "x", "b")]
    counted = [one.chosen(key, node, ALL, lambda _: False) for one, key, node in choices]
    assert counted == [False, False, False, True, False]
    assert (c.entry("x").owner, c.entry("x").facts.moved) == (B, ("c", "stopped"))


def test_a_child_that_all_have_declined_keeps_its_hand_off_for_the_first_that_accepts():
    a, b, c = horde()
    c.release("x", b"tea", [A, C])
    for one in (a, b):
        share(a, b, c)
        one.decline("x", [A, B])
    share(a, b)
    assert a.homeless([A, B]) == ["x"]
    a.accept("x")
    b.decline("x", [A, B])
    share(a, b)
    assert compare(b, [A, B]) == []
    assert [one.entry.data for one in compare(a, [A, B])] == [b"tea"]


@pytest.mark.parametrize(
    ("children", "room", "moves"),
    [(1, None, 0), (2, None, 1), (3, None, 1), (4, None, 2), (6, None, 3), (6, 1, 1), (6, 2, 2)],
)
def test_least_loaded_moves_only_as_many_children_as_make_two_nodes_even(children, room, moves):
    a, _, _ = horde(distribution="least_loaded", room=room)
    for number in range(children):
        run(a, str(number))
    assert (len(a.misplaced([A, B])), a.misplaced([A])) == (moves, [])


@pytest.mark.parametrize(
    ("data", "born", "loser"),
    [(None, 11.0, "x"), (b"t", 11.0, "y"), (b"t", 10.0, "y"), (b"t", 9.0, "x"), (b"t", 0.0, "y")],
)
def test_the_holder_of_a_name_loses_only_to_an_older_child_with_a_hand_off(data, born, loser):
    a, _, c = horde()
    run(a, "y", born)
    c.hold("x", data)
    share(a, c)
    assert a.contest("x", "y") is c.contest("x", "unknown") is None
    assert [c.contest("x", "y"), c.contest("x", "y")] == [loser, None]


@pytest.mark.parametrize("data", [None, b"tea"])
def test_a_name_is_kept_for_the_older_child_unless_that_fails_and_has_no_state(data):
    a, _, c = horde()
    run(a, "y", born=11.0)
    share(a, c)
    assert [c.is_reserved(b"name", key) for key in "xyz"] == [False, True, True]
    assert [c.holder_of(b"name", pid) for pid in ALL] == ["y", None, "x"]
    c.hold("x", data)
    c.waits("x", "no disk")
    assert [c.is_reserved(b"name", key) for key in "xy"] == [not data, bool(data)]
    assert c.replaced("y", [b"name"]) == ([] if data else ["x"])


def test_only_the_oldest_supervisor_forgets_an_end_and_not_before_its_time():
    a, b, c = horde()
    c.finished("x")
    share(a, b, c)
    for seconds in (0, REMEMBERED_TIME - 1, REMEMBERED_TIME + 1):
        assert a.entry("x") is not None
        for one in (a, b):
            one.forget(1000 + seconds, ALL, None)
    assert (a.entry("x"), a.by_pid, b.entry("x").state) == (None, {}, "ended")


@pytest.mark.parametrize(
    ("away", "is_new", "state"),
    [(-1, False, "ending"), (-1, True, "running"), (1, False, "assigned")],
)
def test_an_ended_child_does_not_return_with_a_lost_node_while_its_key_is_kept(away, is_new, state):
    a, b, c = horde()
    c.finished("x")
    share(a, c)
    for seconds in (0, REMEMBERED_TIME + 1, ABSENCE_TIMEOUT + 1):
        assert a.entry("x") is not None
        a.forget(1000 + seconds, [A, C], 1000)
    assert a.entry("x") is None
    a.forget(1000 + TOMBSTONE_TIME + away, [A, C], None)
    if is_new:
        run(b, "x", born=11.0)
    else:
        take_over(b)
    share(a, b)
    assert a.entry("x").state == state


def test_a_registry_prefers_the_older_child_then_the_later_copy_then_the_hordes_node():
    def rank(born, epoch, pid=A):
        return name_epoch(b"x", pid.node, born, epoch)

    ranks = [rank(born, epoch) for born in (1e30, 2e9 + 1, 2e9, 0.0) for epoch in (0, 1, 2, 10**9)]
    assert ranks == sorted(set(ranks))
    assert 0 <= ranks[0] < ranks[-1] < 2**63
    assert max(ALL, key=lambda pid: rank(2e9, 1, pid)) == place(b"x", ALL)


@pytest.mark.parametrize(
    ("field", "value"),
    [(1, "1"), (2, "a"), (4, "a"), (5, "tea"), (6, [A]), (6, ("a",)), (8, b"\xc1"), (8, None)],
)
def test_an_entry_with_one_bad_field_is_no_entry(field, value):
    entry = Entry(b"x", 1, A, "running", B, b"tea", (C,), Facts(1.0, True))
    good = written(entry, None)
    assert read(good) == read((*good, "of a later version")) == entry
    assert read((*good[:field], value, *good[field + 1 :])) is None


@pytest.mark.parametrize(
    ("epoch", "state", "ran"), [(0, "assigned", False), (1, "assigned", True), (0, "running", True)]
)
def test_an_entry_without_facts_shows_whether_its_child_has_run(epoch, state, ran):
    assert read((b"x", epoch, A, state, None, None, ())).facts == Facts(ran=ran)
