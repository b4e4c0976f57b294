"""``otpy tasks`` counts tasks, shows them in detail, and changes many at once."""

import os
import re
import shlex
import shutil
from contextlib import closing

import pytest

from tests.helpers import programs
from tests.helpers.waiting import until
from tests.tools.looking import OTPY, rows
from tests.tools.mailing import Mailing
from tests.tools.manual_commands import PIPELINE, TASKS


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with closing(Mailing(tmp_path_factory.mktemp("mails"))) as shop:
        shop.start("a")
        yield shop


@pytest.fixture
def shop(node):
    yield node
    node.do("clear()")


@pytest.mark.parametrize("line", TASKS)
def test_each_command_of_the_manual_answers(shop, line):
    shop.do("mail('a')")
    later = shop.do("mail('bc', 1, 9000)")
    shop.do("await_statuses(failed=1, pending=2)")
    words = [later.pop() if x == "ID" else x for x in shlex.split(line, comments=True)[1:]]
    is_listing = words[1:] in ([], ["--counts"])
    assert "send_mail" in shop.look(*words, code=int(is_listing))


@pytest.mark.skipif(os.name != "posix" or not shutil.which("jq"), reason="needs sh and jq")
def test_the_pipeline_of_the_manual_discards_the_waiting_tasks_of_one_function(shop, tmp_path):
    shop.do("mail('abc', 2, 9000)")
    other = shop.do("call('a', 'start', 'charge', 9000)")
    command = tmp_path / "otpy"
    command.write_text(f'#!/bin/sh\nexec {shlex.join(OTPY)} "$@" --timeout 60\n')
    command.chmod(0o755)
    env = shop.environment | {"PATH": f"{tmp_path}{os.pathsep}{os.environ['PATH']}"}
    assert "Done for 6 of 6 tasks" in programs.run(["sh", "-c", PIPELINE], env=env).stdout
    assert [task["id"] for task in shop.json("tasks")["items"]] == other


def test_ids_can_follow_one_flag_or_several_and_precede_the_horde(shop):
    a, b, c, d = shop.do("mail('abcd')")
    shop.do("await_statuses(failed=4)")
    assert "Done for 3 of 3 tasks" in shop.look("tasks", "--discard", a, b, a, "--discard", c)
    expected = "Discarded send_mail of mail_shop.User d in users.\n"
    assert shop.look("tasks", "--discard", d, "users") == expected
    assert shop.do("statuses()") == {}


def test_all_failed_tasks_of_a_function_are_retried_once(shop):
    shop.do("mail(range(3), 20) and None")
    shop.do("mail([0], 1, 9000)")
    shop.do("call(0, 'start', 'charge')")
    shop.do("await_statuses(failed=61, pending=1)")
    shop.do("repair()")
    with shop.terminal("tasks", "--retry", "--function", "send_mail") as terminal:
        terminal.prints("50%  30 of 60 tasks", "Done for 60 of 60 tasks")
        assert terminal.wait() == 0
    shop.do("await_statuses(failed=1, pending=1)")
    assert shop.do("SENT.total()") == 60
    assert shop.json("tasks", "--function", "send_mail")["items"][0]["state"] == "scheduled"
    (task,) = shop.json("tasks", "--function", "send_mail")["items"]
    assert task["full_name"].endswith("mail_shop.send_mail")
    for name, count in {task["full_name"]: 1, "other.send_mail": 0}.items():
        assert len(shop.json("tasks", "--counts", "--function", name)["items"]) == count


def test_requests_are_grouped_by_name_and_retried_in_their_order(shop):
    shop.do("call('ann', 'pay', 'bob', 8)")
    shop.do("call('ann', 'pay', 'eve', 1)")
    shop.do("await_statuses(failed=9)")
    (row,) = rows(shop.look("tasks", "--counts", code=1))
    assert (row["FUNCTION"], row["FAILED"], row["WAITING"]) == ("User.deposit", "9", "0")
    shop.do("repair()")
    shop.look("tasks", "--retry", "--function", "User.deposit")
    shop.do("await_statuses()")
    assert shop.do("call('bob', 'notes')") == [*range(8)]


def test_one_error_does_not_hold_up_the_other_tasks(shop):
    a, b = shop.do("mail('xy')")
    shop.do("await_statuses(failed=2)")
    shop.do("break_key('x')")
    document = shop.json("tasks", "--discard", a, b, "typo", code=1)
    assert [task["id"] for task in document["items"]] == [b]
    assert {x["id"]: x["outcome"] for x in document["errors"]} == {"typo": "gone", a: "unconfirmed"}
    assert shop.do("statuses()") == {"failed": 1}


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ([], "either ids or --function"),
        (["7", "--function", "charge"], "either ids or --function"),
        (["--function", "typo"], "'typo' has no failed tasks"),
    ],
)
def test_an_unclear_choice_is_refused(node, words, message):
    assert message in node.look("tasks", "--discard", *words, code=2)


def test_a_task_is_shown_without_its_secret(shop):
    (id_,) = shop.do("mail(['ann'])")
    shop.do("await_statuses(failed=1)")
    text = shop.look("tasks", "--show", id_)
    assert "arguments: to='ann.0@example.com', token=***" in text
    assert "hunter2" not in text + shop.look("tasks", "--show", id_, "--json")
    assert re.search("last frames:.*mail_shop.py", text, re.DOTALL)


def test_fail_runs_on_error_and_refuses_a_running_task(shop):
    (running,) = shop.do("call('ann', 'start', 'linger')")
    (planned,) = shop.do("call('ann', 'start', 'linger', 9000)")
    shop.do("await_statuses(running=1, pending=1)")
    output, errors = shop.run("tasks", "--fail", running, planned, code=1)
    assert "Ended linger of mail_shop.User ann in users as failed" in output
    assert re.search(f"keeps the task {running}: .*running", errors)
    shop.do("await_statuses(running=1)")
    assert shop.do("call('ann', 'notes')") == ["TaskFailed"]
    shop.look("tasks", "--discard", running)


def test_fail_ends_the_stuck_tasks_of_a_function(shop):
    shop.do("call('ann', 'start_without_code')")
    shop.do("await_statuses(stuck=1)")
    # The command is refused if it meets one of the short attempts.
    until(lambda: shop.look("tasks", "--fail", "--function", "ship"), 30)
    shop.do("await_statuses()")
    assert shop.do("call('ann', 'notes')") == ["TaskFailed"]
