"""What a node says of its processes, alive and dead: the CLI lines about them."""

import math
import threading
from itertools import pairwise
from unittest.mock import patch

import pytest

from otpy import process
from otpy._inspection.merging import merged_processes
from otpy._inspection.processes import SORTS
from otpy._runtime._watch.sampling import Sampling
from otpy.testing import eventually
from tests.helpers.forking import NODE
from tests.helpers.programs import PYTHON
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until
from tests.helpers.work import counted
from tests.inspection import shop
from tests.inspection.crowd import LOOKS, crowded
from tests.inspection.looking import B

STEPS_OF_A_PROCESS = 35  # a look takes 9 to 31, and up to 4 more for readings of the counters
STEPS_OF_A_SLICE = 35_000  # about 2 ms


def test_cli_10_problems_are_said_in_words(start):
    looked = start()
    looked.nodes.call("b", shop.order, "long", 1_500)
    (warning,) = looked.ask("node")["warnings"]
    assert (warning["kind"], warning["name"], warning["class"]) == (
        "queue_long",
        "orders",
        f"{shop.__name__}.Orders",
    )
    assert warning["text"].startswith("1,499 messages wait")
    looked.nodes.call("b", shop.let_go)


def test_cli_12_the_busiest_process_comes_first(start):
    looked = start()
    looked.nodes.call("b", shop.order, "long", 3)

    def busiest_at_rest():
        """The answer once no message has come or gone since the look before."""
        found = looked.ask("processes", sort="queued", most=2)
        return found["items"][0]["queued_change"] == 0 and found

    found = until(busiest_at_rest)
    row = found["items"][0]
    assert len(found["items"]) == 2 < found["matching"] == found["processes"]
    assert (row["name"], row["queued"], row["queued_change"]) == ("orders", 2, 0)
    assert row["doing"] == "running handle_cast Buy"
    assert row["line"].startswith("tests/inspection/shop.py:")
    assert row["line"].endswith(" sell")
    looked.nodes.call("b", shop.let_go)


def test_cli_12_a_stuck_process_comes_before_those_that_hardly_work():
    columns = ("busy_ratio", "queued", "messages_per_second")
    rows = [(0.2, 0, 0), (0.0, 375, 0), (None, 9, 0), (None, 0, 80), (0.001, 0, 0), (0.0, 0, 0)]
    items = [dict(zip(columns, row, strict=True)) for row in rows]
    merged = merged_processes([{"node": B, "items": items[::-1]}], "busy_ratio")
    assert [tuple(row[column] for column in columns) for row in merged] == rows


FIRST = {  # of each column that begins with the greatest value
    "busy_ratio": f"{shop.__name__}.toil",
    "messages_per_second": "CacheWarmer",
    "queued": "orders",
    "queued_change": "orders",
    "restarts": "orders",
}


@pytest.mark.parametrize("sort", SORTS)
def test_cli_12_each_column_can_be_sorted_by(start, sort):
    looked = start(1)
    crashed = looked.nodes.call("a", process.whereis, "orders")
    looked.nodes.call("a", shop.order, "bad")
    eventually(lambda: looked.nodes.call("a", process.whereis, "orders") not in (None, crashed))
    looked.nodes.call("a", shop.order, "long")  # the messages after this one wait
    looked.nodes.call("a", process.spawn, shop.toil)
    rows = looked.ask("processes", "a@127.0.0.1", sort=sort, most=None)["items"]
    looked.nodes.call("a", shop.let_go)
    if sort in FIRST:
        assert FIRST[sort] in (rows[0]["name"], rows[0]["class"])
        assert rows[0][sort] > 0
    elif sort == "pid":
        numbers = [int(row["pid"].rpartition(".")[2]) for row in rows]
        assert numbers == sorted(numbers) != []
    else:
        last = "\uffff" if sort == "name" else ""  # processes without a name come last
        values = [row[sort] or last for row in rows]
        assert values == sorted(values)
        assert len(set(values)) > 3


