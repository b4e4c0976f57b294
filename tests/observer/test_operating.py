"""An action hits only what the operator sees and means, and the pages keep what they need."""

from contextlib import closing
from functools import partial

import pytest

from otpy.testing import Cluster, eventually
from tests.observer import depot, shop
from tests.observer.person import Operator
from tests.observer.running import Running
from tests.tools import mail_shop

IS_OPEN = "document.querySelector('dialog').open"
FILTER = "document.querySelector('.filter').value"
DISCARD_ALL = "document.querySelector('[aria-label^=Discard][aria-label$=send_mail]')"
TASKS_OF_EVE = "document.querySelectorAll('[aria-label^=Select][aria-label$=\" of eve\"]').length"
FOCUSED = "document.activeElement.innerText"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory, otpy_fork_server):
    folder = tmp_path_factory.mktemp("depot")
    with Cluster(2, modules=[depot], folder=folder, forks=otpy_fork_server) as made:
        made.start_all(depot.children(f"sqlite:///{folder}/depot.db"), max_restarts=100)
        yield made


@pytest.fixture(scope="module")
def browser(nodes, tmp_path_factory):
    folder = tmp_path_factory.mktemp("operator")
    with (
        Running(nodes, folder, "--allow", "stop,trace,cron,tasks") as observer,
        closing(Operator(folder)) as made,
    ):
        made.enter(observer)
        yield made


@pytest.fixture
def page(browser):
    yield browser
    assert not browser.exceptions


@pytest.fixture
def call(nodes):
    return partial(nodes.call, "b")


def open_worker(page, call, name):
    pid = eventually(lambda: call(shop.pid_of, name))
    page.visit("process", of=pid)
    page.wait_text(f"the state of {name}")
    page.wait("location.search.includes('incarnation')")
    return pid


# Filters and selections.


@pytest.mark.parametrize("name", ["Tasks", "Processes", "Events", "Names", "Cron"])
def test_a_filter_that_shows_is_applied(page, call, name):
    call(depot.order, "filtered", "charge")
    page.visit(name.lower())
    page.type(".filter", "nothing like it")
    page.click(name, "nav")
    assert page.run(f"[{FILTER}, location.search]") == ["", ""]
    page.run("history.back()")
    page.wait(f"{FILTER} === 'nothing like it'")
    page.wait("!document.querySelector('main :is(a.pid, .events, .runs, .ticked)')")


def test_a_kind_of_event_that_shows_is_applied(page):
    page.visit("events")
    select = "document.querySelector('main select')"
    for kind in ("node_up", ""):
        page.run(f"{select}.value = '{kind}'; {select}.dispatchEvent(new Event('change'))")
    page.visit("events", event="node_up")
    assert page.run(f"{select}.value") == "node_up"


def test_no_task_can_be_chosen_until_the_list_fits_its_filter(page, call):
    call(mail_shop.mail, ["ann", "bob"], 2)
    page.visit("tasks", function="send_mail", match="an")
    page.wait_text("Select all")
    page.run("document.querySelector('label.ticked').click()")
    enabled = page.run(
        "{ const field = document.querySelector('.filter'); field.value = 'bob';"
        " field.dispatchEvent(new Event('input')); }"
        " document.querySelectorAll('main :is(.act, [type=checkbox]):enabled, :checked').length"
    )
    assert enabled == 0
    page.wait("!document.querySelector('label.ticked input').disabled")
    page.wait_text("Select all 2")
    page.run("document.querySelector('label.ticked').click()")
    page.confirm("Discard…", "2 tasks were discarded.")
    page.visit("tasks", function="send_mail", match="ann")
    page.wait_text("Select all 2")


def test_tasks_that_fail_while_the_dialog_is_open_are_not_discarded(page, call):
    call(mail_shop.mail, ["eve"])
    page.visit("tasks", function="send_mail")
    page.wait(f"{TASKS_OF_EVE} === 1")
    page.run(f"{DISCARD_ALL}.click()")
    page.wait(IS_OPEN)
    call(mail_shop.mail, ["eve"], 5)
    page.wait(f"{TASKS_OF_EVE} === 6")
    page.click("Discard", "dialog")
    page.wait_text("It was not done: more tasks have failed meanwhile")


def test_a_filter_leaves_no_button_for_the_tasks_that_it_hides(page, call):
    call(mail_shop.mail, ["kim"])
    page.visit("tasks", function="send_mail", match="kim")
    page.wait_text("Select all 1")
    assert page.run(f"{DISCARD_ALL} === null")


def test_a_short_key_does_not_select_a_task_by_its_id(page, call):
    id_ = call(depot.order, "chosen by id", "charge")
    page.visit("tasks", match=id_[:8])
    page.wait_text("chosen by id")
    key = id_[6:13]
    call(depot.order, key, "charge")
    page.visit("tasks", match=key)
    page.wait_text("Select all 1")
    assert "chosen by id" not in page.text("main")


# Keys.


@pytest.mark.parametrize("kind", ["name", "pid"])
def test_a_key_is_not_taken_for_a_process(page, call, kind):
    key = "report" if kind == "name" else f"b.{call(shop.pid_of, 'packer').rpartition('.')[2]}"
    id_ = call(depot.order, key, "charge")
    page.visit("process", of=key)
    page.wait_text(f"2 processes fit {key}")
    assert "↓" not in page.text("thead")
    page.visit("tasks", match=id_)
    page.wait_text("Select all 1")
    call(depot.rest, key)
    page.click(key, "main table")
    page.wait_text(f"the cart of {key}")
    assert "Stop…" not in page.text()
    page.search(key)
    for text in ("Traps exits", f"the cart of {key}"):
        page.wait_text(text)


