"""Presence on one node, and on nodes that are OS processes. The ids are those of its contract."""

from contextlib import closing

import pytest

from otpy import (
    AlreadyRegistered,
    BadArgument,
    Down,
    NoReply,
    NotRegistered,
    NotSendable,
    Ok,
    Pid,
    Presence,
    aio,
    presence,
    process,
    self_pid,
    supervisor,
    sys,
)
from otpy.testing import Cluster, ClusterSimulation, eventually
from tests.helpers.waiting import until
from tests.presence import trackers
from tests.presence.trackers import ROOM, Users, join, leave, present

# On one node.


@pytest.fixture
def users(node):
    trackers.diffs()
    supervisor.start_link([Users], strategy="one_for_one")
    yield
    trackers.end_all()


def test_pres_01_a_process_is_listed_until_it_ends_or_is_untracked(users):
    me, other = self_pid(), join("bob", {"age": 7})
    presence.track(Users, me, ROOM, "ann", 1)
    assert presence.list_(Users, ROOM) == {
        "bob": {"metas": [{"age": 7}]},
        "ann": {"metas": [1]},
    }
    assert presence.get_by_key(Users, ROOM, "bob") == [(other, {"age": 7})]
    ref = process.monitor(other)
    process.exit(other, "kill")
    process.receive(Down, where=lambda down: down.ref == ref)
    assert present() == {"ann": [1]}
    presence.untrack(Users, me, ROOM, "ann")
    assert present() == {}
    assert presence.get_by_key(Users, ROOM, "ann") == []


def test_pres_01_a_process_that_has_ended_is_not_listed_while_the_tracker_is_busy(users):
    pid = join("ann")
    sys.suspend(Users)
    ref = process.monitor(pid)
    process.exit(pid, "kill")
    process.receive(Down, where=lambda down: down.ref == ref)
    assert present() == {}
    assert presence.get_by_key(Users, ROOM, "ann") == []
    sys.resume(Users)


def test_pres_01_a_process_can_be_in_many_topics_and_leave_all(users):
    for topic in ("x", "y"):
        for key in ("ann", 1):
            presence.track(Users, self_pid(), topic, key, topic)
    assert [present(topic) for topic in "xyz"] == [
        {"ann": ["x"], 1: ["x"]},
        {"ann": ["y"], 1: ["y"]},
        {},
    ]
    presence.untrack(Users, self_pid())
    assert present("x") == present("y") == {}


def test_pres_02_processes_that_share_a_key_are_grouped(users):
    first, second = join("ann", "phone"), join("ann", "laptop")
    assert present() == {"ann": ["phone", "laptop"]}
    assert presence.get_by_key(Users, ROOM, "ann") == [(first, "phone"), (second, "laptop")]


def test_pres_03_errors(users):
    me = self_pid()
    presence.track(Users, me, ROOM, "ann", 1)
    with pytest.raises(AlreadyRegistered) as error:
        presence.track(Users, me, ROOM, "ann", 2)
    assert (error.value.key, error.value.pid) == ("ann", me)
    assert present() == {"ann": [1]}
    with pytest.raises(NotRegistered, match="is not present in 'room' as 'bob'"):
        presence.update(Users, me, ROOM, "bob", 1)
    presence.untrack(Users, me, ROOM, "bob")
    with pytest.raises(NotRegistered, match="unknown presence: 'x'"):
        presence.list_("x", ROOM)


def test_pres_04_each_change_is_reported(users):
    eventually(lambda: trackers.diffs() == [])
    pid = join("ann", {"typing": False})
    eventually(lambda: trackers.DIFFS == [{ROOM: ([("ann", {"typing": False})], [])}])
    presence.update(Users, pid, ROOM, "ann", lambda old: {**old, "typing": True})
    eventually(lambda: len(trackers.DIFFS) == 2)
    presence.update(Users, pid, ROOM, "ann", "away")
    eventually(lambda: len(trackers.DIFFS) == 3)
    leave(pid)
    eventually(lambda: len(trackers.DIFFS) == 4)
    assert trackers.diffs()[1:] == [
        {ROOM: ([("ann", {"typing": True})], [("ann", {"typing": False})])},
        {ROOM: ([("ann", "away")], [("ann", {"typing": True})])},
        {ROOM: ([], [("ann", "away")])},
    ]


