"""Decisions about several crontabs in one ledger."""

import pytest

from otpy.cron._machines.deploy import MEMORY, Crontab, in_force, removed, renamed, renamed_beside

STOPPED = 10 * MEMORY  # when a node last ran the old crontab


def test_the_newest_running_crontab_sets_the_schedule_of_an_entry():
    own, second, third = (Crontab({"a": f"{n} * * * *", "b": "@daily"}, n, 9) for n in (1, 2, 3))
    assert in_force(own, [third, own, second]) == {"a": "3 * * * *"}
    assert in_force(third, [own, second, Crontab(own.schedules, 3, 9)]) == {}


@pytest.mark.parametrize(
    ("names", "jobs", "arrived", "seen", "gone"),
    [
        pytest.param("a", "", 0, 0.6, ["b"], id="a successor"),
        pytest.param("", "", 0, 0.6, ["a", "b"], id="an empty successor"),
        pytest.param("x", "j", 0, 0.6, ["a", "b"], id="a job in common"),
        pytest.param("x", "", 0, 0.6, [], id="another application"),
        pytest.param("", "k", 0, 0.6, [], id="another application with jobs only"),
        pytest.param("a", "", 0, 0.5, [], id="a successor that did not last"),
        pytest.param("a", "", -1, 0.6, [], id="a crontab that ran beside it for long"),
    ],
)
def test_only_a_lasting_successor_removes_entries(names, jobs, arrived, seen, gone):
    old = Crontab(dict.fromkeys("ab", "@daily"), 0, STOPPED, frozenset("j"))
    times = STOPPED + arrived * MEMORY, STOPPED + seen * MEMORY
    assert removed(old, [Crontab(dict.fromkeys(names, "@daily"), *times, frozenset(jobs))]) == gone


@pytest.mark.parametrize(
    ("name", "schedule", "is_renamed"),
    [
        ("tasks:bill", "@hourly", True),
        ("bill", "@hourly", True),
        ("jobs:charge", "@daily", True),
        ("jobs:charge", "@hourly", False),
        ("tasks:charge", "@daily", False),
    ],
)
def test_a_renamed_entry_keeps_its_function_or_its_module_and_schedule(name, schedule, is_renamed):
    own = Crontab({name: schedule}, 2, 2)
    found = renamed(own.schedules, own, {"jobs:bill": "@daily"}, [])
    assert found == ({name: "jobs:bill"} if is_renamed else {})


def test_only_the_later_of_two_running_releases_has_renamed_an_entry():
    old, new = Crontab({"bill": "@daily"}, 1, 9), Crontab({"charge": "@daily"}, 2, 9)
    assert renamed_beside(new, [old, new]) == {"charge": "bill"}
    assert renamed_beside(old, [old, new]) == {}
    assert renamed_beside(new, [Crontab({"bill": "@daily", "mail": "@hourly"}, 1, 9)]) == {}
