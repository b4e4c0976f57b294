"""What the nodes are asked for open pages, and what the pages get."""

import gc
import re
import signal
import socket
import threading
import time
from contextlib import contextmanager, nullcontext

import pytest

from otpy._inspection.cluster import inspecting
from otpy._runtime._watch.vitals import Record
from otpy.observer import _pages as pages
from otpy.observer import _poller as poller_module
from otpy.observer._application import STATIC
from otpy.observer._event_texts import describe_event, news
from otpy.observer._headers import POLICY
from otpy.observer._poller import ClusterPoller
from otpy.observer._problems import list_problems
from otpy.testing import eventually
from tests.helpers.time_limits import within
from tests.observer import shop

EVERY = poller_module.POLL_INTERVAL


def test_obs_04_each_page_has_an_address_and_its_data(observer, two):
    for page in ("", *pages.PAGES):
        answer = observer.request(f"/{page}")
        assert answer.status == 200
        assert answer.headers["Content-Type"].startswith("text/html")
    for page in pages.PAGES:
        data = next(observer.stream(page))
        assert [one["node"] for one in data["nodes"]] == two.nodes
        assert data["allowed"] == []
    assert observer.request("/live/nothing").status == 404


def test_obs_04_the_pages_show_what_runs(observer, two):
    pid = two.call("a", shop.pid_of, "orders")
    first = observer.until(
        "cluster", lambda page: page["busiest"]["messages_per_second"] is not None
    )
    assert "CacheWarmer" in [one["name"] for one in first["page"]["leaders"]]
    names = next(observer.stream("names", match="Warmer"))["page"]["items"]
    assert [(one["name"], one["seen_by"]) for one in names] == [("CacheWarmer", two.nodes)]
    rows = next(observer.stream("processes", match="orders", node="a@127.0.0.1"))["page"]["items"]
    assert pid in [row["pid"] for row in rows]
    assert {row["node"] for row in rows} == {"a@127.0.0.1"}
    one = next(observer.stream("process", of=pid))["page"]["process"]
    assert "'left': 4" in one["state"]
    (job,) = next(observer.stream("cron"))["page"]["items"]
    assert (job["name"], job["schedule"], job["nodes"]) == ("report", "0 9 * * *", two.nodes)
    both = next(observer.stream("process", of="orders"))["page"]
    assert len(both["found"]) == 2
    assert both["process"] is None


def test_obs_04_a_branch_of_the_tree_opens_by_its_pid(observer, two):
    page = next(observer.stream("tree", node="b@127.0.0.1"))["page"]
    (top,) = page["items"]
    assert "tests.observer.shop.Orders" in [child["class"] for child in top["children"]]
    opened = next(observer.stream("tree", node="b@127.0.0.1", open=top["pid"]))["page"]
    assert len(opened["branches"][top["pid"]]) == len(shop.children())


@pytest.mark.always
def test_obs_05_problems_stand_on_top_with_a_link(observe, own):
    one = observe(own)
    one.enter()
    assert next(one.stream("cluster"))["page"]["heading"] == "All is well"
    own.kill("b")
    page = one.until("cluster", lambda page: page["amiss"])["page"]
    assert page["heading"] == "One item needs attention"
    (item,) = page["amiss"]
    assert item["about"] == "b"
    assert item["text"].startswith("has not answered for ")
    assert item["link"]["page"] == "events"


def test_obs_05_an_orderly_stop_is_no_alarm(observe, own):
    one = observe(own)
    one.enter()
    next(one.stream("cluster"))
    own.stop("b")

    def stopped(page):
        texts = [(item["calm"], item["text"][:18]) for item in page["amiss"]]
        return texts == [(True, "stopped gracefully")]  # at first it may still be stopping

    one.until("cluster", stopped)


def test_obs_05_a_node_that_hangs_may_lead():
    def row(node, silent_since, sees):
        return {"silent_since": silent_since, "node": node, "sees": sees, "state": "ready"} | {
            "warnings": []
        }

    name = {"name": "boss", "kind": "pg", "election": True, "holder": None, "conflict": False}
    silent = row("b@h", 1.0, ["a@h"])
    for sees, about in (["b@h"], ["b"]), ([], ["b", "boss"]):
        items = list_problems([row("a@h", None, sees), silent], [name], [], 2.0)
        assert [item["about"] for item in items] == about