def test_pres_11_and_exb_10_an_error_in_handle_diff_ends_neither_users_nor_tracker(
    users, quiet_log
):
    tracker, pid, bad = trackers.tracker(), join("ann"), join("crash")
    both = {ROOM: ([("ann", None), ("crash", None)], [])}
    eventually(lambda: trackers.DIFFS.count(both) == 2, timeout=20)  # each start fails
    assert (trackers.tracker(), process.alive(pid), process.alive(bad)) == (tracker, True, True)
    leave(bad)
    eventually(lambda: trackers.DIFFS[-1] == {ROOM: ([("ann", None)], [])}, timeout=20)
    assert present() == {"ann": [None]}


def test_exb_10_an_error_that_each_start_repeats_does_not_end_the_tracker(quiet_log):
    def start():
        supervisor.start_link([Users], strategy="one_for_one")

    with closing(ClusterSimulation(1, start=start)) as sim:
        sim.let_pass(5.0)
        before = sim.call("a@sim", trackers.tracker)
        sim.call("a@sim", join, "crash")
        trackers.diffs()
        sim.let_pass(60.0)
        assert len(trackers.diffs()) > 10
        assert sim.call("a@sim", trackers.tracker) == before
        assert sim.call("a@sim", present) == {"crash": [None]}


def test_exb_10_who_ends_while_the_tracker_is_down_is_not_listed_afterwards(users):
    join("ann")
    bob, old = join("bob"), trackers.kill_tracker()
    leave(bob)
    eventually(lambda: process.whereis(Users) not in (None, old))
    eventually(lambda: {ROOM: ([], [("bob", None)])} in trackers.DIFFS)
    assert present() == {"ann": [None]}


def test_handle_diff_may_be_a_coroutine_function_beside_other_callbacks(node):
    class Counting(Presence):
        def init(self, arg):
            process.send(arg, self_pid())
            return Ok([])

        async def handle_diff(self, diff, state):
            await aio.sleep(0)
            return NoReply([*state, diff])

        def handle_info(self, message, state):
            process.send(message, state)

    child = (Counting, {"name": "x", "arg": self_pid()})
    supervisor.start_link([child], strategy="one_for_one")
    handler = process.receive(Pid)
    presence.track("x", self_pid(), ROOM, "ann", 1)

    def seen():
        process.send(handler, self_pid())
        return process.receive(list)

    eventually(lambda: seen() == [{ROOM: ([("ann", 1)], [])}])


def test_fetch_completes_what_is_listed(node):
    class Named(Presence):
        @classmethod
        def fetch(cls, topic, presences):
            return {key: {**one, "name": f"{key} in {topic}"} for key, one in presences.items()}

    supervisor.start_link([Named], strategy="one_for_one")
    presence.track(Named, self_pid(), ROOM, "ann", 1)
    assert presence.list_(Named, ROOM) == {"ann": {"metas": [1], "name": "ann in room"}}


def test_bad_arguments_are_refused(users):
    me = self_pid()
    for args, text in (
        ((1, ROOM, "ann", 1), "expected a process of"),
        ((me, 1, "ann", 1), "the topic 1; expected a str"),
        ((me, ROOM, True, 1), "the key True; expected a str or an int"),
        ((me, ROOM, 2**63, 1), "expected a str or an int"),
    ):
        with pytest.raises(BadArgument, match=text):
            presence.track(Users, *args)
    for args in ((ROOM, "ann", lambda: None), (ROOM, "\ud800", 1), ("\ud800", "ann", 1)):
        with pytest.raises(NotSendable):
            presence.track(Users, me, *args)
    assert present() == {}
    for child, text in (
        (Presence, "Presence needs a name"),
        ((Presence, {"name": "x", "pool_size": 2}), "got the option 'pool_size'"),
    ):
        with pytest.raises(BadArgument, match=text):
            supervisor.child_spec(child)


