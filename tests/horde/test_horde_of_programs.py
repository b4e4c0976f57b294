"""A horde on nodes that are OS processes: connections that break, kills, stops and crashes."""

import importlib
import sys
from collections import Counter

import pytest

from otpy import StartError, erpc, gen_server, node, start_node, supervisor
from otpy._runtime._current import current
from otpy.horde import dynamic_supervisor, registry
from otpy.horde.dynamic_supervisor import DynamicSupervisor
from otpy.horde.registry import Registry
from tests.helpers.waiting import until
from tests.horde.children import Crashing, Recorded, Worker

GRACE = 2.0  # seconds
CHILDREN = 60


def start(cluster, **options):
    options = {"name": "jobs", "takeover_after": GRACE, **options}
    cluster.start_all([(Registry, {"name": "names"}), (DynamicSupervisor, options)])
    until(lambda: all(cluster.call(n, joined) for n in cluster.nodes))


def start_horde(cluster, node):
    options = {"name": "jobs", "takeover_after": GRACE}
    cluster.start(node, [(Registry, {"name": "names"}), (DynamicSupervisor, options)])


def joined():
    return len(dynamic_supervisor.members("jobs")) == 3


def add(first, count):
    return [dynamic_supervisor.start_child("jobs", (Worker, first + n)) for n in range(count)]


def add_recorded(path):
    for n in range(CHILDREN):
        dynamic_supervisor.start_child("jobs", (Recorded, (path, n)))


def add_crashing():
    return dynamic_supervisor.start_child("jobs", (Crashing, "x"))


def running():
    """Return the arguments of the workers that run on this node."""
    return [
        proc.server.name.key[1]
        for proc in list(current().node.procs.values())
        if isinstance(getattr(proc.server, "module", None), Worker) and proc.server.name
    ]


def resolved():
    return [registry.whereis_name(("names", n)) for n in range(CHILDREN)]


def add_to_all():
    for n in range(CHILDREN):
        pid = registry.whereis_name(("names", n))
        gen_server.call(pid, "add")


def values():
    return [gen_server.call(registry.whereis_name(("names", n)), "get") for n in range(CHILDREN)]


@pytest.fixture
def three(cluster):
    made = cluster(3)
    start(made)
    return made


def whole(cluster, nodes="abc"):
    """Whether each child runs once on these nodes, and its name leads to it from everywhere."""
    runs = Counter(n for node in nodes for n in cluster.call(node, running))
    views = [cluster.call(node, resolved) for node in nodes]
    same = all(view == views[0] for view in views)
    return runs == dict.fromkeys(range(CHILDREN), 1) and same and None not in views[0]


def test_a_blip_moves_nothing_and_a_split_leaves_one_of_each(three):
    pids = three.call("a", add, 0, CHILDREN)
    three.partition({"a"}, {"b", "c"})
    three.heal()
    until(lambda: whole(three))
    assert three.call("b", resolved) == pids

    three.partition({"a"}, {"b", "c"})
    until(lambda: len(three.call("a", running)) == CHILDREN)
    until(lambda: whole(three, "bc"))
    three.heal()
    until(lambda: whole(three))
    process_count = sum(len(three.call(node, running)) for node in "abc")
    assert process_count == CHILDREN


@pytest.mark.always
def test_hbet_24_an_early_kill_loses_nothing_and_an_orderly_stop_hands_over(three):
    three.call("a", add, 0, CHILDREN)
    three.kill("c")
    until(lambda: whole(three, "ab"))
    three.call("a", add_to_all)
    three.stop("b")
    until(lambda: whole(three, "a"))
    assert three.call("a", values) == [1] * CHILDREN
    assert "[ERROR]" not in three.logs("a") + three.logs("b")


def test_hbet_04_a_crash_loop_harms_no_other_child(three):
    pids = three.call("a", add, 0, CHILDREN)
    three.call("a", add_crashing)
    until(lambda: "was given up" in "".join(map(three.logs, "abc")))
    assert three.call("b", resolved) == pids


def test_hbet_06_the_minority_has_stopped_before_the_majority_starts(cluster, tmp_path):
    three = cluster(3, net_ticktime=1.0)
    start(three, quorum=[three.name(node) for node in "abc"], net_ticktime=1.0, takeover_after=1.0)
    path = tmp_path / "children"
    three.call("a", add_recorded, str(path))
    before = history(path)
    moved = {n for n, events in before.items() if events == [("start", three.name("a"))]}
    assert 0 < len(moved) < CHILDREN

    three.partition({"a"}, {"b", "c"})
    until(lambda: len(path.read_text().splitlines()) == CHILDREN + 2 * len(moved))
    three.heal()
    three.call("a", dynamic_supervisor.wait_for_quorum, "jobs")
    pids = [three.call(node, pids_of_children) for node in "abc"]
    assert len(pids[0]) == CHILDREN
    assert pids[0] == pids[1] == pids[2]
    for n, events in history(path).items():
        assert events[:1] == before[n]
        assert [event for event, _ in events[1:]] == (["stop", "start"] if n in moved else [])
        assert events[-1][1] != three.name("a")


def test_a_node_that_has_not_loaded_a_child_leaves_it_to_the_others(three):
    for name in "ab":
        three.call(name, load)
    assert three.call("a", add_newer, None) == CHILDREN
    assert three.call("a", add_newer, three.name("c")) == ("not_readable", three.name("c"))
    three.kill("a")
    until(lambda: len(three.call("b", running)) == CHILDREN)
    three.stop("b")
    three.restart("b")
    start_horde(three, "b")
    until(lambda: three.logs("b").count("leaves a child to other nodes") == CHILDREN)
    three.restart("a")
    three.call("a", load)
    start_horde(three, "a")
    until(lambda: len(three.call("a", running)) == CHILDREN)


def load():
    importlib.import_module("tests.horde.newer")


def add_newer(node):
    newer = sys.modules["tests.horde.newer"].Newer
    if node is None:
        pids = [dynamic_supervisor.start_child("jobs", (newer, n)) for n in range(CHILDREN)]
        return len(pids)
    try:
        return dynamic_supervisor.start_child("jobs", (newer, "x"), node=node)
    except StartError as error:
        return error.reason[0], error.reason[2]


def test_hmem_04_connected_nodes_are_members_and_hidden_ones_are_not(three):
    hidden = start_node(
        "h@127.0.0.1", cookie=three.cookie, directory=str(three.directory), hidden=True
    )
    with hidden, hidden.attached():
        supervisor.start_link([(DynamicSupervisor, {"name": "jobs"})], strategy="one_for_one")
        for name in map(three.name, "abc"):
            assert node.connect(name)
            erpc.call(name, dynamic_supervisor.set_members, "jobs", None)  # a round trip
        everyone = [three.name(name) for name in "abc"]
        assert dynamic_supervisor.members("jobs") == ["h@127.0.0.1"]
        three.stop("c")
        until(lambda: three.call("a", members) == everyone[:2])
        three.restart("c")
        three.start("c", [(DynamicSupervisor, {"name": "jobs"})])
        until(lambda: [three.call(name, members) for name in "abc"] == [everyone] * 3)


def members():
    return dynamic_supervisor.members("jobs")


def history(path):
    """Return the events of each child in the order in which the nodes have written them."""
    events = {}
    for line in path.read_text().splitlines():
        number, event, node = line.split()
        events.setdefault(int(number), []).append((event, node))
    return events


def pids_of_children():
    return {row.pid for row in dynamic_supervisor.which_children("jobs")}