# Stops.


def test_a_stop_that_is_queued_says_so(page, call):
    pid = open_worker(page, call, "labeller")
    call(depot.begin_work, "labeller")
    page.confirm("Stop…", "The stop is queued. The process stops when its callback returns")
    assert call(shop.pid_of, "labeller") == pid
    call(depot.end_work)
    page.wait_text("It has ended.")


def test_a_stop_that_ends_the_tree_warns_first(page, nodes, call):
    def warns(button="Stop…"):
        page.click(button)
        page.wait(IS_OPEN)
        text = page.text("dialog")
        page.click("Cancel", "dialog")
        assert ("This can end the node b." in text) != ("may start it again" in text)
        return "This can end" in text

    page.visit("tree", node=nodes.name("b"))
    page.click("b.", "main .tree")
    assert warns()
    assert warns("Kill…")
    open_worker(page, call, "packer")
    assert not warns()
    nodes.start("b", depot.workers("fragile"), max_restarts=0)
    open_worker(page, call, "fragile")
    assert warns()


# Dialogs, the focus and the scroll position.


def test_a_dialog_begins_on_cancel_and_ends_with_its_page(page, call):
    pid = call(shop.pid_of, "packer")
    page.visit("names")
    page.search(pid)
    page.click("Kill…")
    page.wait(IS_OPEN)
    assert page.run(FOCUSED) == "Cancel"
    page.run("history.back()")
    page.wait_heading("Names")
    assert not page.run(IS_OPEN)


def test_a_second_click_neither_confirms_nor_hides_the_result(page, call):
    pid = open_worker(page, call, "weigher")
    page.click("Stop…")
    page.click("Stop it", "dialog", count=2)
    assert page.text("dialog [role=status]") == ""
    place = page.click("Stop it", "dialog")
    page.click_at(place, count=2)
    page.wait_text("Done.")
    page.click_at(place)
    assert page.run(IS_OPEN)
    assert page.text("dialog [role=status]") == "Done."
    assert call(shop.pid_of, "weigher") != pid


def test_back_returns_to_the_scroll_position(page, call):
    call(depot.cause_events, 100)
    page.visit("events")
    page.run("scrollTo(0, 900); document.querySelector('nav a[href=names]').click()")
    page.wait_heading("Names")
    page.run("history.back()")
    page.wait_heading("Events")
    assert page.run("scrollY") == 900


# Crashes.


@pytest.mark.parametrize("by_name", [False, True])
def test_a_trace_keeps_the_focus_and_outlasts_the_crash(page, nodes, call, by_name):
    name = f"traced_{by_name}"
    nodes.start("b", depot.workers(name))
    pid = open_worker(page, call, name)
    if by_name:
        page.visit("process", of=name)
    page.click("Trace…")
    page.click("Trace it", "dialog")
    page.wait(f"{FOCUSED} === 'Stop the trace'")
    eventually(lambda: call(shop.is_traced, name))
    call(shop.crash, name)
    page.wait_text("Why it was restarted" if by_name else "Caused by KeyError: 'sku'")
    page.wait_text("ended with the process: ")
    assert f"Trace of b.{pid.rpartition('.')[2]}" in page.text()
    assert "cast   'crash'" in page.text()


def test_a_restarted_sibling_names_the_cause(page, call):
    pid = call(shop.pid_of, "sorter")
    call(shop.crash, "feeder")
    eventually(lambda: call(shop.pid_of, "sorter") not in (pid, None))
    open_worker(page, call, "sorter")
    page.wait_text("its sibling feeder ended (rest_for_one)")


def test_the_filter_finds_every_event_that_a_node_remembers(page, nodes, call):
    nodes.start("b", depot.workers("forgotten"))
    page.visit("events", match="forgotten", event="process_crashed")
    call(shop.crash, "forgotten")
    page.wait_text("forgotten crashed on b")
    for _ in range(3):  # more than the observer keeps
        call(depot.cause_events, 900)
        page.run("window.before = document.querySelector('.live').innerText")
        page.wait("document.querySelector('.live').innerText !== before")
    assert "caused by KeyError: 'sku'" in page.text()
    page.visit("events", match="forgotten", event="process_crashed")
    page.wait_text("forgotten crashed on b")


# Tasks and cron.


def test_a_task_that_is_being_retried_has_frames_and_buttons(page, call):
    id_ = call(depot.order, "parcel", "book_courier")
    page.visit("tasks", of=id_)
    for text in ("An attempt has failed, and the next one is planned.", "in book_courier"):
        page.wait_text(text)
    page.confirm("Discard…", "1 task was discarded.")
    page.wait_heading("The task was discarded")
    page.run("location.reload()")
    page.wait_heading("The task has ended")


def test_a_task_without_buttons_says_why(page, call):
    (id_,) = call(mail_shop.mail, ["joe"], 1, 9000)
    page.visit("tasks", of=id_)
    page.wait_text("Not due yet. You can retry or discard a task here after an attempt has failed")


def test_a_paused_job_has_not_recovered(page):
    page.visit("events", match="prices", event="problem_began")
    page.click("prices", "main .events")
    page.confirm("Pause…", "Done.")
    page.visit("events", match="prices", event="problem_ended")
    page.wait_text("the job prices is paused")
    assert "recovered" not in page.text()
