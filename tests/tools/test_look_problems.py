"""``otpy ls`` and the observer show a lasting problem."""

import json
import re
from contextlib import nullcontext

from otpy import Node
from otpy._inspection.cluster import Cluster
from otpy._inspection.overview import MAX_WARNINGS, overview
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy.observer import _pages as pages
from otpy.observer._poller import ClusterPoller
from otpy.observer._problems import list_problems

LOG = logger("otpy.test")
PROBLEM = (
    "otpy._runtime.problems.Problem(node, otpy._runtime.problems.Logger('shop'), 'store', "
    "'orders', outlives=True)"
)
CAUSE = "postgresql://app:hunter2@db/shop is down\x1b[2J"


def test_ls_shows_a_problem_until_it_is_resolved(alone):
    alone.start("a")
    alone.eval("a", f"{PROBLEM}.report({CAUSE!r})")
    line = alone.look("ls", code=1).splitlines()[-1]
    assert re.fullmatch(
        r"! a: postgresql://app:\*\*\*@db/shop is down\\x1b\[2J \(for \d+ s\)", line
    )
    (warning,) = alone.json("ls", code=1)["warnings"]
    assert [warning[key] for key in ("kind", "subject", "level")] == ["store", "orders", "warning"]
    alone.eval("a", f"{PROBLEM}.clear()")
    assert alone.json("ls")["warnings"] == []


def test_commands_take_the_words_of_a_script_from_windows(alone):
    alone.start("a")
    assert json.loads(alone.look("\ufeffls", "--json\r", "\r"))["items"]
    assert "node_ready" in alone.look("events", "NODE_READY\r", OTPY_NODE="\ufeffa@127.0.0.1\r\n")


def test_the_observer_does_not_say_that_all_is_well():
    def first_page():
        poller = ClusterPoller(lambda: nullcontext(Cluster(node)))
        return pages.show(poller, "cluster", {}, True)["page"]

    with Node("a@127.0.0.1") as node:
        problem = Problem(node, LOG, "store", "orders")
        problem.report("the store is down")
        page = first_page()
        assert page["heading"] == "One item needs attention"
        assert page["amiss"][0]["text"].startswith(": the store is down (for ")
        assert (page["events"][0]["about"], page["events"][0]["bad"]) == ("orders", True)
        problem.clear()
        assert first_page()["heading"] == "All is well"


def test_the_observer_shows_once_what_several_nodes_have_alike():
    rows = []
    for name, cause in (("a", "3 slots wait"), ("b", "12 slots\n\twait"), ("c", "no rights")):
        with Node(f"{name}@127.0.0.1") as node:
            Problem(node, LOG, "store", "orders").report(f"{node.name}: {cause}")
            rows.append(overview(node) | {"node": node.name, "silent_since": None, "sees": None})
    items = list_problems(rows, [], [], 0.0)
    assert [one["about"] for one in items] == ["a and b", "c"]
    assert items[1]["text"].startswith(": no rights (for ")


def test_an_event_that_repeats_is_one_warning():
    with Node("a@127.0.0.1") as node:
        for peer in "bcbb":
            node.events.emit("peer_overloaded", peer=peer)
        assert [one["text"][0] for one in overview(node)["warnings"]] == ["b", "c"]


def test_many_problems_of_one_kind_hide_no_error():
    with Node("a@127.0.0.1") as node:
        for number in range(MAX_WARNINGS + 5):
            Problem(node, LOG, "job", f"job-{number}").report("it fails")
        Problem(node, LOG, "store", "orders").report("the store is down", 40)
        warnings = overview(node)["warnings"]
    assert warnings[0]["subject"] == "orders"
    assert [one["text"] for one in warnings[1 + MAX_WARNINGS :]] == [
        "5 more problems of the kind job"
    ]
