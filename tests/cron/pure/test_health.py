"""The health of an entry and the length of its runs, as the rows of the ledger give them."""

from datetime import timedelta

import pytest

from otpy.cron import Entry, SlotRow
from otpy.cron._entry import plan_entry
from otpy.cron._ledger import EntryRow
from otpy.cron._overview import described, seconds_of
from tests.cron.virtual import HOUR, at

NOON = at("2026-01-01T12:00:00")


def after(seconds):
    return None if seconds is None else NOON + timedelta(seconds=seconds)


def run(state, attempt=1, *, until=None, started=None, finished=None, reason=None):
    times = map(after, (until, started, finished))
    return SlotRow("job", "noon", NOON, state, attempt, "a", *times, reason)


def info(runs=(), schedule="@hourly", now=0.0, paused=False):
    """Describe an entry whose last slot was at noon."""
    row = EntryRow("job", "", NOON, paused, "")
    return described(plan_entry(Entry(schedule, name="job")), row, runs, after(now))


@pytest.mark.parametrize(
    ("latest_first", "health"),
    [
        ([], "new"),
        ([run("skipped", 0)], "new"),
        ([run("done"), run("failed")], "ok"),
        ([run("skipped", 0, reason="noon was still running"), run("done")], "ok"),
        ([run("claimed"), run("done")], "running"),
        ([run("claimed"), run("skipped", 0, reason="noon was still running")], "hanging"),
        ([run("failed"), run("done")], "failing"),
        ([run("interrupted")], "failing"),
        ([run("waiting", until=10)], "failing"),
        ([run("claimed", 2)], "failing"),
        ([run("claimed"), run("failed")], "failing"),
        ([run("waiting", 0, until=-60), run("done")], "ok"),
        ([run("waiting", 0, until=-61), run("done")], "late"),
    ],
)
def test_the_health_follows_from_the_latest_runs_unless_the_entry_is_paused(latest_first, health):
    assert info(latest_first).health == health
    paused = info(latest_first, paused=True)
    assert (paused.health, paused.next_run) == ("paused", None)


@pytest.mark.parametrize(("late", "health"), [(0, "new"), (60, "new"), (61, "late")])
def test_an_entry_is_late_a_minute_after_a_slot_that_no_node_has_seen(late, health):
    found = info(now=HOUR + late)
    assert (found.health, found.next_run) == (health, after(2 * HOUR))


def test_a_single_run_is_missed_only_if_it_was_left_out_and_not_made_up_for():
    assert info([run("skipped", 0)], NOON).health == "missed"
    assert info([run("waiting", 0)], NOON).health == "new"
    assert info([run("skipped", 0), run("done")], NOON).health == "ok"
    assert info([], after(10), now=HOUR).next_run == after(10)


@pytest.mark.parametrize(
    ("row", "seconds"),
    [
        (run("claimed", started=-5), 5),
        (run("done", started=-5, finished=-3), 2),
        (run("done", started=-5, finished=-9), 0),  # the clock was set back
        (run("waiting", started=-5), None),
        (run("skipped", started=-5, finished=-3), None),
        (run("interrupted", 0, finished=-3), None),
    ],
)
def test_only_an_attempt_that_runs_or_has_ended_has_a_length(row, seconds):
    assert seconds_of(row, NOON) == seconds