def test_obs_05_everyday_events_hide_no_news():
    def ran(outcome):
        return {"event": "cron_ran", "node": "a@h", "at": 1.0, "data": {"outcome": outcome}}

    up = {"event": "node_up", "node": "a@h", "at": 2.0, "data": {"node": "b@h", "hidden": False}}
    assert list(news([up, ran("done"), ran("failed")])) == [up, ran("failed")]


@pytest.mark.parametrize(
    ("kind", "text", "counts"),
    [
        ("cron_job_failing", "the job sync has failed at least {} times in a row", [12]),
        ("cron_single_runs_failing", "{} single runs of the job sync have failed in a row", [12]),
        ("cron_ledger", "the ledger has failed {} times in a row", [3, 12]),
    ],
)
def test_a_failing_job_is_listed_once_with_its_highest_count(kind, text, counts):
    def row(node, count, error, seconds):
        problem = {"kind": kind, "subject": "sync", "level": "error", "seconds": seconds}
        problem["text"] = f"{text.format(count)}: {error} (for {seconds} s)"
        return {"node": node, "silent_since": None, "state": "ready", "warnings": [problem]}

    rows = [row("a@h", 3, "(OSError) refused", 50), row("b@h", 12, "(OSError) timed out", 40)]
    items = list_problems(rows, [], [], 0.0)
    assert [item["text"].split(": ")[1] for item in items] == [text.format(n) for n in counts]


def test_a_failing_job_is_in_the_news_once():
    def event(name, at, **data):
        return {"event": name, "node": "a@h", "at": at, "data": data}

    ran = event("cron_ran", 2.0, outcome="failed", reason="(OSError) refused")
    job, other = (event("process_crashed", 1.9, text=text) for text in ("refused", "'sku'"))
    assert list(news([ran, job, other, ran | {"at": 0.0}])) == [ran, other]


def test_a_connection_is_described_from_the_node_that_saw_it():
    for event, text in (("node_up", "b connected to c"), ("node_down", "b disconnected from c")):
        row = describe_event({"event": event, "node": "b@h", "at": 1.0, "data": {"node": "c@h"}})
        assert f"{row['about']} {row['text']}".replace("@h", "") == text


def test_obs_06_and_obet_12_one_look_serves_all_pages_and_none_is_taken_without(own, observe):
    one = observe(own)
    one.enter()
    own.call("a", shop.count_questions)
    streams = [one.stream("cluster") for _ in range(5)]
    for stream in streams:  # the first answers, without rates, and the second ones
        next(stream), next(stream)
    own.call("a", shop.questions)
    began = time.monotonic()
    for _ in range(2):
        for stream in streams:
            next(stream)
    rounds = (time.monotonic() - began) / EVERY + 1
    asked = own.call("a", shop.questions)
    assert asked.count("node") >= 1
    assert asked.count("node") <= rounds
    assert asked.count("processes") <= rounds
    for stream in streams:
        stream.close()
    assert eventually(lambda: shop.quiet(own, "a"))


def test_obs_07_ctrl_c_ends_it_though_pages_are_open(observe, two):
    one = observe(two)
    one.enter()
    streams = [one.stream(page) for page in ("cluster", "events", "processes")]
    for stream in streams:
        next(stream)
    with within(5):  # 0.4 s on an idle machine; uvicorn alone waits for ever
        one.process.send_signal(signal.SIGINT)
        assert one.process.wait(30) == 0
    assert "Traceback" not in one.ends()


def test_obs_07_it_ends_while_a_node_does_not_answer(observe, own):
    one = observe(own)
    one.enter()
    next(one.stream("cluster"))
    own.pause("b")
    stream = one.stream("processes", node="b@127.0.0.1")
    next(stream)
    with within(5):
        one.process.send_signal(signal.SIGINT)
        assert one.process.wait(30) == 0
    own.resume("b")


def test_obs_08_a_silent_node_keeps_its_figures_and_comes_back(observe, own):
    one = observe(own)
    one.enter()
    before = next(one.stream("cluster"))["page"]["rows"][1]
    assert before["silent_since"] is None
    own.pause("b")
    silent = one.until("cluster", lambda page: page["rows"][1]["silent_since"])["page"]["rows"]
    assert silent[1]["processes"] == before["processes"]
    assert silent[0]["silent_since"] is None
    own.resume("b")
    one.until("cluster", lambda page: page["rows"][1]["silent_since"] is None)


