"""A look at a cluster from outside, over real sockets: the CLI lines about all commands."""

import threading
import time

import pytest

from otpy import Global, gen_server, node, start_node
from otpy._inspection.cluster import Cluster, inspecting
from otpy._inspection.merging import disputed, merged_names, unconnected_pairs, unled
from otpy._runtime._current import current
from otpy.discovery import Static
from otpy.testing import eventually
from tests.helpers.programs import PYTHON
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until
from tests.inspection.looking import A, B, C

ROW = {
    *("node", "state", "uptime_seconds", "processes", "queued", "busy_ratio", "memory_bytes"),
    *("crashes_last_hour", "leads", "sees", "warnings"),
}


def holder(nodes, name):
    """Return who has the shop's global name, as one node sees it."""
    return nodes.call(name, gen_server.whereis, Global("CacheWarmer"))


def test_cli_01_who_only_looks_is_no_member_and_hardly_logged(start):
    looked = start(3)
    holders = [holder(looked.nodes, name) for name in (A, B, C)]
    assert [one["node"] for one in looked.cluster.ask("node")] == [A, B, C]
    for name in (A, B, C):
        assert looked.nodes.call(name, node.list_) == sorted({A, B, C} - {name})
        assert len(looked.nodes.call(name, node.list_, "hidden")) == 1
    assert holders == [holder(looked.nodes, name) for name in (A, B, C)]
    options = {"cookie": looked.nodes.cookie, "directory": looked.nodes.directory}
    with start_node("other@127.0.0.1", hidden=True, **options) as other, other.attached():
        assert node.connect(A)
        eventually(lambda: "other@127.0.0.1 is up" in looked.nodes.logs("a"))
    eventually(lambda: "other@127.0.0.1 is down" in looked.nodes.logs("a"))
    assert "look-" not in looked.nodes.logs("a")
    kept = looked.ask("events", A, event="node_up")["items"]
    assert sorted(one["data"]["node"] for one in kept) == [B, C, "other@127.0.0.1"]


def test_cli_04_a_silent_node_is_a_row_and_the_others_are_complete(start):
    looked = start(3)
    looked.nodes.pause("c")
    began = time.monotonic()
    found = looked.cluster.ask("node", timeout=3.0)
    assert time.monotonic() - began < 10
    assert [(one["node"], one["state"], one["error"]) for one in found] == [
        (A, "ready", None),
        (B, "ready", None),
        (C, "silent", "timeout"),
    ]
    assert all(set(one) >= ROW for one in found)
    looked.nodes.kill("c")
    until(lambda: [one["sees"] for one in looked.cluster.ask("node") if one["sees"]] == [[B], [A]])
    assert looked.cluster.ask("node")[2]["state"] == "silent"


@pytest.mark.always
def test_cli_04_a_node_that_dies_while_it_answers_is_out_of_reach(start):
    looked = start()
    sampling = {"rates": True, "sort": "name"}  # takes a second at first
    looked.nodes.pause("b")  # so that it has not answered, however late the kill comes
    threading.Timer(0.3, looked.nodes.kill, ["b"]).start()
    found = {
        one["node"]: one["error"]
        for one in looked.cluster.ask("processes", timeout=20.0, **sampling)
    }
    assert found == {A: None, B: "noconnection"}


def test_cli_03_a_member_finds_the_others_by_itself(start):
    looked = start()
    options = {"cookie": looked.nodes.cookie, "directory": looked.nodes.directory}
    with start_node("c@127.0.0.1", **options) as member:
        assert [one["node"] for one in Cluster(member).ask("node")] == [A, B, C]


def port():
    """Return the port of this node."""
    return current().node.router.port


def test_cli_03_a_node_that_joins_later_is_found_through_the_named_one(cluster):
    nodes = cluster(1)
    place = [Static([f"{A}:{nodes.call('a', port)}"])]
    with (
        inspecting([A], cookie=nodes.cookie, discovery=place) as look,
        start_node(C, cookie=nodes.cookie, directory=nodes.directory),
    ):
        found = {A: None, C: None}
        until(lambda: {one["node"]: one["error"] for one in look.ask("totals")} == found, 30.0)