def test_cli_13_a_process_that_hangs_shows_all_but_its_state(start):
    looked = start()
    looked.nodes.call("b", shop.order, "long", 4)
    found = looked.ask("process", text="orders", state_timeout=0.2)["process"]
    assert found["state"] is None
    assert found["state_error"] == "did not answer within 0.2 s"
    assert found["messages"] == {"Cast Buy": 3}
    for _ in range(3):  # as ``otpy top`` does
        found = looked.ask("process", text="orders", state_timeout=0.1)["process"]
        assert found["state_error"] == "did not answer within 0.1 s"
        assert found["messages"] == {"Cast Buy": 3, "sys get_status": 1}
    looked.nodes.call("b", shop.let_go)
    found = looked.ask("process", text="orders")["process"]
    assert (found["state"], found["status"]) == ("{'left': 4}", "running")


@pytest.mark.parametrize("sku", ["odd", "huge"])
def test_cli_13_a_state_whose_text_raises_or_is_huge(start, sku):
    looked = start()
    looked.nodes.call("b", shop.buy, sku)
    found = looked.ask("process", text=f"{shop.__name__}.Orders")["process"]
    assert found["state"].startswith("{'left': ")
    assert len(found["state"]) < 5_000


def test_cli_13_and_obet_06_a_dead_process_shows_its_last_report(start):
    looked = start()
    (row,) = looked.ask("process", text="orders")["found"]
    looked.nodes.call("b", shop.order, "bad")
    eventually(lambda: looked.ask("process", text=row["pid"])["found"] == [])
    short = row["pid"].replace("@127.0.0.1", "")
    dead = looked.ask("process", text=short)["process"]
    assert (dead["pid"], dead["name"], dead["alive"]) == (row["pid"], "orders", False)
    report = dead["report"]["data"]
    assert (report["error"], report["text"]) == ("KeyError", "'bad'")
    assert report["stack"][-1].endswith(" sell")

    def successor():
        return looked.ask("process", text="orders")["process"]

    eventually(lambda: successor().get("restarts") == 1)  # before that it is the dead one
    assert successor()["ends"][0][1] == "KeyError: 'bad'"
    assert looked.ask("process", text="nobody") == {"error": None, "node": B, "found": []} | {
        "os_pid": looked.nodes.pid("b")
    }


def test_cli_11_many_children_of_a_class_are_one_line(start):
    looked = start()
    looked.nodes.call("b", shop.open_sessions, 30)
    (top,) = looked.ask("tree")["items"]
    orders, warmer, sessions = top["children"]
    assert [one["class"] for one in (orders, warmer)] == [
        f"{shop.__name__}.Orders",
        f"{shop.__name__}.Warmer",
    ]
    (group,) = sessions["children"]
    assert (group["count"], group["class"]) == (30, f"{shop.__name__}.Session")
    assert len(looked.ask("tree", root="sessions", all=True)["items"][0]["children"]) == 30
    assert looked.ask("tree", depth=1)["items"][0]["children"] is None


def test_obet_07_a_child_that_starts_is_in_its_init(start):
    looked = start()
    looked.nodes.call("b", shop.add_slow_child)

    def starting():
        (top,) = looked.ask("tree")["items"]
        return [one for one in top["children"] if one["class"] == f"{shop.__name__}.Slow"]

    (slow,) = eventually(starting)
    assert slow["doing"] == "running init"
    assert slow["doing_seconds"] > 0
    looked.nodes.call("b", shop.let_go)


def taken(trace):
    """Return what a trace yields and returns."""
    *found, end = trace
    return found, end


def test_cli_15_a_trace_has_messages_replies_and_their_time(start):
    looked = start()

    def buy():
        eventually(lambda: looked.nodes.call("b", shop.is_traced))
        for _ in range(2):
            looked.nodes.call("b", shop.buy, "x")

    threading.Thread(target=buy).start()
    found, end = taken(looked.cluster.trace(B, "orders", most=4))
    assert end["ended"] == "count"
    assert [one["kind"] for one in found] == ["call", "reply", "call", "reply"]
    assert found[0]["message"] == "Buy(sku='x')"
    assert found[0]["peer"] == found[1]["peer"]
    assert found[1]["seconds"] > 0
    eventually(lambda: not looked.nodes.call("b", shop.is_traced))