# On three nodes.


@pytest.fixture(scope="module")
def cluster_of_three(otpy_fork_server):
    with Cluster(3, modules=[trackers], forks=otpy_fork_server) as made:
        made.top_of_a = made.start_all([Users])[0]
        yield made


@pytest.fixture
def three(cluster_of_three):
    """Three nodes on which nobody is present."""
    for node in "abc":
        cluster_of_three.call(node, trackers.end_all)
    cluster_of_three.wait_for(lambda: met(cluster_of_three))
    agree(cluster_of_three, {})
    for node in "abc":
        cluster_of_three.call(node, await_handler, timeout=70.0)
        cluster_of_three.call(node, trackers.diffs)
    return cluster_of_three


def await_handler():
    """Return when ``handle_diff`` has been called for all that has happened so far."""
    topic = f"marker of {self_pid().node}"  # the diff of another node's marker may still come
    pid = join("marker", topic=topic)
    eventually(lambda: any(topic in diff for diff in trackers.DIFFS), 30.0)
    trackers.diffs()
    leave(pid)
    eventually(lambda: any(topic in diff for diff in trackers.DIFFS), 30.0)


def met(cluster, nodes="abc"):
    return all(cluster.call(node, trackers.trackers) == len(nodes) for node in nodes)


def agree(cluster, expected, nodes="abc"):
    """Wait until all nodes have the same view."""
    cluster.wait_for(lambda: [cluster.call(node, present) for node in nodes] == [expected] * 3)


def changes(cluster, node):
    """Return the keys that have joined, and those that have left, since the last call."""
    found = [diff[ROOM] for diff in cluster.call(node, trackers.diffs) if ROOM in diff]
    joins = [key for joined, _ in found for key, _ in joined]
    return joins, [key for _, left in found for key, _ in left]


@pytest.mark.always
def test_pres_02_04_05_all_nodes_see_and_report_who_is_on_any(three):
    for node in "abc":
        three.call(node, join, "ann", node)
    pid = three.call("b", join, "bob", 1)
    metas = sorted("abc", key=lambda node: three.call(node, self_pid))  # as pids are sorted
    agree(three, {"ann": metas, "bob": [1]})
    three.call("b", presence.update, Users, pid, ROOM, "bob", 2)
    agree(three, {"ann": metas, "bob": [2]})  # else a node may hear of both changes together
    three.call("b", leave, pid)
    agree(three, {"ann": metas})
    for node in "abc":
        three.wait_for(lambda node=node: three.call(node, len_of_leaves) == 2)
        joins, leaves = changes(three, node)
        assert sorted(joins) == ["ann", "ann", "ann", "bob", "bob"]
        assert leaves == ["bob", "bob"]


def len_of_leaves():
    return sum(len(diff[ROOM][1]) for diff in trackers.DIFFS if ROOM in diff)


def test_pres_06_each_side_of_a_split_keeps_its_own_and_all_agree_afterwards(three):
    pids = {node: three.call(node, join, node, 1) for node in "abc"}
    agree(three, {"a": [1], "b": [1], "c": [1]})
    three.partition({"a"}, {"b", "c"})
    assert three.call("a", present) == {"a": [1], "b": [1], "c": [1]}
    until(lambda: three.call("a", present) == {"a": [1]})
    three.wait_for(lambda: three.call("b", present) == {"b": [1], "c": [1]})
    three.call("a", presence.update, Users, pids["a"], ROOM, "a", 2)
    three.call("b", leave, pids["b"])
    three.call("c", join, "new", 3)
    three.heal()
    agree(three, {"a": [2], "c": [1], "new": [3]})


