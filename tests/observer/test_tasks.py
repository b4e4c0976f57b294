"""The page of tasks counts and shows saved tasks, and retries or discards them."""

import json
import time
from contextlib import closing
from functools import partial

import pytest

from otpy import horde
from otpy.horde._routing.key_values import identity
from otpy.horde._storage._machines.books import Books, Task
from otpy.horde._storage.row_body import Body, packed
from otpy.horde._storage.row_names import renamed
from otpy.horde._storage.table import LAST_TIME, StateRow, Write, table_at
from tests.helpers.waiting import until
from tests.tools import mail_shop

TEXT = "document.body.innerText"


@pytest.fixture
def nodes(cluster, tmp_path):
    made = cluster(1, modules=[__name__])
    made.start_all([horde.child_spec(name="users", store=f"sqlite:///{tmp_path}/users.db")])
    return made


def await_statuses(nodes, **expected):
    until(lambda: nodes.call("a", mail_shop.statuses) == expected, 50)


def confirm(page, button, result):
    page.click(button, "main")
    page.click(button[:5], "dialog")
    page.wait_text(result)
    page.click("Close", "dialog")


def test_an_operator_clears_up_after_an_outage(page, observe, nodes, tmp_path):
    call = partial(nodes.call, "a")
    call(mail_shop.mail, ["ann", "bob", "eve"], 2)
    call(mail_shop.mail, ["ann"], 3, 9000)
    call(mail_shop.call, "ann", "start", "linger")
    await_statuses(nodes, failed=6, pending=3, running=1)
    page.look(1280, 720)
    page.open(observe(nodes, "--allow", "tasks").link)
    page.click("Tasks", "nav")
    page.wait_text("the <b>provider</b> does not answer")
    cells = page.run("[...document.querySelector('tbody tr').cells].map((x) => x.innerText)")
    assert cells[:7] == ["send_mail in users", "6", "0", "0", "0", "0", "3"]
    for width in (390, 1024, 1280):
        page.look(width, 720)
        page.picture(tmp_path / f"tasks-{width}.png")
        boxes = "[...document.querySelectorAll('html, .scroll')]"
        assert page.run(f"{boxes}.every((one) => one.scrollWidth <= one.clientWidth)")

    page.run("document.querySelector('.filter').focus()")
    page.send("Input.insertText", text="bob")
    page.wait_text("Select all 2")
    page.run("document.querySelector('label.ticked').click()")
    confirm(page, "Discard…", "2 tasks were discarded.")
    await_statuses(nodes, failed=4, pending=3, running=1)
    page.wait_text("No such task was found")

    page.click("Tasks", "nav")
    page.wait_text("Select all 4")
    page.click("send_mail", "main")
    page.wait_text("@example.com'\ntoken=***")
    page.picture(tmp_path / "task.png")
    details = page.run(TEXT)
    call(mail_shop.repair)
    confirm(page, "Retry…", "1 task was retried.")
    page.wait_text("The task has succeeded")

    page.click("All tasks")
    confirm(page, "Retry all…", "3 tasks were retried.")
    await_statuses(nodes, pending=3, running=1)
    assert not page.exceptions
    assert "hunter2" not in details
    assert "mail_shop.py" in details.partition("Last frames")[2]


def test_a_task_links_to_a_stopped_key_whose_password_is_hidden(page, observe, nodes):
    key = "https://ann:s3cret@shop.test"
    nodes.call("a", mail_shop.mail, [key])
    await_statuses(nodes, failed=1)
    nodes.call("a", horde.stop, "users", (mail_shop.User, key))
    page.open(observe(nodes).link)
    page.click("Tasks", "nav")
    page.click("https://ann:***@shop.test", "main")
    page.wait_text("stored in the horde users")
    assert "s3cret" not in page.run(f"{TEXT} + location.href")


def test_an_action_needs_its_permission_and_a_task_that_is_still_troubled(observe, nodes):
    (failed,) = nodes.call("a", mail_shop.mail, ["ann"])
    (planned,) = nodes.call("a", mail_shop.mail, ["ann"], 1, 9000)
    await_statuses(nodes, failed=1, pending=1)
    reader = observe(nodes, "--allow", "cron,stop")
    reader.enter()
    assert reader.act("tasks", how="discard", ids=failed)[0] == 403
    operator = observe(nodes, "--allow", "tasks")
    operator.enter()
    for order in ({"how": "drop", "ids": failed}, {"how": "discard"}):
        assert not json.loads(operator.act("tasks", **order)[1])["done"]
    assert "for 1 of 2" in operator.act("tasks", how="discard", ids=f"{failed} {planned}")[1]
    await_statuses(nodes, pending=1)


def write_backlog(url):
    """Store due tasks that cannot begin, because no node has the class of their keys."""
    now = time.time()
    kinds = [("send_mail", None, 0)] * 11 + [("send_mail", now - 60, 0)] * 11
    with closing(table_at(url, "users")) as table:
        for key, (name, at, unfinished) in enumerate([*kinds, ("charge", now + 9000, 1)]):
            ids = [f"{key}-{n}" for n in range(100)]
            tasks = {x: Task(x, name, b"", None, None, at, unfinished=unfinished) for x in ids}
            row = StateRow(packed(Body(b"", None, Books(tasks))), "1", at or LAST_TIME, 0)
            child = mail_shop.User, key
            missing = renamed(identity(child), "former:User")
            assert table.write([Write(missing, child, None, row, at is None)]) == [True]


def test_a_backlog_is_counted_in_part_and_hides_no_running_task(page, observe, nodes, tmp_path):
    nodes.call("a", write_backlog, f"sqlite:///{tmp_path}/users.db")
    observer = observe(nodes)
    observer.enter()
    mails, charges = next(observer.stream("tasks"))["page"]["counts"]
    assert (mails["failed"], mails["waiting"], charges["running"]) == (1000, 1000, 100)
    page.look(1280, 720, "dark")
    page.open(observer.link)
    page.click("Tasks", "nav")
    page.wait_text("100 of at least 1,000 tasks")
    assert not page.run("document.querySelectorAll('main .act, main [type=checkbox]').length")
    page.click("at least 100")
    page.wait_text("Running tasks of charge")
    page.click("charge", "main")
    page.wait_text("<hidden>")