def test_obs_08_a_page_goes_on_after_a_restart_of_the_observer(observe, two):
    one = observe(two)
    one.enter()
    one.close()
    again = observe(two, port=one.port)
    assert again.link != one.link
    again.cookie = one.cookie
    assert next(again.stream("cluster"))["nodes"]


def test_obs_09_the_graphs_have_the_last_hour_of_the_nodes(observer):
    page = observer.until("cluster", lambda page: any(page["rows"][0]["memory_graph"]))["page"]
    assert max(filter(None, page["rows"][0]["memory_graph"])) > 1e6

    def record(at, busy):
        return list(Record(at, *(0,) * 4, busy, *(0,) * 6))

    now = 10_000.0
    graph = pages._graph(
        [record(now - 3590, 0.5), record(now - 1, 0.25)], "busy_ratio", now, 3600.0
    )
    assert graph == [0.5, *[None] * 118, 0.25]


@pytest.mark.parametrize("many", [10_000, pytest.param(100_000, marks=pytest.mark.full_run)])
def test_obs_10_a_node_with_many_processes_sends_a_hundred_rows(observe, own, many):
    one = observe(own)
    one.enter()
    count = own.call("a", shop.spawn_many, many, timeout=200)

    def of_both(page):  # on a starved machine, the large node can miss the deadline of a poll
        return page["processes"] > count and not page["failed"]

    page = one.until("processes", of_both, sort="name")["page"]
    assert len(page["items"]) == 100
    assert page["items"][0]["name"] == shop.MARKUP
    found = one.until("processes", of_both, match="leader")["page"]
    assert found["matching"] == len(found["items"]) == 2


def test_obs_11_and_obet_05_it_forgets_what_no_page_shows(two):
    poller = ClusterPoller(
        lambda: inspecting(cookie=two.cookie, directory=two.directory), kept_time=0.0
    )
    pids = [two.call("a", shop.spawn_one) for _ in range(30)]
    with poller:
        for pid in pids:
            assert pages.show(poller, "process", {"of": pid}, True)["page"]["process"]
        pages.show(poller, "cluster", {}, True)
        assert len(poller._asked) < 10
        assert poller._events
    assert not poller._asked
    assert not poller._events
    poller.close()


def test_an_answer_may_come_while_other_nodes_are_forgotten():
    class Rows(dict):
        def __contains__(self, name):
            poller._probes.pop(name, None)  # as the thread of a probe does
            return False

    poller = ClusterPoller(nullcontext)
    poller._rows, poller._probes = Rows(), dict.fromkeys("abc")
    poller._forget_others()
    assert not poller._probes


def test_obs_12_no_resource_comes_from_elsewhere(observer):
    files = {path.name: path.read_text() for path in STATIC.iterdir()}
    assert sum(map(len, files.values())) < 200_000
    for name, text in files.items():
        text = text.replace("http://www.w3.org/2000/svg", "")
        assert not re.search(r"https?:|innerHTML|url\(|@import", text), name
        answer = observer.request(f"/static/{name}")
        policy = answer.headers["Content-Security-Policy"]
        assert "default-src 'none'" in policy
    assert not [kind for kind, of in POLICY.items() if of not in ("'none'", "'self'")]


def test_a_taken_port_is_named_in_one_line(two, observe):
    with (
        socket.create_server(("127.0.0.1", 0)) as taken,
        pytest.raises(AssertionError, match=r"^otpy observer: .*in use"),
    ):
        observe(two, port=taken.getsockname()[1])


def test_looks_that_nobody_closes_leave_the_cluster_on_their_own_thread(two):
    left = []

    @contextmanager
    def look():
        with inspecting(cookie=two.cookie, directory=two.directory) as cluster:
            try:
                yield cluster
            finally:
                left.append(threading.current_thread().name)

    poller = ClusterPoller(look)
    assert poller.cluster.node.state == "running"
    poller.itself = poller  # as the routes of an application refer to it
    del poller
    gc.collect()
    assert eventually(lambda: left) == ["otpy-observer"]


def test_the_cron_page_lists_the_entries_of_nodes_that_cannot_read_their_runs(observe, own):
    for node in ("a", "b"):
        own.call(node, shop.fail_to_read_cron_runs)
    observer = observe(own)
    observer.enter()
    page = observer.until("cron", lambda page: page["items"])["page"]
    assert [(one["name"], one["health"]) for one in page["items"]] == [("report", "unknown")]
    assert {one["error"] for one in page["failed"]} == {"the ledger is away"}
