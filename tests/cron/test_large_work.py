"""Large work is done in bounded steps, while other jobs go on."""
# ruff: noqa: F811 - fixtures

from datetime import timedelta

import pytest

from otpy.cron._ledger import MAX_STEP
from otpy.cron._pruning import MAX_ROWS
from tests.cron.distance import (  # noqa: F401 - pytest finds them here
    distance,
    longest_pause,
)
from tests.cron.virtual import DAY, MINUTE, Ran, World

pytestmark = pytest.mark.usefixtures("quiet_log")


def tenants(job, count):
    return [("40 0 0 * * *", job, {"name": f"tenant {number}"}) for number in range(count)]


@pytest.mark.parametrize("count", [2000, pytest.param(3000, marks=pytest.mark.full_run)])
def test_thousands_of_entries_that_are_due_at_once(distance, count):
    job, steady, world = Ran(), Ran(), World()
    world.start([*tenants(job, count), ("* * * * * *", steady, {"name": "steady"})])
    world.let_pass(35.0)
    assert len(job.runs) == len({run[1] for run in job.runs}) == count
    assert max(distance.trips) < 12
    assert max(distance.changes) < 4 * MAX_STEP
    assert longest_pause(steady) < 1.5


def test_a_transaction_that_runs_out_of_time_is_followed_by_a_smaller_one(distance):
    job, world = Ran(), World()
    distance.max_changes = 250
    world.start(tenants(job, 300))
    world.let_pass(30.0)
    assert len(job.runs) == 300


def backfill(world, slots, crontab, **options):
    world.start(crontab, **options)
    world.let_pass(2.0)
    until = world.now - timedelta(days=1)
    assert world.ask("backfill", "job", until - timedelta(minutes=slots), until) == slots


def test_a_slot_of_a_long_backfill_costs_no_more_than_one_of_a_short_one(distance):
    def cost(slots):
        job, world = Ran(), World()
        backfill(world, slots, [("* * * * *", job, {"name": "job"})], poll=DAY, claim_time=DAY)
        world.let_pass(0.5)
        distance.steps, before = 0, len(job.runs)
        world.let_pass(3.0)
        assert job.slots == sorted(job.slots)
        return distance.steps / (len(job.runs) - before)

    assert cost(10_000) < 1.5 * cost(200)
    assert max(distance.changes) <= MAX_STEP + 1  # the slots, and a counter


@pytest.mark.parametrize("overlap", ["skip", "allow"])
def test_a_backfill_takes_turns_with_the_other_slots_of_its_queue(overlap):
    job, steady, world = Ran(0.3), Ran(), World()
    crontab = [("* * * * *", job, {"name": "job", "overlap": overlap}), ("* * * * * *", steady)]
    backfill(world, 1000, crontab, queues={"default": 1})
    slot = world.ask("run_now", "job")
    world.let_pass(35.0)
    assert len(steady.runs) >= 36
    assert {slot, "01-01T00:01:00Z"} <= {*job.slots}
    assert len(job.runs) > 100


def test_a_backfill_whose_slots_fail_runs_each_attempt():
    world, attempts = World(), []

    def job(slot):
        attempts.append(slot.attempt)
        assert slot.attempt == 2

    crontab = [("* * * * *", job, {"name": "job", "max_attempts": 2, "backoff": 5.0})]
    backfill(world, 40, crontab, poll=DAY, claim_time=DAY)
    world.let_pass(10.0)
    assert attempts == [1] * 40 + [2] * 40


@pytest.mark.parametrize("max_changes", [float("inf"), 800])
def test_many_old_rows_are_removed_in_steps(distance, max_changes):
    steady, world = Ran(), World()
    old = """
        WITH RECURSIVE old(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM old WHERE n < ?)
        INSERT INTO otpy_cron_slot (name, slot, state, attempt, kept, finished)
        SELECT 'gone', n, 'done', 1, 0, n FROM old"""

    def fill():
        world.ledger.open()
        with world.ledger.transaction() as made:
            made.change(old, 40_000 if max_changes > MAX_ROWS else 3000)

    world.sim.run(fill)
    distance.changes, distance.max_changes = [], max_changes
    world.start([("* * * * * *", steady)])
    world.let_pass(MINUTE)
    assert [row.name for row in world.rows().values()].count("gone") == 1
    assert max(distance.changes) <= MAX_ROWS
    assert longest_pause(steady) < 1.5
