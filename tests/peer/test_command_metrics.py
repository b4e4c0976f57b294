"""Metrics and problems name a command by its program, because anybody may read the probe port."""

import re
from functools import partial

import pytest

from otpy import Backoff, Command, Global, dynamic_supervisor, election, process, supervisor
from otpy.testing import eventually

pytestmark = pytest.mark.usefixtures("forks")
SECRET = "hunter2"


def scraped(node):
    pytest.importorskip("prometheus_client")
    from otpy import metrics

    return metrics._page(node, "")[0].decode()


def restarts(node):
    found = re.findall(r'restarts_total\{child="(.*?)",supervisor="(.*?)"\} (\d+)', scraped(node))
    return {(supervisor, child): int(count) for child, supervisor, count in found}


def sleeper(number, **options):
    return supervisor.child_spec(
        (Command, ["/bin/sh", "-c", "exec sleep 600", f"-p{SECRET}{number}"]), **options
    )


def test_commands_of_one_program_keep_their_numbers(node):
    scraped(node)  # events count from now on
    children = [
        sleeper(1),
        sleeper(2, backoff=False),
        sleeper(3, id="backup"),
        sleeper(4, election=Global("chief")),
        election.once(Global("first"), partial(Command.run, ["true", SECRET])),
        (dynamic_supervisor.DynamicSupervisor, {"name": "jobs"}),
    ]
    top = supervisor.start_link(children, name="top")
    dynamic_supervisor.start_child("jobs", sleeper(5))
    (second,) = [one for one in supervisor.which_children(top) if one.id == children[1].id]
    process.exit(second.pid, "kill")
    expected = {
        ("top", "sh"): 0,
        ("top", "sh #2"): 1,
        ("top", "backup"): 0,
        ("top", "sh #3"): 0,
        ("election 'chief'", "sh #3"): 0,
        ("jobs", "sh"): 0,
    }
    eventually(lambda: restarts(node).items() >= expected.items(), 60)
    assert SECRET not in scraped(node)
    supervisor.stop(top)


def test_the_problem_of_a_failing_command_has_no_arguments(node):
    commands = (
        ["false", f"-p{SECRET}"],
        [f"/missing/mysqldump -p{SECRET} shop"],
        [f"PW={SECRET}", "pg_dump"],
        [f"PW=a/{SECRET} pg_dump", "shop"],
    )
    backoff = Backoff(0.01, 60, reset_after=60)
    children = [supervisor.child_spec((Command, one), backoff=backoff) for one in commands]
    top = supervisor.start_link(children, name="top")
    expected = {f"{name} of top" for name in ("false", "mysqldump", "Command", "Command #2")}
    eventually(lambda: {one["subject"] for one in node.problems.current()} >= expected, 60)
    assert SECRET not in scraped(node)
    supervisor.stop(top)
