"""Large work is done in bounded steps, while other jobs go on."""

from contextlib import contextmanager
from datetime import timedelta
from itertools import pairwise

import pytest

from otpy import process
from otpy.cron import MemoryLedger
from otpy.cron.ledger import MAX_STEP
from otpy.cron.pruning import MAX_ROWS
from otpy.cron.sqlite import SqliteTransaction
from otpy.terms.errors import StoreError
from tests.cron.virtual import DAY, MINUTE, Ran, World

pytestmark = pytest.mark.usefixtures("quiet_log")
ROUND_TRIP = 0.02


class Distance:
    """Makes each query of the ledger take time, and counts the work of each transaction."""

    def __init__(self, monkeypatch):
        self.trips, self.changes = [], []
        self.steps = 0  # of SQLite's virtual machine, in hundreds
        self.max_changes = float("inf")  # beyond which a transaction runs out of time
        transaction = MemoryLedger.transaction

        def count_steps():
            self.steps += 1

        @contextmanager
        def counted(database, exclusive=True):
            with transaction(database, exclusive) as made:
                self.trips.append(0)
                before = made.connection.total_changes
                made.connection.set_progress_handler(count_steps, 100)
                yield made
                self.changes.append(made.connection.total_changes - before)
                if self.changes[-1] > self.max_changes:
                    raise StoreError("no answer in time")
            process.sleep(ROUND_TRIP * self.trips[-1])

        def with_trip(method):
            def call(*given):
                self.trips[-1] += 1
                return method(*given)

            return call

        monkeypatch.setattr(MemoryLedger, "transaction", counted)
        for name in ("rows", "change"):
            monkeypatch.setattr(
                SqliteTransaction, name, with_trip(getattr(SqliteTransaction, name))
            )


@pytest.fixture
def distance(monkeypatch):
    return Distance(monkeypatch)


def longest_pause(job):
    times = [began for _, _, _, began in job.runs]
    return max(later - earlier for earlier, later in pairwise(times))


def tenants(job, count):
    return [("40 0 0 * * *", job, {"name": f"tenant {number}"}) for number in range(count)]


def test_thousands_of_entries_that_are_due_at_once(distance):
    job, steady, world = Ran(), Ran(), World()
    world.start([*tenants(job, 3000), ("* * * * * *", steady, {"name": "steady"})])
    world.let_pass(20.0)
    assert len(job.runs) == len({run[1] for run in job.runs}) == 3000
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
    assert max(distance.changes) <= MAX_STEP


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