def test_pres_07_a_connection_lost_for_a_moment_causes_no_leave(three):
    three.call("b", join, "ann")
    agree(three, {"ann": [None]})
    assert three.call("a", trackers.disconnect, three.name("b"))
    three.whole()
    three.wait_for(lambda: met(three))
    three.call("b", join, "end")
    agree(three, {"ann": [None], "end": [None]})
    three.wait_for(lambda: {"end": None} in three.call("a", joined_keys))
    assert changes(three, "a") == (["ann", "end"], [])


def joined_keys():
    return [dict(diff[ROOM][0]) for diff in trackers.DIFFS if ROOM in diff]


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_pres_08_09_10_and_exb_07_a_node_that_ends_takes_its_users_with_it(three, end):
    for node in "abc":
        three.call(node, join, node)
    agree(three, {"a": [None], "b": [None], "c": [None]})
    getattr(three, end)("c")
    for node in "ab":  # sooner than a silent node's, which stay for 5 s
        three.wait_for(lambda node=node: "c" not in three.call(node, present), timeout=3.0)
    three.restart("c")
    three.start("c", [Users])
    agree(three, {"a": [None], "b": [None]})
    three.call("c", join, "again")
    agree(three, {"a": [None], "b": [None], "again": [None]})


def test_pres_09_a_tracker_that_stops_takes_its_users_with_it_until_it_starts_again(three):
    for node in "abc":
        three.call(node, join, node)
    agree(three, {"a": [None], "b": [None], "c": [None]})
    three.call("a", supervisor.terminate_child, three.top_of_a, Users)
    for node in "bc":
        three.wait_for(lambda node=node: "a" not in three.call(node, present), timeout=3.0)
    three.call("a", supervisor.restart_child, three.top_of_a, Users)
    agree(three, {"a": [None], "b": [None], "c": [None]})


def test_exb_07_only_a_silent_node_has_a_grace_period(cluster):
    two = cluster(2, modules=[trackers], net_ticktime=1.0)
    two.start_all([Users])
    two.call("b", join, "ann")
    until(lambda: two.call("a", present) == {"ann": [None]})
    two.pause("b")
    until(lambda: two.call("a", trackers.trackers) == 1)
    assert two.call("a", present) == {"ann": [None]}
    until(lambda: two.call("a", present) == {})
    two.resume("b")
    until(lambda: two.call("a", present) == {"ann": [None]})


def test_exb_08_lists_are_read_while_the_tracker_is_busy(three):
    three.call("a", join, "ann")
    three.call("a", sys.suspend, Users)
    assert three.call("a", present) == {"ann": [None]}
    three.call("a", join, "bob")
    assert three.call("a", present) == {"ann": [None], "bob": [None]}
    three.call("a", sys.resume, Users)
    agree(three, {"ann": [None], "bob": [None]})


def test_exb_10_a_tracker_restarts_with_all_its_entries(three):
    for node in "abc":
        three.call(node, join, node)
    agree(three, {"a": [None], "b": [None], "c": [None]})
    for node in "abc":
        changes(three, node)
    old = three.call("a", trackers.kill_tracker)
    assert three.call("a", present) == {"a": [None], "b": [None], "c": [None]}
    pid = three.call("a", join, "meanwhile")
    three.wait_for(lambda: three.call("a", trackers.tracker) not in (None, old))
    three.wait_for(lambda: met(three))
    agree(three, {"a": [None], "b": [None], "c": [None], "meanwhile": [None]})
    three.call("a", leave, pid)
    agree(three, {"a": [None], "b": [None], "c": [None]})
    for node in "bc":
        three.wait_for(lambda node=node: three.call(node, len_of_leaves) == 1)
        assert changes(three, node) == (["meanwhile"], ["meanwhile"])