def test_cli_15_a_trace_of_too_much_ends_by_itself(start):
    looked = start()

    def order():
        eventually(lambda: looked.nodes.call("b", shop.is_traced))
        looked.nodes.call("b", shop.order, "x", 1_000)

    threading.Thread(target=order).start()
    found, end = taken(looked.cluster.trace(B, "orders", rate=5))
    assert (len(found), end["ended"]) == (6, "rate")
    eventually(lambda: not looked.nodes.call("b", shop.is_traced))


TRACER = """
import sys
from otpy._inspection.cluster import inspecting
with inspecting(cookie=sys.argv[1], directory=sys.argv[2]) as cluster:
    for event in cluster.trace("b@127.0.0.1", "orders"):
        print(event, flush=True)
"""


def test_cli_15_nothing_is_left_of_a_trace_whose_command_is_killed(start):
    looked = start()
    words = [looked.nodes.cookie, str(looked.nodes.directory)]
    with Terminal([PYTHON, "-c", TRACER, *words], preload=NODE, stderr=None) as tracer:
        eventually(lambda: looked.nodes.call("b", shop.is_traced))
        looked.nodes.call("b", shop.buy, "x")
        assert "Buy" in tracer.satisfies(str.splitlines)[0]
        tracer.process.kill()
    eventually(lambda: not looked.nodes.call("b", shop.is_traced))
    assert looked.nodes.call("b", shop.buy, "x") == "sold"


def test_cli_16_an_expression_is_evaluated_and_logged(start):
    looked = start()
    name = f"{shop.__name__}.CACHE"
    found = looked.ask("eval", expression=f"sum({name}[key] for key in {name})", asker="me@host")
    assert (found["value"], found["raised"]) == ("5", None)
    assert f"me@host evaluates 'sum({name}" in looked.nodes.logs("b")
    found = looked.ask("eval", expression="colorsys.no_such_module_is_imported")
    assert found["raised"].startswith("NameError")
    assert "Traceback" in found["traceback"]


def test_cli_08_processes_that_end_meanwhile_are_no_error(start):
    looked = start(1)
    node = "a@127.0.0.1"
    churning = threading.Thread(target=looked.nodes.call, args=("a", shop.churn, 3.0))
    churning.start()
    while churning.is_alive():
        for question in ("processes", "node", "tree", "totals"):
            found = looked.ask(question, node, most=None, match="sleep")
            assert found["error"] is None
    churning.join()


def slices_of(look, node):
    """Return the steps of each slice of a look. The benchmark ``look`` has their times."""
    pauses, looker, sleep = [0], threading.get_ident(), process.sleep

    def pause(seconds):
        if threading.get_ident() == looker:
            pauses.append(work.steps)
        else:
            sleep(seconds)

    # Whether a look reads the counters depends on the time since the last one. Take the worst case.
    node.own(Sampling).expire(math.inf)
    with patch.object(process, "sleep", pause), counted() as work:
        look(node)
    return [end - start for start, end in pairwise([*pauses, work.steps])]


@pytest.mark.parametrize(
    "many",
    [
        8_000,
        pytest.param(20_000, marks=pytest.mark.full_run),
        pytest.param(100_000, marks=pytest.mark.long),
    ],
)
def test_cli_07_and_obet_01_a_look_at_many_processes_is_cheap_and_in_slices(many):
    with crowded(many) as node:
        for name, look in LOOKS.items():
            slices = slices_of(look, node)
            assert len(node.procs) > many
            assert sum(slices) < STEPS_OF_A_PROCESS * many, name
            assert max(slices) < STEPS_OF_A_SLICE, name
