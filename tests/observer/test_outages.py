"""No page states as a fact what it could not ask, and an old pid reaches no new process."""

import signal
from contextlib import closing

import pytest

from otpy import horde
from otpy.observer._pages import PAGES
from otpy.testing import eventually
from tests.observer import depot, shop
from tests.observer.person import Operator

NOTHING_FOUND = "None was found, but some answers are missing."


@pytest.fixture
def page(tmp_path):
    with closing(Operator(tmp_path)) as made:
        yield made
        assert not made.exceptions


def test_a_pid_from_before_a_restart_reaches_no_new_process(page, observe, cluster):
    nodes = cluster(2, modules=[depot])
    nodes.call("b", shop.spawn_many, 500)  # the new node must not be past the pid at its start
    nodes.start("b", depot.workers("packer"))
    crashed = nodes.call("b", shop.pid_of, "packer")
    nodes.call("b", shop.crash, "packer")
    pid = eventually(lambda: (now := nodes.call("b", shop.pid_of, "packer")) != crashed and now)
    observer = observe(nodes, "--allow", "stop,trace", via=[nodes.name("a")])  # b changes its port
    observer.enter()
    page.enter(observer)
    with closing(observer.stream("events")) as other_tab:  # so the observer keeps the old events
        next(other_tab)
        page.visit("process", of=f"b.{pid.rpartition('.')[2]}")
        page.click("Kill…")
        bookmark = page.run("location.href")
        nodes.restart("b")
        successors = nodes.call("b", depot.spawn_up_to, pid)
        page.wait_text("b has restarted, so this process has ended")
        page.click("Kill it", "dialog")
        page.wait_text("It was not done: its node has restarted")
        assert nodes.call("b", depot.are_alive, successors)

        page.visit("events", event="process_crashed")
        page.click("packer", "main .events")
        for text in ("b has restarted", "ValueError: no price"):
            page.wait_text(text)
        assert "Stop…" not in page.text()
    page.open(bookmark)
    page.wait(f"location.href === {bookmark!r} && document.body.innerText.includes('restarted')")
    trace = observer.request(f"/live/trace?of={pid}&{bookmark.partition('&')[2]}")
    assert b"its node has restarted" in trace.read()


def test_the_pages_while_one_node_and_then_none_answers(page, observe, cluster, tmp_path):
    nodes = cluster(2, modules=[depot])
    store = horde.child_spec(name="users", store=f"sqlite:///{tmp_path}/depot.db")
    for name in "ab":  # so a has the name
        nodes.start(name, [(shop.Leader, "report"), *depot.workers("packer")])
    nodes.start("b", [store])
    id_ = nodes.call("b", depot.order, "ann", "charge")
    page.enter(observe(nodes))
    nodes.kill("a")
    page.wait_text("report was taken over by b.")
    page.wait_text("has not answered for")
    page.click("a", "main table")
    page.wait_text("The processes are not known.")
    assert "a does not answer." in page.text()
    assert "packer" not in page.text()
    page.visit("tree", node=nodes.name("a"))
    assert "The tree of a is not known" in page.text()
    for name in ("names", "events", "cron", "tasks", "process"):
        page.visit(name, match="missing", of="missing" * (name == "process"))
        assert "a does not answer." in page.text(), name
        page.wait_text(NOTHING_FOUND)

    nodes.stop("b")
    page.wait_heading("No node answers")
    subjects = [("process", {"of": "ann"}), ("tasks", {"of": id_}), ("cron", {"of": "prices"})]
    for name, query in [*((name, {}) for name in PAGES), *subjects]:
        page.visit(name, **query)
        page.wait_heading("No node answers")
        assert page.text(".live") == "✕ no node answers"


def test_a_search_shows_no_earlier_key_while_the_observer_is_down(page, observe, cluster):
    nodes = cluster(1, modules=[depot])
    nodes.start_all(depot.workers("packer", "weigher"))
    observer = observe(nodes)
    page.enter(observer)
    page.search("packer")
    page.wait_text("the state of packer")
    observer.process.send_signal(signal.SIGINT)
    page.wait_text("✕ old since")
    observer.process.wait(30)
    page.search("weigher")
    page.wait_text("The observer has not answered")
    assert "packer" not in page.text()


def test_failed_tasks_on_postgres_and_an_outage_of_it(page, observe, cluster, own_server):
    postgres = own_server("postgres")
    nodes = cluster(2, modules=[depot])
    store = horde.child_spec(name="users", store=postgres.url())
    nodes.start("a", [store])
    id_ = nodes.call("a", depot.order, "ann", "charge")
    page.enter(observe(nodes, "--allow", "tasks"))
    page.wait_text("users has a problem on a")
    nodes.start("b", [store])
    page.wait_text("users has a problem on b")
    assert page.text(".events").count("users has a problem") == 1
    assert page.text(".look").count("keeps a task that has failed") == 1
    assert page.text(".look a") == "Tasks"
    page.click("users", "main .events")
    page.click("charge", "main .ticked")
    page.wait_text(id_)
    page.wait_text("the bank is slow")

    postgres.kill()
    page.wait_heading("The task cannot be read")
    page.search("bob")
    page.wait_text(NOTHING_FOUND)
    assert "Stored keys may be missing" in page.text()