def test_cli_04_without_a_node_there_is_no_answer(tmp_path):
    with inspecting(cookie="a cookie that is long enough", directory=tmp_path) as cluster:
        assert cluster.ask("node") == []


BARE = """
import sys
from otpy import Node, start_mesh
with Node("bare@127.0.0.1") as node:
    start_mesh(node, cookie=sys.argv[1], directory=sys.argv[2])
    print("up", flush=True)
    sys.stdin.read()
"""


def test_cli_02_and_obet_02_a_node_without_names_answers(tmp_path):
    cookie = "a cookie that is long enough"
    with Terminal([PYTHON, "-c", BARE, cookie, tmp_path]) as program:
        program.prints("up\n")
        with inspecting(cookie=cookie, directory=tmp_path) as cluster:
            (row,) = cluster.ask("node")
    assert (row["node"], row["state"], row["error"]) == ("bare@127.0.0.1", "ready", None)


def test_an_unknown_question_or_option_is_no_error_of_the_node(start):
    looked = start()
    assert looked.ask("weather")["error"] == "unknown_question"
    assert looked.ask("node", colour="green")["error"] is None


def test_cli_14_both_sides_of_a_split_are_seen_with_the_leader_of_each(start):
    looked = start(3)
    (name,) = merged_names(looked.cluster.ask("names", kind="global"))
    assert (name["name"], name["seen_by"], name["conflict"]) == ("CacheWarmer", [A, B, C], False)
    assert name["seconds"] > 0
    looked.nodes.partition({"a"}, {"b", "c"})

    def two():
        return len(merged_names(looked.cluster.ask("names", kind="global"))) == 2

    eventually(two)
    names = merged_names(looked.cluster.ask("names", kind="global"))
    assert all(one["conflict"] for one in names)
    assert sorted(one["seen_by"] for one in names) == [[A], [B, C]]
    assert unconnected_pairs(looked.cluster.ask("node")) == [(A, B), (A, C)]


def candidate(node, holder):
    """Return the answer of a node that takes part in an election."""
    item = {"name": "boss", "kind": "pg", "election": True, "holder": holder, "node": None}
    return {"node": node, "items": [item]}


def test_cli_14_an_election_without_a_leader_is_a_problem():
    (name,) = found = merged_names([candidate(A, None), candidate(B, None)])
    assert name["seen_by"] == [A, B]
    assert disputed(found) == [("boss", [])]
    assert disputed(merged_names([candidate(A, f"{A}.7"), candidate(B, None)])) == []
    both = merged_names([candidate(A, f"{A}.7"), candidate(B, f"{B}.7")])
    assert [(name, len(holders)) for name, holders in disputed(both)] == [("boss", 2)]


def test_cli_14_the_rows_of_tables_with_the_same_name_are_added():
    item = {"name": "visits", "kind": "table", "holder": None, "node": None, "rows": 1000}
    answers = [{"node": node, "items": [item]} for node in (A, B, C)]
    (name,) = merged_names(answers)
    assert (name["extent"], name["seen_by"], name["conflict"]) == ("3,000 rows", [A, B, C], False)
    assert disputed([name]) == []
    (name,) = merged_names([{"node": A, "items": [{**item, "rows": 1}]}])
    assert name["extent"] == "1 row"


def test_cli_10_an_election_without_a_leader_is_told_if_all_nodes_answer():
    def row(node, error=None, sees=(A, B), **elections):
        return {"node": node, "error": error, "sees": sees, "elections": elections}

    assert unled([row(A, boss=False), row(B, boss=False, other=True)]) == ["boss"]
    assert unled([row(A, boss=False), row(B, boss=True)]) == []
    assert unled([row(A, boss=False), row(B, "timeout", None)]) == []
    assert unled([row(A, sees=[], boss=False), row(B, "timeout", None)]) == ["boss"]


def test_met_05_each_name_has_one_leader_in_the_cluster(start):
    looked = start(3)
    found = [one["leaders"] for one in looked.cluster.ask("totals")]
    assert [set(leaders) for leaders in found] == [{"CacheWarmer"}] * 3
    assert sum(leaders["CacheWarmer"] for leaders in found) == 1
