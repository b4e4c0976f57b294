"""Which slots run, wait or are left out, and in which order entries get their turn."""

from datetime import UTC, datetime, timedelta

import pytest

from otpy.cron._machines.backlog import Backlog
from otpy.cron._machines.slots import (
    MAX_NODE_DEATHS,
    MAX_ROWS,
    OpenSlot,
    Plan,
    Policy,
    Terms,
    decide,
    delay,
    plan_of,
)

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def ago(*seconds):
    return tuple(NOW - timedelta(seconds=one) for one in seconds)


@pytest.mark.parametrize(
    ("policy", "run"),
    [
        (Policy("skip", grace=20), [10]),
        (Policy("once", grace=20), [10]),
        (Policy("once", grace=5), [10]),
        (Policy("once", grace=5, max_lateness=9), []),
        (Policy("all", grace=20, max_runs=2), [30, 20, 10]),
        (Policy("all", grace=5, max_lateness=30), [30, 20, 10]),
    ],
)
def test_each_due_slot_is_run_or_left_out_by_the_policy(policy, run):
    due = ago(40, 30, 20, 10)
    assert plan_of(due, NOW, policy) == Plan(ago(*run), due[: 4 - len(run)], False)


@pytest.mark.parametrize("beyond", [0, 1])
def test_a_plan_says_whether_it_names_all_slots_that_it_leaves_out(beyond):
    due = ago(*range(MAX_ROWS + beyond, 0, -1))
    assert plan_of(due, NOW, Policy("skip", grace=0)) == Plan((), due[beyond:], bool(beyond))


def test_jitter_spreads_slots_over_its_whole_range():
    assert {int(delay(f"job {number}", NOW, 5.0)) for number in range(100)} == set(range(5))


def verdicts(*slots, room=1, **terms):
    """Return the verdict on each slot, given as its status and the names of its true fields."""
    rows = [
        OpenSlot("job", str(place), status, **dict.fromkeys(flags, True))
        for place, (status, *flags) in enumerate(map(str.split, slots))
    ]
    made = decide(rows, {"job": Terms(**terms)}, {"default": room} if room else {})
    return [" ".join(one.verdict for one in made if one.slot is row) for row in rows]


@pytest.mark.parametrize(
    ("overlap", "expected"),
    [
        ("skip", ["", "skip", "skip"]),
        ("queue", ["", "wait", "skip"]),
        ("allow", ["", "run", "wait"]),
    ],
)
def test_new_slots_beside_a_run_follow_the_option_overlap(overlap, expected):
    assert verdicts("running", "new", "new", overlap=overlap) == expected


def test_replace_ends_the_run_and_takes_the_place_of_a_waiting_slot():
    assert verdicts("running", "waiting", "new", overlap="replace") == ["replace", "skip", "wait"]
    assert verdicts("new", "new", overlap="replace", room=0) == ["skip", "wait"]


def test_a_kept_slot_is_not_left_out_and_keeps_no_other_out():
    assert verdicts("running", "new kept", "new kept") == ["", "wait", "wait"]
    assert verdicts("running kept", "waiting kept", "new") == ["", "", "wait"]


def test_nothing_is_decided_beside_a_silent_node_or_before_a_delay_ends():
    assert verdicts("silent", "new") == ["", ""]
    assert verdicts("delayed") == [""]


def test_an_overdue_slot_yields_to_fresh_ones():
    overdue = "waiting kept is_overdue"
    assert verdicts(overdue, "new") == ["run", "wait"]
    assert verdicts(overdue, "waiting", "new") == ["skip", "skip", "run"]
    assert verdicts(overdue, "waiting kept", "new", "new") == ["skip", "run", "skip", "wait"]
    assert verdicts("running", overdue) == ["", "skip"]
    assert verdicts("running kept", overdue) == verdicts("silent", overdue) == ["", ""]
    assert verdicts(f"{overdue} is_missed") == ["skip"]
    assert verdicts("running kept is_overdue", "new") == ["", "skip"]


def test_the_slot_of_a_dead_node_runs_again_only_if_that_was_promised_and_not_forever():
    assert verdicts("lapsed") == ["interrupt"]
    assert verdicts("lapsed", promise="at_least_once", is_removed=True) == ["interrupt"]
    terms = {"job": Terms("at_least_once", max_attempts=3)}
    for attempt, verdict in ((2 + MAX_NODE_DEATHS, "run"), (3 + MAX_NODE_DEATHS, "fail")):
        (made,) = decide([OpenSlot("job", "1", "lapsed", attempt)], terms, {"default": 1})
        assert made.verdict == verdict


@pytest.fixture
def backlog():
    made = Backlog({"a": Terms(), "b": Terms(overlap="allow"), "c": Terms()})
    for name in "abc":
        made.put(name, 10, now=10)
    return made


def test_entries_take_turns_as_far_as_their_queue_has_room(backlog):
    assert list(backlog.first({}, running="")) == []
    assert list(backlog.first({"default": 2}, running="")) == ["a", "b"]
    assert list(backlog.first({"default": 2}, running="ab")) == ["b", "c"]
    backlog.remove("a")
    for name in "ab":
        backlog.put(name, 10, now=10)
    assert backlog.names() == ["b", "c", "a"]


def test_a_delayed_entry_lines_up_when_its_latest_delay_ends(backlog):
    backlog.put("a", 20, now=10)
    backlog.put("a", 30, now=10)
    assert (backlog.next_ready(29), backlog.length("default"), len(backlog)) == (30, 2, 3)
    assert (backlog.next_ready(30), backlog.length("default"), len(backlog)) == (None, 3, 3)
