"""The pages show the children of a horde with their keys."""

from contextlib import suppress
from datetime import UTC, datetime
from unittest import mock

from tenacity import stop_after_attempt

from otpy import GenServer, MaybeHandled, Reply, horde
from otpy.horde._storage import admission


class Room(GenServer, green=True):
    def handle_call(self, request, from_, state):
        return Reply(None)


def test_the_tree_and_the_processes_show_keys(page, observe, cluster):
    nodes = cluster(1, modules=[__name__])
    nodes.start_all([horde.child_spec(name="rooms")])
    nodes.call("a", horde.call, "rooms", (Room, "garden"), None)
    page.look()
    page.open(observe(nodes).link)
    page.wait_text("Busiest processes")
    page.click("Tree", "nav")
    page.wait_text("Room garden")
    page.click("Processes", "nav")
    page.wait("[...document.querySelectorAll('table b')].some((b) => b.innerText === 'garden')")


class Trial(GenServer, green=True):
    def handle_call(self, plan, from_, state):
        horde.set_alarm(datetime(2077, 6, 15, 12, tzinfo=UTC))
        return Reply(None, {"plan": plan.lower(), "token": "hunter2"})

    def handle_alarm(self, state):
        pass


def fill():
    horde.call("trials", (Trial, 7), "running")
    with mock.patch.object(admission, "twins_of", return_value=()):  # as otpy 0.9 has saved it
        horde.call("trials", (Trial, "7"), "<b>idle</b>")
    horde.stop("trials", (Trial, "7"))
    for _ in range(4):
        with suppress(MaybeHandled):
            horde.call("trials", (Trial, "crashes"), None)


def search(page, text):
    page.press("/")
    page.send("Input.insertText", text=text)
    page.press("Enter", "\r")


def test_the_search_shows_stored_keys(page, observe, cluster, tmp_path):
    nodes = cluster(2, modules=[__name__])
    nodes.start_all([horde.child_spec(name="trials", store=f"sqlite:///{tmp_path}/keys.db")])
    nodes.call("a", fill)
    page.look()
    page.open(observe(nodes).link)
    page.wait_text("Four processes crashed on")
    assert "All is well" not in page.run("document.body.innerText")
    search(page, "'7'")
    page.wait_text("{'plan': '<b>idle</b>', 'token': '***'}")
    for text in ("stored in the horde trials", "/06/2077", "Failures of the alarm", "Last save"):
        assert page.run("document.body.innerText").count(text) == 1
    search(page, "7")
    for text in ("'plan': 'running'", "In the store", "<b>idle</b>"):
        page.wait_text(text)
    assert page.run("document.body.innerText").count("/06/2077") == 2
    page.picture(tmp_path / "stored.png")
    search(page, "8")
    page.wait_text("There is no such process or key")


@horde.task_options(stop=stop_after_attempt(1))
def charge(card):
    raise ConnectionError("the <b>bank</b> does not answer")


class Order(GenServer, green=True):
    def handle_call(self, timers, from_, state):
        for _ in range(timers):
            horde.start_task(charge, "visa", after=9000)
        return Reply(horde.start_task(charge, "visa"))


def test_a_key_shows_its_tasks(page, observe, cluster, tmp_path):
    nodes = cluster(1, modules=[__name__])
    nodes.start_all([horde.child_spec(name="orders", store=f"sqlite:///{tmp_path}/keys.db")])
    id_ = nodes.call("a", horde.call, "orders", (Order, "ann"), 21)
    page.look()
    page.open(observe(nodes).link)
    page.wait_text("Busiest processes")
    search(page, "ann")
    for text in (id_, "the <b>bank</b> does not answer", "pending", "20 of 22", "otpy tasks"):
        page.wait_text(text)
    assert "visa" not in page.run("document.body.innerText")
    page.picture(tmp_path / "tasks.png")
